//! The reasons for which a request gets no identity.

use abide_model::error::{self, ErrorCode};
use http::StatusCode;

/// A refusal of a credential. The message never contains the credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Denial {
    /// 401 for an invalid credential, 403 for one without the permission, and 503 if it cannot be checked now.
    pub status: StatusCode,
    pub code: ErrorCode,
    pub message: String,
}

impl Denial {
    pub fn unauthenticated(message: impl Into<String>) -> Self {
        Self { status: StatusCode::UNAUTHORIZED, code: error::UNAUTHENTICATED, message: message.into() }
    }

    pub fn not_permitted(message: impl Into<String>) -> Self {
        Self { status: StatusCode::FORBIDDEN, code: error::NOT_PERMITTED, message: message.into() }
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, code: error::NO_LEADER, message: message.into() }
    }
}
