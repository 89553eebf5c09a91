//! The replica: its state, and the loop that passes inputs to raft-rs and collects outputs.
//!
//! Each submodule has one job, and owns the part of the state that the job needs.

mod apply;
mod build;
mod changes;
mod cut;
mod election;
mod members;
mod messages;
mod persist;
mod propose;
mod reads;
mod snapshot;
mod stats;
mod trim;

use std::collections::VecDeque;

use abide_machine::{DecodedFlow, ErasureIndex, Machine};
use abide_model::active_build::ActiveBuildRow;
use abide_model::id::{InvocationId, Millis};
use abide_model::limits::WRITE_BYTES_SOFT_MAX;
use abide_model::table::{Applied, AppliedRow};
use abide_model::view::{RawView, View as _};
use abide_storage::{Overlay, RecoveredLog};
use raft::RawNode;

use crate::finished::{FinishedFlows, InspectionView};
use crate::raft_log::RaftLog;
use crate::recent::{RecentRequest, RecentResults};
use crate::shipping::Shipping;
use crate::{Input, Output, PartitionError, PartitionSettings, recover};
use cut::CutTracker;
use election::{Election, Leadership};
use members::Membership;
use persist::LogRequests;
use propose::Proposals;
use reads::Reads;
use snapshot::Generations;
use trim::LogRetention;

pub(crate) use apply::{copy_position, put_hashed};
pub use changes::object_hash;
pub use cut::Exported;

/// One replica of a partition. See the crate's documentation for how it is driven.
pub struct Partition {
    settings: PartitionSettings,
    raft: RawNode<RaftLog>,
    machine: Machine,
    buffers: apply::ApplyBuffers,
    overlay: Overlay,
    /// The position of the tables, as the overlay stores it.
    applied: AppliedRow,
    /// The shell's time at the latest input, but at least the log time.
    now: Millis,
    /// Inputs that must not reach raft-rs until the write in flight is durable.
    waiting: VecDeque<Input>,
    outputs: VecDeque<Output>,
    /// Exists exactly while this replica leads.
    leadership: Option<Leadership>,
    election: Election,
    membership: Membership,
    proposals: Proposals,
    log: LogRequests,
    retention: LogRetention,
    generations: Generations,
    cuts: CutTracker,
    reads: Reads,
    shipping: Shipping,
    /// Absent by default in a group of one, where no other replica can take over.
    recent: Option<RecentResults>,
    /// Finished flows that the tables no longer hold, for inspection.
    finished: FinishedFlows,
    /// See [`Partition::hash_points`].
    hashes: VecDeque<(u64, u64)>,
    /// The [`object_hash`] of each object whose row was written since the last collection. `None` while no client
    /// watches.
    changed: Option<Vec<u64>>,
    /// A copy of the stored row.
    active_build: ActiveBuildRow,
    /// See [`Input::Observe`].
    observes: bool,
}

impl Partition {
    /// Opens the replica. `overlay` must use the log's generation.
    ///
    /// # Errors
    /// Fails without changing anything if the log and the state are inconsistent.
    pub fn open(settings: PartitionSettings, log: RecoveredLog, overlay: Overlay) -> Result<Self, PartitionError> {
        let partition = settings.partition;
        let applied = overlay
            .get::<Applied>(&())
            .map_err(|source| PartitionError::State { partition, source })?
            .unwrap_or_else(|| AppliedRow { voters: settings.bootstrap_voters.clone(), ..AppliedRow::default() });
        let hard_state = recover::clamp(partition, &log, &applied)?;
        let conf_state = members::of(&applied).to_raft();
        let config = settings.raft(applied.index);
        let generation = log.generation;
        let entry_version = recover::entry_version(&log, &applied);
        let unowned = log.owner.is_none_or(|owner| owner.removed).then_some(settings.replica);
        let raft_log = RaftLog::new(log, hard_state, conf_state, settings.run_bytes());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&config, raft_log, &logger)
            .map_err(|error| PartitionError::Consensus { partition, reason: error.to_string() })?;
        let finished = FinishedFlows::new(settings.finished_bytes);
        let retention = LogRetention::new(applied.index);
        let mut machine = Machine::new(partition, settings.partitions, &applied);
        machine.set_expiry_pause(settings.expiry_pause_ms);
        machine.load_erasures(&overlay).map_err(|source| PartitionError::State { partition, source })?;
        let mut opened = Self {
            machine,
            settings,
            raft,
            overlay,
            now: Millis(applied.log_time),
            applied,
            waiting: VecDeque::new(),
            buffers: apply::ApplyBuffers::default(),
            outputs: VecDeque::new(),
            leadership: None,
            election: Election::default(),
            membership: Membership::default(),
            proposals: Proposals::new(entry_version),
            log: LogRequests::new(unowned),
            retention,
            generations: Generations::new(generation),
            cuts: CutTracker::default(),
            reads: Reads::default(),
            shipping: Shipping::default(),
            recent: None,
            finished,
            hashes: VecDeque::new(),
            changed: None,
            active_build: ActiveBuildRow::default(),
            observes: false,
        };
        opened.load_active_build()?;
        opened.remember_results();
        Ok(opened)
    }

    /// Handles an input at the shell's time `now`. Log time never decreases.
    ///
    /// # Errors
    /// Any error is fatal for the process.
    pub fn handle(&mut self, input: Input, now: Millis) -> Result<(), PartitionError> {
        // Do not keep the maximum of past readings: a clock that was ahead while following must not reach the log.
        self.now = now.max(self.machine.log_time());
        match input {
            Input::Propose(command) if self.leadership.is_some() => self.take_command(command),
            Input::Propose(_) => {}
            Input::Persisted => self.persisted()?,
            Input::Wake => self.fire_timers(),
            Input::Trim { through } => self.retention.allow_trim(through),
            Input::TrimAll { through } => self.retention.require_trim(through),
            Input::StateSent { bytes } => self.retention.note_state_sent(bytes),
            Input::Features(level) => self.take_features(level),
            Input::Offer(point) => self.raft.mut_store().offer(Some(point)),
            Input::Withdraw => self.raft.mut_store().offer(None),
            Input::Cut { number } => self.cuts.observe(number),
            Input::Yield(yields) => self.election.set_yields(yields),
            Input::Heartbeat => self.send_heartbeats(),
            Input::Probe => self.log.request_probe(),
            Input::Activate(row) => self.activate(row),
            Input::Observe(observes) => self.observes = observes,
            Input::Transfer { replica } if self.is_writing() => self.send_timeout_now(replica),
            Input::Receive(message) => self.receive(message),
            other => self.waiting.push_back(other),
        }
        Ok(())
    }

    /// Returns the next output. Proposes the pending commands unless a write is in flight.
    ///
    /// # Errors
    /// Any error is fatal for the process.
    pub fn poll_output(&mut self) -> Result<Option<Output>, PartitionError> {
        if self.outputs.is_empty() {
            self.advance()?;
        }
        Ok(self.outputs.pop_front())
    }

    /// Returns the next queued output without proposing.
    pub fn take_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the last index that was trimmed from the log.
    #[must_use]
    pub fn log_start(&self) -> u64 {
        self.raft.store().start().index
    }

    /// Returns the lowest index after which the log holds about `bytes` at most.
    #[must_use]
    pub fn log_tail(&self, bytes: u64) -> u64 {
        self.raft.store().tail_of(bytes)
    }

    /// Returns the hash of all writes up to the applied index.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        self.applied.state_hash
    }

    /// Returns the time at which a leader needs its next [`Input::Wake`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Millis> {
        self.leadership.as_ref().and_then(|leadership| leadership.next_timer)
    }

    #[must_use]
    pub fn view(&self) -> &Overlay {
        &self.overlay
    }

    /// Returns the feature level of new entries. It survives a restart, unlike the node's view of the cluster.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.proposals.entry_version().into()
    }

    /// See [`Machine::decoded_flow`].
    #[must_use]
    pub fn decoded_flow(&self, id: InvocationId, stored: &[u8]) -> Option<&DecodedFlow> {
        self.machine.decoded_flow(id, stored)
    }

    #[must_use]
    pub fn erasures(&self) -> &ErasureIndex {
        self.machine.erasures()
    }

    /// Returns whether the key of `target` is still on the source of an import.
    #[inline]
    pub fn is_away(&self, target: Option<&abide_model::command::Target>) -> Result<bool, abide_model::view::ReadError> {
        let target = target.filter(|_| self.machine.may_have_away_keys());
        target.map_or(Ok(false), |target| abide_model::import::is_away(&self.overlay, target))
    }

    /// Returns the tables merged with recently finished flows, for inspection.
    #[must_use]
    pub fn inspection_view(&self) -> impl RawView + '_ {
        InspectionView { tables: &self.overlay, finished: &self.finished }
    }

    /// Returns the term in which this replica leads, once its tables are complete ([`Output::Leading`]).
    #[must_use]
    pub fn leading(&self) -> Option<u64> {
        self.leadership.as_ref().filter(|leadership| leadership.is_started()).map(|leadership| leadership.term)
    }

    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.election.leader()
    }

    #[must_use]
    pub fn replica(&self) -> u64 {
        self.settings.replica
    }

    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.applied.index
    }

    #[must_use]
    pub fn generation(&self) -> u8 {
        self.generations.current()
    }

    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.applied.voters.contains(&self.settings.replica)
    }

    /// Returns whether this replica is the only voter.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.applied.voters_outgoing.is_empty() && self.applied.voters == [self.settings.replica]
    }

    /// Looks up a request that was first sent after index `since` was applied. `token` is its `request_token`.
    #[must_use]
    pub fn recent(&self, id: InvocationId, token: u64, since: u64) -> RecentRequest {
        self.recent.as_ref().map_or(RecentRequest::Unknown, |recent| recent.find(id, token, since))
    }

    /// Returns whether an operator may have purged a stored result after index `since`.
    #[must_use]
    pub fn has_purged_after(&self, since: u64) -> bool {
        self.applied.last_purge > since
    }

    /// Returns recent pairs of index and state hash, which must match across replicas (invariant I9).
    #[must_use]
    pub fn hash_points(&self) -> &VecDeque<(u64, u64)> {
        &self.hashes
    }

    /// Returns the number of messages to other partitions that are not acknowledged yet.
    #[must_use]
    pub fn unacknowledged(&self) -> u64 {
        self.shipping.unacknowledged()
    }

    #[must_use]
    pub fn log_time(&self) -> Millis {
        self.machine.log_time()
    }

    /// Works until there is an output, a write is in flight, or nothing is left to do.
    fn advance(&mut self) -> Result<(), PartitionError> {
        while self.outputs.is_empty() && !self.is_writing() {
            self.take_waiting()?;
            self.propose_pending()?;
            self.request_missing();
            if !self.raft.has_ready() {
                // `take_waiting` stops early after a snapshot or a full write, even if raft-rs has ignored those
                // inputs.
                if !self.waiting.is_empty() {
                    continue;
                }
                self.write_rest();
                return Ok(());
            }
            self.process_ready()?;
        }
        Ok(())
    }

    /// Passes queued inputs to raft-rs until one write is full. A snapshot gets its own `Ready`.
    fn take_waiting(&mut self) -> Result<(), PartitionError> {
        let mut bytes = 0;
        while bytes < WRITE_BYTES_SOFT_MAX
            && let Some(input) = self.waiting.pop_front()
        {
            match input {
                Input::Campaign => self.raft.campaign().map_err(|error| self.consensus(&error))?,
                Input::Tick => {
                    self.proposals.end_deferral();
                    self.tick_raft();
                    self.campaign_early()?;
                    self.finish_change()?;
                    self.tick_shipping()?;
                }
                Input::Receive(message) => {
                    bytes += message.data_bytes();
                    self.step(*message);
                }
                Input::Unreachable { replica } => self.raft.report_unreachable(replica),
                Input::LeaderGone { replica } => self.leader_gone(replica)?,
                Input::Read { context } => self.read(context),
                Input::Fetched { entries, .. } => self.fetched(entries),
                Input::SnapshotSent { replica, arrived } => self.snapshot_sent(replica, arrived),
                Input::ChangeMembers { voters, learners, planned_at } => {
                    self.change_members(&voters, &learners, planned_at)?
                }
                Input::Transfer { replica } => self.raft.transfer_leader(replica),
                Input::Restore { message, generation } => {
                    self.restore(*message, generation);
                    break;
                }
                Input::Propose(_)
                | Input::Persisted
                | Input::Wake
                | Input::Trim { .. }
                | Input::TrimAll { .. }
                | Input::StateSent { .. }
                | Input::Offer(_)
                | Input::Features(_)
                | Input::Cut { .. }
                | Input::Yield(_)
                | Input::Heartbeat
                | Input::Probe
                | Input::Activate(_)
                | Input::Observe(_)
                | Input::Withdraw => unreachable!("these inputs are never queued"),
            }
        }
        Ok(())
    }

    fn consensus(&self, error: &raft::Error) -> PartitionError {
        PartitionError::Consensus { partition: self.settings.partition, reason: error.to_string() }
    }
}

#[cfg(test)]
mod tests;
