//! Simulates a cluster on one thread, with virtual time.
//!
//! All code between a node's listeners and its disks is real: drivers, engines, handlers, controllers and frames. The transport
//! ([`Pace`] and cut links), the disks, the clocks and process lifetimes are simulated. The disks lose unsynced data in a crash.
//! The driver writes inline, so a slow disk stalls it.
//!
//! | file | contents |
//! |---|---|
//! | `node` | a machine: disks, a clock and successive processes |
//! | `process` | the tasks that share a process's lifetime and clock |
//! | `network` | frames, requests and snapshots in flight |
//! | `forwarding` | broken connections and canaries for forwarded requests |

mod forwarding;
mod network;
mod node;
mod process;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::limits::TURN_BYTES_MAX;
use abide_partition::{Bounds, Dropped};
use abide_sdk::{Client, Registry};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;

use crate::client::LocalTransport;
use crate::clock;
use crate::cluster::Cluster;
use crate::cluster::wire::{FollowerStatus, GroupChange};
use crate::config::LEADER_PATIENCE;
use crate::driver::PeerInput;
pub use crate::driver::Rule;
use crate::driver::inspect::Probe;
use crate::engine::Order;
use crate::random;
use crate::request::Retention;
pub use abide_partition::TAIL_BYTES;
pub use forwarding::WireCanary;
use network::Network;
pub use network::Pace;
use node::Machine;
pub(crate) use process::ProcessTasks;

/// Replicas that a partition has when there are enough nodes.
pub const REPLICAS: u32 = 3;

/// Voters that the group of all nodes has at most.
const META_VOTERS_MAX: usize = 5;
/// Most bytes of what a turn of a simulation does: a frame carries it.
const TURN_BYTES: usize = 3 << 20;
/// Entries that a replica may lack that gets on.
const LAG_MAX: u64 = 1_000;

/// Returns the time on the calling task's clock.
#[must_use]
pub fn now() -> Millis {
    clock::now()
}

/// The configuration of a simulated cluster.
#[derive(Clone)]
pub struct ClusterPlan {
    /// The handlers of all nodes.
    pub registry: Registry,
    /// Number of partitions, at least 1.
    pub partitions: u32,
    /// Decides everything that is left to chance.
    pub seed: u64,
    /// Handler threads of a node; they are played one after the other.
    pub threads: usize,
    /// Bytes of all overlays of a node at which checkpoints begin.
    pub overlay_bytes: usize,
    /// Longest time between two checkpoints.
    pub checkpoint_interval: Duration,
    /// Bytes of log that are kept for a follower that lags.
    pub tail_bytes: u64,
    /// After how long a flow that only waits leaves memory.
    pub suspend_after: Duration,
    /// Longest time that a sync of the log takes; each takes one of its own.
    pub sync: Duration,
    /// Longest time for which the handlers of a node block now and then; they never do when it is zero.
    pub block: Duration,
    /// Time a request waits for its partition to have a leader.
    pub leader_patience: Duration,
    /// A rule that the nodes break.
    pub broken: Option<Rule>,
    retention: Retention,
}

impl ClusterPlan {
    /// A cluster with the settings of a real one, on fast disks.
    #[must_use]
    pub fn new(registry: Registry, seed: u64) -> Self {
        Self {
            registry,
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
        }
    }
}

/// A simulated cluster, as its test sees it. Nodes are named by their places, from 0; the first one founds the cluster.
#[derive(Clone)]
pub struct SimulatedCluster(Rc<Inner>);

pub(crate) struct Inner {
    plan: ClusterPlan,
    network: Network,
    machines: RefCell<Vec<Machine>>,
    running: RefCell<Vec<Option<JoinHandle<()>>>>,
    random: RefCell<ChaCha8Rng>,
    boots: std::cell::Cell<u64>,
    breaker: Breaker,
}

/// The default initial time of all clocks: 2026-01-01 00:00 UTC.
const EPOCH: Millis = Millis(1_767_225_600_000);

impl SimulatedCluster {
    /// Runs `test` with a cluster without nodes, on this thread, outside of any runtime.
    ///
    /// # Panics
    /// With the panics of the test and of the nodes.
    pub fn run<T>(plan: ClusterPlan, test: impl AsyncFnOnce(Self) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without I/O needs nothing of the system");
        LocalSet::new().block_on(&runtime, async move {
            let _clock = clock::follow_tokio(EPOCH);
            random::reseed(plan.seed);
            let inner = Inner {
                network: Network::new(plan.seed),
                machines: RefCell::default(),
                running: RefCell::default(),
                random: RefCell::new(ChaCha8Rng::seed_from_u64(plan.seed)),
                boots: std::cell::Cell::new(0),
                breaker: Breaker { broken: plan.broken, ..Breaker::default() },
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

    /// How many places there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.machines.borrow().len()
    }

    /// Whether there is no place yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds an empty computer, whose clock is ahead of the others by `ahead`, and starts it; its place.
    pub fn add(&self, ahead: Duration) -> usize {
        self.0.machines.borrow_mut().push(Machine::new(Millis::of(ahead)));
        self.0.running.borrow_mut().push(None);
        let place = self.len() - 1;
        self.start(place);
        place
    }

    /// Starts the process at a place; nothing happens when one runs.
    pub fn start(&self, place: usize) {
        if self.is_running(place) {
            return;
        }
        self.0.boots.set(self.0.boots.get() + 1);
        let (world, boot) = (Rc::clone(&self.0), self.0.boots.get());
        let task = tokio::task::spawn_local(async move {
            let fatal = node::run(Rc::clone(&world), place, boot).await;
            tracing::info!(place, %fatal, "a process ended");
            world.machines.borrow_mut()[place].lose_power(&world.network);
        });
        self.0.running.borrow_mut()[place] = Some(task);
    }

    /// The process at a place dies, and what its disks have not synced is lost.
    pub fn kill(&self, place: usize) {
        if let Some(task) = self.0.running.borrow_mut()[place].take() {
            task.abort();
        }
        self.0.machines.borrow_mut()[place].lose_power(&self.0.network);
    }

    /// Whether there is a process, perhaps one that is starting.
    #[must_use]
    pub fn is_running(&self, place: usize) -> bool {
        self.0.running.borrow()[place].as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Sets the system's clock at a place: from now on it is ahead of the simulation's by `ahead`.
    pub fn set_clock(&self, place: usize, ahead: Duration) {
        let machine = &mut self.0.machines.borrow_mut()[place];
        machine.ahead_ms = Millis::of(ahead);
        if let Some(process) = &machine.process {
            process.clocks.set_ahead(machine.ahead_ms);
        }
    }

    /// The handlers of the node at a place block for so long from now on.
    pub fn block(&self, place: usize, span: Duration) {
        if let Some(process) = &self.0.machines.borrow()[place].process {
            process.blocks.send_replace(Instant::now() + span);
        }
    }

    /// The node at `from` hands over what it leads to the one at `to`, as far as that has replicas.
    pub fn hand_over(&self, from: usize, to: usize) {
        let machines = self.0.machines.borrow();
        let (Some(process), Some(heir)) = (&machines[from].process, machines[to].node) else { return };
        for (partition, row) in &process.engine.cluster().wanted().placements {
            if let Some(heir) = row.wanted().find(|replica| replica.node == heir) {
                let wish = GroupChange { partition: partition.0, transfer_to: heir.to_u64(), ..GroupChange::default() };
                process.engine.driver().mail(PeerInput::GroupChange(wish));
            }
        }
    }

    /// How fast everything between nodes is from now on.
    pub fn set_pace(&self, pace: Pace) {
        self.0.network.set_pace(pace);
    }

    /// Breaks the connections of `breaks` in 10,000 forwarded calls and sends from now on.
    #[doc(hidden)]
    pub fn disturb_forwarding(&self, breaks: u64, canary: Option<WireCanary>) {
        self.0.network.disturb_forwarding(breaks, canary);
    }

    /// Orders a purge through the node at `place`. Returns whether the leader answered.
    #[doc(hidden)]
    pub async fn purge(&self, place: usize, id: InvocationId) -> bool {
        let Some(process) = self.0.machines.borrow()[place].process.clone() else { return false };
        let engine = process.engine;
        self.ask(place, |_| async move { engine.control(id, Order::Purge).await.is_ok() }).await == Ok(true)
    }

    /// Sets whether messages between partitions are dropped, including those within a node.
    pub fn lose_messages(&self, lost: bool) {
        self.0.breaker.loses.store(lost, Ordering::Relaxed);
    }

    /// Nothing that `from` sends arrives at `to` any more; or it does again.
    pub fn cut(&self, from: usize, to: usize, cut: bool) {
        let node = |place: usize| self.0.machines.borrow()[place].node;
        if let (Some(from), Some(to)) = (node(from), node(to)) {
            self.0.network.cut(from, to, cut);
        }
    }

    /// Whether each partition has the members that it should, with all that it holds, as far as the first node has heard.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let Some(process) = self.0.machines.borrow()[0].process.clone() else { return false };
        let told = process.engine.cluster().statuses();
        let replicas: Vec<_> = told.values().flat_map(|told| &told.status.replicas).collect();
        let nodes = self.len();
        let is_whole = |partition: PartitionId, most: usize| {
            let leaders = replicas.iter().filter(|replica| replica.partition == partition.0 && replica.leads);
            let Some(leader) = leaders.max_by_key(|leader| leader.term) else { return false };
            let lags = |of: &FollowerStatus| of.snapshot || of.matched + LAG_MAX < leader.last;
            let members = leader.members.clone().unwrap_or_default();
            // An even number of voters bears no more than the odd one below: of two nodes one follows.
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

    /// How many messages with entries replicas have refused that came from others: there are none that they may refuse.
    #[must_use]
    pub fn refused_messages(&self) -> u64 {
        self.0.breaker.refused.load(Ordering::Relaxed)
    }

    /// Returns the cluster view of the node at `place`, or `None` if that node is not serving.
    #[must_use]
    pub fn known(&self, place: usize) -> Option<Cluster> {
        self.0.machines.borrow()[place].process.as_ref().map(|process| process.engine.cluster().clone())
    }

    /// Has `ask` run as a client of the node at a place.
    ///
    /// # Errors
    /// [`NoAnswer`] when there is no process that takes requests, or it dies before it answers.
    pub async fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        place: usize,
        ask: impl FnOnce(Client) -> F,
    ) -> Result<T, NoAnswer> {
        let process = self.0.machines.borrow()[place].process.clone().ok_or(NoAnswer::NotSent)?;
        let (answer, answered) = oneshot::channel();
        let asking = ask(Client::new(Arc::new(LocalTransport::new(process.engine))));
        // The caller may have stopped waiting.
        process.tasks.spawn(async move { drop(answer.send(asking.await)) });
        answered.await.map_err(|_| NoAnswer::Unknown)
    }
}

/// Why a client has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// The node is not serving, so the request was not sent.
    NotSent,
    /// The process died: the request may have been carried out.
    Unknown,
}

/// Injects faults inside the nodes.
#[derive(Clone, Default)]
struct Breaker {
    broken: Option<Rule>,
    /// Messages between partitions are lost.
    loses: Arc<AtomicBool>,
    /// Counts messages with entries that every replica would reject.
    refused: Arc<AtomicU64>,
}

impl Probe for Breaker {
    fn keeps(&self, rule: Rule) -> bool {
        self.broken != Some(rule)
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
    /// How much goes to other nodes at once.
    fn bounds(&self) -> Bounds {
        let bounds = Bounds::REAL;
        match self.plan.broken {
            Some(Rule::AppendsFit) => Bounds { append: usize::MAX, ..bounds },
            Some(Rule::FramesFit) => Bounds { window: usize::MAX, ..bounds },
            _ => bounds,
        }
    }

    /// Most bytes of what a turn does: the frames of a simulation carry less than real ones.
    fn turn_bytes(&self) -> usize {
        if self.plan.broken == Some(Rule::TurnsFit) { TURN_BYTES_MAX } else { TURN_BYTES }
    }

    /// A time up to `most`.
    fn draw(&self, most: Duration) -> Duration {
        Duration::from_millis(self.random.borrow_mut().next_u64() % (Millis::of(most) + 1))
    }
}

impl fmt::Debug for SimulatedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedCluster").field("nodes", &self.len()).finish_non_exhaustive()
    }
}
