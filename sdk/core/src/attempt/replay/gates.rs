//! The gates of [`crate::Flow::changed`].
//!
//! A gate is closed if the journal has commands after it, because older code has passed that place. This needs no
//! entry: later replays find the same commands. An open gate is journaled together with the next command. Until then,
//! older code may still take the flow over and pass the place.
//!
//! The entry of a gate uses no completion id and is not among the replayed commands, so code without the gate ignores
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use abide_model::collection::CollectionId;
use abide_model::protocol::{Code, Failure, PlainCommand, RawMessage};

use super::{JournalCursor, Outgoing, RecordedCommand, Replay};
use crate::attempt::Attempt;
use crate::state::rules::StateLevel;

#[derive(Default)]
pub(super) struct Gates {
    /// The names in the journal.
    recorded: BTreeSet<String>,
    /// The gates that the code has evaluated, and whether they are open.
    evaluated: BTreeMap<String, bool>,
    /// The journal index of [`KEY_ORDER_GATE`]. It is `u32::MAX` if this attempt has opened it.
    key_order: Option<u32>,
}

/// Ranges of maps after this entry have the order of their key type. Earlier builds read them in stored order.
const KEY_ORDER_GATE: &str = "$abide.key order";
/// In a flow with this gate, bounds that ascend only in stored order select entries. Level 13 returned none.
const STORED_BOUNDS_GATE: &str = "$abide.stored bounds";

impl Gates {
    fn restore(&mut self, name: String, index: u32) {
        if name == KEY_ORDER_GATE {
            self.key_order.get_or_insert(index);
        }
        self.recorded.insert(name);
    }

    /// Returns whether gate `name` is open. The first answer holds for the whole attempt, so a gate in a loop stays
    /// closed after the replay has ended.
    fn pass(&mut self, name: &str, journal: &JournalCursor, outgoing: &mut Outgoing) -> bool {
        if let Some(is_open) = self.evaluated.get(name) {
            return *is_open;
        }
        let is_recorded = self.recorded.contains(name);
        let is_open = is_recorded || !journal.is_replaying();
        if is_open && !is_recorded {
            outgoing.defer(gate_message(name));
        }
        self.evaluated.insert(name.to_owned(), is_open);
        is_open
    }

    fn has_key_order_before(&self, index: u32) -> bool {
        self.key_order.is_some_and(|gate| gate < index)
    }

    fn open_key_order(&mut self, outgoing: &mut Outgoing) {
        if self.key_order.is_none() {
            self.key_order = Some(u32::MAX);
            outgoing.defer(gate_message(KEY_ORDER_GATE));
        }
    }
}

fn gate_message(name: &str) -> RawMessage {
    RawMessage::new(Code::GATE, &PlainCommand { name: name.to_owned(), ..PlainCommand::default() })
}

impl Replay {
    pub(super) fn restore_gate(&mut self, command: &RecordedCommand) -> Result<(), String> {
        let whole = self.journal.load(command).map_err(|failure| failure.message)?;
        let gate: PlainCommand = whole.message.decode().map_err(|error| error.to_string())?;
        self.gates.restore(gate.name, command.index);
        Ok(())
    }

    /// Returns whether a range is sorted by its key type. Unlike a user's gate, it opens at the end of an old journal.
    ///
    /// `read` is the collection that the range reads in stored order. It is `None` if that order journals no read,
    /// because the map has no rows or the stored bounds are inverted.
    pub(crate) fn sorts_keys(&mut self, read: Option<CollectionId>) -> bool {
        if self.is_replaying() {
            let is_past_gate = self.gates.has_key_order_before(self.journal.next_index());
            // A read that the journal lacks is new code.
            return is_past_gate || read.is_some_and(|id| !self.has_read_range(id));
        }
        // An earlier build may take the flow over, and would replay the range in stored order.
        if self.gates.key_order.is_none() && self.state_rules() == StateLevel::BeforeLevel13 {
            return false;
        }
        self.gates.open_key_order(&mut self.outgoing);
        true
    }

    /// See [`STORED_BOUNDS_GATE`]. The gate opens only once no earlier build can take the flow over.
    pub(crate) fn follows_stored_bounds(&mut self) -> bool {
        let may_open = !self.state_rules().is_before_level_14();
        (may_open || self.gates.recorded.contains(STORED_BOUNDS_GATE)) && self.pass_gate(STORED_BOUNDS_GATE)
    }

    /// Returns the rest of the name of a recorded gate that starts with `prefix`.
    pub(super) fn recorded_gate(&self, prefix: &str) -> Option<&str> {
        self.gates.recorded.iter().find_map(|name| name.strip_prefix(prefix))
    }

    /// Journals a decision that a replay cannot derive.
    pub(super) fn record_gate(&mut self, name: &str) {
        self.outgoing.defer(gate_message(name));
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
        RehearsalReport { result, gates }
    }
}
