//! Determines the order in which the code sees results.

use abide_model::protocol::{Code, NotificationId, RawMessage};
use abide_model::table::{Awaiting, JournalRow};

use super::{Place, Replay, ResultEvent};
use crate::attempt::compare::mismatch;
use crate::observer::AwaitPoint;

impl Replay {
    pub(in crate::attempt) fn notify(&mut self, index: u32, entry: &JournalRow) {
        let message = entry.message();
        if message.code == Code::STEP_PERMITTED {
            return self.step_permitted(&message);
        }
        // This attempt ran the step itself, and its result is already queued.
        let is_own_result = message.code == Code::RUN_DONE;
        if is_own_result || !message.code.is_notification() {
            return;
        }
        match ResultEvent::decode(index, &message) {
            Ok(event) => {
                self.observation.note_arrival(&event);
                self.queue_result(event);
            }
            Err(reason) => self.fail(mismatch::unreadable(index, &reason), None),
        }
    }

    /// Reveals one result to the code. Returns `false` if none is available.
    pub(in crate::attempt) fn reveal_next(&mut self) -> bool {
        self.ops.count_reveal();
        self.steps.end_starting();
        self.review_lost_steps();
        self.review_withheld_calls();
        self.results.pass_unrequested(&self.ops);
        match self.results.next(&self.ops) {
            Some(place) if self.results.is_cancel(place) => self.advance_cancellation(place),
            Some(place) => {
                self.reveal_event(place);
                true
            }
            None => self.reveal_uncommitted(),
        }
    }

    /// Reveals the result of a local step before its commit, if a replay will find it at the same place.
    pub(super) fn reveal_uncommitted(&mut self) -> bool {
        // A local step is revealed before its commit only if no other result can get an earlier place in the journal.
        let may_be_overtaken = self.ops.has_outstanding();
        // A shared flow with collections receives the changes during its step together with the step's commit.
        let needs_commit = self.entries.has_shared();
        !may_be_overtaken && !needs_commit && self.reveal_local(0)
    }

    pub(super) fn reveal_event(&mut self, place: Place) {
        let Some(event) = self.take_event(place) else { return };
        self.journal.reach(event.index);
        self.handled.reveal(event.index);
        if let (Some(observer), Code::CALL_DONE, NotificationId::Completion(completion)) =
            (self.observation.observer(), event.code, &event.on)
        {
            observer.call_returned(self.facts.id, *completion);
        }
        if let Some(op) = self.ops.pending_on(&event.on) {
            self.resolve(op, event.result);
        }
    }

    pub(super) fn reveal_local(&mut self, place: usize) -> bool {
        let Some(step) = self.results.remove_local(place) else { return false };
        self.resolve(step.op, step.event.result);
        true
    }

    /// Reports the current await to the test world. Returns whether the flow has to stand still until it is cancelled.
    pub(in crate::attempt) fn hold_for_cancellation(&mut self) -> bool {
        let Some(observer) = self.observation.observer() else { return false };
        if self.observation.is_cancelled() || self.is_replaying() || self.results.has_cancel() {
            return false;
        }
        let Some(operation) = self.ops.interruptible().next_back() else { return false };
        let awaited = self.ops.interruptible().count();
        if !observer.cancels_at(AwaitPoint {
            invocation: self.facts.id,
            operation,
            awaited,
            step_running: self.runs_step(),
        }) {
            return false;
        }
        let call = observer.cancels_after_call().map(NotificationId::Completion);
        let pending_call = call.filter(|call| self.results.find_on(call).is_none());
        self.observation.hold(pending_call);
        true
    }

    pub(in crate::attempt) fn is_held(&self) -> bool {
        self.observation.is_held()
    }

    /// Takes the messages that a held flow may propose. It sends its calls only after the cancellation has arrived.
    pub(in crate::attempt) fn flush_held(&mut self) -> Vec<RawMessage> {
        if self.observation.awaits_only_call() { self.flush() } else { Vec::new() }
    }

    /// See [`crate::attempt::Execution::awaits_commit`].
    pub(in crate::attempt) fn awaits_commit(&self) -> bool {
        // A withdrawal may wait for the poll after a flush, and a hold has cut its poll short.
        let has_more_to_do = self.permits.live.has_withdrawals() || self.is_held();
        self.outgoing.has_flush_in_flight() && !self.runs_step() && !has_more_to_do
    }

    /// Returns whether [`Replay::waiting`] has a value. It lists the awaited results only if some may not count.
    pub(in crate::attempt) fn only_waits(&self) -> bool {
        if self.results.has_cancel() || self.permits.polls.has_unpolled() {
            return self.waiting().is_some();
        }
        !self.has_local_work() && self.ops.is_blocked()
    }

    /// Returns whether a commit or a step may wake the code.
    fn has_local_work(&self) -> bool {
        // A suspension drops the running steps, and they would run again.
        let has_active_step = self.runs_step() && !self.permits.polls.is_stalled_with_permit();
        // No result would wake a suspended flow for its postponed step.
        self.outgoing.has_flush_in_flight() || has_active_step || self.postponed.has_any
    }

    /// Returns the results that the code awaits, if nothing else can wake it.
    pub(in crate::attempt) fn waiting(&self) -> Option<Awaiting> {
        if self.has_local_work() {
            return None;
        }
        let awaiting = self.ops.awaiting()?;
        let awaiting = if self.results.has_cancel() { self.awaiting_in_cancellation(awaiting)? } else { awaiting };
        self.permits.polls.without_unpolled(awaiting)
    }
}
