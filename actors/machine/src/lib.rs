//! The deterministic rules of a partition.
//!
//! [`Machine::apply`] takes one committed command and the current tables. It returns the command's writes and the
//! effects for the leader to perform. The machine uses no clock, randomness, threads, `async` or hash-order iteration.
//! The same commands therefore produce the same bytes on every replica and after every restart.
//!
//! [`command`] has one file per command. `rule` holds the logic that several commands share, and maps it by subject.
//! `history` lists the rules that changed in earlier releases, because stored entries still select them by their level.
//!
//! ```
//! use abide_machine::Machine;
//! use abide_model::command::{Body, Command, Invoke, Target};
//! use abide_model::effect::Effect;
//! use abide_model::id::{InvocationId, Millis, PartitionId, PartitionKey};
//! use abide_model::table::AppliedRow;
//! use abide_model::testing::MemoryView;
//!
//! let mut rows = MemoryView::default();
//! let mut machine = Machine::new(PartitionId(0), 1, &AppliedRow::default());
//! let id = InvocationId::fresh(PartitionKey(7), Millis(1000), 42);
//! let target = Target { service: "Mailer".into(), handler: "send".into(), ..Target::default() };
//! let invoke = Box::new(Invoke { id: id.to_bytes().to_vec().into(), target: Some(target), ..Invoke::default() });
//!
//! machine.advance_time(Millis(1000));
//! let transition = machine.apply(&rows, Command { request: 1, body: Some(Body::Invoke(invoke)) })?;
//! assert_eq!(transition.effects[1], Effect::Start { invocation: id });
//! rows.write(transition.writes);
//! # Ok::<(), abide_model::view::ReadError>(())
//! ```

pub mod command;
mod decoded;
mod floors;
mod history;
mod progress;
mod rule;
pub mod size;
mod txn;
mod unused_ids;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use abide_model::codec;
use abide_model::command::{Body, Command};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::quota::Quotas;
use abide_model::table::AppliedRow;
use abide_model::view::{RawView, ReadError, RowKey, Write};
use bytes::Bytes;

pub use decoded::DecodedFlow;
use decoded::DecodedFlows;
use floors::{Floors, OutboxFloors};
use progress::FlowProgress;
pub use rule::erasure::{ErasureIndex, SavedSender};
use rule::feed::FeedCatalog;
use rule::index::IndexCatalog;
use txn::Txn;
use unused_ids::UnusedIds;

/// The result of applying a command. Apply the writes first, then the effects, each in order.
#[derive(Debug, Default)]
pub struct Transition {
    /// Changes of the tables; at most one per key.
    pub writes: Vec<Write>,
    /// Actions for the leader to perform.
    pub effects: Vec<Effect>,
    /// Journal entries, with their keys, that this command both wrote and removed: the last entries of a flow that it
    /// ended. They never reach a table, so the cache of finished flows reads them here.
    pub unstored: Vec<(RowKey, Bytes)>,
}

/// The state machine of one partition.
#[derive(Clone, Debug)]
pub struct Machine {
    partition: PartitionId,
    partitions: u32,
    version: u8,
    log_time: Millis,
    leader_term: u64,
    last_incarnation: u64,
    forgotten_version: u64,
    listed: bool,
    quotas: Quotas,
    expiry_pause_ms: u64,
    floors: Floors,
    outbox_floors: OutboxFloors,
    progress: FlowProgress,
    decoded: DecodedFlows,
    unused_ids: UnusedIds,
    erasures: ErasureIndex,
    indexes: IndexCatalog,
    feeds: FeedCatalog,
    /// Whether an import may have left keys on its source. `None` before the first command.
    has_away_keys: Option<bool>,
}

impl Machine {
    /// Restores the machine of `partition` to the position `applied`.
    #[must_use]
    pub fn new(partition: PartitionId, partitions: u32, applied: &AppliedRow) -> Self {
        let AppliedRow { log_time, leader_term, last_incarnation, forgotten_version, listed, .. } = *applied;
        Self {
            partition,
            partitions,
            version: codec::newest(),
            log_time: Millis(log_time),
            leader_term,
            last_incarnation,
            forgotten_version,
            listed,
            quotas: Quotas::IMPLIED,
            expiry_pause_ms: 0,
            floors: Floors::default(),
            outbox_floors: OutboxFloors::new(),
            progress: FlowProgress::default(),
            decoded: DecodedFlows::default(),
            unused_ids: UnusedIds::default(),
            erasures: ErasureIndex::default(),
            indexes: IndexCatalog::default(),
            feeds: FeedCatalog::default(),
            has_away_keys: None,
        }
    }

    /// Returns the time of the log: the running maximum of the leaders' clocks at proposal.
    #[must_use]
    pub fn log_time(&self) -> Millis {
        self.log_time
    }

    /// Returns the term of the last leader that began; results of handlers that an earlier leader started are dropped.
    #[must_use]
    pub fn leader_term(&self) -> u64 {
        self.leader_term
    }

    /// Returns the last assigned incarnation. The caller stores it in the applied row.
    #[must_use]
    pub fn last_incarnation(&self) -> u64 {
        self.last_incarnation
    }

    /// Returns the highest version of a removed state. The caller stores it in the applied row.
    #[must_use]
    pub fn forgotten_version(&self) -> u64 {
        self.forgotten_version
    }

    /// Returns whether the invocation index is complete. The caller stores it in the applied row.
    #[must_use]
    pub fn listed(&self) -> bool {
        self.listed
    }

    /// Returns a lower bound for the due times of all timers.
    #[must_use]
    pub fn timers_from(&self) -> Millis {
        self.floors.get::<abide_model::table::Timers>()
    }

    /// Returns the flow whose row in `Invocations` is `stored`, if the machine still has it decoded.
    #[must_use]
    pub fn decoded_flow(&self, id: InvocationId, stored: &[u8]) -> Option<&DecodedFlow> {
        self.decoded.get(id, stored)
    }

    /// Returns the unfinished erasures. Before the first command, it needs [`Machine::load_erasures`].
    #[must_use]
    pub fn erasures(&self) -> &ErasureIndex {
        &self.erasures
    }

    /// Returns `false` if no key is [on the source of an import](abide_model::import::is_away).
    #[must_use]
    pub fn may_have_away_keys(&self) -> bool {
        self.has_away_keys != Some(false)
    }

    /// Makes erasures treat the next deliveries as those of `sender`, because their markers use the saved numbers.
    pub fn set_saved_sender(&mut self, sender: SavedSender) {
        self.erasures.saved_sender = Some(sender);
    }

    /// Reads the unfinished erasures, because a replica may serve reads before it applies a command.
    ///
    /// # Errors
    /// As [`Machine::apply`].
    pub fn load_erasures(&mut self, view: &dyn RawView) -> Result<(), ReadError> {
        self.erasures.ensure_loaded(view)
    }

    /// Moves log time to `proposed_at` unless it is there already. Called once per entry, before its commands.
    pub fn advance_time(&mut self, proposed_at: Millis) {
        self.log_time = self.log_time.max(proposed_at);
        self.decoded.expire(self.log_time);
    }

    /// Selects the rules of a feature level; the default is the newest. Called once per entry, before its commands.
    ///
    /// Pass the level that the entry carries, even if it is below [`codec::FLOOR`].
    pub fn set_version(&mut self, version: u8) {
        self.version = version;
    }

    /// Sets the limits that an entry carries. Called once per entry, before its commands.
    pub fn set_quotas(&mut self, quotas: Quotas) {
        self.quotas = quotas;
    }

    /// Lets results and journals expire up to `pause_ms` late, so that many share one command. The default is 0.
    ///
    /// This changes only when a leader proposes the command, so replicas may differ.
    pub fn set_expiry_pause(&mut self, pause_ms: u64) {
        self.expiry_pause_ms = pause_ms;
    }

    /// Applies one committed command to the tables in `view`.
    ///
    /// A malformed command changes nothing and is answered with a refusal. The caller makes the writes visible
    /// to `view` before it applies the next command.
    ///
    /// # Errors
    /// [`ReadError`] when `view` cannot be read. The state is then not trustworthy and the process must stop.
    pub fn apply(&mut self, view: &dyn RawView, command: Command) -> Result<Transition, ReadError> {
        let mut transition = Transition::default();
        self.apply_into(view, command, &mut transition)?;
        Ok(transition)
    }

    /// As [`Machine::apply`], but replaces the contents of `transition` to reuse its memory.
    ///
    /// # Errors
    /// As [`Machine::apply`].
    #[inline]
    pub fn apply_into(
        &mut self,
        view: &dyn RawView,
        command: Command,
        transition: &mut Transition,
    ) -> Result<(), ReadError> {
        if let Some(Body::LeaderStart(start)) = &command.body {
            self.leader_term = self.leader_term.max(start.term);
        }
        self.erasures.ensure_loaded(view)?;
        self.indexes.ensure_loaded(view)?;
        self.feeds.ensure_loaded(view)?;
        if self.has_away_keys.is_none() {
            self.has_away_keys = Some(rule::import_source::has_keys(view)?);
        }
        let mut txn = Txn::new(view, self, transition);
        command::apply(&mut txn, command)?;
        rule::route::settle(&mut txn)?;
        rule::removal::settle(&mut txn)?;
        rule::occupancy::settle(&mut txn)?;
        rule::key_wait::settle(&mut txn)?;
        rule::erasure::withhold_attempts(&mut txn)?;
        // Indexes and feeds are derived from the net changes of the command, so they come last.
        rule::index::settle(&mut txn)?;
        rule::feed::settle(&mut txn)?;
        rule::listing::settle(&mut txn)?;
        txn.finish();
        Ok(())
    }
}
