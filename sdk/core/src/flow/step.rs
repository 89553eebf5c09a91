//! A durable step.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use abide_model::causes::with_causes;
use abide_model::command::Next;
use abide_model::concealment::step_message;
use abide_model::id::Millis;
use abide_model::protocol::{Failure, NotificationResult};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::limit::{Limit, StepLimits};
use super::operation::{Watch, content};
use crate::attempt::probe::observe;
use crate::attempt::replay::{JournaledValue, OpId, OpResult, Replay, StartCondition, StepExecution};
use crate::attempt::{bounded, other_type};
use crate::calls::received;
use crate::error::{CallError, HandlerError, Retryable, StepError, Terminal};
use crate::retry::RetryPolicy;
use crate::wire::{self, Encoded};

/// A step, see [`crate::Flow::run`]. It begins when it is first polled.
#[must_use = "a step does nothing until it is awaited"]
pub struct Step<F, Fut, T> {
    replay: Rc<RefCell<Replay>>,
    name: Rc<str>,
    /// Present once the step has begun. The replay holds it while the action is polled.
    execution: Option<StepExecution>,
    retry: Option<RetryPolicy>,
    start: StartCondition,
    on_cancel: OnCancel,
    state: StepState<F, Fut>,
    limits: Option<Box<StepLimits>>,
    value: PhantomData<fn() -> T>,
}

/// The treatment of an unfinished step by a cancellation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnCancel {
    /// It waits for the action, and retries a failed one once.
    Learn,
    /// It waits only for a running action, because the step's owner has another way to learn the outcome.
    #[cfg(feature = "sqlx")]
    Wait,
    Stop,
}

enum StepState<F, Fut> {
    /// Not polled yet.
    New(F),
    /// The action has not started. It never does if its result is in the journal.
    Waiting {
        begun: Begun,
        action: F,
    },
    Running {
        begun: Begun,
        since: Millis,
        action: Pin<Box<Fut>>,
        _running: StepInFlight,
    },
    /// Its action has ended. Its result is not revealed yet, or it waits for its retry or a cancellation.
    Ended {
        begun: Begun,
    },
    /// Its result was taken.
    Done,
}

/// The ids of a started step.
struct Begun {
    completion: u32,
    op: OpId,
    watch: Watch,
}

/// Counts as a running step until dropped.
struct StepInFlight {
    replay: Rc<RefCell<Replay>>,
    completion: u32,
}

impl Drop for StepInFlight {
    fn drop(&mut self) {
        self.replay.borrow_mut().step_stopped(self.completion);
    }
}

/// Leaves the code of a step when dropped, also if the flow catches a panic of that code.
struct EnteredStep<'a> {
    replay: &'a RefCell<Replay>,
    outer: &'a mut Option<StepExecution>,
}

impl Drop for EnteredStep<'_> {
    #[inline]
    fn drop(&mut self) {
        self.replay.borrow_mut().swap_step(self.outer);
    }
}

/// The action's future is boxed, so nothing in a step depends on its address.
impl<F, Fut, T> Unpin for Step<F, Fut, T> {}

impl<F, Fut, T> Step<F, Fut, T>
where
    F: FnOnce() -> Fut,
    Fut: Future<Output = Result<T, StepError>>,
    T: Serialize + DeserializeOwned + 'static,
{
    pub(super) fn new(replay: Rc<RefCell<Replay>>, name: &str, action: F) -> Self {
        Self {
            replay,
            name: name.into(),
            execution: None,
            retry: None,
            start: StartCondition::Eager,
            on_cancel: OnCancel::Learn,
            state: StepState::New(action),
            limits: None,
            value: PhantomData,
        }
    }

    /// Makes the step wait until all earlier commands are durable, also in a handler with `eager_steps`.
    pub(super) fn after_commit(mut self) -> Self {
        self.start = StartCondition::Durable;
        self
    }

    /// Keeps a cancellation from retrying or reporting the step after a failure.
    #[cfg(feature = "sqlx")]
    pub(super) fn settled_by_owner(mut self) -> Self {
        self.on_cancel = OnCancel::Wait;
        self
    }

    /// The step's own retry policy instead of the handler's. When it is exhausted, the step's result is the last
    /// failure ([`crate::Exhausted::Fail`], as in [`RetryPolicy::attempts`]), or the invocation pauses.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.retry = Some(policy);
        self
    }

    /// Lets a cancellation drop the step at once, instead of waiting for its result. Use it for a long step whose effect
    /// needs no undo, such as a download. A [shield](crate::Flow::shield) still protects the step.
    pub fn interruptible(mut self) -> Self {
        self.on_cancel = OnCancel::Stop;
        self
    }

    /// Makes the step wait for a permit of `limit`. It returns the permit when it ends, and each retry waits for a new
    /// one. A waiting flow can be suspended without losing its place.
    ///
    /// A step with several limits takes them in the given order, and holds the earlier ones while it waits. Use the
    /// same order everywhere. An invalid limit or a fifth one makes the step return a [`Terminal`] without running.
    ///
    /// A step that the flow stops polling, as in a `buffered` stream, returns its permits and waits again later. If it
    /// has started, it keeps them until the flow is suspended, and then runs again like a step that a crash has
    /// interrupted.
    pub fn limit(mut self, limit: Limit) -> Self {
        self.limits.get_or_insert_with(|| StepLimits::new(&self.replay)).add(limit);
        self
    }

    /// Makes the step fail like a call whose own error is `E`. Call it after the step's other options.
    ///
    /// The error of [`StepError::domain`] becomes [`CallError::Domain`], also in a replay. Any other failure becomes
    /// [`CallError::Terminal`], and stays one. An error that the flow has received as `E` must decode in every replay,
    /// like the value of a step.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::prelude::*;
    /// #[derive(Debug, Serialize, Deserialize, thiserror::Error, HandlerError)]
    /// #[error("the card was declined")]
    /// #[code(402)]
    /// struct Declined;
    ///
    /// async fn is_paid(cx: &Flow, cents: u64) -> Result<bool, Terminal> {
    ///     let charge = cx.run("charge", || async { if cents > 500 { Err(StepError::domain(Declined)) } else { Ok(()) } });
    ///     Ok(charge.typed::<Declined>().await.or_domain()?.is_ok())
    /// }
    /// # fn main() {}
    /// ```
    pub fn typed<E: HandlerError>(mut self) -> impl Future<Output = Result<T, CallError<E>>> + Unpin {
        poll_fn(move |cx| match std::task::ready!(self.advance(cx)) {
            Ok(value) => Poll::Ready(Ok(value)),
            Err(failure) => received::step_error(failure).map(Err),
        })
    }

    /// Runs a part of the action.
    fn execute<R>(&mut self, code: impl FnOnce() -> R) -> R {
        let mut replay = self.replay.borrow_mut();
        let invocation = replay.facts.id;
        replay.swap_step(&mut self.execution);
        drop(replay);
        let _entered = EnteredStep { replay: &self.replay, outer: &mut self.execution };
        observe(invocation, &self.name, code)
    }

    /// Journals the result of the action, unless the step will be retried.
    fn journal(&self, begun: &Begun, since: Millis, result: Result<T, StepError>) {
        let result = match result {
            Ok(value) => Encoded::verified(&value)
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

    fn finish(&mut self, result: OpResult) -> Poll<Result<T, Failure>> {
        self.limits = None;
        match result {
            Ok(result) => self.decode(&content(result)),
            Err(failure) => Poll::Ready(Err(failure)),
        }
    }

    /// Another build may have journaled the result, so it can lack members of `T`.
    fn finish_recorded(&mut self, completion: u32, mut result: OpResult) -> Poll<Result<T, Failure>> {
        if let Ok(NotificationResult::Value(value)) = &mut result {
            let json = std::mem::take(&mut value.content);
            value.content = JournaledValue::StepResult { completion }.with_defaults::<T>(json);
        }
        self.finish(result)
    }

    fn decode(&self, value: &Bytes) -> Poll<Result<T, Failure>> {
        match wire::parse(value).inspect(|_| wire::compare_recoded::<T>(value)) {
            Ok(value) => Poll::Ready(Ok(value)),
            Err(reason) => {
                self.replay.borrow_mut().fail(other_type(&format!("step `{}`", self.name), &reason), None);
                Poll::Pending
            }
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, Failure>> {
        loop {
            match std::mem::replace(&mut self.state, StepState::Done) {
                StepState::New(action) => {
                    let mut replay = self.replay.borrow_mut();
                    let (completion, op) = replay.begin_step(&self.name, self.on_cancel == OnCancel::Stop);
                    if self.on_cancel == OnCancel::Learn {
                        replay.note_earlier_failure(op, completion, &self.name);
                    }
                    let execution = replay.count_step(Rc::clone(&self.name), completion);
                    drop(replay);
                    self.execution = Some(execution);
                    let begun = Begun { completion, op, watch: Watch::new(&self.replay, op) };
                    self.state = StepState::Waiting { begun, action };
                }
                StepState::Waiting { mut begun, action } => {
                    if let Poll::Ready(result) = begun.watch.poll(cx) {
                        return self.finish_recorded(begun.completion, result);
                    }
                    let is_postponed = self.replay.borrow_mut().is_postponed(begun.op, begun.completion, &self.name);
                    let may_run = match &mut self.limits {
                        _ if is_postponed => false,
                        None => self.replay.borrow_mut().may_run(begun.op, self.start),
                        Some(limits) => limits.may_run(begun.op, begun.completion),
                    };
                    if !may_run {
                        self.state = StepState::Waiting { begun, action };
                        return Poll::Pending;
                    }
                    let since = self.replay.borrow().now();
                    self.replay.borrow_mut().step_started(begun.completion, Rc::clone(&self.name));
                    let running = StepInFlight { replay: Rc::clone(&self.replay), completion: begun.completion };
                    if let Some(refusal) = self.limits.as_ref().and_then(|limits| limits.refusal()) {
                        self.journal(&begun, since, Err(refusal.into()));
                        self.limits = None;
                        self.state = StepState::Ended { begun };
                        return Poll::Pending;
                    }
                    let action = Box::pin(self.execute(action));
                    self.state = StepState::Running { begun, since, action, _running: running };
                }
                StepState::Running { mut begun, since, mut action, _running } => {
                    // In both cases a cancellation has stopped the step, and the action is dropped.
                    if let Poll::Ready(result) = begun.watch.poll(cx) {
                        return self.finish(result);
                    }
                    if self.replay.borrow().is_stopped(begun.op, begun.completion) {
                        self.limits = None;
                        self.state = StepState::Ended { begun };
                        return Poll::Pending;
                    }
                    let Poll::Ready(result) = self.execute(|| action.as_mut().poll(cx)) else {
                        self.replay.borrow_mut().set_polled_running();
                        if let Some(limits) = &mut self.limits {
                            limits.started();
                        }
                        self.state = StepState::Running { begun, since, action, _running };
                        return Poll::Pending;
                    };
                    self.journal(&begun, since, result);
                    self.limits = None;
                    self.state = StepState::Ended { begun };
                    return Poll::Pending;
                }
                StepState::Ended { mut begun } => {
                    let Poll::Ready(result) = begun.watch.poll(cx) else {
                        self.state = StepState::Ended { begun };
                        return Poll::Pending;
                    };
                    return self.finish(result);
                }
                StepState::Done => return Poll::Pending,
            }
        }
    }
}

impl<F, Fut, T> Future for Step<F, Fut, T>
where
    F: FnOnce() -> Fut,
    Fut: Future<Output = Result<T, StepError>>,
    T: Serialize + DeserializeOwned + 'static,
{
    type Output = Result<T, Terminal>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.advance(cx).map_err(|failure| Terminal::of(&failure))
    }
}
