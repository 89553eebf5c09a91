//! The gates of [`crate::Flow::changed`].
//!
//! A gate is closed if the journal has commands after it, because older code has passed that place. This needs no
//! entry: later replays find the same commands. An open gate is journaled together with the next command. Until then,
//! older code may still take the flow over and pass the place.
//!
//! The entry of a gate uses no completion id and is not among the replayed commands, so code without the gate ignores
//! it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Bound;
use std::rc::Rc;

use abide_model::collection::CollectionId;
use abide_model::protocol::{Code, Failure, PlainCommand, RawMessage, SetState, Value};
use bytes::Bytes;

use super::{JournalCursor, Outgoing, RecordedCommand, Replay};
use crate::attempt::Attempt;

/// The payload of a gate that may have a value. Its name has the same tag as that of a [`PlainCommand`].
type ValuedGate = SetState;

#[derive(Default)]
pub(super) struct Gates {
    /// The names in the journal with their first index. It is `u32::MAX` after [`Replay::open_gate_here`].
    recorded: BTreeMap<String, u32>,
    /// The values under each of these names, in journal order.
    values: BTreeMap<String, Vec<Bytes>>,
    /// The gates that the code has evaluated, and whether they are open.
    evaluated: BTreeMap<String, bool>,
    /// Whether the flow sorts hash tables from its start, and so needs no [`HASH_ORDER_GATE`].
    always_sorts: bool,
    /// Whether the latest iteration over a hash table outside of a step was sorted.
    has_sorted: Option<bool>,
}

/// Ranges of maps after this entry have the order of their key type. Earlier builds read them in stored order.
const KEY_ORDER_GATE: &str = "$abide.key order";
/// In a flow with this gate, bounds that ascend only in stored order select entries. Level 13 returned none.
const STORED_BOUNDS_GATE: &str = "$abide.stored bounds";
/// Iterations over hash tables after this entry are sorted. Earlier ones keep the table's own order, which a replay
/// repeats if the hasher has no seed.
const HASH_ORDER_GATE: &str = "$abide.hash order";

impl Gates {
    /// An Input with a random secret proves that every node sorted hash tables when the invocation began.
    pub(super) fn new(has_random_secret: bool) -> Self {
        Self { always_sorts: has_random_secret, ..Self::default() }
    }

    /// Returns whether gate `name` is open. The first answer holds for the whole attempt, so a gate in a loop stays
    /// closed after the replay has ended.
    fn pass(&mut self, name: &str, journal: &JournalCursor, outgoing: &mut Outgoing) -> bool {
        if let Some(is_open) = self.evaluated.get(name) {
            return *is_open;
        }
        let is_recorded = self.recorded.contains_key(name);
        let is_open = is_recorded || !journal.is_replaying();
        if is_open && !is_recorded {
            outgoing.defer(gate_message(name));
        }
        self.evaluated.insert(name.to_owned(), is_open);
        is_open
    }
}

fn gate_message(name: &str) -> RawMessage {
    RawMessage::new(Code::GATE, &PlainCommand { name: name.to_owned(), ..PlainCommand::default() })
}

impl Replay {
    pub(super) fn restore_gate(&mut self, command: &RecordedCommand) -> Result<(), String> {
        let whole = self.journal.load(command).map_err(|failure| failure.message)?;
        let gate: ValuedGate = whole.message.decode().map_err(|error| error.to_string())?;
        if let Some(value) = gate.value {
            self.gates.values.entry(gate.name.clone()).or_default().push(value.content);
        }
        self.gates.recorded.entry(gate.name).or_insert(command.index);
        Ok(())
    }

    /// Opens a gate that holds only for the rest of the journal, unless it is open already.
    pub(super) fn open_gate_here(&mut self, name: &str) {
        if !self.gates.recorded.contains_key(name) {
            self.gates.recorded.insert(name.to_owned(), u32::MAX);
            self.record_gate(name);
        }
    }

    /// Returns whether the journal has gate `name` before its next command.
    pub(super) fn is_past_gate(&self, name: &str) -> bool {
        self.gates.recorded.get(name).is_some_and(|index| *index < self.journal.next_index())
    }

    /// Returns whether a range is sorted by its key type. Unlike a user's gate, it opens at the end of an old journal.
    ///
    /// `read` is the collection that the range reads in stored order. It is `None` if that order journals no read,
    /// because the map has no rows or the stored bounds are inverted.
    pub(crate) fn sorts_keys(&mut self, read: Option<CollectionId>) -> bool {
        if self.is_replaying() {
            let is_past_gate = self.is_past_gate(KEY_ORDER_GATE);
            // A read that the journal lacks is new code.
            return is_past_gate || read.is_some_and(|id| !self.has_read_range(id));
        }
        self.open_gate_here(KEY_ORDER_GATE);
        true
    }

    /// See [`STORED_BOUNDS_GATE`].
    pub(crate) fn follows_stored_bounds(&mut self) -> bool {
        self.pass_gate(STORED_BOUNDS_GATE)
    }

    pub(super) fn has_gate(&self, name: &str) -> bool {
        self.gates.recorded.contains_key(name)
    }

    /// Journals a fact once. The next step waits for its commit.
    pub(super) fn commit_gate(&mut self, name: &str) {
        if !self.has_gate(name) {
            self.gates.recorded.insert(name.to_owned(), u32::MAX);
            self.outgoing.emit_alone(gate_message(name));
        }
    }

    /// Returns whether an iteration over a hash table is sorted. See [`HASH_ORDER_GATE`].
    ///
    /// The gate opens at the end of the journal, once no node of the previous release can take the flow over.
    pub(crate) fn sorts_hash_tables(&mut self) -> bool {
        if self.gates.always_sorts {
            return true;
        }
        let may_open = self.cancellations.may_journal;
        if self.is_in_step() {
            // A replay skips this code, so it opens no gate. Its `values()` must match the flow's latest `keys()`.
            return self.gates.has_sorted.unwrap_or(may_open || self.has_gate(HASH_ORDER_GATE));
        }

        let sorts = if self.is_replaying() {
            self.is_past_gate(HASH_ORDER_GATE)
        } else {
            if may_open {
                self.open_gate_here(HASH_ORDER_GATE);
            }
            self.has_gate(HASH_ORDER_GATE)
        };
        self.gates.has_sorted = Some(sorts);
        sorts
    }

    /// Returns the rest of the name of a recorded gate that starts with `prefix`.
    pub(super) fn recorded_gate(&self, prefix: &str) -> Option<&str> {
        let (name, _) = self.gates.recorded.range::<str, _>((Bound::Included(prefix), Bound::Unbounded)).next()?;
        name.strip_prefix(prefix)
    }

    /// Journals a decision that a replay cannot derive.
    pub(super) fn record_gate(&mut self, name: &str) {
        self.outgoing.defer(gate_message(name));
    }

    /// Returns the values that earlier attempts have journaled under `name`.
    pub(super) fn gate_values(&self, name: impl Display) -> Vec<Bytes> {
        if self.gates.values.is_empty() {
            return Vec::new();
        }
        self.gates.values.get(&name.to_string()).cloned().unwrap_or_default()
    }

    /// Journals a value that a replay cannot derive. The next step may use it, so it waits for the commit.
    pub(super) fn record_gate_value(&mut self, name: impl Display, content: Bytes) {
        let gate = ValuedGate { name: name.to_string(), value: Some(Value { content }), key: Bytes::new() };
        self.outgoing.emit_alone(RawMessage::new(Code::GATE, &gate));
    }

    /// Returns whether the flow takes the new path at gate `name`.
    pub(crate) fn pass_gate(&mut self, name: &str) -> bool {
        self.gates.pass(name, &self.journal, &mut self.outgoing)
    }
}

/// The findings of [`Attempt::rehearse_report`].
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct RehearsalReport {
    /// The result of [`Attempt::rehearse`].
    pub result: Result<(), Failure>,
    /// The gates that the code evaluated, with the value of [`crate::Flow::changed`]. A flow needs those that are
    /// `false`.
    pub gates: BTreeMap<String, bool>,
    /// Whether the code drew random numbers without the journal's secret. A failure then proves nothing about the code.
    pub has_wrong_numbers: bool,
}

impl Attempt {
    /// Like [`Attempt::rehearse`], and also returns the gates that the flow has passed.
    #[doc(hidden)]
    #[must_use]
    pub fn rehearse_report(self) -> RehearsalReport {
        let replay = Rc::clone(&self.replay);
        let result = self.rehearse();
        let mut gates = std::mem::take(&mut replay.borrow_mut().gates.evaluated);
        gates.remove(STORED_BOUNDS_GATE);
        let facts = &replay.borrow().facts;
        RehearsalReport { result, gates, has_wrong_numbers: facts.is_seed_withheld && facts.has_drawn }
    }
}
