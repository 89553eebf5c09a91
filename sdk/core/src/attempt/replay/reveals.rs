//! Determines the order in which the code sees results.

use abide_model::protocol::{Code, NotificationId, RawMessage, SendSignal};
use abide_model::table::{Awaiting, JournalRow};

use super::{OpId, Replay, ResultEvent, cancel_signal};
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
                self.results.push(event);
            }
            Err(reason) => self.fail(mismatch::unreadable(index, &reason), None),
        }
    }

    /// Reveals one result to the code. Returns `false` if none is available.
    pub(in crate::attempt) fn reveal_next(&mut self) -> bool {
        self.ops.count_reveal();
        self.steps.end_starting();
        if let Some(place) = self.results.next(&self.ops) {
            if !self.results.is_cancel(place) {
                self.reveal_event(place);
            } else if !self.reveal_finished_step() {
                return self.cancel_at(place);
            }
            return true;
        }
        // A local step is revealed before its commit only if no other result can get an earlier place in the journal.
        let may_be_overtaken = self.ops.has_outstanding();
        // A shared flow with collections receives the changes during its step together with the step's commit.
        let needs_commit = self.entries.has_shared();
        !may_be_overtaken && !needs_commit && self.reveal_local(0)
    }

    fn reveal_event(&mut self, place: usize) {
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

    fn reveal_local(&mut self, place: usize) -> bool {
        let Some(step) = self.results.remove_local(place) else { return false };
        self.resolve(step.op, step.event.result);
        true
    }

    /// Reveals a finished step before a cancellation. Its result proves that the cancellation did
    /// not interrupt it.
    fn reveal_finished_step(&mut self) -> bool {
        if let Some(place) = self.results.find(|event| self.ops.is_awaited_step(&event.on)) {
            self.reveal_event(place);
            return true;
        }
        let place = self.results.find_local(|step| self.ops.is_awaited_step(&step.event.on));
        place.is_some_and(|place| self.reveal_local(place))
    }

    /// Applies a cancellation once the ids of all callees are known. Otherwise a callee would keep
    /// running and hold its key. Returns `false` while an id is in flight.
    fn cancel_at(&mut self, place: usize) -> bool {
        let Some(unknown) = self.ops.unknown_callee() else {
            let cancellation = self.results.remove(place);
            self.handled.reveal(cancellation.as_ref().map_or(u32::MAX, |event| event.index));
            #[cfg(feature = "sqlx")]
            self.postgres.note_cancellation(cancellation, self.ops.interruptible().count());
            self.cancel();
            return true;
        };
        let arrived = self.results.find(|event| event.on == *unknown);
        arrived.inspect(|place| self.reveal_event(*place)).is_some()
    }

    /// Cancels unfinished callees and interrupts all awaited operations.
    fn cancel(&mut self) {
        self.observation.set_cancelled();
        self.outgoing.close_window();
        for target_invocation_id in self.ops.callees() {
            let signal = SendSignal { is_propagated: true, ..cancel_signal(target_invocation_id) };
            let message = RawMessage::new(Code::SEND_SIGNAL, &signal);
            // Earlier builds did not cancel a callee whose id arrived after the cancellation.
            if self.journal.difference(0, &message).is_none() {
                self.stage(message);
                self.settle();
            }
        }
        let awaited: Vec<OpId> = self.ops.interruptible().collect();
        for op in awaited {
            self.resolve(op, Err(crate::error::Terminal::cancelled().failure()));
        }
    }

    /// Reports the current await to the test world. Returns whether the flow has to stand still until it is cancelled.
    pub(in crate::attempt) fn hold_for_cancellation(&mut self) -> bool {
        let Some(observer) = self.observation.observer() else { return false };
        if self.observation.is_cancelled() || self.is_replaying() || self.results.find(ResultEvent::is_cancel).is_some()
        {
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
        let pending_call = call.filter(|call| self.results.find(|event| event.on == *call).is_none());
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

    /// Returns the results that the code awaits, if nothing else can wake it.
    pub(in crate::attempt) fn waiting(&self) -> Option<Awaiting> {
        let polls = &self.permits.polls;
        // A suspension drops the running steps, and they would run again.
        let has_active_step = self.runs_step() && !polls.is_stalled_with_permit();
        // No result would wake a suspended flow for its postponed step.
        if self.outgoing.has_flush_in_flight() || has_active_step || self.postponed.has_any {
            return None;
        }
        polls.without_unpolled(self.ops.awaiting()?)
    }
}
