//! The result of a call in flight.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use abide_host::{Completion, Refusal};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quanta::Instant;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

use super::callers::WaitingCaller;
use crate::activity::Recent;

pub(crate) type ResultReceiver = oneshot::Receiver<Result<Completion, Refusal>>;

/// Times that a trusted call starts again because the request that it joined was refused.
const REFUSED_JOINS_MAX: usize = 3;

/// Passes a call that this node refused to the partition's next leader.
type Retry = Box<dyn FnOnce(Refusal) -> ResultReceiver + Send + Sync>;

/// Resolves to the result of a call. An error means that the outcome is unknown.
///
/// A call to a local leader needs no task. It starts one only if leadership moves, and only once this future is polled.
pub struct Pending {
    state: PendingState,
    _caller: WaitingCaller,
    timer: Option<CallTimer>,
}

/// Measures the call of a turn, which may end without an entry in the log.
pub(crate) struct CallTimer {
    recent: Arc<Recent>,
    /// This clock takes half the instructions of the system's.
    begun: Instant,
}

impl CallTimer {
    pub(crate) fn start(recent: Arc<Recent>) -> Self {
        Self { recent, begun: Instant::now() }
    }
}

enum PendingState {
    Submitted {
        receiver: ResultReceiver,
        retry: Option<Retry>,
    },
    /// A call with access checks before or after it. The mutex is never locked, and only keeps the type `Sync`.
    Checked(Mutex<BoxFuture<'static, Result<Completion, Refusal>>>),
    Joining(Box<JoiningCall>),
}

/// A trusted call that may join an outside request with its idempotency key.
struct JoiningCall {
    current: Pending,
    restart: Box<dyn Fn() -> Result<Pending, Refusal> + Send + Sync>,
    restarts: usize,
}

impl JoiningCall {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<<Pending as Future>::Output> {
        loop {
            match ready!(Pin::new(&mut self.current).poll(cx)) {
                Ok(Ok(joined)) if joined.outcome.refused_another_caller(&[]) => self.restarts += 1,
                response => return Poll::Ready(response),
            }
            let next = if self.restarts > REFUSED_JOINS_MAX { Err(Refusal::Overloaded) } else { (self.restart)() };
            match next {
                Ok(next) => self.current = next,
                Err(refusal) => return Poll::Ready(Ok(Err(refusal))),
            }
        }
    }
}

impl Pending {
    fn new(state: PendingState) -> Self {
        Self { state, _caller: WaitingCaller::default(), timer: None }
    }

    /// Makes a stopping node wait for this call, and records its duration with `timer`.
    pub(crate) fn counted(self, caller: WaitingCaller, timer: Option<CallTimer>) -> Self {
        Self { state: self.state, _caller: caller, timer }
    }

    pub(crate) fn with_retry(
        receiver: ResultReceiver,
        retry: impl FnOnce(Refusal) -> ResultReceiver + Send + Sync + 'static,
    ) -> Self {
        Self::new(PendingState::Submitted { receiver, retry: Some(Box::new(retry)) })
    }

    pub(crate) fn from_future(result: impl Future<Output = Result<Completion, Refusal>> + Send + 'static) -> Self {
        Self::new(PendingState::Checked(Mutex::new(Box::pin(result))))
    }

    /// Makes a trusted call start again if its result only refuses an outside caller.
    #[must_use]
    pub(crate) fn past_refusals(self, restart: impl Fn() -> Result<Self, Refusal> + Send + Sync + 'static) -> Self {
        Self::new(PendingState::Joining(Box::new(JoiningCall {
            current: self,
            restart: Box::new(restart),
            restarts: 0,
        })))
    }

    /// Returns the final receiver. Tests without peers use it to wait on a plain thread.
    ///
    /// # Panics
    /// Panics if the call may need a retry or an access check.
    #[cfg(any(test, feature = "testing"))]
    #[must_use]
    pub fn into_receiver(self) -> ResultReceiver {
        match self.state {
            PendingState::Submitted { receiver, retry: None } => receiver,
            PendingState::Joining(call) => call.current.into_receiver(),
            _ => panic!("the call needs a retry or an access check"),
        }
    }
}

impl From<ResultReceiver> for Pending {
    fn from(receiver: ResultReceiver) -> Self {
        Self::new(PendingState::Submitted { receiver, retry: None })
    }
}

impl Future for Pending {
    type Output = Result<Result<Completion, Refusal>, RecvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.state.poll(cx));
        // An answer from a stored result is not another execution.
        if let (Some(timer), Ok(Ok(Completion { expires_at: None, .. }))) = (self.timer.take(), &response) {
            timer.recent.answered(timer.begun.elapsed());
        }
        Poll::Ready(response)
    }
}

impl PendingState {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<<Pending as Future>::Output> {
        let (receiver, retry) = match self {
            Self::Submitted { receiver, retry } => (receiver, retry),
            Self::Checked(result) => return result.get_mut().as_mut().poll(cx).map(Ok),
            Self::Joining(call) => return call.poll(cx),
        };
        let response = ready!(Pin::new(&mut *receiver).poll(cx));
        let refusal = match &response {
            Ok(Err(refusal @ (Refusal::NotLeader | Refusal::Interrupted | Refusal::ShuttingDown))) => refusal.clone(),
            Err(_) => Refusal::Interrupted,
            Ok(_) => return Poll::Ready(response),
        };
        let Some(retry) = retry.take() else { return Poll::Ready(response) };
        *receiver = retry(refusal);
        Pin::new(receiver).poll(cx)
    }
}

impl fmt::Debug for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
