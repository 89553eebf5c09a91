//! The failed steps of a cancelled flow.
//!
//! A step that has failed may have had its effect, for example if the bank's answer was lost. Its next retry therefore
//! runs in spite of the cancellation, so that the flow learns the result. That is its last one, because a cancellation
//! must also end a step that never succeeds.
//!
//! A step gets no such retry if its policy allows none, or if the delay exceeds `handlers.stop_wait`. The operator sees
//! every failed step that the cancellation ends.

use std::rc::Rc;

use abide_model::command::Next;
use abide_model::id::Millis;
use abide_model::protocol::NotificationId;

use super::{OpId, Replay};

impl Replay {
    /// Remembers the name of a step if it has failed in an earlier attempt.
    #[inline]
    pub(crate) fn note_earlier_failure(&mut self, op: OpId, completion: u32, name: &Rc<str>) {
        if self.retry_due(completion).is_some() {
            self.note_failed_step(op, name);
        }
    }

    #[cold]
    pub(crate) fn note_failed_step(&mut self, op: OpId, name: &Rc<str>) {
        self.cancellations.failed.insert(op, Rc::clone(name));
    }

    /// Returns whether a step that fails while a cancellation waits is retried. `own` is the decision of its own policy.
    #[cold]
    pub(crate) fn grants_last_retry(&mut self, op: OpId, completion: u32, failures: u32, own: Option<Next>) -> bool {
        let next = own.or_else(|| self.retry_policy.map(|policy| policy.after(failures, 0.0)));
        let is_granted = matches!(next, Some(Next::RetryAfter(_)))
            && self.may_retry_in_cancellation(op)
            && !self.has_no_retry_left(completion);
        if !is_granted {
            self.end_retries(completion);
        }
        is_granted
    }

    /// Returns whether the waiting cancellation lets step `op` run again.
    #[cold]
    pub(super) fn has_last_retry(&self, op: OpId) -> bool {
        self.last_retry_due(op).is_some()
    }

    /// Returns the steps whose last retry is due and has not started, with their names.
    pub(super) fn due_last_retries(&self) -> Vec<(OpId, Rc<str>)> {
        let is_due = |op: &OpId| self.last_retry_due(*op).is_some_and(|due| due <= self.now());
        let steps = self.cancellations.failed.iter().filter(|(op, _)| is_due(op));
        steps.map(|(op, name)| (*op, Rc::clone(name))).collect()
    }

    /// Returns whether the cancellation has to wait for a last retry.
    pub(super) fn await_last_retries(&mut self) -> bool {
        let has_any = self.cancellations.failed.keys().any(|op| self.has_last_retry(*op));
        // The cancellation has barred a step that was polled before the end of the journal, as one in a timeout is.
        if has_any && !std::mem::replace(&mut self.cancellations.has_requested_retries, true) {
            self.steps.request_start();
        }
        has_any
    }

    /// Reports the failed steps among those that receive the cancellation.
    pub(super) fn report_failed_steps(&mut self, interrupted: &[OpId]) {
        if self.is_replaying() || self.has_received_cancellation() {
            return;
        }
        for op in interrupted {
            if let Some(name) = self.cancellations.failed.remove(op) {
                self.report_cut_off(&format!("step `{name}`"));
            }
        }
    }

    fn last_retry_due(&self, op: OpId) -> Option<Millis> {
        let NotificationId::Completion(completion) = *self.ops.notification_of(op)? else { return None };
        let due = self.retry_due(completion)?;
        let wait_ms = Millis::of(self.postponed.monitor.as_ref()?.step_time_max());
        let is_waiting = self.ops.is_blocked_on(op)
            && !self.ops.is_shielded(op)
            && self.steps.running_name(completion).is_none()
            && !self.has_known_result(op);
        (is_waiting && due <= self.now().plus(wait_ms) && self.may_retry_in_cancellation(op)).then_some(due)
    }

    /// A step must not run beside an undo that has begun, and only the gates of this level record that.
    fn may_retry_in_cancellation(&self, op: OpId) -> bool {
        self.cancellations.failed.contains_key(&op) && self.may_decide() && !self.has_received_cancellation()
    }
}
