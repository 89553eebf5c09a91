//! Simulates a cluster on one thread, with virtual time.
//!
//! All code between a node's listeners and its disks is real: drivers, engines, handlers, controllers and frames. The
//! transport ([`Pace`] and cut links), the disks, the clocks and process lifetimes are simulated. The disks lose
//! unsynced data in a crash. A driver writes inline, so each sync stalls it, while the node's other drivers continue.
//!
//! | file | contents |
//! |---|---|
//! | `node` | a machine: disks, a clock and successive processes |
//! | `process` | the tasks that share a process's lifetime and clock |
//! | `network` | frames, requests and snapshots in flight |
//! | `forwarding` | broken connections and canaries for forwarded requests |
//! | `leaders` | moves all leaderships to one node |
//! | `stop` | stops a node gracefully |
//! | `hooks` | access to disks, frames and replicas for the simulator |

mod forwarding;
#[doc(hidden)]
pub mod hooks;
mod leaders;
mod network;
mod node;
mod process;
mod stop;

use std::cell::RefCell;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis, NodeId, PartitionId};
use abide_model::limits::TURN_BYTES_MAX;
use abide_partition::{Bounds, Dropped};
use abide_sdk::{Client, Registry};
use abide_snapshot::ObjectStore;
use futures_util::FutureExt as _;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;

pub use crate::check::admission::IncompatibleTypes;
use crate::client::LocalTransport;
use crate::clock;
use crate::cluster::Cluster;
use crate::cluster::wire::{FollowerStatus, GroupChange};
use crate::config::LEADER_PATIENCE;
use crate::driver::PeerInput;
pub use crate::driver::Rule;
use crate::driver::inspect::Probe;
use crate::engine::{Engine, Order};
pub use crate::membership::join::PartitionBuilds;
use crate::random;
use crate::request::Retention;
pub use abide_partition::TAIL_BYTES;
pub use forwarding::WireCanary;
use hooks::{ClusterHooks, MachineHooks, NoHooks};
use network::Network;
pub use network::Pace;
use node::{ClusterMachine, ProcessExit};

/// The replication factor.
pub const REPLICAS: u32 = 3;
/// The id of every simulated cluster.
pub const CLUSTER_ID: &str = "cl_simulated";

const META_VOTERS_MAX: usize = 5;
/// The size limit of a turn, chosen so that it fits in a simulated frame.
const TURN_BYTES: usize = 3 << 20;
/// The most entries that a healthy follower may lack.
const LAG_MAX: u64 = 1_000;

/// Returns the time on the calling task's clock.
#[must_use]
pub fn now() -> Millis {
    clock::now()
}

/// The configuration of a simulated cluster.
#[derive(Clone)]
pub struct ClusterPlan {
    /// The handlers of each node until [`SimulatedCluster::deploy`] changes them.
    pub registry: Registry,
    /// The fingerprint of `registry` until [`SimulatedCluster::set_build`] changes it. 0 is a node without a build.
    pub build: u64,
    /// The setting with which the cluster is founded.
    pub partition_builds: PartitionBuilds,
    /// Number of partitions, at least 1.
    pub partitions: u32,
    /// The seed of all randomness.
    pub seed: u64,
    /// Handler threads per node. The simulation interleaves them on one thread.
    pub threads: usize,
    /// Bytes of all overlays of a node at which checkpoints begin.
    pub overlay_bytes: usize,
    /// Longest time between two checkpoints.
    pub checkpoint_interval: Duration,
    /// Bytes of log that are kept for a follower that lags.
    pub tail_bytes: u64,
    /// Time after which a waiting flow leaves memory.
    pub suspend_after: Duration,
    /// Upper bound for the random duration of each log sync.
    pub sync: Duration,
    /// Upper bound for the random periods in which a node's handlers block. Zero disables them.
    pub block: Duration,
    /// Time a request waits for its partition to have a leader.
    pub leader_patience: Duration,
    /// A rule that the nodes break.
    pub broken: Option<Rule>,
    retention: Retention,
    /// Time after which an idle object leaves memory.
    #[doc(hidden)]
    pub idle: Duration,
    /// The time by which results and journals may expire late.
    #[doc(hidden)]
    pub expiry_pause_ms: u64,
    /// Drivers per node.
    #[doc(hidden)]
    pub drivers: usize,
    #[doc(hidden)]
    pub hooks: Arc<dyn ClusterHooks>,
    /// Lets the nodes upload their cuts and logs. The hooks then receive no cuts.
    #[doc(hidden)]
    pub backups: Option<BackupPlan>,
    /// The feature level of the founder's disks, if a restore has filled them.
    #[doc(hidden)]
    pub restored_level: Option<u32>,
    /// Whether a process compares its stored types at its start, as a real node does. Without that, a test can deploy any
    /// code.
    pub admits_types: bool,
}

/// The continuous backup of a simulated cluster.
#[doc(hidden)]
#[derive(Clone)]
pub struct BackupPlan {
    /// Connects the machine at a place to the store.
    pub connect: Arc<dyn Fn(usize) -> Arc<dyn ObjectStore> + Send + Sync>,
    pub window: Duration,
    /// A real folder, in which each disk keeps its unsaved erasures.
    pub folder: PathBuf,
}

impl ClusterPlan {
    /// Returns a plan with default settings and fast disks.
    #[must_use]
    pub fn new(registry: Registry, seed: u64) -> Self {
        Self {
            registry,
            build: 0,
            partition_builds: PartitionBuilds::Mixed,
            partitions: 2,
            seed,
            threads: 2,
            overlay_bytes: 1 << 20,
            checkpoint_interval: Duration::from_secs(5),
            tail_bytes: abide_partition::TAIL_BYTES,
            suspend_after: Duration::from_secs(30),
            sync: Duration::from_millis(1),
            block: Duration::ZERO,
            leader_patience: LEADER_PATIENCE,
            broken: None,
            retention: Retention::from(&crate::config::Retention::default()),
            idle: abide_host::HostSettings::default().idle,
            expiry_pause_ms: 0,
            drivers: 1,
            hooks: Arc::new(NoHooks),
            backups: None,
            restored_level: None,
            admits_types: false,
        }
    }
}

/// A handle to a simulated cluster. A *place* is the index of a machine. The machine at place 0 founds the cluster.
#[derive(Clone)]
pub struct SimulatedCluster(Rc<Inner>);

pub(crate) struct Inner {
    plan: ClusterPlan,
    network: Network,
    machines: RefCell<Vec<ClusterMachine>>,
    running: RefCell<Vec<Option<JoinHandle<()>>>>,
    random: RefCell<ChaCha8Rng>,
    boots: std::cell::Cell<u64>,
    probe: FaultProbe,
}

/// The default initial time of all clocks: 2026-01-01 00:00 UTC.
const EPOCH: Millis = Millis(1_767_225_600_000);

impl SimulatedCluster {
    /// Runs `test` on this thread with an empty cluster. Must be called outside of any runtime.
    ///
    /// # Panics
    /// Propagates panics of the test and of the nodes.
    pub fn run<T>(plan: ClusterPlan, test: impl AsyncFnOnce(Self) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without I/O always starts");
        LocalSet::new().block_on(&runtime, async move {
            let _clock = clock::follow_tokio(EPOCH);
            random::reseed(plan.seed);
            let inner = Inner {
                network: Network::new(plan.seed),
                machines: RefCell::default(),
                running: RefCell::default(),
                random: RefCell::new(ChaCha8Rng::seed_from_u64(plan.seed)),
                boots: std::cell::Cell::new(0),
                probe: FaultProbe { broken: plan.broken, ..FaultProbe::default() },
                plan,
            };
            let cluster = Self(Rc::new(inner));
            let result = test(cluster.clone()).await;
            for place in 0..cluster.len() {
                cluster.kill(place);
            }
            result
        })
    }

    /// Returns the number of machines.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.machines.borrow().len()
    }

    /// Returns whether the cluster has no machines.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds and starts a machine with empty disks and a clock offset of `ahead`. Returns its place.
    pub fn add(&self, ahead: Duration) -> usize {
        let place = self.len();
        let hooks = MachineHooks { hooks: Arc::clone(&self.0.plan.hooks), place };
        let machine = ClusterMachine::new(Millis::of(ahead), &self.0.plan, hooks);
        self.0.machines.borrow_mut().push(machine);
        self.0.running.borrow_mut().push(None);
        self.start(place);
        place
    }

    /// Starts a process at `place`, unless one is running.
    pub fn start(&self, place: usize) {
        if self.is_running(place) {
            return;
        }
        self.end_task(place);
        self.0.machines.borrow_mut()[place].refusal = None;
        self.0.boots.set(self.0.boots.get() + 1);
        let world = Rc::clone(&self.0);
        let boot = self.0.boots.get();
        let task = tokio::task::spawn_local(async move {
            match node::run(Rc::clone(&world), place, boot).await {
                ProcessExit::Failed(fatal) => {
                    tracing::info!(place, %fatal, "process exited");
                    world.plan.hooks.exited(place, &fatal);
                }
                ProcessExit::Refused(refusal) => world.machines.borrow_mut()[place].refusal = Some(refusal),
            }
            world.machines.borrow_mut()[place].lose_power(&world.network);
        });
        self.0.running.borrow_mut()[place] = Some(task);
    }

    /// Kills the process at `place` and discards its unsynced writes.
    pub fn kill(&self, place: usize) {
        self.end_task(place);
        self.0.machines.borrow_mut()[place].lose_power(&self.0.network);
    }

    /// Restarts the node at `place` on the same disks with the code in `registry`. Later restarts keep that code.
    ///
    /// # Panics
    /// Panics if two types in `registry` have the same name.
    pub fn deploy(&self, place: usize, registry: Registry) {
        self.kill(place);
        self.install(place, registry);
        self.start(place);
    }

    /// Like [`SimulatedCluster::deploy`], but the code takes effect at the node's next start.
    #[doc(hidden)]
    pub fn install(&self, place: usize, registry: Registry) {
        if let Some(conflict) = registry.conflict() {
            panic!("{conflict}");
        }
        self.0.machines.borrow_mut()[place].registry = registry;
    }

    /// Sets the fingerprint of the code at `place`. It takes effect at the node's next start.
    pub fn set_build(&self, place: usize, build: u64) {
        self.0.machines.borrow_mut()[place].build = build;
    }

    /// Aborts the main task of a process, and propagates its panic if it had one.
    fn end_task(&self, place: usize) {
        let Some(task) = self.0.running.borrow_mut()[place].take() else { return };
        task.abort();
        if let Some(Err(error)) = task.now_or_never()
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }

    /// Kills the process and replaces the disks with empty ones. Returns the node that they belonged to. The next
    /// process joins as a new node, unless it `keeps_id`, which breaks raft's assumptions.
    #[doc(hidden)]
    pub fn replace_disks(&self, place: usize, keeps_id: bool) -> Option<NodeId> {
        self.kill(place);
        self.0.machines.borrow_mut()[place].replace_disks(keeps_id)
    }

    /// Stops the driver and the handlers for `span`. The node's connections stay open.
    #[doc(hidden)]
    pub fn pause(&self, place: usize, span: Duration) {
        self.block(place, span);
        self.0.machines.borrow_mut()[place].paused_until = Some(Instant::now() + span);
    }

    /// Makes each sync of the log at `place` take `time`, during which its driver continues. Zero ends the fault.
    #[doc(hidden)]
    pub fn slow_disk(&self, place: usize, time: Duration) {
        self.0.machines.borrow_mut()[place].sync_delay = time;
    }

    #[doc(hidden)]
    pub fn begin_cut(&self, place: usize, number: u64) {
        if let Some(process) = &self.0.machines.borrow()[place].process {
            process.engine.driver().mail(PeerInput::Cut { number });
        }
    }

    /// Returns whether a process is running or starting at `place`.
    #[must_use]
    pub fn is_running(&self, place: usize) -> bool {
        self.0.running.borrow()[place].as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Returns the error with which the last process at `place` has refused to start. See [`ClusterPlan::admits_types`].
    #[must_use]
    pub fn refusal(&self, place: usize) -> Option<IncompatibleTypes> {
        self.0.machines.borrow()[place].refusal.clone()
    }

    /// Sets the offset of the system clock at `place`.
    pub fn set_clock(&self, place: usize, ahead: Duration) {
        let machine = &mut self.0.machines.borrow_mut()[place];
        machine.ahead_ms = Millis::of(ahead);
        if let Some(process) = &machine.process {
            process.clocks.set_ahead(machine.ahead_ms);
        }
    }

    /// Blocks the handlers at `place` for `span`.
    pub fn block(&self, place: usize, span: Duration) {
        if let Some(process) = &self.0.machines.borrow()[place].process {
            process.blocks.send_replace(Instant::now() + span);
        }
    }

    /// Transfers the leaderships at `from` to `to`, for the partitions that have a replica there.
    pub fn hand_over(&self, from: usize, to: usize) {
        self.hand_over_if(from, to, |_| true);
    }

    #[doc(hidden)]
    pub fn hand_over_if(&self, from: usize, to: usize, mut is_selected: impl FnMut(PartitionId) -> bool) {
        let machines = self.0.machines.borrow();
        let (Some(process), Some(heir)) = (&machines[from].process, machines[to].node) else { return };
        for (partition, row) in &process.engine.cluster().wanted().placements {
            if let Some(heir) = row.wanted().find(|replica| replica.node == heir)
                && is_selected(*partition)
            {
                let change =
                    GroupChange { partition: partition.0, transfer_to: heir.to_u64(), ..GroupChange::default() };
                process.engine.driver().mail(PeerInput::GroupChange(change));
            }
        }
    }

    /// Sets the speed of all links.
    pub fn set_pace(&self, pace: Pace) {
        self.0.network.set_pace(pace);
    }

    /// Breaks the connections of `breaks` in 10,000 forwarded calls, sends and relays from now on.
    #[doc(hidden)]
    pub fn disturb_forwarding(&self, breaks: u64, canary: Option<WireCanary>) {
        self.0.network.disturb_forwarding(breaks, canary);
    }

    /// Orders a purge through the node at `place`. Returns whether the leader answered.
    #[doc(hidden)]
    pub async fn purge(&self, place: usize, id: InvocationId) -> bool {
        self.with_engine(place, |engine| async move { engine.control(id, Order::Purge).await.is_ok() }).await
            == Ok(true)
    }

    /// Sets whether messages between partitions are dropped, including those within a node.
    pub fn lose_messages(&self, lost: bool) {
        self.0.probe.loses.store(lost, Ordering::Relaxed);
    }

    /// Cuts or restores the link from `from` to `to`, in that direction only.
    pub fn cut(&self, from: usize, to: usize, cut: bool) {
        let node = |place: usize| self.0.machines.borrow()[place].node;
        if let (Some(from), Some(to)) = (node(from), node(to)) {
            self.0.network.cut(from, to, cut);
        }
    }

    /// Returns whether the first node sees every group with all its members and none lagging.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let Some(process) = self.0.machines.borrow()[0].process.clone() else { return false };
        let reported = process.engine.cluster().statuses();
        let replicas: Vec<_> = reported.values().flat_map(|reported| &reported.status.replicas).collect();
        let nodes = self.len();
        let is_whole = |partition: PartitionId, most: usize| {
            let leaders = replicas.iter().filter(|replica| replica.partition == partition.0 && replica.leads);
            let Some(leader) = leaders.max_by_key(|leader| leader.term) else { return false };
            let lags = |of: &FollowerStatus| of.snapshot || of.matched + LAG_MAX < leader.last;
            let members = leader.members.clone().unwrap_or_default();
            // Groups have an odd number of voters, so the second of two nodes is a learner.
            let voters = nodes.min(most).div_ceil(2) * 2 - 1;
            let has_all = members.voters.len() == voters && members.all().len() >= nodes.min(2);
            has_all && !members.is_joint() && !leader.progress.iter().any(lags)
        };
        (0..self.0.plan.partitions).all(|partition| is_whole(PartitionId(partition), REPLICAS as usize))
            && is_whole(PartitionId::META, META_VOTERS_MAX)
    }

    /// Returns whether a lengthy snapshot transfer to the node at `place` is in progress.
    #[must_use]
    pub fn is_sent_state(&self, place: usize) -> bool {
        self.0.machines.borrow()[place].node.is_some_and(|node| self.0.network.is_sent_state(node))
    }

    /// Returns the number of appends that replicas rejected as invalid. It is 0 in a correct cluster.
    #[must_use]
    pub fn refused_messages(&self) -> u64 {
        self.0.probe.refused.load(Ordering::Relaxed)
    }

    /// Returns the cluster view of the node at `place`, or `None` if that node is not serving.
    #[must_use]
    pub fn known(&self, place: usize) -> Option<Cluster> {
        self.0.machines.borrow()[place].process.as_ref().map(|process| process.engine.cluster().clone())
    }

    /// Runs `ask` with a client of the node at `place`.
    ///
    /// # Errors
    /// Returns [`NoAnswer`] if the node is not serving or dies before it answers.
    pub async fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        place: usize,
        ask: impl FnOnce(Client) -> F,
    ) -> Result<T, NoAnswer> {
        self.with_engine(place, |engine| ask(Client::new(Arc::new(LocalTransport::new(engine))))).await
    }

    /// Like [`SimulatedCluster::ask`], with access to the operations of the admin API.
    #[doc(hidden)]
    pub async fn with_engine<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        place: usize,
        request: impl FnOnce(Engine) -> F,
    ) -> Result<T, NoAnswer> {
        let process = self.0.machines.borrow()[place].process.clone().ok_or(NoAnswer::NotSent)?;
        let (answer, answered) = oneshot::channel();
        let response = request(process.engine);
        // The caller may have stopped waiting.
        process.tasks.spawn(async move { drop(answer.send(response.await)) });
        answered.await.map_err(|_| NoAnswer::Unknown)
    }
}

/// The reason that a request got no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// The node is not serving, so the request was not sent.
    NotSent,
    /// The process died: the request may have been carried out.
    Unknown,
}

/// Injects faults inside the nodes.
#[derive(Clone, Default)]
struct FaultProbe {
    broken: Option<Rule>,
    /// Messages between partitions are lost.
    loses: Arc<AtomicBool>,
    /// Counts messages with entries that every replica would reject.
    refused: Arc<AtomicU64>,
    machine: Option<MachineHooks>,
}

impl Probe for FaultProbe {
    fn keeps(&self, rule: Rule) -> bool {
        self.broken != Some(rule)
    }

    fn effect(&self, effect: &Effect) {
        if let Some(MachineHooks { hooks, place }) = &self.machine {
            hooks.effect(*place, effect);
        }
    }

    fn is_lost(&self, _: PartitionId, _: PartitionId) -> bool {
        self.loses.load(Ordering::Relaxed)
    }

    fn refused(&self, dropped: Dropped) {
        if dropped == Dropped::Entries {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Inner {
    fn bounds(&self) -> Bounds {
        let bounds = Bounds::REAL;
        match self.plan.broken {
            Some(Rule::AppendsFit) => Bounds { append: usize::MAX, ..bounds },
            Some(Rule::FramesFit) => Bounds { window: usize::MAX, ..bounds },
            _ => bounds,
        }
    }

    fn turn_bytes(&self) -> usize {
        if self.plan.broken == Some(Rule::TurnsFit) { TURN_BYTES_MAX } else { TURN_BYTES }
    }

    /// Returns a random duration of at most `most`.
    fn draw(&self, most: Duration) -> Duration {
        Duration::from_millis(self.random.borrow_mut().next_u64() % (Millis::of(most) + 1))
    }
}

impl fmt::Debug for SimulatedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedCluster").field("nodes", &self.len()).finish_non_exhaustive()
    }
}
