//! Changes of code, crossed with a restart, a rolling deploy and a rollback. `ops/manual/src/reference/deploys.md` shows
//! the result.
//!
//! Every change has its own type, and all types share one cluster. Each has stored data, waiting flows and delayed
//! messages. A cell works if every call succeeds and the type's sums equal the amounts that it has acknowledged. In
//! any other cell, the check before the deploy must fail.

mod builds;
mod values;

use std::fmt::Write as _;

use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, PartitionBuilds};
use abide::testing::{Finding, FindingKind, World, WorldBuilder};
use abide::{Client, Registry, Server, ServerBuilder};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::SECOND;
use crate::rolling::Trio;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ops/manual/src/reference/deploys.md");
const HEADER: &str = "| change | restart | rolling deploy | rollback |\n|---|---|---|---|\n";
/// Longer than the deploys of a scenario, so that the messages arrive after them.
const DELAY: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq)]
enum Release {
    Old,
    New,
}

/// One type in one release.
struct Build {
    name: &'static str,
    bind: fn(ServerBuilder) -> ServerBuilder,
}

struct Change {
    description: &'static str,
    old: Build,
    new: Build,
}

impl Change {
    fn build(&self, release: Release) -> &Build {
        if release == Release::Old { &self.old } else { &self.new }
    }

    fn is_named_by(&self, service: &str) -> bool {
        service == self.old.name || service == self.new.name
    }
}

fn server(release: Release) -> ServerBuilder {
    builds::changes().iter().fold(Server::builder(), |server, change| (change.build(release).bind)(server))
}

fn world(release: Release) -> WorldBuilder {
    server(release).into_world().seed(1)
}

fn registry(release: Release) -> Registry {
    server(release).into_registry()
}

/// The requests that one type has received in a scenario.
struct Trial {
    change: Change,
    /// The amounts that turns have added to the key `data`, and the release that ran each.
    amounts: Vec<(Release, u32)>,
    flows: Vec<(String, InvocationId)>,
    /// The first fault.
    fault: Option<String>,
}

impl Trial {
    async fn call(
        &self,
        client: &Client,
        release: Release,
        target: [&str; 2],
        argument: Value,
    ) -> Result<Value, String> {
        let [key, handler] = target;
        let request = client.call_raw(self.change.build(release).name, Some(key), handler, &argument);
        let answer = timeout(SECOND * 3, request.call()).await.map_err(|_| format!("{key}/{handler} is stuck"))?;
        answer.map_err(|error| format!("{key}/{handler}: {error}"))
    }

    /// Writes data, starts a flow on a key with data, and sends a delayed message.
    async fn work(&mut self, client: &Client, release: Release) -> Result<(), String> {
        let amount = 1 << self.amounts.len();
        self.call(client, release, ["data", "put"], json!(amount)).await?;
        self.amounts.push((release, amount));
        self.check_sums(client, release, "data", &self.amounts).await?;

        let key = format!("flow-{}", self.flows.len());
        self.call(client, release, [&key, "seed"], Value::Null).await?;
        let request = client.call_raw(self.change.build(release).name, Some(&key), "work", &());
        self.flows.push((key, request.send().await.map_err(|error| error.to_string())?.id));
        self.call(client, release, ["data", "remind"], Value::Null).await.map(drop)
    }

    /// Checks the data that both releases have, and the data that only `release` has.
    async fn check_sums(
        &self,
        client: &Client,
        release: Release,
        key: &str,
        amounts: &[(Release, u32)],
    ) -> Result<(), String> {
        let sums = self.call(client, release, [key, "sums"], Value::Null).await?;
        let shared: u32 = amounts.iter().map(|(_, amount)| amount).sum();
        let own: u32 = amounts.iter().filter(|(by, _)| *by == release).map(|(_, amount)| amount).sum();
        if sums[0] == shared && (key != "data" || sums[1].is_null() || sums[1] == own) {
            return Ok(());
        }
        Err(format!("{key} has {sums}, not [{shared},{own}]"))
    }

    /// Ends the flows, and checks all keys. The delayed messages must be due.
    async fn finish(&mut self, client: &Client, release: Release) -> Result<(), String> {
        for (key, id) in &self.flows {
            let flow = client.invocation(*id);
            flow.signal("go", &()).await.map_err(|error| error.to_string())?;
            let ended = timeout(SECOND * 3, flow.attach::<()>()).await.map_err(|_| format!("{key} is stuck"))?;
            ended.map_err(|error| format!("{key}: {error}"))?;
            self.check_sums(client, release, key, &[(release, builds::FLOW_SUM)]).await?;
        }
        let messages = vec![(release, builds::MESSAGE); self.flows.len()];
        self.check_sums(client, release, "delayed", &messages).await?;
        self.check_sums(client, release, "copies", &messages).await?;
        self.check_sums(client, release, "data", &self.amounts).await
    }
}

struct Scenario(Vec<Trial>);

impl Scenario {
    fn new() -> Self {
        let trial = |change| Trial { change, amounts: Vec::new(), flows: Vec::new(), fault: None };
        Self(builds::changes().into_iter().map(trial).collect())
    }

    async fn each(&mut self, act: impl AsyncFn(&mut Trial) -> Result<(), String>) {
        let trials = self.0.iter_mut().filter(|trial| trial.fault.is_none());
        join_all(trials.map(async |trial| trial.fault = act(trial).await.err())).await;
    }

    async fn work(&mut self, client: Client, release: Release) {
        self.each(async |trial| trial.work(&client, release).await).await;
        // The flows reach their signals.
        tokio::time::sleep(SECOND / 2).await;
    }

    async fn finish(&mut self, client: Client, release: Release) {
        tokio::time::sleep(DELAY).await;
        self.each(async |trial| trial.finish(&client, release).await).await;
    }

    /// Returns the cells of one column. `findings` fail the check before its deploy.
    fn cells(self, findings: &[Finding]) -> Vec<String> {
        let cell = |trial: Trial| {
            let fails_check = findings.iter().any(|finding| trial.change.is_named_by(&finding.service));
            match trial.fault {
                None if fails_check => "works, but check fails".to_owned(),
                None => "works".to_owned(),
                Some(_) if fails_check => "**breaks; check fails**".to_owned(),
                Some(fault) => format!("FAULT: {fault}"),
            }
        };
        self.0.into_iter().map(cell).collect()
    }
}

/// Restarts one node with the new release, and then with the old one if `last` is that.
fn single_node(last: Release) -> Vec<String> {
    world(Release::Old).run(async |node: World| {
        let mut scenario = Scenario::new();
        scenario.work(node.client(), Release::Old).await;
        let report = node.check(world(Release::New)).await;
        let mut findings = report.findings;
        node.deploy(world(Release::New)).await;
        scenario.work(node.client(), Release::New).await;
        if last == Release::Old {
            // `--require-rollback` fails for these. Every type here has `unknown` flows, which would excuse any fault.
            findings.extend(report.rollback.risks.into_iter().filter(|risk| risk.kind == FindingKind::Rollback));
            node.deploy(world(Release::Old)).await;
            scenario.work(node.client(), Release::Old).await;
        }
        scenario.finish(node.client(), last).await;
        scenario.cells(&findings)
    })
}

/// Node 0 is deployed last. It campaigns first, so it wins the election after each crash of a new leader.
fn rolling_deploy() -> Vec<String> {
    const OLD_BUILD: u64 = 1;
    const NEW_BUILD: u64 = 2;
    let mut plan = ClusterPlan::new(registry(Release::Old), 1);
    plan.build = OLD_BUILD;
    plan.partition_builds = PartitionBuilds::One;
    Trio::run_planned(plan, async |trio| {
        let restart_as_new = async |node| {
            trio.cluster().set_build(node, NEW_BUILD);
            trio.deploy(node, registry(Release::New)).await;
            trio.advance(SECOND * 2).await;
        };
        let mut scenario = Scenario::new();
        scenario.work(trio.client(0).await, Release::Old).await;
        let report = trio.check(0, registry(Release::New)).await;
        restart_as_new(1).await;
        scenario.work(trio.client(0).await, Release::Old).await;
        restart_as_new(2).await;
        for (crashed, survivor) in [(1, 2), (2, 1)] {
            scenario.work(trio.client(crashed).await, Release::New).await;
            trio.cluster().kill(crashed);
            trio.advance(SECOND * 2).await;
            scenario.work(trio.client(survivor).await, Release::New).await;
            restart_as_new(crashed).await;
        }
        restart_as_new(0).await;
        scenario.finish(trio.client(1).await, Release::New).await;
        scenario.cells(&report.findings)
    })
}

#[test]
fn every_change_in_every_kind_of_deploy_works_or_fails_the_check() {
    let columns = [single_node(Release::New), rolling_deploy(), single_node(Release::Old)];
    let mut table = HEADER.to_owned();
    let mut safe_only_for_restart = Vec::new();
    for (row, change) in builds::changes().iter().enumerate() {
        let cells = columns.each_ref().map(|column| column[row].as_str());
        writeln!(table, "| {} | {} |", change.description, cells.join(" | ")).unwrap();
        let [restart, rolling, _] = cells;
        // Old code can still receive new arguments, because partitions switch at different times.
        if restart == "works" && rolling != restart && !change.description.contains("argument") {
            safe_only_for_restart.push(change.description);
        }
    }
    assert!(safe_only_for_restart.is_empty(), "{safe_only_for_restart:?}\n{table}");
    assert!(!table.contains("FAULT"), "{table}");

    let page = std::fs::read_to_string(PAGE).unwrap();
    let start = page.find(HEADER).expect("the page has the table");
    let end = start + page[start..].find("\n\n").unwrap() + 1;
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(PAGE, [&page[..start], &table, &page[end..]].concat()).unwrap();
    } else {
        assert!(
            page[start..end] == table,
            "ops/manual/src/reference/deploys.md is outdated; BLESS=1 writes this table:\n{table}"
        );
    }
}
