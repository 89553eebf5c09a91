//! A durable step.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use abide_model::id::Millis;
use abide_model::protocol::{Failure, NotificationResult};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::limit::Limit;
use super::operation::content;
use super::step_runner::{Begun, OnCancel, StepInFlight, StepRunner};
use crate::attempt::replay::{JournaledValue, OpResult, Replay, StartCondition};
use crate::calls::received;
use crate::error::{CallError, HandlerError, StepError, Terminal};
use crate::retry::RetryPolicy;
use crate::wire::{self, Encoded};

/// A step, see [`crate::Flow::run`]. It begins when it is first polled.
#[must_use = "a step does nothing until it is awaited"]
pub struct Step<F, Fut, T> {
    /// It comes first, so that the action is dropped before its permits return.
    state: StepState<F, Fut>,
    runner: StepRunner,
    value: PhantomData<fn() -> T>,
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

/// The action's future is boxed, so nothing in a step depends on its address.
impl<F, Fut, T> Unpin for Step<F, Fut, T> {}

impl<F, Fut, T> Step<F, Fut, T>
where
    F: FnOnce() -> Fut,
    Fut: Future<Output = Result<T, StepError>>,
    T: Serialize + DeserializeOwned + 'static,
{
    pub(super) fn new(replay: Rc<RefCell<Replay>>, name: &str, action: F) -> Self {
        Self { state: StepState::New(action), runner: StepRunner::new(replay, name), value: PhantomData }
    }

    /// Makes the step wait until all earlier commands are durable, also in a handler with `eager_steps`.
    pub(super) fn after_commit(mut self) -> Self {
        self.runner.start = StartCondition::Durable;
        self
    }

    /// Keeps a cancellation from retrying or reporting the step after a failure.
    #[cfg(feature = "sqlx")]
    pub(super) fn settled_by_owner(mut self) -> Self {
        self.runner.on_cancel = OnCancel::Wait;
        self
    }

    /// The step's own retry policy instead of the handler's. When it is exhausted, the step's result is the last
    /// failure ([`crate::Exhausted::Fail`], as in [`RetryPolicy::attempts`]), or the invocation pauses.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.runner.retry = Some(policy);
        self
    }

    /// Lets a cancellation drop the step at once, instead of waiting for its result. Use it for a long step whose effect
    /// needs no undo, such as a download. A [shield](crate::Flow::shield) still protects the step.
    pub fn interruptible(mut self) -> Self {
        self.runner.on_cancel = OnCancel::Stop;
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
        self.runner.add_limit(limit);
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

    fn journal(&self, begun: &Begun, since: Millis, result: Result<T, StepError>) {
        let encoded = match result {
            Ok(value) => Ok(Encoded::verified(&value)),
            Err(error) => Err(error),
        };
        self.runner.journal(begun, since, encoded);
    }

    fn finish(&mut self, result: OpResult) -> Poll<Result<T, Failure>> {
        self.runner.return_permits();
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
                self.runner.refuse_result(&reason);
                Poll::Pending
            }
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, Failure>> {
        loop {
            match std::mem::replace(&mut self.state, StepState::Done) {
                StepState::New(action) => self.state = StepState::Waiting { begun: self.runner.begin(), action },
                StepState::Waiting { mut begun, action } => {
                    if let Poll::Ready(result) = begun.watch.poll(cx) {
                        return self.finish_recorded(begun.completion, result);
                    }
                    if !self.runner.may_start(&begun) {
                        self.state = StepState::Waiting { begun, action };
                        return Poll::Pending;
                    }
                    let Some((since, running)) = self.runner.start(&begun) else {
                        self.state = StepState::Ended { begun };
                        return Poll::Pending;
                    };
                    let entered = self.runner.enter();
                    let action = Box::pin(action());
                    drop(entered);
                    self.state = StepState::Running { begun, since, action, _running: running };
                }
                StepState::Running { mut begun, since, mut action, _running } => {
                    // In both cases a cancellation has stopped the step, and the action is dropped.
                    if let Poll::Ready(result) = begun.watch.poll(cx) {
                        return self.finish(result);
                    }
                    if !self.runner.is_stopped(&begun) {
                        let polled =
                            self.runner.enter_poll(&begun).map_or(Poll::Pending, |_entered| action.as_mut().poll(cx));
                        let Poll::Ready(result) = polled else {
                            self.runner.note_pending();
                            self.state = StepState::Running { begun, since, action, _running };
                            return Poll::Pending;
                        };
                        self.journal(&begun, since, result);
                    }
                    self.runner.return_permits();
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
