//! How requests from outside reach the platform.

mod typed;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::index::IndexQuery;
use abide_model::protocol::{Failure, Header, SignalResult};
use bytes::Bytes;
use futures_util::{Stream, stream};

pub use self::typed::{TypedHandler, TypedHandlers};
use crate::error::{CallError, HandlerError};

/// A boxed future that may move between threads.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A boxed stream that may move between threads.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = T> + Send>>;

/// A request that leaves the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingRequest {
    /// The target service.
    pub service: String,
    /// Key of the callee; `None` for services.
    pub key: Option<String>,
    /// The target handler.
    pub handler: String,
    /// Encoded argument.
    pub input: Bytes,
    /// Deduplicates requests with the same key.
    pub idempotency_key: Option<String>,
    /// Request headers.
    pub headers: Vec<Header>,
    /// For sends: when it starts.
    pub start: Start,
}

/// When a sent invocation starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// Immediately.
    #[default]
    Now,
    /// After this delay, measured from acceptance.
    After(Duration),
    /// At this time, or at once if that is past.
    At(Millis),
}

/// How an invocation is ended from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Cancels the invocation, which may then compensate.
    Cancel,
    /// Ends the invocation and its callees without compensation.
    Kill,
}

/// The answer to a send: the invocation is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The invocation.
    pub id: InvocationId,
    /// Whether it is new.
    pub status: AcceptedStatus,
}

/// Whether a sent invocation is new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptedStatus {
    /// This request created the invocation.
    Accepted,
    /// An earlier request with the same idempotency key created it.
    PreviouslyAccepted,
}

/// A member that a transport keeps in its room. Dropping `set` and `lists` leaves.
///
/// The member stays although nothing polls `lists`, and joins again after an outage.
pub struct JoinedRoom {
    /// The member's id.
    pub id: String,
    /// Replaces the JSON of the member's value, without waiting.
    pub set: Box<dyn Fn(Bytes) + Send + Sync>,
    /// Yields all members as a JSON array of `{"id", "info", "value"}`, and again after each change. A slow reader skips
    /// to the newest list. An error is the last item.
    pub lists: BoxStream<Result<Bytes, TransportError>>,
}

/// The error of a [`Transport`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TransportError {
    /// The invocation ended with this failure.
    #[error("{} [{}]", .0.message, .0.code)]
    Failure(Failure),
    /// The request is invalid and was not accepted.
    #[error("rejected: {message} [{code}]")]
    Rejected {
        /// HTTP-like code.
        code: u16,
        /// A human-readable description.
        message: String,
    },
    /// The node is overloaded or stopping, and did not accept the request.
    #[error("overloaded: {message}")]
    Overloaded {
        /// A human-readable description.
        message: String,
        /// When to try again, if known.
        retry_after: Option<Duration>,
    },
    /// No such service, handler or invocation.
    #[error("not found: {message}")]
    NotFound {
        /// A description of the missing item.
        message: String,
    },
    /// This transport does not support the operation.
    #[error("not supported by this transport: {what}; {instead}")]
    Unsupported {
        /// The unsupported operation.
        what: &'static str,
        /// The suggested alternative.
        instead: &'static str,
    },
    /// The answer was lost.
    #[error("outcome unknown: {message}")]
    OutcomeUnknown {
        /// The invocation, if known.
        id: Option<InvocationId>,
        /// A description of the cause.
        message: String,
    },
}

impl TransportError {
    /// The status code for an unsupported operation.
    const UNSUPPORTED: u16 = 501;
    const NO_BATCHES: Self = Self::Unsupported { what: "a batch", instead: "make single requests" };

    pub(crate) fn into_call_error<E: HandlerError>(self) -> CallError<E> {
        let message = self.to_string();
        match self {
            Self::Unsupported { .. } => CallError::Rejected { code: Self::UNSUPPORTED, message },
            Self::Failure(failure) => CallError::from_failure(&failure),
            Self::Rejected { code, message } => CallError::Rejected { code, message },
            Self::Overloaded { message, retry_after } => CallError::Overloaded { message, retry_after },
            Self::NotFound { message } => CallError::NotFound { message },
            Self::OutcomeUnknown { id, .. } => CallError::OutcomeUnknown(id),
        }
    }
}

/// Carries requests to a node, in the same process or over HTTP.
pub trait Transport: Send + Sync + 'static {
    /// Invokes and waits for the result.
    fn call(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Bytes, TransportError>>;

    /// Invokes; returns as soon as the invocation is durable.
    fn send(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Accepted, TransportError>>;

    /// Makes the calls of a [`crate::Client::batch`], and returns one result for each. They have equal headers.
    fn call_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Bytes, TransportError>>> {
        Box::pin(std::future::ready(vec![Err(TransportError::NO_BATCHES); requests.len()]))
    }

    /// Like [`Transport::call_batch`], for sends. They also have the same start.
    fn send_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Accepted, TransportError>>> {
        Box::pin(std::future::ready(vec![Err(TransportError::NO_BATCHES); requests.len()]))
    }

    /// Waits for the result of an invocation.
    fn attach(&self, id: InvocationId) -> BoxFuture<'_, Result<Bytes, TransportError>>;

    /// Returns the result of an invocation, or `None` if it has not finished.
    fn output(&self, id: InvocationId) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>>;

    /// Sends a named signal to an invocation.
    fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> BoxFuture<'_, Result<(), TransportError>>;

    /// Completes an awakeable.
    fn complete(&self, awakeable: AwakeableId, result: SignalResult) -> BoxFuture<'_, Result<(), TransportError>>;

    /// Cancels or kills an invocation. Has no effect if it has finished.
    fn stop(&self, target: InvocationId, how: Stop) -> BoxFuture<'_, Result<(), TransportError>>;

    /// Returns a transport whose requests have this verified caller, see [`crate::Client::acting_as`].
    ///
    /// # Errors
    /// [`TransportError::Unsupported`] unless the transport runs inside the node.
    fn acting_as(&self, name: &str, claims: &[&str]) -> Result<Arc<dyn Transport>, TransportError> {
        let _ = (name, claims);
        Err(TransportError::Unsupported { what: "acting as a caller", instead: "send that caller's token" })
    }

    /// Returns the transport for [`crate::Client::allow_private`], if it differs from this one.
    #[doc(hidden)]
    fn allow_private(&self) -> Option<Arc<dyn Transport>> {
        None
    }

    /// Returns a hash of the permissions, or `None` for a trusted client. The parts of a transaction must agree on it.
    #[doc(hidden)]
    fn identity_hash(&self) -> Option<u64> {
        None
    }

    /// Returns the transport for requests whose `typed` handlers may be private, if it differs from this one.
    #[doc(hidden)]
    fn for_typed_requests(&self, typed: TypedHandlers) -> Option<Arc<dyn Transport>> {
        drop(typed);
        None
    }

    /// Yields the result of a read handler, and again after each change. It may repeat a result. The stream ends after
    /// any error but [`TransportError::Failure`].
    fn watch(&self, request: OutgoingRequest) -> BoxStream<Result<Bytes, TransportError>> {
        let _ = request;
        Box::pin(stream::iter([Err(TransportError::Unsupported { what: "a watch", instead: "call the handler" })]))
    }

    /// Like [`Transport::watch`], for a stream. Each page starts at the index that `next` has when the stream is polled
    /// for it, unless that is outside of the log.
    #[doc(hidden)]
    fn follow_log(&self, request: OutgoingRequest, next: Arc<AtomicU64>) -> BoxStream<Result<Bytes, TransportError>> {
        let _ = (request, next);
        let error = TransportError::Unsupported { what: "following a log", instead: "call the handler for each page" };
        Box::pin(stream::iter([Err(error)]))
    }

    /// Joins a handler with the option `presence`. Returns once the member is admitted and listed.
    #[doc(hidden)]
    fn join(&self, request: OutgoingRequest, value: Bytes) -> BoxFuture<'_, Result<JoinedRoom, TransportError>> {
        let _ = (request, value);
        let error =
            TransportError::Unsupported { what: "presence", instead: "use the node's client or `HttpTransport`" };
        Box::pin(std::future::ready(Err(error)))
    }

    /// Returns the JSON of a page or a count, as the ingress does.
    fn query_index(&self, query: IndexQuery) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        let _ = query;
        let error = TransportError::Unsupported { what: "a query", instead: "call a flow that runs it" };
        Box::pin(std::future::ready(Err(error)))
    }

    /// Like [`Transport::watch`], for the answers of [`Transport::query_index`].
    fn watch_index(&self, query: IndexQuery) -> BoxStream<Result<Bytes, TransportError>> {
        let _ = query;
        Box::pin(stream::iter([Err(TransportError::Unsupported { what: "a live query", instead: "repeat the query" })]))
    }
}
