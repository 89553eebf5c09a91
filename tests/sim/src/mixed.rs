//! Runs the mixed workload of the crate `promises` in a storm. The clients' history replaces the model as the judge.
//! The nodes upload their logs meanwhile, and the same history judges the restore of a random moment.

mod restore;
pub(crate) mod store;

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use abide::Client;
use abide::client::Transport as _;
use abide::testing::cluster::hooks::has_replica;
use abide::testing::cluster::{BackupPlan, ClusterPlan, NoAnswer, SimulatedCluster, now};
use abide_engine::client::LocalTransport;
use abide_engine::engine::Engine;
use abide_model::erasure::KeySelection;
use abide_model::id::{Millis, PartitionId};
use promises::history::{BinderUser, ClientReply};
use promises::{
    Binder, BinderSelection, ClientHost, FeatureMix, Lobby, MixedFeature, RoundPlan, RoundReport, SERVICE,
    TestedCluster, WireRequests,
};
use tokio::time::{sleep, timeout};

use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::rooms::{InProcessClients, check_breaches};
use crate::run::{SeedReport, wait_until};
use crate::scenario::Scenario;
use crate::storm::Storm;
use crate::violation::{Check, Invariant, panicked};
use crate::{holders, membership, steps};
use restore::{FinishedRound, SavedLog};
use store::SharedStore;

const RESTART_INTERVAL: Duration = Duration::from_millis(250);
/// The limit of a run in virtual time.
const RUN_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Longer than the storm, so that its whole log stays.
const BACKUP_WINDOW: Duration = Duration::from_secs(60 * 60);
/// The time after the audit by which the store must have the whole storm.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(120);
const UPLOAD_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A folder in memory, where a sync costs nothing.
pub(crate) const MEMORY_FOLDER: &str = "/dev/shm";

/// Runs the features of `mix` under the faults of `seed`, which also selects a missing `node_count`.
#[must_use]
pub fn run_mixed(seed: u64, mix: FeatureMix, node_count: Option<u8>) -> SeedReport {
    let mut scenario = Scenario::draw_mixed(seed);
    scenario.node_count = node_count.map_or(scenario.node_count, usize::from);
    play(scenario, mix)
}

pub(crate) fn play(scenario: Scenario, mix: FeatureMix) -> SeedReport {
    play_with(scenario, mix, &Arc::new(Monitor::new(scenario)))
}

pub(crate) fn play_with(scenario: Scenario, mix: FeatureMix, monitor: &Arc<Monitor>) -> SeedReport {
    let seed = scenario.seed;
    let mut plan = ClusterPlan::new(registry(mix), seed);
    scenario.configure(&mut plan);
    plan.hooks = monitor.clone();
    let folder = tempfile::tempdir_in(MEMORY_FOLDER).or_else(|_| tempfile::tempdir());
    let folder = folder.expect("the machine has a temporary folder");
    let store = SharedStore::new(scenario, monitor.clone());
    let connected = store.clone();
    let connect = Arc::new(move |place| connected.connect(place));
    plan.backups = Some(BackupPlan { connect, window: BACKUP_WINDOW, folder: folder.path().to_owned() });
    steps::reset(scenario);
    holders::reset(scenario);
    let result = catch_unwind(AssertUnwindSafe(|| {
        let round = SimulatedCluster::run(plan, async |cluster| {
            MixedRun { scenario, cluster: &cluster, monitor }.simulate(mix, &store).await
        })?;
        round.check_restore(scenario, monitor, folder.path())
    }));
    let violation = monitor.verdict().and(result.unwrap_or_else(|panic| Err(panicked(&*panic)))).err();
    let seen = monitor.lock();
    let counts = seen.counts.clone();
    SeedReport { seed, violation, counts, trace_hash: seen.history.trace_hash, scenario: format!("{scenario:?}") }
}

/// A further type would shift the seeds that tests have pinned, so only a mix with presence has the lobby.
fn registry(mix: FeatureMix) -> abide::Registry {
    let binders = abide::Registry::builder().bind::<Binder>();
    if mix.has(MixedFeature::Presence) { binders.bind::<Lobby>().build() } else { binders.build() }
}

fn check_history(report: &RoundReport) -> Check {
    for (id, operation) in report.history.iter().enumerate() {
        tracing::info!("#{id}: {operation:#}");
    }
    check_breaches(&report.breaches)
}

struct MixedRun<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
}

impl MixedRun<'_> {
    async fn simulate(&self, mix: FeatureMix, store: &SharedStore) -> Check<FinishedRound> {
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
            let began_at = now();
            let calm = async {
                wait_until(|| monitor.lock().is_calm).await;
                now()
            };
            let round = plan.run(self, wait_until(|| monitor.lock().is_calm));
            let (report, calm_at, early_log) = tokio::join!(biased; round, calm, self.copy_log_in_storm(store));
            self.judge(&report)?;
            let last_log = self.await_log(store, calm_at).await?;
            let log = early_log?.unwrap_or(last_log);
            Ok(FinishedRound { plan, history: report.history, began_at, calm_at, ended_at: now(), log })
        };
        let phases = async {
            tokio::join!(biased; clients, storm.run(async {}), membership::disturb(scenario, cluster, monitor)).0
        };
        tokio::select! {
            biased;
            result = self.restart_exited() => result,
            result = timeout(RUN_TIMEOUT, phases) => result.map_err(|error| Invariant::L6Progress.violation(error))?,
        }
    }

    /// A third of the seeds restore from the store as it was at a random time, as if all disks had been lost then.
    async fn copy_log_in_storm(&self, store: &SharedStore) -> Check<Option<SavedLog>> {
        let mut rng = Rng::stream(self.scenario.seed, "loss");
        if !rng.chance(3_333) {
            return Ok(None);
        }
        sleep(rng.millis(self.scenario.storm_ms / 2, self.scenario.storm_ms)).await;
        SavedLog::read(store.copy()).await
    }

    /// Waits until the store can restore `time` or a later moment.
    async fn await_log(&self, store: &SharedStore, time: Millis) -> Check<SavedLog> {
        let poll = async {
            loop {
                if let Some(log) = SavedLog::read(store.copy()).await?.filter(|log| log.horizon() >= time) {
                    return Ok(log);
                }
                sleep(UPLOAD_POLL_INTERVAL).await;
            }
        };
        let late = |_| Invariant::L7Saved.violation("no restorable range reaches the end of the storm");
        timeout(UPLOAD_TIMEOUT, poll).await.map_err(late)?
    }

    /// Returns only with a violation.
    async fn restart_exited(&self) -> Check<FinishedRound> {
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
        for operation in &report.history {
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
        check_history(report)
    }
}

impl ClientHost for MixedRun<'_> {
    async fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        node: usize,
        request: impl FnOnce(Client) -> F,
    ) -> Option<T> {
        InProcessClients(self.cluster).ask(node, request).await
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
