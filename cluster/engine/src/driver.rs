//! A driver: one thread that runs the logs and the tables of its share of a node's partitions. `shared` lists
//! everything that the drivers of a node have in common.
//!
//! Each pass of its loop receives events, turns them into entries and writes all entries with one fsync. Before and
//! after the fsync, it applies committed entries and dispatches effects and answers. Events that arrive during the
//! fsync form the next batch, so batches grow under load and an idle node adds no delay. In a cluster, a separate
//! thread performs the fsync, so the node stays responsive if it hangs (`disk`).
//!
//! No output leaves before the writes that it depends on are synced. If the log or the tables fail, the outcome of all
//! work in flight is unknown. The loop then ends with [`Fatal`], and the process must stop.
//!
//! The state and the rules live in seven components. Each receives shared handles through its constructor and earlier
//! components as arguments: `disk`, `replicas`, `attempts`, `requests`, `handovers`, `peers` and `due`. This
//! file holds the order of a pass and routes inputs and outputs between them.
//!
//! | component | duty |
//! |---|---|
//! | disk | log batches, the shared log and its thread, disk health |
//! | replicas | local replicas: leadership, read rounds, checkpoints, snapshots, divergence |
//! | attempts | held attempts and turns, slots, memory budgets, delegations, attempts that outlast a leadership |
//! | requests | waiting callers, held reads, copies of retried requests |
//! | handovers | planned moves of leaders, the active build, the phases of a stop |
//! | peers | frames, messages to other drivers, status reports, cuts |
//! | due | ticks, timers, schedules, delayed acknowledgements, the rate of senders |

mod attempts;
mod builds;
#[cfg(feature = "testing")]
mod canary;
mod capacity;
mod disk;
mod due;
mod event;
mod fatal;
mod gauges;
mod handovers;
mod host;
mod index;
#[cfg(feature = "testing")]
pub(crate) mod inspect;
mod load;
mod locality;
mod offers;
mod peers;
mod periodic;
mod read_ahead;
mod replicas;
mod request_log;
mod requests;
#[cfg(feature = "testing")]
mod rule;
mod settings;
mod shared;
mod stopping;
mod store;
mod wait_ages;

use std::sync::Arc;
use std::time::Duration;

use abide_host::{Completion, HostEvent, HostHandle};
use abide_model::command::Body;
use abide_model::effect::Effect;
use abide_model::handover::{DrainMode, InterruptReason, InterruptedSteps};
use abide_model::id::{PartitionId, ReplicaId};
use abide_model::level::FeatureLevel;
use abide_partition::{Dropped, Input, Message, Output};
use abide_sdk::Registry;
use abide_storage::{LogStore, StateStore};
use crossbeam_channel::Receiver;
use tokio::time::Instant;

use crate::cluster::{Cluster, FrameSender};
use crate::deployments::DeploymentPublisher;
use crate::metrics::{Completions, DriverMetrics};
use crate::schedule::Runner;
use attempts::{AttemptBudgets, Attempts};
pub(crate) use attempts::{
    AttemptEvent, DelegatedCollections, Delegation, DelegationEvent, DelegationSender, DrainingCommands, SlotLimit,
    attempt_of,
};
use capacity::QueueCapacity;
use disk::{Disk, LogFetch, LogWriter};
use due::Due;
pub(crate) use event::Event;
pub use event::{DriverHandle, Events};
pub use fatal::Fatal;
use gauges::Gauges;
use handovers::Handovers;
use host::HostQueue;
use index::DriverIndex;
pub use peers::Unsaved;
pub(crate) use peers::{PeerInput, decode_frame};
use peers::{Peers, StatusBoard};
use read_ahead::ReadAhead;
pub(crate) use replicas::{
    FinishedExport, Load, Loaded, LogPage, RewriteError, Sending, SnapshotSender, TrimDelay, TrimRequest,
};
use replicas::{Presence, Replicas, Review};
use requests::Requests;
pub(crate) use requests::{IndexView, Query, SendCopy};
#[cfg(feature = "testing")]
pub use rule::Rule;
pub use settings::{DriverSettings, FOUNDER, Writers};
use shared::Shared;
pub(crate) use stopping::{StopPhase, StopReport};
use store::DriverStore;

/// Events that one pass takes from each queue, so that a flood cannot delay the fsync.
const EVENTS_PER_PASS_MAX: usize = 4096;
/// Time the driver waits for a batch before it continues without it. Peers do not notice a pause of less than one tick.
const WRITE_TIMEOUT: Duration = due::TICK;

/// The components that the drivers communicate with.
pub struct Surroundings {
    pub events: Events,
    pub host: HostHandle,
    pub cluster: Cluster,
    /// Sends frames to other nodes.
    pub frames: Option<Arc<dyn FrameSender>>,
    /// Sends snapshots to other nodes.
    pub snapshots: Option<SnapshotSender>,
    /// Delegates attempts to other nodes.
    pub delegator: Option<DelegationSender>,
    /// Receives the states of cuts, if the node has an archive.
    pub unsaved: Option<Unsaved>,
    /// Publishes the services of deployments, if the node supports deployments.
    pub deployments: Option<DeploymentPublisher>,
}

pub struct Driver {
    inputs: DriverInputs,
    host: HostQueue,
    disk: Disk,
    replicas: Replicas,
    requests: Requests,
    attempts: Attempts,
    handovers: Handovers,
    peers: Peers,
    due: Due,
    gauges: Gauges,
    #[cfg(feature = "testing")]
    canary: Option<canary::DriverCanary>,
}

struct DriverInputs {
    events: Receiver<Event>,
    queue_capacity: Arc<QueueCapacity>,
    peers: Receiver<PeerInput>,
    read_ahead: ReadAhead,
    /// Set once [`Event::Stop`] has arrived or every handle is dropped.
    ended: bool,
}

impl Drop for DriverInputs {
    fn drop(&mut self) {
        // A bounded channel keeps its messages while a sender exists, so their callers would wait for good.
        self.events.try_iter().for_each(|event| self.queue_capacity.release(&event));
    }
}

impl Driver {
    /// Opens one driver for each queue of [`Surroundings::events`], with the replicas that `log` and `state` hold. The
    /// founding node starts with a replica of every group.
    pub fn open_all(
        log: Box<dyn LogStore>,
        state: Arc<dyn StateStore>,
        settings: DriverSettings,
        surroundings: Surroundings,
        registry: &Registry,
    ) -> Result<Vec<Self>, Fatal> {
        let Surroundings { events, host, cluster, frames, snapshots, delegator, unsaved, deployments } = surroundings;
        let Events { events, capacities, mail, siblings, activity, relayer } = events;
        let count = siblings.drivers();
        let now = Instant::now();
        let metrics = Arc::new(DriverMetrics::new(settings.partitions));
        let logs = LogWriter::start(log, count, settings.writers, &metrics);
        let queues = siblings.clone();
        let budgets = AttemptBudgets::shared(&settings, registry, count, move |driver| queues.wake(driver));
        let shared = Shared { settings, cluster, metrics, siblings, board: StatusBoard::new(count), budgets, relayer };
        let Shared { settings, cluster, metrics, .. } = &shared;
        // A leader skips the schedules that its program lacks, so it needs these names before it starts.
        cluster.own_names().add_bound(registry);
        if !settings.meta {
            // Without peers, all rules of this build apply.
            host.cluster_rules().set_level(FeatureLevel(abide_model::codec::features()));
        }
        let store = Arc::new(DriverStore::new(state));
        let state: Arc<dyn StateStore> = store.clone();
        let mut drivers = Vec::with_capacity(count);
        for (number, ((events, peers), log)) in events.into_iter().zip(mail).zip(logs).enumerate() {
            let index = DriverIndex { number, count };
            let runner = Runner::new(registry.clone(), settings.retention).with_tracer(host.tracer());
            let queues = shared.siblings.clone();
            let read_ahead = ReadAhead::new(&store, move || queues.wake(number));
            let mut driver = Self {
                inputs: DriverInputs {
                    events,
                    queue_capacity: Arc::clone(&capacities[number]),
                    peers,
                    read_ahead,
                    ended: false,
                },
                host: HostQueue::new(host.clone()),
                disk: Disk::new(log, index, cluster, metrics),
                requests: Requests::new(Completions::new(registry, &activity)),
                attempts: Attempts::new(&shared, index, registry, delegator.clone()),
                handovers: Handovers::new(&shared),
                peers: Peers::new(&shared, index, frames.clone(), unsaved.clone(), now),
                due: Due::new(runner, &shared, index, now),
                gauges: Gauges::new(cluster, metrics, number, now),
                replicas: Replicas::new(&shared, index, &state, snapshots.clone(), deployments.clone(), now),
                #[cfg(feature = "testing")]
                canary: None,
            };
            driver.replicas.open_all(&mut driver.disk)?;
            driver.replicas.publish_meta(&driver.host)?;
            driver.replicas.follow_node()?;
            drivers.push(driver);
        }
        Ok(drivers)
    }

    /// Starts a restored node at the `level` of its data directory, so that its outboxes are delivered under the rules
    /// that accepted them. Call this before [`Driver::run`].
    ///
    /// Does nothing on a member of a cluster, where the directory's level is only an upper bound.
    pub fn adopt_restored_level(drivers: &mut [Self], cluster: &Cluster, level: u32) -> Result<(), Fatal> {
        let has_replicas = drivers.iter().any(|driver| driver.replicas.iter().next().is_some());
        let is_alone = has_replicas && drivers.iter().all(|driver| driver.replicas.are_all_alone());
        if is_alone && cluster.wanted().nodes.is_empty() {
            for driver in drivers {
                driver.replicas.raise_features(level)?;
            }
        }
        Ok(())
    }

    /// Runs until [`DriverHandle::stop`], then writes a final checkpoint.
    ///
    /// Calls `ready` once each of its partitions without other voters leads. `ready` must wait for the node's other
    /// drivers, because attempts need the deployments that the first driver replays.
    ///
    /// After an error, keep the driver until the process ends, because closing a failed database can block.
    pub fn run(&mut self, ready: impl FnOnce()) -> Result<(), Fatal> {
        self.run_until_stopped(ready).map_err(|fatal| self.replicas.root_cause(fatal))
    }

    fn run_until_stopped(&mut self, ready: impl FnOnce()) -> Result<(), Fatal> {
        self.replay()?;
        ready();
        self.inputs.read_ahead.enable();
        while !self.inputs.ended {
            self.wait()?;
            self.step()?;
        }
        // Finish only the write in flight. Unwritten batches were never acknowledged, so they may be dropped.
        self.disk.finish()?;
        self.finish_write(Duration::ZERO)?;
        self.host.flush();
        self.replicas.close()
    }

    /// Elects every replica that is the only voter of its group, and replays its log.
    fn replay(&mut self) -> Result<(), Fatal> {
        self.replicas.campaign_where_alone()?;
        // Reads must wait, because the tables are complete only after the whole log is committed again.
        while self.replicas.any_dirty() || self.disk.is_writing() {
            self.pump()?;
        }
        self.replicas.publish_meta(&self.host)?;
        self.host.flush();
        Ok(())
    }

    /// Runs one pass without waiting for events.
    pub(crate) fn step(&mut self) -> Result<(), Fatal> {
        self.requests.activity().begin_pass();
        // All inputs come before the write, so that their commands share one fsync.
        self.replicas.follow_node()?;
        self.take_events()?;
        if self.due.take_tick() {
            self.tick()?;
        }
        self.due.fire_timers(self.backlog(), &mut self.replicas)?;
        self.due.send_acks(&mut self.replicas, &mut self.peers)?;
        self.due.fire_schedules(&mut self.replicas, &self.host)?;
        if self.attempts.has_due_offers(&self.host) {
            self.attempts.offer_turns(&self.replicas, &mut self.host)?;
        }
        self.replicas.begin_rounds()?;

        self.collect_writes()?;
        if self.disk.can_begin_write() {
            // Handlers continue from the entries that are already applied, while the disk syncs the next ones.
            if self.disk.is_inline() {
                self.dispatch()?;
                self.begin_write()?;
            } else {
                self.begin_write()?;
                self.dispatch()?;
            }
            self.finish_write(WRITE_TIMEOUT)?;
        }
        self.dispatch()?;

        // No caller waits for the rest of the pass.
        self.handovers.advance(&mut self.replicas, &mut self.attempts)?;
        self.replicas.take_exports()?;
        self.replicas.begin_checkpoints()?;
        self.replicas.publish_meta(&self.host)?;
        self.report_status()?;
        self.review_replicas()?;
        self.peers.flush();
        self.gauges.refresh(&self.replicas, &self.attempts, &mut self.requests);
        Ok(())
    }

    /// Releases the work that waited for the entries applied so far, and sends the queued events to the handlers.
    fn dispatch(&mut self) -> Result<(), Fatal> {
        self.requests.release_held(&mut self.replicas, &mut self.host)?;
        self.attempts.start_due(&mut self.replicas, &mut self.host)?;
        self.host.flush();
        self.replicas.report_changes();
        Ok(())
    }

    /// Publishes this driver's load, and sends the node's status if a report is due.
    fn report_status(&mut self) -> Result<(), Fatal> {
        let host = self.host.handle();
        let driver = self.peers.driver().number;
        // Most running flows also have a caller, so a sum would count them twice.
        let accepted = self.requests.in_flight().max(self.attempts.in_flight());
        host.locality().set_load(driver, accepted + self.inputs.events.len() + host.queued_calls(driver));
        let is_stopping = self.inputs.ended || self.handovers.is_retiring();
        self.peers.report_status(is_stopping, &self.disk, &mut self.replicas, &self.attempts, host)
    }

    fn take_events(&mut self) -> Result<(), Fatal> {
        self.replicas.poll_checkpoints()?;
        // Other nodes go first, because their messages decide whether this one still leads.
        for _ in 0..EVENTS_PER_PASS_MAX {
            let Ok(input) = self.inputs.peers.try_recv() else { break };
            self.on_peer_input(input)?;
        }
        while let Some(events) = self.inputs.read_ahead.take_ready() {
            events.into_iter().try_for_each(|event| self.execute(event))?;
        }
        // One check serves the whole pass, because events neither apply entries nor begin writes.
        if !self.accepts_events() {
            return Ok(());
        }
        for _ in 0..EVENTS_PER_PASS_MAX {
            let Ok(event) = self.inputs.events.try_recv() else { break };
            self.on_event(event)?;
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), Fatal> {
        #[cfg(feature = "testing")]
        if let Some(canary) = &self.canary {
            canary.before_tick(&mut self.replicas);
        }
        self.disk.set_inline(self.peers.is_alone());
        self.replicas.tick()?;
        self.replicas.retry_fetches(&mut self.disk)?;
        self.requests.drop_abandoned();
        self.inputs.read_ahead.tick();
        self.check_disk()?;
        self.due.pace_senders(&self.host);
        self.replicas.poll_snapshots()?;
        self.handovers.tick(&mut self.replicas, &mut self.attempts, &mut self.host)?;
        self.attempts.end_broken_relays(&mut self.replicas, &mut self.host)?;
        self.attempts.offer_turns(&self.replicas, &mut self.host)?;
        self.attempts.publish_crowding(&mut self.host);
        self.attempts.recover(&self.replicas, &mut self.host)?;
        self.attempts.end_broken_delegations(&mut self.replicas, &mut self.host)
    }

    /// Moves leaders away from a slow or almost full disk. Runs on every tick and after every long sync.
    fn check_disk(&mut self) -> Result<(), Fatal> {
        let Self { handovers, replicas, attempts, host, disk, .. } = self;
        for (partition, to) in replicas.check_disk(disk)? {
            handovers.begin_urgently(partition, to, replicas, attempts, host)?;
        }
        if disk.hangs() {
            attempts.interrupt_draining(host);
        }
        Ok(())
    }

    /// Sleeps until an input arrives or work is due.
    fn wait(&mut self) -> Result<(), Fatal> {
        let wait = self.due.time_to_tick().min(self.time_to_work().unwrap_or(Duration::MAX));
        if wait.is_zero() {
            return Ok(());
        }
        // A queued event that the pass would not take must not end the sleep.
        let events = if self.accepts_events() { self.inputs.events.clone() } else { crossbeam_channel::never() };
        // The channels are cloned, because each arm borrows the driver mutably.
        let peers = self.inputs.peers.clone();
        let checkpoints = self.replicas.checkpoint_reports().clone();
        let writes = self.disk.reports().clone();
        crossbeam_channel::select! {
            recv(events) -> event => self.on_event(event.unwrap_or(Event::Stop)),
            // The drivers keep this queue connected.
            recv(peers) -> input => input.map_or(Ok(()), |input| self.on_peer_input(input)),
            recv(checkpoints) -> report => self.replicas.on_checkpoint(report.map_err(|_| Fatal::CheckpointThread)?),
            recv(writes) -> report => self.disk.on_report(report.map_err(|_| Fatal::LogThread)?),
            default(wait) => Ok(()),
        }
    }

    /// Returns the time until work other than a tick is due.
    fn time_to_work(&self) -> Option<Duration> {
        let now = Instant::now();
        if self.attempts.any_due() || self.attempts.has_due_offers(&self.host) || self.replicas.has_work(now) {
            return Some(Duration::ZERO);
        }
        let due = self.due.time_to_work(now, || self.backlog(), &self.replicas);
        due.into_iter().chain(self.attempts.time_to_poll()).min()
    }

    /// Returns the length of the longest queue of the driver or the handlers.
    fn backlog(&self) -> usize {
        self.host.handle().behind(self.peers.driver().number).max(self.inputs.events.len())
    }

    /// While checkpoints, reads or the log lag, events stay in their bounded queue, which refuses further ones.
    fn accepts_events(&self) -> bool {
        !self.replicas.is_over_budget() && !self.replicas.is_stalled(&self.disk) && !self.inputs.read_ahead.is_full()
    }

    #[inline]
    fn on_event(&mut self, event: Event) -> Result<(), Fatal> {
        self.inputs.queue_capacity.release(&event);
        if self.inputs.read_ahead.is_active() {
            return self.inputs.read_ahead.hold(event, &self.replicas).map_or(Ok(()), |event| self.execute(event));
        }
        self.execute(event)
    }

    fn execute(&mut self, event: Event) -> Result<(), Fatal> {
        #[cfg(feature = "testing")]
        let event = match &self.canary {
            Some(canary) => canary.alter_event(event, &self.replicas),
            None => event,
        };
        let Self { replicas, requests, attempts, host, .. } = self;
        match event {
            Event::HostRequest(request) => requests.on_host_request(*request, replicas, attempts, host)?,
            Event::Query(query) => requests.on_query(*query, replicas, host)?,
            Event::Delegation(event) => attempts.on_delegation_event(*event, replicas, host)?,
            Event::Feed(id, request, responder) => drop(responder.send(replicas.feed(id, request))),
            Event::ReadLog(id, after, responder) => drop(responder.send(replicas.read_log(id, after, &self.disk)?)),
            Event::TrimAll(request, responder) => {
                // The caller may have stopped waiting.
                let _ = responder.send(replicas.trim_all(*request)?);
            }
            Event::SlotWait(id, responder) => drop(responder.send(attempts.awaited_limit(id))),
            Event::Rewrite(responder) => replicas.begin_rewrite(responder, &mut self.disk)?,
            Event::Retire(done) => {
                host.handle().containment().step_times().begin_stop();
                host.broadcast(|| HostEvent::Stopping);
                attempts.stop_accepting();
                attempts.drain(DrainMode::NoNewSteps, host);
                self.handovers.retire(done);
                // Report it at once, so that other nodes do not pick this one as a leader.
                self.peers.make_status_due();
            }
            Event::Stopping(phase, responder) => {
                let report = phase.run(&mut self.handovers, replicas, attempts, host)?;
                drop(responder.send(report));
            }
            Event::Stop => self.inputs.ended = true,
        }
        Ok(())
    }

    fn on_peer_input(&mut self, input: PeerInput) -> Result<(), Fatal> {
        #[cfg(feature = "testing")]
        let input = match &self.canary {
            Some(canary) => canary.alter_peer_input(input),
            None => input,
        };
        let Self { disk, replicas, peers, .. } = self;
        match input {
            PeerInput::RaftMessage { partition, message } => self.on_raft_message(partition, message),
            // The sender retries.
            PeerInput::Propose { partition, .. } if !replicas.has_room_for_proposal(partition, disk) => Ok(()),
            PeerInput::Propose { partition, command } => replicas.propose(partition, *command),
            PeerInput::GroupChange(change) if change.transfer_to > 0 => {
                let partition = PartitionId(change.partition);
                self.handovers.begin(partition, change.transfer_to, replicas, &mut self.attempts, &mut self.host)
            }
            PeerInput::GroupChange(change) => replicas.change_members(change),
            PeerInput::Status { from, status } => {
                self.host.handle().containment().follow_peer(from, &status.holds, &status.slow_calls);
                peers.on_status(from, *status, replicas)
            }
            PeerInput::Disconnected(node) => replicas.on_disconnect(node),
            PeerInput::BeginRestore { partition, replica, ready } => {
                // If the receiver is gone, the restore is cleaned up like any interrupted one.
                let _ = ready.send(self.begin_restore(partition, replica)?);
                Ok(())
            }
            PeerInput::Cut { number } => peers.join_cut(number, replicas),
            PeerInput::Wake => Ok(()),
        }
    }

    fn on_raft_message(&mut self, id: PartitionId, message: Box<Message>) -> Result<(), Fatal> {
        if !self.ensure_replica(id, ReplicaId::from_u64(message.to))? {
            return Ok(());
        }
        self.replicas.note_transfer(id, &message);
        if self.replicas.depose_early(id, &message) {
            self.abandon(id);
        }
        let lacks_room = !message.entries.is_empty() && !self.replicas.has_room_for_entries(id);
        if lacks_room {
            // Heartbeats still pass, so no election starts, and the leader sends the entries again.
            self.peers.count_dropped(Dropped::Full);
            return Ok(());
        }
        self.replicas.handle(id, Input::Receive(message))
    }

    fn begin_restore(&mut self, id: PartitionId, replica: ReplicaId) -> Result<Option<Load>, Fatal> {
        let accepts = self.replicas.has_room_for_snapshot(id) && self.ensure_replica(id, replica)?;
        Ok(if accepts { self.replicas.begin_restore(id) } else { None })
    }

    /// Writes one batch and advances its partitions, without starting any handler.
    fn pump(&mut self) -> Result<(), Fatal> {
        self.collect_writes()?;
        if self.disk.can_begin_write() {
            self.begin_write()?;
        }
        self.finish_write(WRITE_TIMEOUT)
    }

    /// Applies committed entries, and puts the pending entries of all partitions into one batch. Follow-up work, such
    /// as a message to another partition, shares the next pass's fsync. So does work that arrives during a slow write.
    fn collect_writes(&mut self) -> Result<(), Fatal> {
        self.replicas.follow_watchers();
        // A finished batch is reported first, because its replicas produce no further write until then.
        self.finish_write(Duration::ZERO)?;
        let mut previous = None;
        while let Some(id) = self.replicas.next_dirty(previous) {
            previous = Some(id);
            self.replicas.mark_clean(id);
            self.drain(id)?;
            self.prevent_elections()?;
        }
        // Followers write at the same time as this node.
        self.peers.flush();
        // Removing a replica waits for the log, so the batch in flight may have ended.
        self.finish_write(Duration::ZERO)
    }

    fn begin_write(&mut self) -> Result<(), Fatal> {
        self.disk.begin_write(self.replicas.take_proposed())
    }

    /// Waits up to `timeout` for the batch in flight, and advances its partitions once it is written.
    fn finish_write(&mut self, timeout: Duration) -> Result<(), Fatal> {
        let Some(written) = self.disk.wait(timeout)? else { return Ok(()) };
        self.replicas.retry_fetches(&mut self.disk)?;
        for &id in &written.partitions {
            self.replicas.on_written(id)?;
            self.prevent_elections()?;
        }
        let mut previous = None;
        while let Some(id) = self.replicas.next_dirty(previous) {
            previous = Some(id);
            self.take_outputs(id)?;
        }
        if written.was_long {
            // Hand over before further proposals wait for this disk.
            self.check_disk()?;
        }
        self.peers.flush();
        Ok(())
    }

    /// Sends heartbeats during a long pass. The compression of one large entry can take several ticks, and every
    /// partition may have such an entry.
    fn prevent_elections(&mut self) -> Result<(), Fatal> {
        if self.due.take_extra_heartbeat() {
            for id in self.replicas.send_heartbeats()? {
                self.take_outputs(id)?;
            }
            self.peers.flush();
        }
        Ok(())
    }

    /// Handles a replica's finished outputs. A further write waits for the next pass.
    fn take_outputs(&mut self, id: PartitionId) -> Result<(), Fatal> {
        while let Some(output) = self.replicas.take_output(id) {
            self.on_output(id, output)?;
        }
        Ok(())
    }

    /// Handles a replica's outputs up to its next write, which joins the next batch.
    fn drain(&mut self, id: PartitionId) -> Result<(), Fatal> {
        while let Some(output) = self.replicas.poll_output(id)? {
            if let Output::Persist { write, sync } = output {
                self.replicas.assert_trim_is_covered(id, &write);
                if self.inputs.read_ahead.is_active() {
                    self.inputs.read_ahead.prepare(id, &write.entries, self.replicas.view(id));
                }
                self.disk.queue(write, sync);
                break;
            }
            self.on_output(id, output)?;
        }
        Ok(())
    }

    fn on_output(&mut self, id: PartitionId, output: Output) -> Result<(), Fatal> {
        #[cfg(feature = "testing")]
        if self.canary.as_ref().is_some_and(|canary| canary.intercept(id, &output, &self.replicas)) {
            return Ok(());
        }
        let Self { disk, replicas, peers, due, host, .. } = self;
        match output {
            Output::Persist { .. } => unreachable!("`drain` takes all writes"),
            Output::Send(message) => peers.send(id, *message),
            Output::Effect(effect) => self.on_effect(id, effect)?,
            Output::Observed(effect) => self.attempts.observe(effect, replicas, host)?,
            Output::ErasureBegan(erasure) => peers.record_erasure(&erasure.id, &erasure.keys),
            Output::Erased(share) => {
                // A replica that was built from a snapshot may have missed the beginning.
                peers.record_erasure(&share.id, &share.keys);
                self.requests.activity().forget_keys(&share);
            }
            Output::Deliver { to, delivery } => peers.propose(to, Body::Deliver(delivery), replicas)?,
            Output::Acknowledge { to, ack } => due.add_ack(to, ack),
            Output::Applied { index, commands } => replicas.on_applied(id, index, commands),
            Output::Leading { term } => {
                peers.on_leader_change();
                replicas.lead(id, term, host)?;
                self.gauges.lead(id);
                self.handovers.close_if_stopping(id, replicas, &mut self.attempts)?;
            }
            Output::Following { term, leader } => {
                peers.on_leader_change();
                let was_leading = replicas.follow(id, term, leader);
                if was_leading {
                    self.abandon(id);
                }
            }
            Output::ReadReady { context } => replicas.confirm_round(id, context),
            Output::MembersChanged(members) => tracing::info!(partition = %id, %members, "members changed"),
            Output::Removed => self.remove_replica(id)?,
            Output::Fetch { low, high, max_bytes } => {
                replicas.fetch(LogFetch { partition: id, low, high, max_bytes }, disk)?
            }
            Output::Cut => peers.on_cut(id, replicas)?,
            Output::SnapshotWanted => replicas.request_export(id),
            Output::SendSnapshot(message) => replicas.send_snapshot(id, *message)?,
            Output::Restored { index, discard } => {
                replicas.on_restored(id, index, discard);
                self.attempts.break_draining(id);
                self.forget_calls(id);
            }
            Output::Discard { generation } => replicas.on_snapshot_refused(id, generation),
            Output::Dropped(dropped) => peers.count_dropped(dropped),
        }
        Ok(())
    }

    fn on_effect(&mut self, id: PartitionId, effect: Effect) -> Result<(), Fatal> {
        request_log::on_effect(&effect, id, &self.replicas);
        self.gauges.observe(id, &effect, &self.replicas);
        let Self { replicas, requests, attempts, due, host, .. } = self;
        match effect {
            Effect::Enqueued { object, work } => {
                attempts.watch_part(&work);
                host.push_work(object, work);
            }
            Effect::StillQueued { object, work } => {
                attempts.watch_part(&work);
                host.push_for(object, |object| HostEvent::StillQueued { object, work });
            }
            Effect::Start { invocation } => attempts.push_due(invocation),
            // The former leader that has delegated the attempt forwards these events.
            Effect::Notify { invocation, attempt, .. } | Effect::Appended { invocation, attempt }
                if attempts.is_accepted(invocation, attempt) => {}
            // A shared flow must see its object at least as new as the result that it receives.
            Effect::Notify { invocation, attempt, index, entry } => {
                attempts.note_cancellation(invocation, &entry);
                attempts.refresh(invocation, replicas)?;
                attempts.notify(invocation, HostEvent::Notify { invocation, attempt, index, entry }, host);
            }
            Effect::Appended { invocation, attempt } => {
                attempts.refresh(invocation, replicas)?;
                attempts.notify(invocation, HostEvent::Appended { invocation, attempt }, host);
            }
            Effect::Abort { invocation, object } => {
                if let Some(object) = &object {
                    // Held results may build on changes of the aborted invocation, which will never commit.
                    requests.void_object(id, object.clone(), replicas);
                    attempts.release_reads(object);
                }
                host.push(invocation.partition_key, HostEvent::Abort { invocation, object });
                attempts.end(invocation);
            }
            Effect::AttemptStopped { invocation } => attempts.end(invocation),
            Effect::AttemptFailed { service, handler, .. } => requests.count_failed_attempt(&service, &handler),
            Effect::LongStep { service, handler, took_ms } => requests.count_long_step(&service, &handler, took_ms),
            Effect::WaitChanged { .. } => {}
            Effect::TurnRejected { object, activation } => {
                requests.void_activation(activation);
                host.push_for(object, |object| HostEvent::Rejected { object, activation });
            }
            Effect::StateChanged { object } => host.push_for(object, |object| HostEvent::StateChanged { object }),
            Effect::StateVoided { object } => {
                requests.void_object(id, object.clone(), replicas);
                host.push_for(object, |object| HostEvent::StateChanged { object });
            }
            Effect::Accepted { request, invocation, known, execute_at } => {
                requests.on_accepted(request, invocation, known, execute_at);
            }
            Effect::Answered { request, answer } => requests.on_answered(request, answer),
            Effect::Completed { invocation, target, outcome, expires_at, origin } => {
                requests.on_completed(&Completion { invocation, outcome, expires_at }, &target, &origin, replicas);
                attempts.end(invocation);
            }
            // Only the log reports it.
            Effect::DeadLetter { .. } => {}
            Effect::ScheduleDue { schedule, .. } => due.add_schedule(schedule),
            Effect::RepeatingTimerDue { timer, at } => due.add_repeating_timer(timer, at),
            Effect::TimerFired { due: due_at, at } => due.count_fired_timer(due_at, at),
            Effect::Warn(warning) => host.handle().containment().warn(&warning, crate::clock::now()),
            Effect::InterruptedSteps(interrupted) => report_interruption(*interrupted, host),
            Effect::SpanEnded(span) => {
                if let Some(tracer) = host.handle().tracer() {
                    tracer.end(*span);
                }
            }
            Effect::Ship { .. }
            | Effect::ShipStored { .. }
            | Effect::Acknowledge { .. }
            | Effect::TimerSet { .. }
            | Effect::ErasureBegan { .. }
            | Effect::Erased { .. } => {
                unreachable!("the partition handles these effects")
            }
        }
        Ok(())
    }

    /// Returns whether `replica` exists on this node. Creates it when its group addresses it for the first time.
    fn ensure_replica(&mut self, id: PartitionId, replica: ReplicaId) -> Result<bool, Fatal> {
        match self.replicas.presence(id, replica) {
            Presence::Open => Ok(true),
            Presence::Invalid => Ok(false),
            Presence::Missing => {
                // A newer incarnation implies that the group removed the previous one.
                self.remove_replica(id)?;
                self.replicas.create(id, replica, &mut self.disk)
            }
        }
    }

    fn review_replicas(&mut self) -> Result<(), Fatal> {
        let Some(reports) = self.replicas.begin_review() else { return Ok(()) };
        for id in self.replicas.ids() {
            match self.replicas.review(id, &reports, &mut self.disk)? {
                Review::Keep => {}
                Review::Suspend => {
                    self.attempts.break_draining(id);
                    self.abandon(id);
                }
                Review::Remove => self.remove_replica(id)?,
            }
        }
        Ok(())
    }

    fn remove_replica(&mut self, id: PartitionId) -> Result<(), Fatal> {
        if let Some(generation) = self.replicas.remove(id, &mut self.disk)? {
            self.attempts.break_draining(id);
            self.abandon(id);
            self.replicas.sweep_removed(id, generation);
            self.forget_calls(id);
        }
        Ok(())
    }

    /// Drops the recent calls of a partition whose log this node no longer applies without a gap.
    fn forget_calls(&self, id: PartitionId) {
        self.requests
            .activity()
            .forget_partition(|invocation| self.replicas.partition_of(invocation.partition_key) == id);
    }

    /// Drops all state that depends on leading the partition, and fails its waiting requests.
    fn abandon(&mut self, id: PartitionId) {
        self.requests.abandon(id, &self.replicas, &mut self.host);
        self.gauges.abandon(id);
        let draining = self.attempts.abandon(id, &self.replicas);
        self.host.broadcast(|| HostEvent::Lost { partition: id, draining: draining.clone() });
    }
}

fn report_interruption(interrupted: InterruptedSteps, host: &HostQueue) {
    // A stopping node logs its own steps, and a lost leader can have had thousands of attempts.
    if interrupted.reason == InterruptReason::HandoverLost {
        let target = format_args!("{}/{}", interrupted.service, interrupted.handler);
        tracing::warn!(%target, invocation = %interrupted.invocation, "{}", interrupted.reason.sentence(None));
    }
    host.handle().containment().interruptions().record(interrupted, crate::clock::now());
}

#[cfg(any(test, feature = "testing"))]
impl Driver {
    /// Prepares a driver whose caller runs the passes.
    pub(crate) fn lead(&mut self) -> Result<(), Fatal> {
        self.replay()?;
        self.attempts.start_due(&mut self.replicas, &mut self.host)?;
        self.host.flush();
        Ok(())
    }
}

#[cfg(feature = "testing")]
impl Driver {
    pub(crate) fn watch(&mut self, probe: Arc<dyn inspect::Probe>) {
        self.canary = Some(canary::DriverCanary::new(probe));
    }

    /// Sets the time that each sync takes. Returns whether that has ended a write, so that a pass is due.
    pub(crate) fn delay_syncs(&mut self, time: Duration) -> Result<bool, Fatal> {
        self.disk.delay_syncs(time)
    }

    pub(crate) fn inspect(&self) -> inspect::Inspector<'_> {
        inspect::Inspector::new(&self.replicas)
    }

    /// Returns the time until [`Driver::step`] has work on a single node, or `None` if only an event can cause any.
    pub(crate) fn time_to_step(&self) -> Option<Duration> {
        if !self.inputs.events.is_empty() || !self.replicas.checkpoint_reports().is_empty() {
            return Some(Duration::ZERO);
        }
        // A group of one needs ticks only to resend unacknowledged messages.
        let unacknowledged = self.inspect().partitions().any(|(_, partition)| partition.unacknowledged() > 0);
        let tick = unacknowledged.then(|| self.due.time_to_tick());
        self.time_to_work().into_iter().chain(tick).min()
    }

    /// Returns the time until [`Driver::step`] has work in a cluster, where every tick counts.
    pub(crate) fn time_to_turn(&self) -> Duration {
        if !self.inputs.peers.is_empty() {
            return Duration::ZERO;
        }
        self.due.time_to_tick().min(self.time_to_step().unwrap_or(Duration::MAX))
    }
}

#[cfg(test)]
pub(crate) mod tests;
