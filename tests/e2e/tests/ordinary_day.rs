//! Planned operations under steady load fail no request, repeat no step and raise no alarm.
//!
//! Both forms read `E2E_NODES`, which is 3 by default. The long one also multiplies the number of flows by `E2E_SCALE`.
//! If `E2E_NGINX` names the program `nginx`, the clients of the cluster go through it.

mod clients;
mod harm;
mod load;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use abide_model::id::{PartitionId, PartitionKey};
use e2e::cluster::{EXIT_REMOVED, Plan};
use e2e::{Cli, Cluster, Http, ledger, report, told, wait};
use serde_json::Value;
use tokio::task::{JoinSet, block_in_place};

use crate::app;
use crate::deployments::{self, Service};
use crate::nginx::{self, Nginx};
use clients::Clients;
use harm::{Harm, Outage};

pub(crate) const ABIDE: &str = env!("CARGO_BIN_EXE_e2e-abide");
pub(crate) const STOP_WAIT: &str = "ABIDE_HANDLERS__STOP_WAIT";
pub(crate) const RELEASE: &str = "E2E_RELEASE";
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time for which the load runs undisturbed before each operation.
const CALM: Duration = Duration::from_millis(500);
/// The time after the load's end in which its last timers must have run.
const TIMERS_PATIENCE: Duration = Duration::from_secs(30);
/// The long calls that begin before a stop, for each node. Some then wait at the stopping node, and some run there.
const LONG_CALLS_PER_NODE: usize = 3;
/// The release that adds a service with a schedule. A rollback would leave that schedule without its code.
const COUPONS: &str = "coupons";

#[derive(Clone, Copy, Debug)]
struct DayShape {
    nodes: usize,
    longest_step: Duration,
    /// The factor for the number of concurrent flows.
    scale: usize,
    stop_wait: Duration,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a machine without other tests, which could delay the leaders into elections"]
async fn day_with_short_steps_does_no_harm() {
    let (longest_step, stop_wait) = (Duration::from_secs(3), Duration::from_secs(20));
    run(DayShape { nodes: told("E2E_NODES").unwrap_or(3), longest_step, scale: 1, stop_wait }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes about 15 minutes"]
async fn day_with_long_steps_does_no_harm() {
    let (nodes, scale) = (told("E2E_NODES").unwrap_or(3), told("E2E_SCALE").unwrap_or(1));
    let (longest_step, stop_wait) = (Duration::from_secs(45), Duration::from_secs(60));
    run(DayShape { nodes, longest_step, scale, stop_wait }).await;
}

async fn run(shape: DayShape) {
    report(&format!("ordinary day: {shape:?}"));
    let snapshots = tempfile::tempdir().unwrap();
    let plan = shop(shape.stop_wait).env("ABIDE_SNAPSHOT__TO", snapshots.path().display().to_string());
    let mut day = Day::begin(plan.start(shape.nodes).await, shape, told("E2E_NGINX")).await;
    day.deploy("new").await;
    day.deploy("old").await;
    day.deploy(COUPONS).await;
    day.join().await;
    day.retire(0).await;
    day.join().await;
    day.remove_running(1).await;
    day.pin_during_step().await;
    day.operate("cluster snapshots create").await;
    day.operate("cluster compact").await;
    let on_cluster = day.end().await;
    report(&format!("ordinary day on {} nodes\n{on_cluster}", shape.nodes));

    let mut single_day = Day::begin(shop(shape.stop_wait).start(1).await, shape, None).await;
    single_day.deploy(COUPONS).await;
    let on_single_node = single_day.end().await;
    report(&format!("ordinary day on a single node\n{on_single_node}"));

    // Both clusters still exist, so a failure keeps their logs.
    assert!(on_cluster.is_zero() && on_single_node.is_zero(), "the day did harm: see the counts above");
}

fn shop(stop_wait: Duration) -> Plan {
    Plan::new(app("shop")).env(STOP_WAIT, format!("{}s", stop_wait.as_secs()))
}

/// A cluster under load, and the records of its operator.
struct Day {
    shape: DayShape,
    cluster: Cluster,
    clients: Arc<Clients>,
    load: JoinSet<()>,
    /// Probes readiness and samples problems.
    monitors: JoinSet<()>,
    _deployment: Option<Service>,
    nginx: Option<Nginx>,
    /// The number of long calls so far.
    long_calls: usize,
    /// The logs of the processes that have ended, each with its node's index.
    logs: Vec<(usize, String)>,
    outages: Vec<Outage>,
}

impl Day {
    async fn begin(cluster: Cluster, shape: DayShape, nginx_program: Option<String>) -> Self {
        until_level(&cluster, abide_model::codec::features()).await;
        let deployment = deployments::courier(&cluster.ledger());
        if let Some(service) = &deployment {
            deployments::register(&cluster.node(0).admin, service).await;
            for ingress in cluster.doors() {
                until_served(&ingress, "Courier").await;
            }
        }
        let nginx = match nginx_program {
            Some(program) => Some(Nginx::start(&program, &cluster.doors()).await),
            None => None,
        };
        let balancer = nginx.as_ref().map(|nginx| nginx.http.clone());
        let clients = Arc::new(Clients::new(wait::PATIENCE + shape.longest_step * 2, balancer));
        let mut monitors = JoinSet::new();
        for place in cluster.running() {
            monitors.spawn(Arc::clone(&clients).probe(cluster.node(place)));
        }
        monitors.spawn(Arc::clone(&clients).sample_problems());
        let load = load::start(&clients, shape, deployment.is_some());
        let (logs, outages) = (Vec::new(), Vec::new());
        Self { shape, cluster, clients, load, monitors, _deployment: deployment, nginx, long_calls: 0, logs, outages }
    }

    /// Restarts one node after the other with `release`. Long calls slow each stop down, so only the last release has them.
    async fn deploy(&mut self, release: &str) {
        for place in self.cluster.running() {
            announce(&format!("node {place} restarts with the {release} release")).await;
            let node = self.name(place).await;
            if release == COUPONS {
                self.begin_long_calls().await;
            }
            let from = self.stop(place);
            self.cluster.set_env(place, RELEASE, release);
            self.cluster.restart(place);
            self.cluster.wait_healthy().await;
            self.outages.push(Outage { node, from, until: Instant::now() });
            if self.nginx.is_some() {
                until_ready(&self.cluster.node(place).admin).await;
                tokio::time::sleep(nginx::ROLLOUT_PAUSE).await;
            }
        }
    }

    /// Begins calls whose callers wait for long, and returns once their steps run.
    async fn begin_long_calls(&mut self) {
        let first = self.long_calls;
        self.long_calls += self.cluster.running().len() * LONG_CALLS_PER_NODE;
        let keys: Vec<_> = (first..self.long_calls).map(|number| format!("long-{number}")).collect();
        for key in &keys {
            self.load.spawn(load::wait_for_charge(Arc::clone(&self.clients), key.clone()));
        }
        for key in &keys {
            until_begun(&self.cluster.ledger(), key, 1).await;
        }
    }

    /// Gives nginx the nodes that run now.
    fn update_balancer(&self) {
        if let Some(nginx) = &self.nginx {
            let running = self.cluster.running();
            let nodes: Vec<_> = running.into_iter().map(|place| self.cluster.node(place).ingress.clone()).collect();
            nginx.set_nodes(&nodes);
        }
    }

    async fn join(&mut self) {
        announce("a node joins").await;
        let place = self.cluster.grow();
        self.monitors.spawn(Arc::clone(&self.clients).probe(self.cluster.node(place)));
        self.cluster.wait_healthy().await;
        until_ready(&self.cluster.node(place).admin).await;
        self.update_balancer();
    }

    /// Drains, stops and removes a node.
    async fn retire(&mut self, place: usize) {
        let node = self.name(place).await;
        self.operate(&format!("cluster nodes drain {node} --wait --timeout 4m")).await;
        let from = self.stop(place);
        self.operate(&format!("cluster nodes remove {node} --yes")).await;
        self.cluster.wait_healthy().await;
        self.outages.push(Outage { node, from, until: Instant::now() });
        self.update_balancer();
    }

    /// Drains a node, and removes it while it serves callers.
    async fn remove_running(&mut self, place: usize) {
        let node = self.name(place).await;
        self.operate(&format!("cluster nodes drain {node} --wait --timeout 4m")).await;
        self.begin_long_calls().await;
        self.operate(&format!("cluster nodes remove {node} --yes")).await;
        let ended = self.cluster.ended(place);
        assert_eq!(ended.code, Some(EXIT_REMOVED), "{ended:?}");
        self.logs.push((place, self.cluster.node(place).log()));
        self.cluster.wait_healthy().await;
        self.update_balancer();
    }

    /// Moves the leader of a partition in which a long step has just begun.
    async fn pin_during_step(&mut self) {
        const KEY: &str = "pinned";
        announce("a pin moves a leader").await;
        let (clients, length) = (Arc::clone(&self.clients), self.shape.longest_step);
        self.load.spawn(async move { load::place_order(&clients, KEY, length).await });
        until_begun(&self.cluster.ledger(), KEY, 1).await;

        let partition = partition_of(&self.cluster, KEY).await;
        let leader = self.cluster.leader_of(&partition).await;
        let status = self.cluster.status().await;
        let voters = &status.partitions.iter().find(|known| known.id == partition).unwrap().members.voters;
        // A voter's name is its node's name with an optional `.N` suffix.
        let mut places = voters.iter().filter_map(|voter| self.cluster.place(&status, voter.split('.').next()?));
        let follower = places.find(|place| *place != leader).unwrap();
        pin(&self.cluster, &partition, follower).await;
        self.operate(&format!("cluster leader unpin {partition}")).await;
    }

    /// Runs a command on the newest node. A failure counts as a failed request.
    async fn operate(&self, line: &str) {
        announce(&format!("abide {line}")).await;
        let newest = *self.cluster.running().last().unwrap();
        let outcome = block_in_place(|| cli(&self.cluster, newest).run(line));
        if outcome.code != 0 {
            self.clients.fail(&format!("abide {line}"), &format!("{outcome:?}"));
        }
    }

    /// Stops a node gracefully, and returns the time of its exit.
    fn stop(&mut self, place: usize) -> Instant {
        self.cluster.stop(place);
        self.logs.push((place, self.cluster.node(place).log()));
        Instant::now()
    }

    async fn name(&self, place: usize) -> String {
        self.cluster.id(&self.cluster.status().await, place).unwrap()
    }

    /// Records that the schedule must run in every second, from its first run until now.
    fn promise_scheduled_runs(&self) {
        let begun = ledger::read(&self.cluster.ledger(), "begun");
        let seconds = begun.iter().filter_map(|id| id.strip_prefix("coupons/")?.parse::<u64>().ok());
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        for second in seconds.min().unwrap_or(now)..=now {
            self.clients.promise("coupons", &[&second.to_string()]);
        }
    }

    /// Lets the load finish, counts the harm, and kills the nodes.
    async fn end(&mut self) -> Harm {
        announce("the load ends").await;
        self.clients.close();
        std::mem::take(&mut self.load).join_all().await;
        let ledger = self.cluster.ledger();
        self.promise_scheduled_runs();
        let deadline = Instant::now() + TIMERS_PATIENCE;
        while !harm::lost_effects(&self.clients.record(), &ledger).is_empty() && Instant::now() < deadline {
            tokio::time::sleep(CALM).await;
        }
        self.monitors.shutdown().await;

        let mut remaining_problems = Vec::new();
        for place in self.cluster.running() {
            let status = block_in_place(|| cli(&self.cluster, place).run("status"));
            if status.code != 0 {
                self.clients.fail("abide status", &format!("{status:?}"));
            }
            remaining_problems.extend(clients::problems(&status.document["now"]));
            self.logs.push((place, self.cluster.node(place).log()));
        }
        // The logs are read first, because the last nodes rightly warn that they have lost their quorum.
        for place in self.cluster.running() {
            self.cluster.kill(place);
        }
        Harm::count(&self.clients.record(), &ledger, &self.logs, &self.outages, &remaining_problems)
    }
}

async fn announce(operation: &str) {
    tokio::time::sleep(CALM).await;
    report(&format!("ordinary day: {operation}"));
}

fn cli(cluster: &Cluster, place: usize) -> Cli {
    let node = cluster.node(place);
    Cli::at(ABIDE, &node.admin, &node.ingress)
}

async fn until_ready(admin: &Http) {
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the node is ready", || async {
        let answer = admin.get("/ready").expect().await;
        if answer.status == 200 { Ok(()) } else { Err(answer) }
    })
    .await;
}

async fn until_served(ingress: &Http, service: &str) {
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the node serves the deployment", || async {
        let services = ingress.get("/restate/health").expect().await.text();
        if services.contains(service) { Ok(()) } else { Err(services) }
    })
    .await;
}

pub(crate) async fn level(cluster: &Cluster, place: usize) -> u32 {
    let status: Value = cluster.node(place).admin.get("/cluster").ok().await;
    serde_json::from_value(status["features"].clone()).unwrap_or_default()
}

/// Waits until all nodes report the feature level, because a cluster raises it in the background.
pub(crate) async fn until_level(cluster: &Cluster, wanted: u32) {
    for place in cluster.running() {
        wait::within(wait::PATIENCE, POLL_INTERVAL, &format!("level {wanted} is in force"), || async {
            let found = level(cluster, place).await;
            if found == wanted { Ok(()) } else { Err(found) }
        })
        .await;
    }
}

/// Returns how often the step `charge` of an order has begun.
pub(crate) fn times_begun(ledger: &Path, key: &str) -> usize {
    let step = format!("{key}/charge");
    ledger::read(ledger, "begun").iter().filter(|id| **id == step).count()
}

pub(crate) async fn until_begun(ledger: &Path, key: &str, times: usize) {
    wait::within(wait::PATIENCE, POLL_INTERVAL, &format!("the charge of {key} has begun {times} times"), || async {
        let found = times_begun(ledger, key);
        if found >= times { Ok(()) } else { Err(found) }
    })
    .await;
}

pub(crate) async fn partition_of(cluster: &Cluster, key: &str) -> String {
    let partitions = u32::try_from(cluster.partitions().await.len()).unwrap();
    PartitionId::of(PartitionKey::of(key), partitions).to_string()
}

/// Pins a partition to a node, and waits until that node leads it.
pub(crate) async fn pin(cluster: &Cluster, partition: &str, place: usize) {
    let node = cluster.id(&cluster.status().await, place).unwrap();
    block_in_place(|| cli(cluster, place).ok(&format!("cluster leader pin {partition} {node}")));
    wait::within(wait::PATIENCE, POLL_INTERVAL, &format!("{node} leads {partition}"), || async {
        let leader = cluster.leader_of(partition).await;
        if leader == place { Ok(()) } else { Err(leader) }
    })
    .await;
}
