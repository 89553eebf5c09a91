//! The causes of failed attempts.

use abide_model::command::{Next, Target};
use abide_model::concealment::{LAST_ATTEMPT_PREFIX, PANIC_PREFIX, unmarked};
use abide_model::error::{HANDLER_PANIC, NO_CODE, STATE_MISMATCH};
use abide_model::limits;
use abide_model::protocol::{Failure, Metadata, PLACE_METADATA};
use abide_sdk::host::needs_other_code;
use abide_sdk::service::StateError;

use crate::guard::CaughtPanic;
use crate::metrics::{FailureKind, ShardMetrics};
use crate::port::Refusal;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AttemptFault {
    pub(crate) kind: FailureKind,
    pub(crate) failure: Failure,
    /// The source location of a panic. It is not part of `failure`, because callers must not see it.
    pub(crate) place: Option<String>,
}

impl AttemptFault {
    pub(crate) fn panic(panic: CaughtPanic) -> Self {
        let failure = coded(HANDLER_PANIC, format!("{PANIC_PREFIX}{}", panic.message));
        Self { kind: FailureKind::Panic, failure, place: panic.place }
    }

    /// Adds the place of a panic to the failure, unless `next` hands that failure to the caller.
    pub(crate) fn located(mut self, next: Next) -> Self {
        if let Some(value) = self.place.take().filter(|_| !matches!(next, Next::Fail(_))) {
            self.failure.metadata.push(Metadata { key: PLACE_METADATA.to_owned(), value });
        }
        self
    }

    /// Marks the error with which a deployment has used up its attempts. Like a panic, it was not meant for callers.
    pub(crate) fn of_last_attempt(mut self) -> Self {
        self.failure.message = truncated(format!("{LAST_ATTEMPT_PREFIX}{}", unmarked(&self.failure.message)));
        self
    }

    /// Like [`Self::located`], for a turn. The failure of a part ends its transaction, whatever `next` is.
    pub(crate) fn located_in_turn(self, next: Next, target: &Target) -> Self {
        if target.part.is_some() { self } else { self.located(next) }
    }

    pub(crate) fn state(error: &StateError) -> Self {
        if needs_other_code(error) {
            let StateError { object, reason, .. } = error;
            let text = format!(
                "{NO_CODE}: this `{object}` waits for other code: {reason}; finish the deploy, or undo the rollback"
            );
            return Self::missing(Failure::coded(503, NO_CODE, truncated(text)));
        }
        Self {
            kind: FailureKind::Mismatch,
            failure: coded(STATE_MISMATCH, format!("{STATE_MISMATCH}: {error}")),
            place: None,
        }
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
        Self {
            kind: FailureKind::NoCode,
            failure: Failure::coded(u32::from(NO_CODE.0), NO_CODE, truncated(text)),
            place: None,
        }
    }

    /// Creates the fault for a handler that this build does not bind, or whose kind changed since the invocation was
    /// accepted.
    pub(crate) fn missing(failure: Failure) -> Self {
        Self { kind: FailureKind::NoCode, failure, place: None }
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
        Self { kind: FailureKind::Mismatch, failure: kept(failure), place: None }
    }

    pub(crate) fn error(failure: Failure) -> Self {
        Self { kind: FailureKind::Error, failure: kept(failure), place: None }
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
    fn place_of_a_panic_is_stored_only_if_no_caller_receives_the_failure() {
        let place = |next, target: &Target| {
            let fault = AttemptFault::panic(CaughtPanic { message: "boom".into(), place: Some("app.rs:7:9".into()) });
            fault.located_in_turn(next, target).failure.fact(PLACE_METADATA).map(str::to_owned)
        };
        let single = Target::default();
        let part = Target { part: Some(Box::default()), ..Target::default() };
        assert_eq!(place(Next::RetryAfter(1), &single).unwrap(), "app.rs:7:9");
        assert_eq!(place(Next::Pause(true), &single).unwrap(), "app.rs:7:9");
        assert_eq!(place(Next::Fail(true), &single), None);
        assert_eq!(place(Next::RetryAfter(1), &part), None);
    }

    #[test]
    fn long_panics_are_cut_between_characters() {
        let fault =
            AttemptFault::panic(CaughtPanic { message: "ä".repeat(limits::FAILURE_MESSAGE_BYTES_MAX), place: None });
        assert!(fault.failure.message.len() <= limits::FAILURE_MESSAGE_BYTES_MAX);
        let long = Failure::new(500, "x".repeat(limits::FAILURE_MESSAGE_BYTES_MAX + 1));
        assert_eq!(AttemptFault::error(long).failure.message.len(), limits::FAILURE_MESSAGE_BYTES_MAX);
        assert_eq!(fault.failure.metadata[0].value, "AB0501");
    }
}
