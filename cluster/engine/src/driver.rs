//! The driver: one thread that runs the log and the tables of all partitions of a node.
//!
//! Each pass of its loop receives events, turns them into entries and writes all entries with one fsync. It then applies
//! committed entries and dispatches effects and answers. Events that arrive during the fsync form the next batch, so batches grow
//! under load and an idle node adds no delay. In a cluster, a separate thread performs the fsync, so the node stays responsive if
//! it hangs ([`log`], [`disk`]).
//!
//! No output leaves before the writes that it depends on are synced. If the log or the tables fail, the outcome of all work in
//! flight is unknown. The loop then ends with [`Fatal`], and the process must stop.

mod acks;
mod answer;
mod attempts;
mod carried;
mod checkpoint;
mod cuts;
mod disk;
mod disk_health;
mod dispatch;
mod event;
mod evidence;
mod gauges;
#[cfg(feature = "testing")]
pub(crate) mod inspect;
mod load;
mod loans;
mod log;
mod mail;
mod mailboxes;
mod replicas;
mod rounds;
mod rule;
mod schedules;
mod snapshots;
mod status;
mod sweeper;
mod timers;
mod waiters;
mod watch;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_host::HostHandle;
use abide_model::command::{Body, Command};
use abide_model::id::{InvocationId, Millis, NodeId, PartitionId};
use abide_partition::{Bounds, Input, Output, Partition, PartitionError};
use abide_sdk::Registry;
use abide_storage::{LogBatch, LogStore, LogWrite, StateStore, StorageError};
use crossbeam_channel::{Receiver, TryRecvError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::{Cluster, FrameSender};
use crate::deployments::Deployments;
use crate::metrics::{Completions, DriverMetrics, FlowTimes};
use crate::request::Retention;
use crate::schedule::Runner;
use acks::Acks;
use answer::Answers;
use attempts::Attempts;
use carried::Carried;
use checkpoint::Checkpoints;
pub use cuts::Unsaved;
use disk::Disk;
pub use event::{DriverHandle, Events};
pub(crate) use event::{Event, PeerInput, Query, SendCopy};
use loans::Loans;
pub(crate) use loans::{AttemptEvent, Lender, Loan, LoanEvent, attempt_of};
use log::Log;
use mail::Outgoing;
pub(crate) use mail::decode_frame;
pub use replicas::FOUNDER;
use rounds::{ReadNames, Rounds};
#[cfg(feature = "testing")]
pub use rule::Rule;
#[cfg(not(feature = "testing"))]
pub(crate) use rule::Rule;
use schedules::DueSchedules;
pub(crate) use snapshots::{Exported, Load, Loaded, Sender as SnapshotSender, Sending};
use snapshots::{Exports, Restores};
use sweeper::Sweeper;
use timers::Firing;
use waiters::Waiters;

/// Length of a raft tick. An election begins after 8 to 14 of them without a leader.
const TICK: Duration = Duration::from_millis(50);
/// How often gauges are refreshed.
const STATS_INTERVAL: Duration = Duration::from_secs(1);
/// Most events that one turn takes, so that a flood cannot delay the fsync of what is proposed.
const EVENTS_PER_PASS_MAX: usize = 4096;

/// The driver cannot go on; the process has to stop, and a restart finds everything that was acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The log or the state store failed: whether the last batch is durable is unknown.
    #[error("storage failed, the outcome of requests under way is unknown: {0}")]
    Storage(#[from] StorageError),
    /// A partition cannot go on.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The checkpoint thread ended.
    #[error("the checkpoint thread is gone")]
    CheckpointThread,
    /// The log's thread ended, and the log with it.
    #[error("the log's thread is gone")]
    LogThread,
}

/// Selects the threads that write to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// Threads of their own, one for the log and one for checkpoints: a disk that hangs does not make the node deaf.
    Threads,
    /// The driver itself, at once: everything happens in one order.
    InPlace,
}

/// Bounds of the driver.
#[derive(Clone, Debug)]
pub struct DriverSettings {
    /// Number of partitions.
    pub partitions: u32,
    /// This node.
    pub node: NodeId,
    /// The number of its start, which no other one has.
    pub start: u64,
    /// Whether it keeps the meta group, without which it cannot have company.
    pub meta: bool,
    /// Bytes of all overlays together at which checkpoints begin; at twice as much proposals stop.
    pub overlay_bytes: usize,
    /// Longest time between two checkpoints of a partition with changes.
    pub checkpoint_interval: Duration,
    /// Bytes of log that are kept for a follower that lags; one that lags by more is sent the state.
    pub tail_bytes: u64,
    /// Range of ticks without a leader before a replica campaigns. Each timeout is drawn at random.
    pub election_ticks: (usize, usize),
    /// Most flows and retried turns with a running attempt.
    pub attempts: usize,
    /// How long what is completed is kept, where services and handlers do not say.
    pub retention: Retention,
    /// The threads that write to disk.
    pub writers: Writers,
    /// Where to save what a replica has that is found to be wrong.
    pub evidence: Option<PathBuf>,
    /// How much goes to other nodes at once.
    pub bounds: Bounds,
    /// Bytes of finished flows' journals kept for inspection, across all partitions.
    pub finished_bytes: usize,
}

/// The components that the driver communicates with.
pub struct Surroundings {
    /// The driver's input queues.
    pub events: Events,
    /// The handler threads.
    pub host: HostHandle,
    /// This node's view of the cluster.
    pub cluster: Cluster,
    /// The way to other nodes, if there can be any.
    pub post: Option<Arc<dyn FrameSender>>,
    /// Sends snapshots to other nodes.
    pub snapshots: Option<SnapshotSender>,
    /// Lends attempts to other nodes.
    pub lender: Option<Lender>,
    /// Where states go that are to be saved outside of the nodes, if anywhere.
    pub unsaved: Option<Unsaved>,
    /// Publishes the services of deployments, if the node supports deployments.
    pub deployments: Option<Deployments>,
}

/// The state of the driver's thread.
pub struct Driver<L, S> {
    /// The replicas of this node.
    slots: BTreeMap<PartitionId, Slot<S>>,
    log: Log<L>,
    /// The next batch, with at most one write per partition.
    unwritten: LogBatch,
    /// Reads of the log that wait for it to come back.
    fetches: Vec<Fetch>,
    disk: Disk,
    state: Arc<S>,
    settings: DriverSettings,
    events: Receiver<Event>,
    mail: Receiver<PeerInput>,
    host: HostHandle,
    cluster: Cluster,
    outgoing: Outgoing,
    snapshots: Option<SnapshotSender>,
    /// Where states go that are to be saved outside of the nodes, if anywhere.
    unsaved: Option<Unsaved>,
    deployments: Option<Deployments>,
    /// Snapshots of other nodes that are being loaded.
    restores: Restores,
    sweeper: Sweeper,
    /// Events for each shard of the host, gathered during a turn.
    outbox: Vec<Vec<abide_host::HostEvent>>,
    waiters: Waiters,
    answers: Answers,
    attempts: Attempts,
    carried: Carried,
    loans: Loans,
    /// Invocations whose attempt became due in this turn.
    starts: VecDeque<InvocationId>,
    schedules: DueSchedules,
    firing: Firing,
    checkpoints: Checkpoints,
    activations: u64,
    /// Acknowledgements to other partitions.
    acks: Acks,
    metrics: DriverMetrics,
    completions: Completions,
    flow_times: FlowTimes,
    mailbox_warnings: mailboxes::MailboxWarnings,
    commands_since_sync: usize,
    reads: ReadNames,
    /// The tables of the meta group have changed.
    meta_changed: bool,
    /// The level of features that is in force.
    features: u32,
    chores: Chores,
    /// There are no other nodes, as of the last tick.
    alone: bool,
    stopping: bool,
    /// Set for good when the node begins to stop. The senders are notified once no leadership is left to hand over.
    retiring: Option<Vec<oneshot::Sender<()>>>,
    /// Observes the driver in simulations.
    #[cfg(feature = "testing")]
    probe: Option<Arc<dyn inspect::Probe>>,
}

/// A replica and what the driver knows of it.
struct Slot<S> {
    partition: Partition<S>,
    /// Since when it is open.
    opened: Instant,
    /// Whether it may have something to do.
    dirty: bool,
    /// Commands proposed in this turn, with the time of the first.
    proposed_at: Option<Instant>,
    last_checkpoint: Instant,
    /// Commands that were applied since then.
    commands: usize,
    /// Applied index that is synced in the state store.
    durable: u64,
    /// Reads that wait for a quorum.
    rounds: Rounds,
    /// Its state for other nodes.
    exports: Exports,
    /// Since when it leads.
    leads_since: Option<Instant>,
    /// Consecutive comparisons in which its hash differed and no hash had a majority.
    disputes: u32,
    /// See [`crate::cluster::wire::ReplicaStatus::copy_of`].
    copy_of: Option<u64>,
    /// The replica has diverged and no longer answers requests.
    condemned: bool,
    /// The term of another leader, of which it may not hear before its write is durable.
    deposed: Option<u64>,
    /// When it last handed its leadership over because of the disk.
    urged: Option<Instant>,
    invocations: gauges::InvocationCounts,
}

impl<S: StateStore> Slot<S> {
    /// When it has something to do by itself; never while it may not act.
    fn timeout(&self) -> Option<Millis> {
        self.partition.poll_timeout().filter(|_| !self.partition.is_writing())
    }
}

/// Entries that a replica wants from its log.
struct Fetch {
    partition: PartitionId,
    low: u64,
    high: u64,
    max_bytes: u64,
}

/// When things are done that are done again and again.
struct Chores {
    tick: Chore,
    gauges: Chore,
    status: Chore,
    watch: Chore,
}

/// Something that is done at an interval, and for the first time at once.
struct Chore {
    next: Instant,
    interval: Duration,
}

impl Chore {
    /// Whether its time has come; then the next one is reckoned from `now`.
    fn is_due(&mut self, now: Instant) -> bool {
        let due = now >= self.next;
        if due {
            self.next = now + self.interval;
        }
        due
    }
}

impl Chores {
    fn new(now: Instant) -> Self {
        let every = |interval| Chore { next: now, interval };
        Self {
            tick: every(TICK),
            gauges: every(STATS_INTERVAL),
            status: every(status::INTERVAL),
            watch: every(watch::INTERVAL),
        }
    }
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Opens all replicas that `log` and `state` hold; a founding node has one of everything.
    pub fn open(
        log: L,
        state: &Arc<S>,
        settings: DriverSettings,
        surroundings: Surroundings,
        registry: &Registry,
    ) -> Result<Self, Fatal> {
        let Surroundings { events, host, cluster, post, snapshots, lender, unsaved, deployments } = surroundings;
        let Events { events, mail, activity } = events;
        let shards = host.shards();
        let now = Instant::now();
        let mut driver = Self {
            slots: BTreeMap::new(),
            log: Log::start(log, settings.writers),
            unwritten: LogBatch::default(),
            fetches: Vec::new(),
            disk: Disk::new(now),
            state: Arc::clone(state),
            events,
            mail,
            outbox: (0..shards).map(|_| Vec::new()).collect(),
            host,
            cluster,
            outgoing: Outgoing::new(post, settings.bounds.window),
            snapshots,
            unsaved,
            deployments,
            restores: Restores::default(),
            sweeper: Sweeper::start(Arc::clone(state) as Arc<dyn StateStore>, settings.writers),
            waiters: Waiters::default(),
            answers: Answers::default(),
            attempts: Attempts::new(settings.attempts, registry),
            carried: Carried::new(registry),
            loans: Loans::new(registry, lender),
            starts: VecDeque::new(),
            schedules: DueSchedules::new(Runner::new(registry.clone(), settings.retention)),
            firing: Firing::new(now),
            checkpoints: Checkpoints::start(Arc::clone(state), settings.writers),
            activations: 0,
            acks: Acks::default(),
            metrics: DriverMetrics::new(settings.partitions),
            completions: Completions::new(registry, &activity),
            flow_times: FlowTimes::default(),
            mailbox_warnings: BTreeMap::new(),
            commands_since_sync: 0,
            reads: ReadNames::new(settings.node, settings.start),
            meta_changed: true,
            // Without a meta group no other build shares the log.
            features: if settings.meta { 0 } else { abide_model::codec::features() },
            chores: Chores::new(now),
            alone: false,
            stopping: false,
            retiring: None,
            #[cfg(feature = "testing")]
            probe: None,
            settings,
        };
        driver.open_replicas()?;
        driver.publish_meta()?;
        Ok(driver)
    }

    /// Runs until it is told to stop, then writes everything out. `ready` is called when every partition leads that is
    /// only here.
    ///
    /// On an error the driver must be kept until the process has ended: dropping it would close databases that failed.
    pub fn run(&mut self, ready: impl FnOnce()) -> Result<(), Fatal> {
        self.run_until_stopped(ready).map_err(|fatal| self.checkpoints.root_cause(fatal))
    }

    fn run_until_stopped(&mut self, ready: impl FnOnce()) -> Result<(), Fatal> {
        self.lead()?;
        ready();
        while !self.stopping {
            self.wait()?;
            self.step()?;
        }
        self.close()
    }

    /// Brings every partition to leadership that has no other voter, with its tables complete.
    pub(crate) fn lead(&mut self) -> Result<(), Fatal> {
        for id in self.hosted() {
            if self.slots[&id].partition.is_alone() {
                self.handle(id, Input::Campaign)?;
            }
        }
        // Reads must wait, because the tables are complete only after the whole log is committed again.
        while self.slots.values().any(|slot| slot.dirty) || self.log.is_writing() {
            self.pump()?;
            self.finish_write(log::PATIENCE)?;
        }
        self.publish_meta()?;
        self.start_attempts()?;
        self.flush_host();
        Ok(())
    }

    /// One turn of the loop with what is there; never waits for more.
    pub(crate) fn step(&mut self) -> Result<(), Fatal> {
        self.take_events()?;
        self.propose_due_acks()?;
        self.fire_schedules()?;
        self.ask_rounds()?;
        self.pump()?;
        self.release_held()?;
        self.start_attempts()?;
        self.flush_host();
        self.take_exports()?;
        self.begin_checkpoints()?;
        self.publish_meta()?;
        self.tell_status()?;
        self.watch_replicas()?;
        self.outgoing.flush();
        self.refresh_gauges();
        Ok(())
    }

    /// The replicas of this node.
    fn hosted(&self) -> Vec<PartitionId> {
        self.slots.keys().copied().collect()
    }

    /// Takes what arrived.
    fn take_events(&mut self) -> Result<(), Fatal> {
        let (events, mail) = (self.events.clone(), self.mail.clone());
        let done = self.checkpoints.done();
        loop {
            match done.try_recv() {
                Ok(done) => self.checkpointed(done)?,
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return Err(Fatal::CheckpointThread),
            }
        }
        // Other nodes go first: they decide whether this one may act at all.
        for _ in 0..EVENTS_PER_PASS_MAX {
            let Ok(input) = mail.try_recv() else { break };
            self.peer(input)?;
        }
        for _ in 0..EVENTS_PER_PASS_MAX {
            if self.is_closed() {
                break;
            }
            let Ok(event) = events.try_recv() else { break };
            self.take(event)?;
        }
        if self.chores.tick.is_due(Instant::now()) {
            self.alone = self.cluster.is_alone();
            let alone = self.alone;
            for id in self.hosted() {
                // While a replica may not act, time stands still for it: it would have to make up for it all at once.
                if !self.slots[&id].partition.is_writing() {
                    self.handle(id, Input::Tick)?;
                }
                // Other nodes pass requests on before they have replicas.
                if let Some(slot) = self.slots.get_mut(&id).filter(|_| !alone) {
                    slot.partition.remember();
                }
            }
            self.answers.drop_abandoned();
            self.guard_disk()?;
            self.look_after_snapshots()?;
            self.retire()?;
            self.look_after_loans()?;
        }
        self.fire_timers()
    }

    /// Sleeps until something arrives or is due. While there is no room for requests they do not count.
    fn wait(&mut self) -> Result<(), Fatal> {
        let wait = self.time_to_tick().min(self.time_to_work().unwrap_or(Duration::MAX));
        if wait.is_zero() {
            return Ok(());
        }
        let events = if self.is_closed() { crossbeam_channel::never() } else { self.events.clone() };
        let (mail, checkpointed, written) = (self.mail.clone(), self.checkpoints.done(), self.log.done());
        crossbeam_channel::select! {
            recv(events) -> event => match event {
                Ok(event) => self.take(event),
                Err(_) => {
                    self.stopping = true;
                    Ok(())
                }
            },
            recv(mail) -> input => match input {
                Ok(input) => self.peer(input),
                // The handle holds the sender as long as there is one.
                Err(_) => Ok(()),
            },
            recv(checkpointed) -> done => match done {
                Ok(done) => self.checkpointed(done),
                Err(_) => Err(Fatal::CheckpointThread),
            },
            recv(written) -> done => match done {
                Ok(done) => self.log.take(done),
                Err(_) => Err(Fatal::LogThread),
            },
            default(wait) => Ok(()),
        }
    }

    fn take(&mut self, event: Event) -> Result<(), Fatal> {
        match event {
            Event::HostRequest(order) => self.order(*order),
            Event::Query(query) => self.query(*query),
            Event::Loan(event) => self.loan(*event),
            Event::Retire(done) => {
                self.retiring.get_or_insert_default().push(done);
                // Report it at once, so that other nodes do not pick this one as a leader.
                self.chores.status.next = Instant::now();
                Ok(())
            }
            Event::Stop => {
                self.stopping = true;
                Ok(())
            }
        }
    }

    /// Time to the next tick.
    fn time_to_tick(&self) -> Duration {
        self.chores.tick.next.saturating_duration_since(Instant::now())
    }

    /// Time to the first thing that is due by itself, ticks apart; `None` when nothing is.
    pub(crate) fn time_to_work(&self) -> Option<Duration> {
        let now = Instant::now();
        let has_work = |slot: &Slot<S>| slot.dirty || slot.rounds.is_due(now);
        if !self.starts.is_empty() || self.can_fire() || self.slots.values().any(has_work) {
            return Some(Duration::ZERO);
        }
        let time = clock::now();
        let timers = self.slots.values().filter_map(Slot::timeout).min();
        let timers = timers.map(|due| self.time_to_fire(due, time, now));
        let ack = self.acks.next_due().map(|due| due.saturating_duration_since(now));
        let carried = self.carried.is_waited_for().then_some(carried::LOOK_AGAIN);
        timers.into_iter().chain(ack).chain(carried).chain(self.schedules.time_to_early()).min()
    }

    /// Checkpoints cannot keep up: new work waits outside, where the bounded queue refuses it.
    fn is_choked(&self) -> bool {
        self.overlay_bytes() > 2 * self.settings.overlay_bytes
    }

    /// Returns whether checkpoints are so far behind that entries and deliveries from other nodes are dropped. The limit is above
    /// that for requests, because dropped messages have to be sent again.
    fn is_flooded(&self) -> bool {
        self.overlay_bytes() > 3 * self.settings.overlay_bytes
    }

    fn overlay_bytes(&self) -> usize {
        self.slots.values().map(|slot| slot.partition.view().bytes()).sum()
    }

    /// There is no room for requests.
    fn is_closed(&self) -> bool {
        self.is_choked() || self.is_stuck()
    }

    /// Puts a command into the log of a partition that this node leads; drops it otherwise.
    pub(crate) fn propose(&mut self, partition: PartitionId, command: Command) -> Result<(), Fatal> {
        let Some(slot) = self.slots.get_mut(&partition).filter(|slot| slot.partition.leading().is_some()) else {
            return Ok(());
        };
        slot.proposed_at.get_or_insert_with(Instant::now);
        self.commands_since_sync += 1;
        self.handle(partition, Input::Propose(command))
    }

    /// Puts a command into the log of a partition, wherever its leader is. It may be lost on the way.
    fn propose_anywhere(&mut self, partition: PartitionId, body: Body) -> Result<(), Fatal> {
        if self.leads(partition) {
            return self.propose(partition, Command::new(body));
        }
        self.outgoing.propose(&self.cluster, partition, body);
        Ok(())
    }

    /// Whether this node leads a partition, with complete tables.
    pub(crate) fn leads(&self, partition: PartitionId) -> bool {
        let slot = self.slots.get(&partition);
        slot.is_some_and(|slot| slot.partition.leading().is_some() && !slot.condemned && slot.deposed.is_none())
    }

    fn handle(&mut self, id: PartitionId, input: Input) -> Result<(), Fatal> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        slot.dirty = true;
        Ok(slot.partition.handle(input, clock::now())?)
    }

    /// Writes the pending entries of all partitions in one batch, then advances the partitions. Follow-up work, such as a message
    /// to another partition, shares the next pass's fsync. So does work that arrives during a slow write.
    fn pump(&mut self) -> Result<(), Fatal> {
        self.finish_write(Duration::ZERO)?;
        for id in self.hosted() {
            if self.slots.get_mut(&id).is_some_and(|slot| std::mem::take(&mut slot.dirty))
                && let Some((write, sync)) = self.drain(id)?
            {
                self.unwritten.writes.push(write);
                self.unwritten.sync |= sync;
            }
        }
        // Followers write at the same time as this node.
        self.outgoing.flush();
        // A replica that went may have waited for the log meanwhile.
        self.finish_write(Duration::ZERO)?;
        if self.log.is_writing() || self.unwritten.writes.is_empty() {
            return Ok(());
        }
        let commands = std::mem::take(&mut self.commands_since_sync);
        self.log.begin(std::mem::take(&mut self.unwritten), commands, self.alone)?;
        self.finish_write(log::PATIENCE)
    }

    /// Waits up to `patience` for the batch in flight, and advances its partitions once it is written.
    fn finish_write(&mut self, patience: Duration) -> Result<(), Fatal> {
        let Some(written) = self.log.wait(patience)? else { return Ok(()) };
        self.metrics.synced(written.commands, written.took);
        for fetch in std::mem::take(&mut self.fetches) {
            self.fetch(fetch)?;
        }
        for id in written.partitions {
            self.handle(id, Input::Persisted)?;
        }
        if written.sync {
            self.disk.synced(written.delay);
            if written.took >= disk_health::LONG {
                // Before more is proposed.
                self.guard_disk()?;
            }
        }
        for id in self.hosted() {
            if self.slots.get(&id).is_some_and(|slot| slot.dirty) {
                // Effects and messages of what is committed now; a further write waits for the next round.
                self.drain_committed(id)?;
            }
        }
        self.outgoing.flush();
        Ok(())
    }

    /// Reads the log for a replica.
    fn fetch(&mut self, fetch: Fetch) -> Result<(), Fatal> {
        let Fetch { partition, low, high, max_bytes } = fetch;
        let entries = self.log.store()?.entries(partition.0, low, high, max_bytes).or_else(|error| match error {
            StorageError::NotInLog { .. } => Ok(Vec::new()),
            error => Err(error),
        })?;
        self.handle(partition, Input::Fetched { low, entries })
    }

    /// Carries out outputs of a partition until it wants something written.
    fn drain(&mut self, id: PartitionId) -> Result<Option<(LogWrite, bool)>, Fatal> {
        while let Some(slot) = self.slots.get_mut(&id)
            && let Some(output) = slot.partition.poll_output()?
        {
            if let Output::Persist { write, sync } = output {
                return Ok(Some((write, sync)));
            }
            self.carry_out(id, output)?;
        }
        Ok(None)
    }

    /// Carries out outputs that are there already, without making new entries.
    fn drain_committed(&mut self, id: PartitionId) -> Result<(), Fatal> {
        while let Some(slot) = self.slots.get_mut(&id)
            && let Some(output) = slot.partition.take_output()
        {
            self.carry_out(id, output)?;
        }
        Ok(())
    }

    fn carry_out(&mut self, id: PartitionId, output: Output) -> Result<(), Fatal> {
        match output {
            Output::Persist { .. } => unreachable!("writes are taken by the caller"),
            Output::Send(message) => {
                self.outgoing.letter(id, *message);
                Ok(())
            }
            Output::Effect(effect) => {
                self.effect(id, effect);
                Ok(())
            }
            #[cfg(feature = "testing")]
            Output::Deliver { to, .. } if self.is_lost(id, to) => Ok(()),
            Output::Deliver { to, delivery } => self.propose_anywhere(to, Body::Deliver(delivery)),
            Output::Acknowledge { to, ack } => {
                self.acks.add(to, ack, Instant::now());
                Ok(())
            }
            Output::Applied { index, commands } => {
                self.applied(id, index, commands);
                Ok(())
            }
            Output::Leading { term } => self.leading(id, term),
            Output::Following { term, leader } => self.following(id, term, leader),
            Output::ReadReady { context } => {
                if let Some(slot) = self.slots.get_mut(&id) {
                    slot.rounds.confirmed(context);
                }
                Ok(())
            }
            Output::MembersChanged(members) => {
                tracing::info!(partition = %id, %members, "members changed");
                Ok(())
            }
            Output::Removed => self.remove_replica(id),
            Output::Fetch { low, high, max_bytes } => {
                let fetch = Fetch { partition: id, low, high, max_bytes };
                if self.log.is_writing() {
                    self.fetches.push(fetch);
                    return Ok(());
                }
                self.fetch(fetch)
            }
            Output::Cut => self.cut(id),
            Output::SnapshotWanted => {
                self.want_export(id);
                Ok(())
            }
            Output::SendSnapshot(message) => self.send_snapshot(id, *message),
            Output::Restored { index, discard } => {
                tracing::info!(partition = %id, index, "a snapshot was installed");
                self.restored(id, discard);
                Ok(())
            }
            Output::Discard { generation } => {
                tracing::warn!(partition = %id, "a snapshot is of no use here: the replica has more, or was no member then");
                self.discard(id, generation);
                Ok(())
            }
            Output::Dropped(dropped) => {
                #[cfg(feature = "testing")]
                self.refused(dropped);
                self.metrics.message_dropped(dropped);
                Ok(())
            }
        }
    }

    fn applied(&mut self, id: PartitionId, index: u64, commands: usize) {
        self.metrics.applied(commands);
        self.meta_changed |= id == PartitionId::META;
        self.cluster.note_applied(id, index);
        let Some(slot) = self.slots.get_mut(&id) else { return };
        slot.commands += commands;
        if slot.partition.leading().is_some() {
            self.metrics.entry_proposed(commands);
            if let Some(at) = slot.proposed_at.take() {
                self.metrics.committed(at.elapsed());
            }
        }
    }

    fn propose_due_acks(&mut self) -> Result<(), Fatal> {
        let slots = &self.slots;
        let due = self.acks.take(Instant::now(), |to| slots.get(&to).is_some_and(|slot| slot.dirty));
        for (to, ack) in due {
            self.propose_anywhere(to, Body::OutboxAck(ack))?;
        }
        Ok(())
    }

    fn flush_host(&mut self) {
        for (shard, events) in self.outbox.iter_mut().enumerate() {
            if !events.is_empty() {
                self.host.deliver(shard, std::mem::take(events));
            }
        }
    }

    fn refresh_gauges(&mut self) {
        if !self.chores.gauges.is_due(Instant::now()) {
            return;
        }
        self.flow_times.next_second();
        let space = self.cluster.space();
        self.metrics.set_disk_space(space.free, space.reserve);
        self.report_mailboxes();
        self.carried.set_gauges();
        self.metrics.set_attempts_borrowed(self.loans.borrowed());
        self.metrics.set_clock(clock::off(), clock::ahead());
        for (id, slot) in &mut self.slots {
            let partition = &slot.partition;
            let stats = partition.stats();
            self.metrics.set_replica(*id, &stats);
            self.metrics.set_timers_due(*id, load::timers_due(partition.view(), stats.timers_from, clock::now()));
            self.metrics.set_letters(*id, load::letters(partition.view()));
            if stats.leading {
                slot.invocations.refresh(partition.view());
            } else {
                slot.invocations = gauges::InvocationCounts::default();
            }
            self.metrics.set_invocations(*id, &slot.invocations.totals());
        }
    }

    /// Writes the tables out, so that the next start has nothing to replay.
    fn close(&mut self) -> Result<(), Fatal> {
        // Finish only the write in flight. Unwritten batches were never acknowledged, so they may be dropped.
        self.log.store()?;
        self.finish_write(Duration::ZERO)?;
        self.flush_host();
        self.sweeper.finish();
        self.checkpoints.finish(&mut self.slots)?;
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
