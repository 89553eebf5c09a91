//! The result of a call in flight.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use abide_host::{Completion, Refusal};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

pub(crate) type ResultReceiver = oneshot::Receiver<Result<Completion, Refusal>>;

/// Passes a call that this node refused to the partition's next leader.
type Retry = Box<dyn FnOnce(Refusal) -> ResultReceiver + Send + Sync>;

/// Resolves to the result of a call. An error means that the outcome is unknown.
///
/// A call to a local leader needs no task. It starts one only if leadership moves, and only once this future is polled.
pub struct Pending {
    receiver: ResultReceiver,
    retry: Option<Retry>,
}

impl Pending {
    pub(crate) fn with_retry(
        receiver: ResultReceiver,
        retry: impl FnOnce(Refusal) -> ResultReceiver + Send + Sync + 'static,
    ) -> Self {
        Self { receiver, retry: Some(Box::new(retry)) }
    }

    /// Returns the final receiver. Tests without peers use it to wait on a plain thread.
    ///
    /// # Panics
    /// Panics if the call may need a retry.
    #[cfg(any(test, feature = "testing"))]
    #[must_use]
    pub fn into_receiver(self) -> ResultReceiver {
        assert!(self.retry.is_none(), "an engine with peers retries");
        self.receiver
    }
}

impl From<ResultReceiver> for Pending {
    fn from(receiver: ResultReceiver) -> Self {
        Self { receiver, retry: None }
    }
}

impl Future for Pending {
    type Output = Result<Result<Completion, Refusal>, RecvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(Pin::new(&mut self.receiver).poll(cx));
        let refusal = match &response {
            Ok(Err(refusal @ (Refusal::NotLeader | Refusal::Interrupted | Refusal::ShuttingDown))) => refusal.clone(),
            Err(_) => Refusal::Interrupted,
            Ok(_) => return Poll::Ready(response),
        };
        let Some(retry) = self.retry.take() else { return Poll::Ready(response) };
        self.receiver = retry(refusal);
        Pin::new(&mut self.receiver).poll(cx)
    }
}

impl fmt::Debug for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
