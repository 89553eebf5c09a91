//! Responses of the admin API.

use std::fmt::Display;

use abide_api::Refused;
use abide_model::error::{self, ErrorCode};
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_remote::ManifestError;
use abide_remote::discovery::DiscoveryError;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use abide_engine::engine::DeploymentError;
use abide_engine::health::Phase;
use abide_engine::request::EngineError;

pub(super) fn json(body: &impl Serialize) -> Response {
    json_with(StatusCode::OK, body)
}

pub(super) fn json_with(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_string(body).expect("API types serialize to JSON");
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// An error of the admin API: `{"message", "restate_code", "abide_code"}`.
#[derive(Debug)]
pub struct AdminError {
    pub(super) status: StatusCode,
    pub(super) code: ErrorCode,
    pub(super) message: String,
    /// Restate's error code, for the errors where its tools expect one.
    restate_code: Option<&'static str>,
    /// Seconds after which repeating the request may succeed.
    retry_after: Option<u64>,
}

impl AdminError {
    /// Creates an error. Responses with status 429 or 503 get a `retry-after` header.
    pub fn new(status: StatusCode, code: ErrorCode, message: impl Into<String>) -> Self {
        let again = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
        Self { status, code, message: message.into(), restate_code: None, retry_after: again.then_some(1) }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error::INVALID_REQUEST, message)
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, error::NOT_FOUND, message)
    }

    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, error::CONFLICT, message)
    }

    pub(super) fn with_restate_code(self, code: &'static str) -> Self {
        Self { restate_code: Some(code), ..self }
    }

    pub(super) fn method() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, error::INVALID_REQUEST, "method not allowed")
    }

    pub fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, error::FORBIDDEN, message.to_string())
    }

    pub(super) fn not_ready(phase: Phase) -> Self {
        let message = format!("the node is {}", phase.word());
        let code = if phase == Phase::Removed { error::NODE_REMOVED } else { error::SHUTTING_DOWN };
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, message)
    }

    pub(super) fn unknown_invocation(id: InvocationId) -> Self {
        Self::not_found(format!("The requested invocation '{id}' does not exist"))
    }

    pub(super) fn already_completed(id: InvocationId) -> Self {
        let message = format!("The invocation '{id}' was already completed.");
        Self::new(StatusCode::CONFLICT, error::CONFLICT, message)
    }

    /// Converts the failure of a refused order. The machine's code is an HTTP status or a stable Abide code.
    pub(super) fn refused(failure: &Failure) -> Self {
        let (status, code) = match failure.code {
            400 => (400, error::INVALID_REQUEST),
            403 => (403, error::NOT_AUTHORIZED),
            404 => (404, error::NOT_FOUND),
            410 | 411 => (410, error::JOURNAL_GONE),
            413 => (413, error::TOO_LARGE),
            422 => (422, error::UNSUPPORTED),
            425 => (425, error::NOT_STARTED),
            430 => (429, error::MAILBOX_FULL),
            507 => (507, error::DISK_FULL),
            572 => (409, error::NO_CODE),
            _ => (409, error::CONFLICT),
        };
        let status = StatusCode::from_u16(status).expect("the status is valid");
        // Refused cluster orders carry their stable code in the metadata.
        let known = failure.stable_code().filter(|stated| error::CODES.iter().any(|(code, _)| code == stated));
        let status = if matches!(known, Some(error::HANDLER_HELD | error::ON_SOURCE)) {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            status
        };
        Self::new(status, known.unwrap_or(code), failure.message.clone())
    }
}

impl From<EngineError> for AdminError {
    fn from(error: EngineError) -> Self {
        use abide_host::port::Refusal;
        let status = match &error {
            EngineError::UnknownService { .. } | EngineError::UnknownHandler { .. } | EngineError::NotFound(_) => {
                StatusCode::NOT_FOUND
            }
            EngineError::UnknownSchedule { .. } => StatusCode::NOT_FOUND,
            EngineError::ScheduleExists { .. } => StatusCode::CONFLICT,
            EngineError::Invalid { .. } => StatusCode::BAD_REQUEST,
            EngineError::Unknown { .. } => StatusCode::GATEWAY_TIMEOUT,
            EngineError::Refused(refusal) => match refusal {
                Refusal::Overloaded | Refusal::MailboxFull | Refusal::RateLimited { .. } => {
                    StatusCode::TOO_MANY_REQUESTS
                }
                Refusal::ShuttingDown | Refusal::NotLeader => StatusCode::SERVICE_UNAVAILABLE,
                Refusal::OutcomeUnknown | Refusal::Interrupted => StatusCode::GATEWAY_TIMEOUT,
                Refusal::NotFound => StatusCode::NOT_FOUND,
                Refusal::Invalid(failure) => return Self::refused(failure),
            },
        };
        Self::new(status, error.code(), error.to_string())
    }
}

/// The codes are those of service protocol §1.1 and §1.3.
impl From<DeploymentError> for AdminError {
    fn from(error: DeploymentError) -> Self {
        let text = error.to_string();
        let (status, code, restate_code) = match error {
            DeploymentError::Engine(error) => return error.into(),
            DeploymentError::Address(_) => (400, error::INVALID_REQUEST, None),
            DeploymentError::Discovery(cause) => match cause {
                DiscoveryError::Connect(_) | DiscoveryError::Answer(_) => (502, error::NO_DEPLOYMENT, Some("META0003")),
                DiscoveryError::Http1 => (400, error::NO_DEPLOYMENT, Some("META0014")),
                DiscoveryError::Manifest(ManifestError::Protocol { .. }) => (400, error::UNSUPPORTED, Some("META0012")),
                DiscoveryError::Manifest(ManifestError::Malformed(_)) => {
                    (400, error::INVALID_REQUEST, Some("META0013"))
                }
                DiscoveryError::Manifest(ManifestError::Reserved(_)) => (400, error::INVALID_REQUEST, Some("META0005")),
                DiscoveryError::Manifest(ManifestError::Invalid { .. }) => (400, error::INVALID_REQUEST, None),
            },
            DeploymentError::Kind { .. } => (409, error::CONFLICT, Some("META0006")),
            DeploymentError::Incomplete(_) => (409, error::CONFLICT, Some("META0016")),
        };
        let status = StatusCode::from_u16(status).expect("the status is valid");
        Self { restate_code, ..Self::new(status, code, text) }
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        let abide_code = Some(self.code.to_string());
        let restate_code = self.restate_code.map(str::to_owned);
        let mut response = json_with(self.status, &Refused { message: self.message, restate_code, abide_code });
        if let Some(seconds) = self.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, header::HeaderValue::from(seconds));
        }
        response
    }
}
