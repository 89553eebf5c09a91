//! Transactions of a flow. The journal holds each one as a single call or send.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use abide_model::id::Millis;

use super::request::CallFault;
use super::{CallFuture, Flow, FlowCaller, Sent};
use crate::calls::{ResultsDecoder, TransactionCall, TransactionError, TransactionParts};
use crate::error::AnyError;

impl Flow {
    /// Like [`crate::Client::transaction`]. The flow's own changes are not a part of the transaction.
    ///
    /// Awaiting it fails with code 508 if this flow or one of its callers holds the key of a part.
    pub fn transaction<P: TransactionParts<FlowCaller>>(&self, parts: P) -> TransactionCall<FlowCaller, P::Output> {
        TransactionCall::new(self.flow_caller(), parts, |_| true)
    }
}

impl<T> TransactionCall<FlowCaller, T> {
    /// Starts the transaction now. Awaiting it also starts it.
    pub fn call(self) -> TransactionFuture<T> {
        self.into_future()
    }

    /// Sends the transaction, exactly once, without waiting for its results.
    pub fn send(self) -> Sent {
        self.request.send()
    }

    /// Sends the transaction, to start after `delay`.
    pub fn send_after(self, delay: Duration) -> Sent {
        self.request.send_after(delay)
    }

    /// Sends the transaction, to start at `time`, or at once if that is past.
    pub fn send_at(self, time: Millis) -> Sent {
        self.request.send_at(time)
    }
}

impl<T> IntoFuture for TransactionCall<FlowCaller, T> {
    type Output = Result<T, TransactionError>;
    type IntoFuture = TransactionFuture<T>;

    fn into_future(self) -> TransactionFuture<T> {
        TransactionFuture { call: self.request.call(), decode: self.decode }
    }
}

/// A transaction in flight. Dropping it stops the wait but does not cancel the transaction.
#[must_use = "a transaction's result has to be awaited"]
pub struct TransactionFuture<T> {
    call: CallFuture<(), AnyError>,
    decode: ResultsDecoder<T>,
}

impl<T> TransactionFuture<T> {
    /// Like [`CallFuture::invocation`].
    #[must_use]
    pub fn invocation(&self) -> Option<&Sent> {
        self.call.invocation()
    }
}

impl<T> Future for TransactionFuture<T> {
    type Output = Result<T, TransactionError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match ready!(self.call.poll_encoded(cx)) {
            Ok(results) => Poll::Ready((self.decode)(&results)),
            Err(CallFault::Failed(failure)) => TransactionError::received(&failure).map(Err),
            Err(CallFault::Invalid(message)) => Poll::Ready(Err(TransactionError::invalid(message))),
        }
    }
}
