//! The part of a step that depends on neither its action nor its result.
//!
//! A user's crate compiles [`Step`](super::Step) once per step, and this code not at all.

use std::cell::RefCell;
use std::rc::Rc;

use abide_model::causes::with_causes;
use abide_model::command::Next;
use abide_model::concealment::step_message;
use abide_model::id::Millis;
use abide_model::protocol::Failure;

use super::limit::{Limit, StepLimits};
use super::operation::Watch;
use crate::attempt::probe::{ObservedStep, observe};
use crate::attempt::replay::{OpId, Replay, StartCondition, StepExecution};
use crate::attempt::{bounded, other_type};
use crate::error::{Retryable, StepError};
use crate::retry::RetryPolicy;
use crate::wire::Encoded;

pub(super) struct StepRunner {
    replay: Rc<RefCell<Replay>>,
    name: Rc<str>,
    /// Present once the step has begun. The replay holds it while the action is polled.
    execution: Option<StepExecution>,
    pub(super) retry: Option<RetryPolicy>,
    pub(super) start: StartCondition,
    pub(super) on_cancel: OnCancel,
    limits: Option<Box<StepLimits>>,
}

/// The treatment of an unfinished step by a cancellation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnCancel {
    /// It waits for the action, and retries a failed one once.
    Learn,
    /// It waits only for a running action, because the step's owner has another way to learn the outcome.
    #[cfg(feature = "sqlx")]
    Wait,
    Stop,
}

/// The ids of a started step.
pub(super) struct Begun {
    pub(super) completion: u32,
    op: OpId,
    pub(super) watch: Watch,
}

/// Counts as a running step until dropped.
pub(super) struct StepInFlight {
    replay: Rc<RefCell<Replay>>,
    completion: u32,
}

impl Drop for StepInFlight {
    fn drop(&mut self) {
        self.replay.borrow_mut().step_stopped(self.completion);
    }
}

/// Leaves the code of a step when dropped, also if the flow catches a panic of that code.
pub(super) struct EnteredStep<'a> {
    replay: &'a RefCell<Replay>,
    outer: &'a mut Option<StepExecution>,
    _observed: ObservedStep,
}

impl Drop for EnteredStep<'_> {
    #[inline]
    fn drop(&mut self) {
        self.replay.borrow_mut().swap_step(self.outer);
    }
}

impl StepRunner {
    pub(super) fn new(replay: Rc<RefCell<Replay>>, name: &str) -> Self {
        Self {
            replay,
            name: name.into(),
            execution: None,
            retry: None,
            start: StartCondition::Eager,
            on_cancel: OnCancel::Learn,
            limits: None,
        }
    }

    pub(super) fn add_limit(&mut self, limit: Limit) {
        self.limits.get_or_insert_with(|| StepLimits::new(&self.replay)).add(limit);
    }

    #[inline]
    pub(super) fn return_permits(&mut self) {
        self.limits = None;
    }

    /// Gives the step its place in the journal.
    pub(super) fn begin(&mut self) -> Begun {
        let mut replay = self.replay.borrow_mut();
        let (completion, op) = replay.begin_step(&self.name, self.on_cancel == OnCancel::Stop);
        if self.on_cancel == OnCancel::Learn {
            replay.note_earlier_failure(op, completion, &self.name);
        }
        self.execution = Some(replay.count_step(Rc::clone(&self.name), completion));
        drop(replay);
        Begun { completion, op, watch: Watch::new(&self.replay, op) }
    }

    pub(super) fn may_start(&mut self, begun: &Begun) -> bool {
        let is_postponed = self.replay.borrow_mut().is_postponed(begun.op, begun.completion, &self.name);
        let may_start = match &mut self.limits {
            _ if is_postponed => false,
            None => self.replay.borrow_mut().may_run(begun.op, self.start),
            Some(limits) => limits.may_run(begun.op, begun.completion),
        };
        if !may_start {
            self.replay.borrow_mut().note_unstarted(begun.op, begun.completion);
        }
        may_start
    }

    /// Returns the time of the start, or `None` if a limit has refused the step, which ends it.
    pub(super) fn start(&mut self, begun: &Begun) -> Option<(Millis, StepInFlight)> {
        let since = self.replay.borrow().now();
        self.replay.borrow_mut().step_started(begun.completion, Rc::clone(&self.name));
        let running = StepInFlight { replay: Rc::clone(&self.replay), completion: begun.completion };
        let Some(refusal) = self.limits.as_ref().and_then(|limits| limits.refusal()) else {
            return Some((since, running));
        };
        self.journal(begun, since, Err(refusal.into()));
        self.return_permits();
        None
    }

    /// Marks the code that runs until the result is dropped as a part of the action.
    pub(super) fn enter(&mut self) -> EnteredStep<'_> {
        let mut replay = self.replay.borrow_mut();
        let invocation = replay.facts.id;
        replay.swap_step(&mut self.execution);
        drop(replay);
        EnteredStep { replay: &self.replay, outer: &mut self.execution, _observed: observe(invocation, &self.name) }
    }

    /// Like [`StepRunner::enter`], for a poll of the action. Returns `None` if that must wait for a later poll of the flow.
    pub(super) fn enter_poll(&mut self, begun: &Begun) -> Option<EnteredStep<'_>> {
        let is_skipped = self.replay.borrow_mut().skips_action(begun.completion);
        (!is_skipped).then(|| self.enter())
    }

    pub(super) fn is_stopped(&self, begun: &Begun) -> bool {
        self.replay.borrow().is_stopped(begun.op, begun.completion)
    }

    /// Records that the action waits.
    pub(super) fn note_pending(&mut self) {
        self.replay.borrow_mut().set_polled_running();
        if let Some(limits) = &mut self.limits {
            limits.started();
        }
    }

    /// Journals the result of the action, unless the step will be retried.
    pub(super) fn journal(&self, begun: &Begun, since: Millis, result: Result<Result<Encoded, String>, StepError>) {
        let result = match result {
            Ok(encoded) => encoded
                .and_then(Encoded::lossless)
                .map_err(|reason| Failure::new(500, format!("the result of step `{}`: {reason}", self.name))),
            Err(error) => match error.into_final() {
                Ok(failure) => Err(failure),
                Err(error) => match self.retryable(begun, &error) {
                    Some(exhausted) => Err(exhausted),
                    None => return,
                },
            },
        };
        let result = bounded(format_args!("the result of step `{}`", self.name), result);
        self.replay.borrow_mut().complete_step(begun.op, begun.completion, &self.name, since, result);
    }

    /// Schedules a retry, or returns the step's failure if its own policy is exhausted.
    fn retryable(
        &self,
        &Begun { completion, op, .. }: &Begun,
        Retryable { error, after }: &Retryable,
    ) -> Option<Failure> {
        let error = with_causes(error.as_ref());
        let mut replay = self.replay.borrow_mut();
        let failures = replay.count_failure(completion);
        let jitter = replay.jitter(failures);
        let next = self.retry.map(|policy| policy.after(failures, jitter));
        if self.on_cancel == OnCancel::Learn {
            replay.note_failed_step(op, &self.name);
        }
        if replay.is_cancelled(op) && !replay.grants_last_retry(op, completion, failures, next) {
            return None;
        }
        let failure = Failure::new(500, step_message(&self.name, &error));
        if matches!(next, Some(Next::Fail(_))) {
            return Some(failure);
        }
        replay.retry_step(completion, failures, failure, next, *after);
        None
    }

    /// Fails the attempt, because the journal's result does not decode.
    pub(super) fn refuse_result(&self, reason: &str) {
        self.replay.borrow_mut().fail(other_type(&format!("step `{}`", self.name), reason), None);
    }
}
