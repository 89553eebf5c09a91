//! Runs the mixed workload of the crate `promises` in a storm. The clients' history replaces the model as the judge.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use abide::client::Transport as _;
use abide::testing::cluster::hooks::has_replica;
use abide::testing::cluster::{ClusterPlan, NoAnswer, SimulatedCluster, now};
use abide_engine::client::LocalTransport;
use abide_engine::engine::Engine;
use abide_model::erasure::KeySelection;
use abide_model::id::PartitionId;
use promises::history::{BinderUser, ClientReply};
use promises::{Binder, BinderSelection, FeatureMix, RoundPlan, RoundReport, SERVICE, TestedCluster, WireRequests};
use tokio::time::{sleep, timeout};

use crate::monitor::Monitor;
use crate::run::{SeedReport, wait_until};
use crate::scenario::Scenario;
use crate::storm::Storm;
use crate::violation::{Check, Invariant, check, panicked};
use crate::{holders, membership, steps};

const RESTART_INTERVAL: Duration = Duration::from_millis(250);
/// The limit of a run in virtual time.
const RUN_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Runs the features of `mix` under the faults of `seed`, which also selects a missing `node_count`.
#[must_use]
pub fn run_mixed(seed: u64, mix: FeatureMix, node_count: Option<u8>) -> SeedReport {
    let mut scenario = Scenario::draw_mixed(seed);
    scenario.node_count = node_count.map_or(scenario.node_count, usize::from);
    let monitor = Arc::new(Monitor::new(scenario));
    let mut plan = ClusterPlan::new(abide::Registry::builder().bind::<Binder>().build(), seed);
    scenario.configure(&mut plan);
    plan.hooks = monitor.clone();
    steps::reset(scenario);
    holders::reset(scenario);
    let result = catch_unwind(AssertUnwindSafe(|| {
        SimulatedCluster::run(plan, async |cluster| {
            MixedRun { scenario, cluster: &cluster, monitor: &monitor }.simulate(mix).await
        })
    }));
    let violation = monitor.verdict().and(result.unwrap_or_else(|panic| Err(panicked(&*panic)))).err();
    let seen = monitor.lock();
    let counts = seen.counts.clone();
    SeedReport { seed, violation, counts, trace_hash: seen.history.trace_hash, scenario: format!("{scenario:?}") }
}

struct MixedRun<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
}

impl MixedRun<'_> {
    async fn simulate(&self, mix: FeatureMix) -> Check {
        let Self { scenario, cluster, monitor } = *self;
        monitor.start(now());
        cluster.set_pace(scenario.pace());
        cluster.add(Duration::ZERO);
        let plan = RoundPlan {
            seed: scenario.seed,
            mix,
            duration: Duration::from_millis(scenario.storm_ms),
            clock_skew: Duration::from_millis(scenario.skew_ms),
        };
        let storm = Storm { scenario, cluster, monitor };
        let clients = async {
            wait_until(|| cluster.len() == scenario.node_count).await;
            self.judge(&plan.run(self, wait_until(|| monitor.lock().is_calm)).await)
        };
        let phases =
            async { tokio::join!(biased; clients, storm.run(), membership::disturb(scenario, cluster, monitor)).0 };
        tokio::select! {
            biased;
            result = self.restart_exited() => result,
            result = timeout(RUN_TIMEOUT, phases) => result.map_err(|error| Invariant::L6Progress.violation(error))?,
        }
    }

    /// Returns only with a violation.
    async fn restart_exited(&self) -> Check {
        loop {
            sleep(RESTART_INTERVAL).await;
            self.monitor.verdict()?;
            let exited = std::mem::take(&mut self.monitor.lock().exited);
            for place in exited {
                self.cluster.start(place);
            }
        }
    }

    fn judge(&self, report: &RoundReport) -> Check {
        for (id, operation) in report.history.iter().enumerate() {
            tracing::info!("#{id}: {operation:#}");
            for trip in &operation.trips {
                self.monitor.count(match trip.reply {
                    ClientReply::Done(_) => "results",
                    ClientReply::Accepted => "accepted sends",
                    ClientReply::Busy => "deferred requests",
                    ClientReply::Refused { .. } => "refusals",
                    ClientReply::Withheld => "withheld results",
                    ClientReply::Gone => "erased results",
                    ClientReply::Unknown => "unknown outcomes",
                });
            }
        }
        for feature in report.used.names() {
            self.monitor.count(feature);
        }
        let breaches: Vec<_> = report.breaches.iter().map(ToString::to_string).collect();
        check(breaches.is_empty(), Invariant::ClientPromises, || breaches.join("\n"))
    }
}

impl TestedCluster for MixedRun<'_> {
    async fn submit(&self, node: usize, user: BinderUser, requests: WireRequests) -> Vec<ClientReply> {
        let count = requests.count();
        let replies = self.cluster.with_engine(node % self.cluster.len(), |engine| async move {
            let transport = LocalTransport::new(engine).acting_as(user.name(), &[]);
            requests.submit(&*transport.expect("a local client may act as any user")).await
        });
        replies.await.unwrap_or_else(|cause| vec![unanswered(cause); count])
    }

    async fn erase(&self, node: usize, keys: BinderSelection) -> ClientReply {
        let keys = match keys {
            BinderSelection::Key(key) => KeySelection::key(SERVICE, &key),
            BinderSelection::Prefix(prefix) => KeySelection::prefix(SERVICE, &prefix),
        };
        let erase = |engine| erase_locally(engine, keys, self.scenario.partition_count);
        self.cluster.with_engine(node % self.cluster.len(), erase).await.unwrap_or_else(unanswered)
    }
}

/// Gives up once the node lacks a replica. It would read other nodes on a blocked thread, which stops virtual time.
async fn erase_locally(engine: Engine, keys: KeySelection, partition_count: u32) -> ClientReply {
    let has_replicas = || (0..partition_count).all(|partition| has_replica(&engine, PartitionId(partition)));
    if !has_replicas() {
        return ClientReply::Busy;
    }
    let mut erasure = pin!(async {
        let id = engine.erasures().start(keys).await.ok()?;
        engine.erasures().wait(id).await.ok()?
    });
    let progress = poll_fn(|cx| if has_replicas() { erasure.as_mut().poll(cx) } else { Poll::Ready(None) }).await;
    progress.map_or(ClientReply::Unknown, |_| ClientReply::Done(Vec::new()))
}

fn unanswered(cause: NoAnswer) -> ClientReply {
    match cause {
        NoAnswer::NotSent => ClientReply::Busy,
        NoAnswer::Unknown => ClientReply::Unknown,
    }
}
