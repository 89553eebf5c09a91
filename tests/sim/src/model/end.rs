//! Completes invocations and advances their mailboxes.

use abide_model::command::{Form, Outcome};
use abide_model::id::{InvocationId, ObjectId};

use super::part::with_position;
use super::{InvocationModel, ObjectModel, PartitionModel};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndCause {
    /// The handler returned.
    Itself,
    /// The last attempt failed.
    Exhaustion,
    /// An operator or a parent stopped the invocation.
    Order,
}

impl PartitionModel {
    /// Completes an invocation, and retains its result if `keep` allows it.
    pub(super) fn complete(&mut self, id: InvocationId, outcome: &Outcome, by: EndCause, keep: bool) {
        if let Some(inv) = self.end_of(id, outcome, by, keep) {
            self.leave(id, &inv);
            self.leave_line(id);
        }
    }

    fn end_of(&mut self, id: InvocationId, outcome: &Outcome, by: EndCause, keep: bool) -> Option<InvocationModel> {
        self.release(id, |_| true);
        let inv = self.invocations.remove(&id)?;
        let outcome = &with_position(&inv.target, outcome, by);
        self.forget_prepared(id);
        self.drop_timers(id);
        if let Some(object) = inv.target.exclusive_object().filter(|_| inv.is_key_waiter) {
            self.forget_waiter(id, &object);
        }
        if let Some(object) = inv.target.writable_object().filter(|_| inv.has_written_entries) {
            self.drop_unbound(&object);
        }
        self.ends.entry(id).or_default().push(outcome.clone());
        self.letter_of(id, &inv, outcome, by);
        if keep && !self.erasures.has_remains(id) {
            let journal = if inv.terms.journal > 0 { inv.journal.clone() } else { Vec::new() };
            let version = inv.version.clone().unwrap_or_default();
            self.keep(id, &inv.target, outcome, inv.times, inv.attempt, &version, &inv.terms, journal);
        }
        for sink in &inv.sinks {
            self.respond(id, sink, Some(outcome.clone()));
        }
        Some(inv)
    }

    /// Ends the flow `id`, which is first in the mailbox of `object`, if it is a restart whose state is outdated.
    fn fail_if_outdated(&mut self, id: InvocationId, object: &ObjectId) -> bool {
        let inv = &self.invocations[&id];
        let Some(failure) = self.outdated(&inv.target, &inv.journal) else { return false };
        self.counts.count("restarts outdated in the mailbox");
        self.end_of(id, &Outcome::failure(failure), EndCause::Order, true);
        if let Some(obj) = self.objects.get_mut(object) {
            obj.queue.pop_front();
        }
        true
    }

    /// Frees the key that `inv` held or waited for.
    pub(super) fn leave(&mut self, id: InvocationId, inv: &InvocationModel) {
        let Some(object) = inv.target.exclusive_object() else { return };
        let Some(obj) = self.objects.get_mut(&object) else { return };
        let was_first = obj.queue.front() == Some(&id);
        obj.queue.retain(|queued| *queued != id);
        if !was_first || self.offer_key(&object, inv.seq) {
            return;
        }
        let mut emptied = false;
        while let Some(next) = self.objects.get(&object).and_then(|obj| obj.queue.front().copied()) {
            match self.invocations.get(&next).map(|inv| inv.target.form()) {
                Some(Form::Flow) if self.fail_if_outdated(next, &object) => continue,
                Some(Form::Flow) => return self.start(next),
                Some(Form::Edit) => {}
                Some(Form::Turn) | None => return,
            }
            let (outcome, empty) = self.edit(next, &object);
            emptied = empty || (emptied && outcome.is_failure());
            self.end_of(next, &outcome, EndCause::Itself, true);
            if let Some(obj) = self.objects.get_mut(&object) {
                obj.queue.pop_front();
            }
        }
        let is_empty = |obj: &ObjectModel| obj.waiters.is_empty() && (obj.is_deleted || obj.version == (0, 0));
        if emptied || self.objects.get(&object).is_some_and(is_empty) {
            self.forget_object(&object);
        }
    }
}
