//! The tools that watch an attempt: the test world, and the rehearsal that checks new code against a journal.

use std::collections::BTreeMap;
use std::rc::Rc;

use abide_model::protocol::NotificationId;

use super::{BodyCheck, OpId, ResultEvent};
use crate::observer::{self, Observer};

/// An attempt in production has no observer and is no rehearsal.
#[derive(Default)]
pub(super) struct Observation {
    /// The test world, if the flow runs in one.
    observer: Option<Rc<dyn Observer>>,
    /// The observer holds the flow until its cancellation arrives.
    held: bool,
    /// The result of a call that must arrive too. It follows the cancellation in the journal.
    held_for_call: Option<NotificationId>,
    cancelled: bool,
    rehearsal: Option<RehearsalNotes>,
}

/// The findings of a replay in which no step starts.
#[derive(Default)]
struct RehearsalNotes {
    /// The types of the awakeables, by signal number.
    awakeables: BTreeMap<u32, BodyCheck>,
    /// The types of the waits for named signals. Each wait for a name can have another type.
    signals: BTreeMap<OpId, BodyCheck>,
}

impl Observation {
    /// Uses the test world of this thread, if there is one.
    pub(super) fn current() -> Self {
        Self { observer: observer::current(), ..Self::default() }
    }

    /// A rehearsal has no observer, because the test world must not count it as a run of the flow.
    pub(super) fn rehearsal() -> Self {
        Self { rehearsal: Some(RehearsalNotes::default()), ..Self::default() }
    }

    pub(super) fn is_rehearsal(&self) -> bool {
        self.rehearsal.is_some()
    }

    pub(super) fn note_awakeable(&mut self, signal: u32, check: BodyCheck) {
        if let Some(rehearsal) = &mut self.rehearsal {
            rehearsal.awakeables.insert(signal, check);
        }
    }

    /// Returns the check for awakeable number `signal`, if a rehearsal has reached it.
    pub(super) fn awakeable_check(&self, signal: u32) -> Option<BodyCheck> {
        self.rehearsal.as_ref()?.awakeables.get(&signal).copied()
    }

    pub(super) fn note_signal(&mut self, wait: OpId, check: BodyCheck) {
        if let Some(rehearsal) = &mut self.rehearsal {
            rehearsal.signals.insert(wait, check);
        }
    }

    pub(super) fn signal_check(&self, wait: OpId) -> Option<BodyCheck> {
        self.rehearsal.as_ref()?.signals.get(&wait).copied()
    }

    pub(super) fn observer(&self) -> Option<&dyn Observer> {
        self.observer.as_deref()
    }

    /// Holds the flow until its cancellation has arrived, and the result of `call` too.
    pub(super) fn hold(&mut self, call: Option<NotificationId>) {
        self.held = true;
        self.held_for_call = call;
    }

    /// Ends the part of the hold that waits for `event`.
    pub(super) fn note_arrival(&mut self, event: &ResultEvent) {
        self.held &= !event.is_cancel();
        self.held_for_call.take_if(|call| *call == event.on);
    }

    pub(super) fn is_held(&self) -> bool {
        self.held || self.held_for_call.is_some()
    }

    /// Returns whether the cancellation has arrived, but not the result of the call.
    pub(super) fn awaits_only_call(&self) -> bool {
        !self.held && self.held_for_call.is_some()
    }

    pub(super) fn set_cancelled(&mut self) {
        self.cancelled = true;
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.cancelled
    }
}
