//! Requests to the engine, with their results and errors.

pub mod anonymous;
mod callers;
pub(crate) mod client_error;
mod freshness;
mod pending;
pub mod permission;
mod token;

use abide_host::Refusal;
use abide_model::error::{self, ErrorCode};
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::{Failure, Header};
use bytes::Bytes;

pub use abide_host::Retention;
pub(crate) use callers::WaitingCallers;
pub use freshness::{Freshness, UnknownFreshness};
pub use pending::Pending;
pub(crate) use pending::{CallTimer, ResultReceiver};
pub use token::TokenStatus;

/// A request to invoke a handler.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InvokeRequest {
    /// Service, object or workflow.
    pub service: String,
    pub handler: String,
    /// Key, for keyed targets.
    pub key: Option<String>,
    /// The encoded argument: JSON for native handlers.
    pub input: Bytes,
    pub headers: Vec<Header>,
    /// Requests with the same key share one invocation.
    pub idempotency_key: Option<String>,
    /// Earliest start, for sends.
    pub execute_at: Option<Millis>,
}

/// The answer to a send: the invocation is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub invocation: InvocationId,
    /// Whether an earlier request created it.
    pub known: bool,
    /// When it starts, if it was delayed.
    pub execute_at: Option<Millis>,
}

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum EngineError {
    /// Nothing is bound under this name.
    #[error("service `{service}` not found")]
    UnknownService {
        /// The name.
        service: String,
    },
    /// The service has no such handler.
    #[error("handler `{handler}` not found in service `{service}`")]
    UnknownHandler {
        /// The service.
        service: String,
        /// The name.
        handler: String,
    },
    /// The request is invalid and had no effect.
    #[error("{reason}")]
    Invalid {
        /// Describes the problem and how to fix it.
        reason: String,
    },
    /// The invocation does not exist or is no longer retained.
    #[error("invocation `{0}` not found")]
    NotFound(InvocationId),
    /// The invocation may or may not have been accepted. Query its id to find out.
    #[error(
        "it is not known whether `{invocation}` was accepted: query its result, or repeat the request with the same \
         idempotency key"
    )]
    Unknown {
        /// The invocation.
        invocation: InvocationId,
    },
    /// There is no schedule of this name.
    #[error("schedule `{name}` does not exist")]
    UnknownSchedule {
        /// The name.
        name: String,
    },
    /// There is a schedule of this name already.
    #[error("schedule `{name}` exists already; choose another name, or replace it")]
    ScheduleExists {
        /// The name.
        name: String,
    },
    /// The node refused the request, or lost leadership while it was in flight.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl EngineError {
    /// The stable code.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownService { .. }
            | Self::UnknownHandler { .. }
            | Self::NotFound(_)
            | Self::UnknownSchedule { .. } => error::NOT_FOUND,
            Self::Invalid { .. } | Self::ScheduleExists { .. } => error::INVALID_REQUEST,
            Self::Unknown { .. } => error::OUTCOME_UNKNOWN,
            Self::Refused(refusal) => refusal.code(),
        }
    }

    /// Applies [`Refusal::after_write`] to the error of a step that follows a write.
    #[must_use]
    pub fn after_write(self) -> Self {
        match self {
            Self::Refused(refusal) => refusal.after_write().into(),
            error => error,
        }
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid { reason: reason.into() }
    }
}

impl From<Failure> for EngineError {
    fn from(failure: Failure) -> Self {
        Refusal::Invalid(failure).into()
    }
}
