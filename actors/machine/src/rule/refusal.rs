//! Refusals of orders. Each has an HTTP-like status, a stable error code, and a message with the cause and the remedy.

use abide_model::effect::Answer;
use abide_model::error::{self, ErrorCode};
use abide_model::protocol::Failure;

fn refused(status: u32, code: ErrorCode, text: String) -> Answer {
    Answer::Refused(Failure::coded(status, code, text))
}

pub(crate) fn invalid(text: impl Into<String>) -> Answer {
    refused(400, error::INVALID_REQUEST, text.into())
}

pub(crate) fn conflict(text: impl Into<String>) -> Answer {
    refused(409, error::CONFLICT, text.into())
}

pub(crate) fn not_found(text: impl Into<String>) -> Answer {
    refused(404, error::NOT_FOUND, text.into())
}

pub(crate) fn build_too_old(text: impl Into<String>) -> Answer {
    refused(409, error::BUILD_TOO_OLD, text.into())
}

pub(crate) fn node_removed(text: impl Into<String>) -> Answer {
    refused(410, error::NODE_REMOVED, text.into())
}

pub(crate) fn journal_gone(text: impl Into<String>) -> Answer {
    refused(410, error::JOURNAL_GONE, text.into())
}

pub(crate) fn unsupported(text: impl Into<String>) -> Answer {
    refused(422, error::UNSUPPORTED, text.into())
}

pub(crate) fn not_started(text: impl Into<String>) -> Answer {
    refused(425, error::NOT_STARTED, text.into())
}
