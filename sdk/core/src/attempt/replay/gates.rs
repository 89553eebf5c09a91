//! The gates of [`crate::Flow::changed`].
//!
//! A gate is closed if the journal has commands after it, because older code has passed that place. This needs no entry: later
//! replays find the same commands. An open gate is journaled together with the next command. Until then, older code may still
//! take the flow over and pass the place.
//!
//! The entry of a gate uses no completion id and is not among the replayed commands, so code without the gate ignores it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use abide_model::collection::CollectionId;
use abide_model::protocol::{Code, Failure, PlainCommand, RawMessage};

use super::{RecordedCommand, Replay};
use crate::attempt::Attempt;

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

impl Replay {
    pub(super) fn restore_gate(&mut self, command: &RecordedCommand) -> Result<(), String> {
        let whole = self.journal.load(command).map_err(|failure| failure.message)?;
        let gate: PlainCommand = whole.message.decode().map_err(|error| error.to_string())?;
        if gate.name == KEY_ORDER_GATE {
            self.facts.gates.key_order.get_or_insert(command.index);
        }
        self.facts.gates.recorded.insert(gate.name);
        Ok(())
    }

    /// Returns whether a range of collection `id` is sorted by its key type. Unlike a user's gate, it opens at the end of an old journal.
    pub(crate) fn sorts_keys(&mut self, id: Option<CollectionId>) -> bool {
        if self.is_replaying() {
            let is_past_gate = self.facts.gates.key_order.is_some_and(|index| index < self.journal.next_index());
            // A range that the journal lacks is new code. A map without rows journals no reads.
            return is_past_gate || id.is_some_and(|id| !self.has_read_range(id));
        }
        if self.facts.gates.key_order.is_none() {
            self.facts.gates.key_order = Some(u32::MAX);
            let gate = PlainCommand { name: KEY_ORDER_GATE.to_owned(), ..PlainCommand::default() };
            self.outgoing.defer(RawMessage::new(Code::GATE, &gate));
        }
        true
    }

    /// Returns whether the flow takes the new path at gate `name`.
    pub(crate) fn pass_gate(&mut self, name: &str) -> bool {
        if let Some(is_open) = self.facts.gates.evaluated.get(name) {
            return *is_open;
        }
        let is_recorded = self.facts.gates.recorded.contains(name);
        let is_open = is_recorded || !self.is_replaying();
        if is_open && !is_recorded {
            let gate = PlainCommand { name: name.to_owned(), ..PlainCommand::default() };
            self.outgoing.defer(RawMessage::new(Code::GATE, &gate));
        }
        self.facts.gates.evaluated.insert(name.to_owned(), is_open);
        is_open
    }
}

/// The findings of [`Attempt::rehearse_report`].
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct RehearsalReport {
    /// The result of [`Attempt::rehearse`].
    pub result: Result<(), Failure>,
    /// The gates that the code evaluated, with the value of [`crate::Flow::changed`]. A flow needs those that are `false`.
    pub gates: BTreeMap<String, bool>,
}

impl Attempt {
    /// Like [`Attempt::rehearse`], and also returns the gates that the flow has passed.
    #[doc(hidden)]
    #[must_use]
    pub fn rehearse_report(self) -> RehearsalReport {
        let replay = Rc::clone(&self.replay);
        let result = self.rehearse();
        let gates = std::mem::take(&mut replay.borrow_mut().facts.gates.evaluated);
        RehearsalReport { result, gates }
    }
}
