//! Combines requests into one request to the built-in target of transactions.

mod error;
mod last_part;
mod parts;

use std::future::IntoFuture;
use std::time::Duration;

use abide_model::command::Priority;
use abide_model::id::{InvocationId, Millis};
use abide_model::transaction::{HANDLER, SERVICE};
use bytes::Bytes;

pub use self::error::TransactionError;
pub use self::last_part::last_part_key;
pub use self::parts::TransactionParts;
use super::{Caller, Client, OutsideCaller, Request, TurnCaller};
use crate::error::AnyError;
use crate::transport::{Accepted, BoxFuture, Start, TypedHandlers};
use crate::turn::Turn;

pub(crate) type ResultsDecoder<T> = fn(&Bytes) -> Result<T, TransactionError>;

/// A transaction whose parts return `T`. See [`Client::transaction`].
#[must_use = "a transaction does nothing until it is sent or awaited"]
pub struct TransactionCall<C, T> {
    pub(crate) request: Request<C, (), AnyError>,
    pub(crate) decode: ResultsDecoder<T>,
}

impl<C: Caller, T> TransactionCall<C, T> {
    /// `is_same_caller` returns whether a part's caller has the identity of `caller`.
    pub(crate) fn new<P>(caller: C, parts: P, is_same_caller: impl Fn(&C) -> bool) -> Self
    where
        P: TransactionParts<C, Output = T>,
    {
        let parts = parts.__untyped();
        let mut request = Request::new(caller, SERVICE, None, HANDLER, None::<&()>);
        request.typed = TypedHandlers::of_all(&parts.requests);
        request.input = parts::encode(parts.requests, is_same_caller).map_err(|failure| failure.message);
        Self { request, decode: parts.decode }
    }

    /// Deduplicates transactions with this key and the same objects and handlers, while the result is retained.
    ///
    /// A retry with the parts in another order fails with 422, and does not run again.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { request: self.request.idempotency_key(key), ..self }
    }

    /// Returns the id of a well-formed transaction with an idempotency key. Use it to attach or cancel later.
    #[must_use]
    pub fn invocation_id(&self) -> Option<InvocationId> {
        self.request.invocation_id()
    }

    /// Adds a request header, which every part receives.
    pub fn header(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        Self { request: self.request.header(name, value), ..self }
    }

    /// Like [`Request::priority`], for every part.
    pub fn priority(self, priority: Priority) -> Self {
        Self { request: self.request.priority(priority), ..self }
    }
}

impl Client {
    /// Builds a transaction, which commits all of its parts or none.
    ///
    /// `parts` is a tuple or a `Vec` of 2 to 16 requests to turns or reads of different objects. The results have the
    /// same shape: `let (left, _) = client.transaction((alice.withdraw(30), bob.deposit(30))).await?`.
    ///
    /// Set options on the transaction. It fails with code 400 if a part has its own idempotency key, header or
    /// priority, or comes from a client with another identity.
    pub fn transaction<P>(&self, parts: P) -> TransactionCall<OutsideCaller, P::Output>
    where
        P: TransactionParts<OutsideCaller>,
    {
        let identity = self.transport.identity_hash();
        TransactionCall::new(self.caller(), parts, |caller| caller.transport.identity_hash() == identity)
    }
}

impl<T: 'static> TransactionCall<OutsideCaller, T> {
    /// Waits for the results; the same as awaiting the transaction.
    ///
    /// # Errors
    /// Returns the error of the failed part, or the reason why the call failed.
    pub async fn call(self) -> Result<T, TransactionError> {
        self.await
    }

    /// Sends the transaction; returns as soon as it is durable. A later failure leaves one dead letter with all parts.
    ///
    /// # Errors
    /// Fails if the request was refused or its outcome is unknown.
    pub async fn send(self) -> Result<Accepted, TransactionError> {
        self.request.send().await.map_err(TransactionError::of_call)
    }

    /// Sends the transaction, to start after `delay`. It holds no key until then.
    ///
    /// # Errors
    /// Fails if the request was refused or its outcome is unknown.
    pub async fn send_after(self, delay: Duration) -> Result<Accepted, TransactionError> {
        self.request.send_after(delay).await.map_err(TransactionError::of_call)
    }

    /// Sends the transaction, to start at `time`, or at once if that is past.
    ///
    /// # Errors
    /// Fails if the request was refused or its outcome is unknown.
    pub async fn send_at(self, time: Millis) -> Result<Accepted, TransactionError> {
        self.request.send_at(time).await.map_err(TransactionError::of_call)
    }
}

impl<T: 'static> IntoFuture for TransactionCall<OutsideCaller, T> {
    type Output = Result<T, TransactionError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let outgoing = self.request.outgoing(Start::Now);
        let decode = self.decode;
        Box::pin(async move {
            let (caller, request) = outgoing.map_err(TransactionError::invalid)?;
            let results = caller.transport.call(request).await.map_err(TransactionError::of_transport)?;
            decode(&results)
        })
    }
}

impl Turn {
    /// Like [`Client::transaction`]. A turn can only send it, and the turn's own changes are not a part of it.
    ///
    /// An invalid transaction fails the turn.
    pub fn transaction<'a, P>(&'a self, parts: P) -> TransactionCall<TurnCaller<'a>, P::Output>
    where
        P: TransactionParts<TurnCaller<'a>>,
    {
        TransactionCall::new(TurnCaller { turn: self }, parts, |_| true)
    }
}

impl<T> TransactionCall<TurnCaller<'_>, T> {
    /// Sends the transaction when the turn commits, exactly once.
    pub fn send(self) {
        self.request.send();
    }

    /// Sends the transaction when the turn commits; it starts after `delay`, counted from now.
    pub fn send_after(self, delay: Duration) {
        self.request.send_after(delay);
    }

    /// Sends the transaction when the turn commits; it starts at `time`, or at once if that is past.
    pub fn send_at(self, time: Millis) {
        self.request.send_at(time);
    }
}
