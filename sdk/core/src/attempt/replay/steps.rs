//! Steps: when their code may run, and how their results enter the journal.

use std::rc::Rc;

use abide_model::handover::OpenSteps;
use abide_model::id::Millis;
use abide_model::protocol::{
    Code, Failure, NotificationId, NotificationResult, PlainCommand, ProposeRunCompletion, RawMessage, RunResult, Value,
};
use bytes::Bytes;

use super::ascending::AscendingMap;
use super::joined::EndedSteps;
use super::results::LocalStep;
use super::{OpId, OpKind, Place, Replay, ResultEvent, StartCondition};
use crate::attempt::monitor::MonitoredStep;
use crate::descriptor::ServiceDescriptor;

/// Decides in which poll steps start, and counts the running ones.
#[derive(Default)]
pub(super) struct StepStarts {
    /// Whether a step is waiting to start.
    blocked: bool,
    /// Whether one of them has [`StartCondition::Eager`].
    has_eager: bool,
    /// Whether steps may start in this poll.
    starting: bool,
    pub(super) ended: EndedSteps,
    /// By completion id.
    running: AscendingMap<u32, RunningStep>,
}

struct RunningStep {
    name: Rc<str>,
    /// Whether it runs in spite of a cancellation, because an earlier attempt may have had its effect.
    is_repeated: bool,
    _monitored: Option<MonitoredStep>,
}

impl StepStarts {
    pub(super) fn is_starting(&self) -> bool {
        self.starting
    }

    pub(super) fn end_starting(&mut self) {
        self.starting = false;
        self.ended = EndedSteps::default();
    }

    /// Requests a poll in which steps may start.
    pub(super) fn request_start(&mut self) {
        self.blocked = true;
    }

    pub(super) fn is_start_requested(&self) -> bool {
        self.blocked
    }

    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn running_ids(&self) -> impl Iterator<Item = u32> {
        self.running.iter().map(|(completion, _)| completion)
    }

    pub(super) fn running_name(&self, completion: u32) -> Option<&Rc<str>> {
        self.running.get(completion).map(|step| &step.name)
    }

    pub(super) fn is_repeated(&self, completion: u32) -> bool {
        self.running.get(completion).is_some_and(|step| step.is_repeated)
    }

    pub(super) fn remove_running(&mut self, completion: u32) {
        self.running.remove(completion);
    }
}

impl Replay {
    /// Applies the options of the handler at index `handler`.
    pub(in crate::attempt) fn configure_steps(&mut self, service: &ServiceDescriptor, handler: usize) {
        self.outgoing.configure_window(service, handler);
    }

    /// Returns the step's completion id and operation. A cancellation does not wait for a step that `stops_at_once`.
    pub(crate) fn begin_step(&mut self, name: &Rc<str>, stops_at_once: bool) -> (u32, OpId) {
        let completion = self.allocate_completion();
        self.claim_step(completion, name);
        let op = self.begin(NotificationId::Completion(completion), OpKind::Step);
        self.results.seek(&NotificationId::Completion(completion), &self.ops);
        if stops_at_once {
            self.ops.set_stops_at_once(op);
        } else if let Some(lost) = &mut self.cancellations.lost {
            lost.note_step(op, name);
        }
        (completion, op)
    }

    /// Matches a step with its Run entry. Steps are journaled when they end, so they match by id
    /// instead of position.
    fn claim_step(&mut self, completion: u32, name: &str) {
        let Some(place) = self.journal.find_completion(completion) else { return };
        if let Some(failure) = self.journal.difference(place, &run_message(completion, name)) {
            self.fail(failure, None);
        }
        if self.journal.code_at(place) == Some(Code::RUN) {
            self.journal.remove(place..place + 1);
            self.skip_inner_commands(completion);
        }
    }

    /// Returns whether step `op` would run, but has to wait because the attempt drains or the node stops.
    pub(crate) fn is_postponed(&mut self, op: OpId, completion: u32, name: &str) -> bool {
        self.postponed.is_possible()
            && self.failure.is_none()
            && !self.is_barred(op)
            && !self.has_known_result(op)
            && !self.defer_step(op)
            && self.postpone_step(completion, name)
    }

    /// Returns whether step `op` may start: earlier commands meet `condition`, its result is not
    /// journaled, and the code is otherwise blocked. The last condition stops a step that is about
    /// to lose a race.
    pub(crate) fn may_run(&mut self, op: OpId, condition: StartCondition) -> bool {
        if self.failure.is_some() || self.is_barred(op) || self.has_known_result(op) || self.defer_step(op) {
            return false;
        }
        let is_eager = condition == StartCondition::Eager;
        let may = self.steps.starting && (self.is_quiet() || is_eager && self.may_start_early());
        self.steps.blocked |= !may;
        self.steps.has_eager |= is_eager && !may;
        if may && !self.outgoing.is_durable() {
            // The earlier results precede this step's failure in the log, so its count starts over.
            self.failures.progressed();
            self.outgoing.pass_staged();
        }
        may
    }

    /// Records that step `op` could not start in this poll, so that the next poll for starts reaches it.
    pub(crate) fn note_unstarted(&mut self, op: OpId, completion: u32) {
        if !self.permits.is_queued(completion) {
            self.ops.note_unstarted(op);
        }
    }

    /// Makes the next step wait until all earlier commands are durable, also in a handler with `eager_steps`.
    pub(crate) fn hold_next_step(&mut self) {
        self.outgoing.close_window();
    }

    pub(crate) fn step_started(&mut self, completion: u32, name: Rc<str>) {
        let _monitored = self.postponed.monitor.as_ref().map(|monitor| MonitoredStep::start(monitor, &name));
        let op = || self.ops.pending_on(&NotificationId::Completion(completion));
        let is_last_retry = self.results.has_cancel() && op().is_some_and(|op| self.has_last_retry(op));
        let is_lost = self.cancellations.lost.as_mut().is_some_and(|lost| op().is_some_and(|op| lost.forget(op)));
        if is_last_retry {
            self.end_retries(completion);
        }
        let is_repeated = is_last_retry || is_lost;
        self.steps.running.insert(completion, RunningStep { name, is_repeated, _monitored });
    }

    pub(crate) fn step_stopped(&mut self, completion: u32) {
        self.steps.remove_running(completion);
        // The number of running steps would not show a step that has both started and stopped since the probe.
        self.failures.expire_probe();
        self.forget_postponement(completion);
    }

    pub(in crate::attempt) fn runs_step(&self) -> bool {
        !self.steps.running.is_empty()
    }

    pub(in crate::attempt) fn open_steps(&self) -> Option<OpenSteps> {
        let names: Vec<&str> = self.steps.running.values().map(|step| &*step.name).collect();
        OpenSteps::of(names.into_iter())
    }

    /// Returns whether only another notification can lead to a step. A commit can start one, or reveal its result.
    pub(in crate::attempt) fn is_idle(&self) -> bool {
        !self.runs_step()
            && self.results.find_local(|_| true).is_none()
            && self.ops.waits_without_steps()
            && self.is_caught_up()
    }

    pub(in crate::attempt) fn steps_without_timeout(&self) -> Option<OpenSteps> {
        self.open_steps().filter(|_| !self.ops.has_pending_timeout())
    }

    /// Returns whether nothing can still change the path that leads to a step. Its side effects cannot be undone, so it
    /// starts only then.
    pub(super) fn is_quiet(&self) -> bool {
        self.outgoing.is_durable_except(self.steps.ended.overlapped_commands()) && self.is_caught_up()
    }

    /// Returns whether only a crash can still change that path, and the handler accepts this.
    fn may_start_early(&self) -> bool {
        // A result that the code has not seen may win a race against the step.
        self.outgoing.is_passable() && self.results.find_local(|_| true).is_none() && self.is_caught_up()
    }

    /// Returns whether the code has seen the whole journal, and no failed step is about to end the attempt.
    ///
    /// A cancellation that waits does not count, because [`Replay::is_barred`] stops the steps that it will interrupt.
    fn is_caught_up(&self) -> bool {
        !self.is_replaying()
            && !self.has_failed_step()
            && !self.needs_next_attempt()
            && self.results.next(&self.ops).is_none_or(|place| self.results.is_cancel(place))
    }

    /// Lets steps start in the next poll, if any can.
    pub(in crate::attempt) fn start_steps(&mut self) -> bool {
        if self.outgoing.is_durable() {
            self.outgoing.reopen_window();
        }
        self.release_due_steps();
        self.postponed.has_left_running_steps = self.has_left_running_steps();
        self.steps.blocked |= self.postponed.has_any && self.postponed.has_left_running_steps && !self.must_end_now();
        self.steps.blocked |= self.permits.has_slot_for_queued();
        let can_start = self.steps.blocked && (self.is_quiet() || self.steps.has_eager && self.may_start_early());
        self.steps.starting = can_start && !self.observation.is_rehearsal();
        if self.steps.starting {
            self.steps.blocked = false;
            self.steps.has_eager = false;
            // A blocking step that is postponed while it waits for its thread has already started.
            if std::mem::take(&mut self.postponed.has_any) {
                self.ops.wake_steps();
            }
            self.wake_queued_steps();
            self.ops.wake_unstarted_steps();
        }
        self.steps.starting
    }

    /// Journals the result of a step that began at `since`, and queues it for revealing.
    pub(crate) fn complete_step(
        &mut self,
        op: OpId,
        completion: u32,
        name: &str,
        since: Millis,
        result: Result<Bytes, Failure>,
    ) {
        let took_ms = u32::try_from(self.now().0.saturating_sub(since.0)).unwrap_or(u32::MAX);
        let mut run = run_message(completion, name);
        self.mark_run(&mut run, completion);
        self.stage(run);
        let proposal = proposal(completion, took_ms, result.clone());
        self.steps.ended.add(proposal.payload.len(), took_ms);
        self.stage(proposal);
        if result.is_err() {
            self.outgoing.close_window();
        }
        let on = NotificationId::Completion(completion);
        let result = result.map(|content| NotificationResult::Value(Value { content }));
        let event = ResultEvent { on, code: Code::RUN_DONE, result, index: u32::MAX, is_unloaded: false };
        self.ops.set_local_result(op);
        self.results.push_local(LocalStep { op, staged_at: self.outgoing.staged_count(), flush: None, event });
    }

    /// Journals a value that is available immediately, or returns the recorded one.
    pub(crate) fn instant_step(&mut self, name: &str, value: impl FnOnce(&Self) -> Bytes) -> Bytes {
        let completion = self.allocate_completion();
        let on = NotificationId::Completion(completion);
        self.claim_step(completion, name);
        self.results.seek(&on, &self.ops);
        let is_of_step = |place: &Place| self.results.get(*place).is_some_and(|event| event.code == Code::RUN_DONE);
        let known = self.results.find_on(&on).filter(is_of_step);
        if let Some(event) = known.and_then(|place| self.take_event(place))
            && let Ok(NotificationResult::Value(value)) = event.result
        {
            return value.content;
        }
        let value = value(self);
        self.stage(run_message(completion, name));
        self.stage(proposal(completion, 0, Ok(value.clone())));
        self.outgoing.close_window();
        value
    }

    pub(super) fn has_known_result(&self, id: OpId) -> bool {
        let Some(on) = self.ops.notification_of(id) else { return false };
        self.ops.has_local_result(id) || self.results.find_on(on).is_some()
    }
}

pub(super) fn run_message(completion: u32, name: &str) -> RawMessage {
    RawMessage::new(Code::RUN, &PlainCommand { result_completion_id: completion, name: name.to_owned() })
}

fn proposal(completion: u32, took_ms: u32, result: Result<Bytes, Failure>) -> RawMessage {
    let result = match result {
        Ok(value) => RunResult::Value(value),
        Err(failure) => RunResult::Failure(failure),
    };
    let proposal =
        ProposeRunCompletion { result_completion_id: completion, result: Some(result), took_ms, notify: false };
    RawMessage::new(Code::PROPOSE_RUN_COMPLETION, &proposal)
}
