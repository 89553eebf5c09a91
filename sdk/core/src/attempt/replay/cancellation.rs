//! Decides when the code receives a cancellation.
//!
//! A flow can undo only the work that it knows of. A cancellation therefore keeps its place among the results, and waits
//! there. Meanwhile, no step or call begins outside of a shield.
//!
//! | it waits for | until | the code receives |
//! |---|---|---|
//! | a shield | its end | the results inside it, and those of steps and timeouts |
//! | running steps, and those of [`super::lost_steps`] | their results, or `handlers.stop_wait` | their results |
//! | the [`super::last_retries`] of failed steps | their results or failures | their results |
//! | the awaited [`super::callees`] | their outcomes, or a timer | their successes, and the results of timeouts |
//!
//! It then interrupts all awaited operations at once, so no branch of a join misses it.
//!
//! The wait for steps needs no journal entry. Every release reveals a journaled step before a cancellation, wherever the
//! result stands.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Context;

use abide_model::handover::CUT_OFF_GATE;
use abide_model::level::{self, FeatureLevel};
use abide_model::protocol::{Metadata, NotificationId};
use abide_model::table::Awaiting;

use super::callees::{CalleeProgress, CancelledCallees, WithheldCall};
use super::lost_steps::LostSteps;
use super::{OpId, Place, Replay};
use crate::error::Terminal;

/// Name of the metadata in which a cancellation names a step or a call that it has cut off.
const UNKNOWN_EFFECT_METADATA: &str = "abide-unknown-effect";

pub(super) struct Cancellations {
    /// Whether [`level::SETTLED_CANCELS`] is in force, so that the attempt may journal decisions.
    pub(super) may_journal: bool,
    pub(super) lost: Option<Box<LostSteps>>,
    /// The names of the steps that have failed, and may have had their effect.
    pub(super) failed: BTreeMap<OpId, Rc<str>>,
    /// Whether this attempt has asked for the poll in which their last retries start.
    pub(super) has_requested_retries: bool,
    pub(super) callees: CancelledCallees,
    pub(super) withheld: Vec<WithheldCall>,
    /// Present while the cancellation waits for steps.
    step_deadline: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Cancellations {
    pub(super) fn new(level: FeatureLevel, lost_len: u32) -> Self {
        Self {
            may_journal: level.has(level::SETTLED_CANCELS),
            lost: (lost_len > 0).then(|| Box::new(LostSteps::new(lost_len))),
            failed: BTreeMap::new(),
            has_requested_retries: false,
            callees: CancelledCallees::default(),
            withheld: Vec::new(),
            step_deadline: None,
        }
    }
}

/// Names the gate which proves that the code has received the cancellation at `index` in place of a step's result.
fn received_gate(index: u32) -> String {
    format!("$abide.cancellation {index}")
}

impl Replay {
    pub(crate) fn enter_shield(&mut self) {
        self.ops.shields.depth += 1;
    }

    pub(crate) fn leave_shield(&mut self) {
        self.ops.shields.depth -= 1;
    }

    pub(crate) fn note_pending_shield(&mut self) {
        self.ops.shields.is_polled = true;
    }

    /// Returns whether a cancellation has arrived that will interrupt `op`, unless `op` ends first.
    #[inline]
    pub(crate) fn is_cancelled(&self, op: OpId) -> bool {
        self.results.has_cancel() && !self.ops.is_shielded(op)
    }

    /// Returns whether a cancellation keeps step `op` from starting.
    #[inline]
    pub(super) fn is_barred(&self, op: OpId) -> bool {
        self.is_cancelled(op) && !self.may_have_begun(op) && !self.has_last_retry(op)
    }

    /// Returns whether a cancellation has stopped waiting for step `op`, which has started.
    #[inline]
    pub(crate) fn is_stopped(&self, op: OpId, completion: u32) -> bool {
        self.is_cancelled(op) && self.steps.running_name(completion).is_none()
    }

    /// Reveals the cancellation at `place`, or one result that it waits for. Returns whether to poll the code again.
    #[cold]
    pub(super) fn advance_cancellation(&mut self, place: Place) -> bool {
        if self.stop_steps() {
            return true;
        }
        let awaits_retries = self.await_last_retries();
        if self.ops.awaits_shielded() {
            // A shield in a `buffered` stream cannot end while the code waits in the body of its loop.
            if !std::mem::replace(&mut self.ops.shields.is_probed, true) {
                self.ops.shields.is_polled = false;
                self.ops.wake_all();
                return true;
            }
            if self.ops.shields.is_polled || self.interrupted().is_empty() {
                return self.reveal_in_shield();
            }
        }
        if self.reveal_finished_step() {
            return true;
        }
        if awaits_retries || self.cancellations.step_deadline.is_some() {
            return false;
        }
        self.cancellations.lost = None;
        match self.settle_callees() {
            CalleeProgress::Revealed => true,
            // The next poll reports a journal mismatch.
            CalleeProgress::Waiting => self.has_failed(),
            CalleeProgress::Settled => {
                self.interrupt(place);
                true
            }
        }
    }

    fn reveal_in_shield(&mut self) -> bool {
        let Some(place) = self.results.next_in_shield(&self.ops) else { return self.reveal_uncommitted() };
        self.reveal_event(place);
        true
    }

    fn reveal_finished_step(&mut self) -> bool {
        if let Some(place) = self.results.find(|event| self.ops.is_awaited_step(&event.on)) {
            self.reveal_event(place);
            return true;
        }
        let place = self.results.find_local(|step| self.ops.is_awaited_step(&step.event.on));
        place.is_some_and(|place| self.reveal_local(place))
    }

    /// Stops the steps that the cancellation does not wait for, and arms the deadline for the others. Returns whether it
    /// has stopped any.
    fn stop_steps(&mut self) -> bool {
        let mut awaited = self.lost_steps_to_repeat();
        awaited.extend(self.due_last_retries().into_iter().filter(|(op, _)| !self.may_have_begun(*op)));
        let mut has_stopped = false;
        for completion in self.steps.running_ids().collect::<Vec<_>>() {
            let Some(op) = self.ops.pending_on(&NotificationId::Completion(completion)) else { continue };
            if self.ops.is_shielded(op) {
                continue;
            }
            // A job that still waits for its thread has no effect, and must not get one.
            let job = self.postponed.jobs.get(&completion).filter(|_| !self.steps.is_repeated(completion));
            let is_unstarted = job.is_some_and(|job| job.postpone());
            if is_unstarted || self.ops.stops_at_once(op) {
                self.steps.remove_running(completion);
                self.end_retries(completion);
                has_stopped = true;
            } else if let Some(name) = self.steps.running_name(completion) {
                awaited.push((op, Rc::clone(name)));
            }
        }

        if awaited.is_empty() || self.poll_step_deadline() {
            self.cancellations.step_deadline = None;
            for (op, name) in awaited {
                self.cut_off_step(op, &name);
                has_stopped = true;
            }
        }
        if has_stopped {
            self.ops.wake_steps();
        }
        has_stopped
    }

    /// Returns whether the time for steps has run out. An attempt without a host has no limit.
    fn poll_step_deadline(&mut self) -> bool {
        let deadline = self.cancellations.step_deadline.get_or_insert_with(|| match &self.postponed.monitor {
            Some(monitor) => monitor.step_deadline(),
            None => Box::pin(std::future::pending()),
        });
        deadline.as_mut().poll(&mut Context::from_waker(self.ops.top_waker())).is_ready()
    }

    fn cut_off_step(&mut self, op: OpId, name: &str) {
        if let Some(&NotificationId::Completion(completion)) = self.ops.notification_of(op) {
            self.steps.remove_running(completion);
        }
        self.forget_lost_step(op);
        self.cancellations.failed.remove(&op);
        self.report_cut_off(&format!("step `{name}`"));
    }

    /// Shows the operator that the effect of `operation` is unknown.
    pub(super) fn report_cut_off(&mut self, operation: &str) {
        self.commit_gate(&format!("{CUT_OFF_GATE}{operation}"));
        if let Some(monitor) = &self.postponed.monitor {
            monitor.cut_off(self.facts.id, operation, self.now());
        }
    }

    /// Returns the operations that receive the cancellation.
    fn interrupted(&self) -> Vec<OpId> {
        self.ops.interruptible().filter(|op| !self.ops.is_shielded(*op)).collect()
    }

    /// Reveals the cancellation at `place`.
    fn interrupt(&mut self, place: Place) {
        let interrupted = self.interrupted();
        self.report_failed_steps(&interrupted);

        let cancellation = self.results.remove(place);
        let index = cancellation.as_ref().map_or(u32::MAX, |event| event.index);
        self.handled.reveal(index);
        self.observation.set_cancelled();
        self.outgoing.close_window();
        self.drop_repeated_cancellations();

        #[cfg(feature = "sqlx")]
        self.postgres.note_cancellation(cancellation, interrupted.len());
        // After a crash, the step must not run beside an undo that has begun.
        let is_step = |op: &OpId| self.ops.notification_of(*op).is_some_and(|on| self.ops.is_awaited_step(on));
        if self.may_decide() && interrupted.iter().any(is_step) {
            self.commit_gate(&received_gate(index));
        }

        let mut failure = Terminal::cancelled().failure();
        if let Some(operation) = self.recorded_gate(CUT_OFF_GATE) {
            failure.metadata.push(Metadata { key: UNKNOWN_EFFECT_METADATA.to_owned(), value: operation.to_owned() });
        }
        for op in interrupted {
            self.resolve(op, Err(failure.clone()));
        }
        self.forget_callees(&failure);
    }

    pub(super) fn cancellation_index(&self) -> Option<u32> {
        self.results.cancel_indices().next()
    }

    /// Returns whether an earlier attempt has received the waiting cancellation in place of a step's result.
    pub(super) fn has_received_cancellation(&self) -> bool {
        self.cancellation_index().is_some_and(|index| self.has_gate(&received_gate(index)))
    }

    /// Drops the cancellations that have arrived while the first one waited. They would interrupt the flow's undo.
    fn drop_repeated_cancellations(&mut self) {
        let repeated: Vec<u32> = self.results.cancel_indices().collect();
        for index in repeated {
            if self.record_decision(&format!("$abide.repeated cancellation {index}"))
                && let Some(place) = self.results.find(|event| event.index == index)
            {
                self.results.remove(place);
            }
        }
    }

    /// Returns whether the attempt may extend the journal in a way that the previous release would not replay.
    pub(super) fn may_decide(&self) -> bool {
        self.cancellations.may_journal && !self.is_replaying()
    }

    /// Returns whether the journal has `gate`, after adding it if [`Replay::may_decide`].
    pub(super) fn record_decision(&mut self, gate: &str) -> bool {
        if self.may_decide() {
            self.open_gate_here(gate);
        }
        self.has_gate(gate)
    }

    /// Removes the results that a waiting cancellation holds back, because they would end a suspension at once. Returns
    /// `None` while it waits for steps, because a suspension would lose their deadline.
    #[cold]
    pub(super) fn awaiting_in_cancellation(&self, mut awaiting: Awaiting) -> Option<Awaiting> {
        let has_arrived = |completion| self.results.find_on(&NotificationId::Completion(completion));
        awaiting.completions.retain(|completion| has_arrived(*completion).is_none());
        self.cancellations.step_deadline.is_none().then_some(awaiting)
    }
}
