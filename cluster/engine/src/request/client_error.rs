//! Converts the engine's errors into those of the SDK's clients.

use abide_host::Refusal;
use abide_model::error::{HANDLER_HELD, NO_LEADER};
use abide_model::id::InvocationId;
use abide_sdk::client::TransportError;

use super::EngineError;

pub(crate) fn refused(id: Option<InvocationId>, error: EngineError) -> TransportError {
    let message = error.to_string();
    match error {
        EngineError::UnknownService { .. } | EngineError::UnknownHandler { .. } | EngineError::NotFound(_) => {
            TransportError::NotFound { message }
        }
        EngineError::UnknownSchedule { .. } => TransportError::NotFound { message },
        EngineError::Unknown { invocation } => TransportError::OutcomeUnknown { id: Some(invocation), message },
        EngineError::ScheduleExists { .. } => TransportError::Rejected { code: 409, message },
        EngineError::Invalid { .. } => TransportError::Rejected { code: 400, message },
        EngineError::Refused(refusal) => match refusal {
            Refusal::Overloaded | Refusal::MailboxFull | Refusal::ShuttingDown | Refusal::NotLeader => {
                TransportError::Overloaded { message, retry_after: None }
            }
            Refusal::RateLimited { retry_after } => {
                TransportError::Overloaded { message, retry_after: Some(retry_after) }
            }
            Refusal::OutcomeUnknown | Refusal::Interrupted => TransportError::OutcomeUnknown { id, message },
            Refusal::NotFound => TransportError::NotFound { message },
            refusal if refusal.is_code_elsewhere() || refusal.code() == HANDLER_HELD => {
                TransportError::Overloaded { message, retry_after: None }
            }
            Refusal::Invalid(failure) if failure.has_code(NO_LEADER) => {
                TransportError::Overloaded { message, retry_after: None }
            }
            Refusal::Invalid(failure) => {
                TransportError::Rejected { code: u16::try_from(failure.code).unwrap_or(400), message }
            }
        },
    }
}

/// Converts an error as the client over HTTP does. A query changes nothing, so a lost answer is retryable too.
pub(crate) fn refused_query(error: EngineError) -> TransportError {
    match refused(None, error) {
        TransportError::Rejected { code: 404, message } => TransportError::NotFound { message },
        TransportError::Rejected { code: 503, message } => TransportError::Overloaded { message, retry_after: None },
        TransportError::OutcomeUnknown { .. } => {
            let message = "a partition did not answer the query; try again".to_owned();
            TransportError::Overloaded { message, retry_after: None }
        }
        other => other,
    }
}
