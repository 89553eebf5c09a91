//! The causes of failed attempts.

use abide_model::command::Next;
use abide_model::error::{HANDLER_PANIC, NO_CODE, STATE_MISMATCH};
use abide_model::limits;
use abide_model::protocol::Failure;
use abide_sdk::__private::needs_other_code;
use abide_sdk::service::StateError;

use crate::metrics::{FailureKind, ShardMetrics};
use crate::port::Refusal;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AttemptFault {
    pub(crate) kind: FailureKind,
    pub(crate) failure: Failure,
}

impl AttemptFault {
    pub(crate) fn panic(message: &str) -> Self {
        let failure = coded(HANDLER_PANIC, format!("handler panicked: {message}"));
        Self { kind: FailureKind::Panic, failure }
    }

    pub(crate) fn state(error: &StateError) -> Self {
        if needs_other_code(error) {
            let StateError { object, reason, .. } = error;
            let text = format!(
                "{NO_CODE}: this `{object}` waits for other code: {reason}; finish the deploy, or undo the rollback"
            );
            return Self::missing(Failure::coded(503, NO_CODE, truncated(text)));
        }
        Self { kind: FailureKind::Mismatch, failure: coded(STATE_MISMATCH, format!("{STATE_MISMATCH}: {error}")) }
    }

    /// The code that an invocation is pinned to is not in this build.
    pub(crate) fn no_code(service: &str, version: &str, current: Option<&str>) -> Self {
        let there = current.map_or_else(
            || format!("{service} is not registered"),
            |current| format!("the current one is `{current}`"),
        );
        let text = format!(
            "{NO_CODE}: no code of version `{version}` of {service} in this build, {there}: keep the old handlers \
             beside the new ones, register the old deployment again, or move the invocation with `resume` to another version"
        );
        // Reports recognise this wait by its number.
        Self { kind: FailureKind::NoCode, failure: Failure::coded(u32::from(NO_CODE.0), NO_CODE, truncated(text)) }
    }

    /// Creates the fault for a handler that this build does not bind, or whose kind changed since the invocation was
    /// accepted.
    pub(crate) fn missing(failure: Failure) -> Self {
        Self { kind: FailureKind::NoCode, failure }
    }

    /// Creates the fault for an accepted message whose argument this build cannot decode.
    pub(crate) fn unreadable(failure: &Failure) -> Self {
        let text = format!(
            "the argument no longer decodes: deploy code that can read it, or kill the invocation; {}",
            failure.message
        );
        Self::missing(Failure::new(failure.code, truncated(text)))
    }

    /// Returns whether no code ran, in which case the attempt does not count as a failure of the handler.
    pub(crate) fn is_uncounted(&self) -> bool {
        self.kind == FailureKind::NoCode
    }

    /// Returns the refusal of a direct call whose object needs the code of another build.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.is_uncounted().then(|| Refusal::Invalid(self.failure.clone())).filter(Refusal::is_code_elsewhere)
    }

    pub(crate) fn mismatch(failure: Failure) -> Self {
        Self { kind: FailureKind::Mismatch, failure: kept(failure) }
    }

    pub(crate) fn error(failure: Failure) -> Self {
        Self { kind: FailureKind::Error, failure: kept(failure) }
    }
}

/// A failed attempt of a turn that is in the log.
pub(crate) struct FailedTurn {
    pub(crate) failure: Failure,
    pub(crate) next: Next,
    /// See [`AttemptFault::is_uncounted`].
    pub(crate) is_uncounted: bool,
}

impl FailedTurn {
    /// Creates the end of an attempt that has not begun. The next one waits in the driver.
    pub(crate) fn deferred(cause: &str) -> Self {
        let failure = Failure::new(503, format!("the turn waits, because {cause}"));
        Self { failure, next: Next::RetryAfter(1), is_uncounted: true }
    }

    /// Also counts the fault in `metrics`.
    pub(crate) fn new(metrics: &ShardMetrics, fault: AttemptFault, next: Next) -> Self {
        metrics.attempt_failed(fault.kind);
        Self { is_uncounted: fault.is_uncounted(), failure: fault.failure, next }
    }
}

fn coded(code: abide_model::error::ErrorCode, message: String) -> Failure {
    Failure::coded(500, code, truncated(message))
}

/// Truncates the message for storage.
fn kept(failure: Failure) -> Failure {
    Failure { message: truncated(failure.message), ..failure }
}

fn truncated(mut text: String) -> String {
    let mut end = limits::FAILURE_MESSAGE_BYTES_MAX.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_panics_are_cut_between_characters() {
        let fault = AttemptFault::panic(&"ä".repeat(limits::FAILURE_MESSAGE_BYTES_MAX));
        assert!(fault.failure.message.len() <= limits::FAILURE_MESSAGE_BYTES_MAX);
        let long = Failure::new(500, "x".repeat(limits::FAILURE_MESSAGE_BYTES_MAX + 1));
        assert_eq!(AttemptFault::error(long).failure.message.len(), limits::FAILURE_MESSAGE_BYTES_MAX);
        assert_eq!(fault.failure.metadata[0].value, "AB0501");
    }
}
