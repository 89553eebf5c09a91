//! The calls of a cancelled flow.
//!
//! A callee may commit before the cancellation reaches it. A caller that then undid its own part would create or lose
//! money. The flow therefore cancels its callees, and waits for the outcomes of those that it awaits. It receives a
//! success as usual, and the cancellation in place of a failure.
//!
//! The wait has a durable timer, because the cancellation does not reach a call that the flow has only joined, or that a
//! restore has lost. The flow can be suspended meanwhile, so its callees get its slot.
//!
//! A call that begins while the cancellation waits is *withheld*. A loop of quick calls would otherwise never end.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;

use abide_model::handover::CUT_OFF_GATE;
use abide_model::id::Millis;
use abide_model::protocol::{Call, Code, Failure, NotificationId, OneWayCall, RawMessage, SendSignal, Sleep};

use super::operations::Callee;
use super::{OpId, OpKind, Replay, cancel_signal};

/// Cancellations after this gate wait for the outcomes of calls.
const AWAITED_CALLEES_GATE: &str = "$abide.cancellation awaits calls";
/// Time that a callee has for its undo and its response, beyond the wait for its steps, in ms.
const RESPONSE_MS: u64 = 20_000;

/// The progress of the current cancellation.
#[derive(Default)]
pub(super) struct CancelledCallees {
    /// The completion ids of the calls that it has been sent to.
    signalled: BTreeSet<u32>,
    /// The timer that ends the wait for their outcomes.
    timer: Option<OpId>,
}

/// A call that is sent only if the code turns out not to await it outside of a shield.
pub(super) struct WithheldCall {
    command: Call,
    id_op: OpId,
    op: OpId,
}

pub(super) enum CalleeProgress {
    /// The code has received a result.
    Revealed,
    Waiting,
    /// The code may receive the cancellation.
    Settled,
}

impl Replay {
    /// Returns the operations that yield the callee's id and its result.
    pub(crate) fn begin_call(&mut self, command: Call) -> (OpId, OpId) {
        let completion = command.result_completion_id;
        let is_withheld = self.results.has_cancel() && self.withholds_call(completion);
        if !is_withheld {
            self.stage(RawMessage::new(Code::CALL, &command));
        }
        let id_op = self.begin_invocation_id(command.invocation_id_notification_idx);
        let op = self.begin(NotificationId::Completion(completion), OpKind::Other);
        if is_withheld {
            self.cancellations.withheld.push(WithheldCall { command, id_op, op });
        } else {
            self.ops.add_child(id_op, completion);
        }
        (id_op, op)
    }

    /// The decision needs a gate, because a replay knows of the cancellation earlier than the first attempt did.
    #[cold]
    fn withholds_call(&mut self, completion: u32) -> bool {
        self.ops.shields.depth == 0
            && !self.is_in_step()
            && self.record_decision(&format!("$abide.cancelled call {completion}"))
    }

    /// Sends the withheld calls that the cancellation will not interrupt. Call it whenever the code is blocked.
    #[inline]
    pub(super) fn review_withheld_calls(&mut self) {
        if self.cancellations.withheld.is_empty() {
            return;
        }
        self.send_withheld_calls(|replay, call| {
            let ops = &replay.ops;
            let is_unawaited = ops.notification_of(call.op).is_some() && !ops.is_blocked_on(call.op);
            is_unawaited || ops.is_shielded(call.op) || ops.is_shielded(call.id_op)
        });
        self.settle();
    }

    /// Keeps the order of the requests to the receiver of `send`.
    #[inline]
    pub(crate) fn send_calls_before(&mut self, send: &OneWayCall) {
        if !self.cancellations.withheld.is_empty() {
            self.send_withheld_calls(|_, call| {
                call.command.service_name == send.service_name && call.command.key == send.key
            });
        }
    }

    #[cold]
    fn send_withheld_calls(&mut self, is_due: impl Fn(&Self, &WithheldCall) -> bool) {
        for call in std::mem::take(&mut self.cancellations.withheld) {
            if !is_due(self, &call) {
                self.cancellations.withheld.push(call);
                continue;
            }
            self.stage(RawMessage::new(Code::CALL, &call.command));
            self.ops.set_staged_at(call.id_op, self.outgoing.staged_count());
            self.ops.set_staged_at(call.op, self.outgoing.staged_count());
            self.ops.add_child(call.id_op, call.command.result_completion_id);
        }
    }

    /// Cancels the unfinished callees, and reveals at most one result that the cancellation waits for.
    pub(super) fn settle_callees(&mut self) -> CalleeProgress {
        // A callee without a known id would keep running and hold its key.
        if let Some(unknown) = self.ops.unknown_callee() {
            let Some(place) = self.results.find_on(unknown) else { return CalleeProgress::Waiting };
            self.reveal_event(place);
            return CalleeProgress::Revealed;
        }

        let mut callees = self.ops.callees();
        let awaits_outcomes = callees.iter().any(|callee| callee.is_awaited) && self.awaits_outcomes();
        for callee in &callees {
            self.signal_callee(callee);
        }
        if !awaits_outcomes {
            return CalleeProgress::Settled;
        }
        callees.retain(|callee| callee.is_awaited);
        self.await_outcomes(callees)
    }

    fn awaits_outcomes(&mut self) -> bool {
        if self.is_replaying() {
            self.is_past_gate(AWAITED_CALLEES_GATE)
        } else {
            self.record_decision(AWAITED_CALLEES_GATE)
        }
    }

    fn signal_callee(&mut self, callee: &Callee) {
        if !self.cancellations.callees.signalled.insert(callee.completion) {
            return;
        }
        let signal = SendSignal { is_propagated: true, ..cancel_signal(callee.id.clone()) };
        let message = RawMessage::new(Code::SEND_SIGNAL, &signal);
        // Earlier builds did not cancel a callee whose id arrived after the cancellation.
        if self.journal.difference(0, &message).is_none() {
            self.stage(message);
            self.settle();
        }
    }

    /// Reads the results in journal order, so that a replay stops at the same one.
    fn await_outcomes(&mut self, callees: Vec<Callee>) -> CalleeProgress {
        let by_result = |callee: Callee| (NotificationId::Completion(callee.completion), callee);
        let mut open: BTreeMap<_, _> = callees.into_iter().map(by_result).collect();
        let timer = self.cancellations.callees.timer.unwrap_or_else(|| self.begin_callee_timer());
        let awaited = open.len();
        let mut next = None;
        let mut latest = 0;
        let mut has_expired = !self.ops.is_blocked_on(timer);
        for (place, event) in self.results.events() {
            latest = event.index;
            has_expired |= self.ops.notification_of(timer) == Some(&event.on);
            if has_expired {
                break;
            }
            let is_outcome = open.contains_key(&event.on);
            if is_outcome && event.result.is_err() {
                open.remove(&event.on);
            } else if is_outcome || self.ops.is_timeout(&event.on) {
                next = Some((place, is_outcome));
            }
            if next.is_some() || open.is_empty() {
                break;
            }
        }

        if let Some((place, is_outcome)) = next {
            // The code continues, and `Flow::transact` must not find an unfinished operation.
            if is_outcome && awaited == 1 {
                self.end_callee_timer();
            }
            self.reveal_event(place);
            return CalleeProgress::Revealed;
        }
        if !has_expired && !open.is_empty() {
            return CalleeProgress::Waiting;
        }
        self.handled.reveal(latest);
        for callee in open.into_values() {
            let operation = format!("call {}", callee.id);
            if !self.has_gate(&format!("{CUT_OFF_GATE}{operation}")) {
                self.report_cut_off(&operation);
            }
        }
        CalleeProgress::Settled
    }

    fn begin_callee_timer(&mut self) -> OpId {
        let step_ms = self.postponed.monitor.as_ref().map_or(0, |monitor| Millis::of(monitor.step_time_max()));
        let time = self.now().plus(step_ms + RESPONSE_MS);
        let completion = self.allocate_completion();
        let sleep = Sleep { wake_up_time: time.0, result_completion_id: completion, name: String::new() };
        self.stage(RawMessage::new(Code::SLEEP, &sleep));
        let timer = self.begin(NotificationId::Completion(completion), OpKind::Timeout);
        self.settle();
        // The poll makes a suspension wait for the timer.
        self.ops.poll(timer, Waker::noop());
        self.cancellations.callees.timer = Some(timer);
        timer
    }

    fn end_callee_timer(&mut self) {
        if let Some(timer) = self.cancellations.callees.timer.take() {
            self.ops.abandon(timer);
        }
    }

    /// Ends the current cancellation. The withheld calls are never sent, so their ids are `failure` too.
    pub(super) fn forget_callees(&mut self, failure: &Failure) {
        self.end_callee_timer();
        self.cancellations.callees.signalled.clear();
        for call in std::mem::take(&mut self.cancellations.withheld) {
            if self.ops.pending_on(&NotificationId::Completion(call.command.invocation_id_notification_idx)).is_some() {
                self.resolve(call.id_op, Err(failure.clone()));
            }
        }
    }
}
