//! Deploys pairs of builds with random failovers and rollbacks. Whenever the check passes, clients must see the values
//! of a model in memory.
//!
//! Each pair has its own type, and all types share one cluster. `DEPLOY_SEEDS=100` runs more seeds.

mod clients;
mod counters;
mod model;
mod pairs;

use std::collections::BTreeSet;
use std::time::Duration;

use abide::Registry;
use abide::testing::{CheckReport, FindingKind};
use abide_node::engine::{Deployment, Order};
use fastrand::Rng;
use futures_util::future::join_all;

use crate::SECOND;
use crate::rolling::{NODES, Trio};
use clients::{ClusterAccess, PairClient};
use model::PairSide;
use pairs::ChangeClass;

const SEEDS: u64 = 1;
/// The events between the check and the end of the deploy. Each seed has them in another order, on other nodes.
const EVENTS: [DeployEvent; 10] = {
    use DeployEvent::{Failover, Rollback, Switch, Transfer};
    [Switch, Switch, Switch, Switch, Switch, Transfer, Transfer, Transfer, Failover, Rollback]
};
const ELECTION_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum DeployEvent {
    /// One node restarts with the other build, and leads.
    Switch,
    /// Only the leaderships move.
    Transfer,
    Failover,
    /// All nodes return to the old build.
    Rollback,
}

fn registry(side: PairSide) -> Registry {
    pairs::all().iter().fold(Registry::builder(), |registry, pair| (pair.bind)(registry, side)).build()
}

/// Returns the verdict on a release that changes only the type `name`.
fn passes(report: &CheckReport, name: &str) -> bool {
    let mut own = report.clone();
    for finding in report.findings.iter().chain(&report.rollback.risks) {
        if !finding.service.is_empty() && finding.service != name {
            own.accept(&finding.id);
        }
    }
    own.is_safe()
}

fn has_unknown_risk(report: &CheckReport, name: &str) -> bool {
    report.rollback.risks.iter().any(|risk| risk.service == name && risk.kind == FindingKind::Unknown)
}

struct RandomDeploy {
    trio: Trio,
    rng: Rng,
    sides: [PairSide; NODES],
    leader: usize,
    clients: Vec<PairClient>,
}

impl RandomDeploy {
    fn new(trio: Trio, seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let clients = pairs::all().into_iter().map(|pair| PairClient::new(pair, rng.fork())).collect();
        Self { trio, rng, sides: [PairSide::Old; NODES], leader: 0, clients }
    }

    /// Returns the report of the check that precedes the deploy.
    async fn run(&mut self) -> CheckReport {
        let access = self.access().await;
        join_all(self.clients.iter_mut().map(|client| client.fill(&access))).await;
        self.work().await;
        let report = self.trio.check(self.rng.usize(..NODES), registry(PairSide::New)).await;
        let mut events = EVENTS;
        // The first event begins the deploy.
        self.rng.shuffle(&mut events[1..]);
        for event in events {
            self.disturb(event).await;
            self.work().await;
        }
        self.deploy_all(PairSide::New).await;
        self.resume_messages().await;
        let access = self.access().await;
        join_all(self.clients.iter_mut().map(|client| client.finish(&access))).await;
        report
    }

    async fn disturb(&mut self, event: DeployEvent) {
        let node = self.rng.usize(..NODES);
        match event {
            DeployEvent::Rollback => self.deploy_all(PairSide::Old).await,
            DeployEvent::Failover => self.fail_over().await,
            DeployEvent::Transfer => {}
            DeployEvent::Switch => self.deploy(node, self.sides[node].other()).await,
        }
        self.leader = node;
        self.trio.lead(node).await;
    }

    async fn deploy(&mut self, node: usize, side: PairSide) {
        self.sides[node] = side;
        self.trio.deploy(node, registry(side)).await;
    }

    async fn deploy_all(&mut self, side: PairSide) {
        for node in 0..NODES {
            if self.sides[node] != side {
                self.deploy(node, side).await;
                self.trio.lead(self.leader).await;
            }
        }
    }

    /// Kills the leader, and sends requests to the other nodes before it returns.
    async fn fail_over(&mut self) {
        self.trio.cluster().kill(self.leader);
        self.trio.advance(ELECTION_TIME).await;
        self.work().await;
        self.deploy(self.leader, self.sides[self.leader]).await;
    }

    /// Saves the time for which a message backs off after old code has refused it. `migrated_state` tests that wait.
    async fn resume_messages(&self) {
        let engine = self.trio.engine(self.leader).await;
        let messages = self.clients.iter().flat_map(|client| &client.messages);
        // The partitions refuse the order for all other messages.
        join_all(messages.map(|id| engine.control(*id, Order::Resume { deployment: Deployment::Keep }))).await;
    }

    async fn work(&mut self) {
        // All nodes learn of the leader, so no request has an unknown outcome.
        self.trio.advance(SECOND / 2).await;
        let access = self.access().await;
        join_all(self.clients.iter_mut().map(|client| client.work(&access))).await;
    }

    async fn access(&self) -> ClusterAccess {
        let running: Vec<_> = (0..NODES).filter(|node| self.trio.cluster().is_running(*node)).collect();
        let is_old = |node: &usize| self.sides[*node] == PairSide::Old;
        let may_refuse = if running.contains(&self.leader) { is_old(&self.leader) } else { running.iter().any(is_old) };
        ClusterAccess { nodes: join_all(running.iter().map(|node| self.trio.client(*node))).await, may_refuse }
    }
}

#[test]
fn random_deploys_after_a_passed_check_show_the_values_of_the_model() {
    let seeds = std::env::var("DEPLOY_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let mut faults = Vec::new();
    let mut exercised = BTreeSet::new();
    for seed in 0..seeds {
        Trio::run_seeded(registry(PairSide::Old), seed, async |trio| {
            let mut deploy = RandomDeploy::new(trio, seed);
            let report = deploy.run().await;
            for client in deploy.clients {
                let name = client.pair.name;
                let has_passed = match client.pair.class {
                    ChangeClass::Opaque => !has_unknown_risk(&report, name),
                    _ => passes(&report, name),
                };
                if client.pair.class == ChangeClass::Ordinary && !has_passed {
                    let findings: Vec<_> = report.findings.iter().filter(|finding| finding.service == name).collect();
                    faults.push(format!("seed {seed}, {name}: the check fails with {findings:?}"));
                }
                if client.is_exercised() {
                    exercised.insert(name);
                }
                if let Some(fault) = client.fault.filter(|_| has_passed || client.pair.class == ChangeClass::Guarded) {
                    let verdict = if has_passed { "passed" } else { "failed" };
                    faults.push(format!("seed {seed}, {name}: the check {verdict}, and {fault}"));
                }
            }
        });
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    let missed: Vec<_> = pairs::all().iter().map(|pair| pair.name).filter(|name| !exercised.contains(name)).collect();
    assert!(missed.is_empty(), "no seed reached the case that these pairs test: {missed:?}");
}
