//! Restores the metadata of an error that a flow passes on.
//!
//! `?` converts an error into a [`Terminal`](crate::Terminal), which has only a code and a message. Users write that
//! struct out, so it cannot gain a field.

use std::collections::VecDeque;

use abide_model::error::VALUE_TAKEN;
use abide_model::protocol::{CODE_METADATA, Failure, Metadata, PLACE_METADATA, STACK_METADATA, VALUES_METADATA};

use crate::error::{ERROR_METADATA, EXACT_ERROR_METADATA};

/// Failures that are remembered. Compensations may fail before the flow returns the first error.
const CAUSES_MAX: usize = 16;
/// Bytes of the message and metadata of a remembered failure.
const CAUSE_BYTES_MAX: usize = 4 << 10;

/// The latest failures that the flow's code has received, newest first.
#[derive(Default)]
pub(super) struct FailureCauses(VecDeque<Failure>);

impl FailureCauses {
    pub(super) fn record(&mut self, failure: &Failure) {
        let inherited = || failure.metadata.iter().filter(|entry| is_inherited(entry));
        let metadata_bytes: usize = inherited().map(|entry| entry.key.len() + entry.value.len()).sum();
        // An earlier failure with the same text must not lend its metadata to this one.
        self.0.retain(|earlier| !is_same_error(earlier, failure));
        if metadata_bytes == 0 || metadata_bytes + failure.message.len() > CAUSE_BYTES_MAX {
            return;
        }
        let metadata = inherited().cloned().collect();
        self.0.truncate(CAUSES_MAX - 1);
        self.0.push_front(Failure { code: failure.code, message: failure.message.clone(), metadata });
    }

    /// Adds the metadata of the received failure that has the code and message of the flow's `own`.
    pub(super) fn with_metadata(&self, mut own: Failure) -> Failure {
        if let Some(cause) = self.0.iter().find(|cause| is_same_error(cause, &own)) {
            own.metadata.extend_from_slice(&cause.metadata);
        }
        own
    }
}

fn is_same_error(one: &Failure, other: &Failure) -> bool {
    one.code == other.code && one.message == other.message
}

fn is_inherited(entry: &Metadata) -> bool {
    match entry.key.as_str() {
        // Callers decode the flow's own error type, and must not see the source of a private callee.
        ERROR_METADATA | EXACT_ERROR_METADATA | PLACE_METADATA | STACK_METADATA | VALUES_METADATA => false,
        // Most codes promise that nothing ran or that a retry is safe, which is untrue of the flow.
        CODE_METADATA => entry.value == VALUE_TAKEN.to_string(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(message: &str, key: &str, value: &str) -> Failure {
        Failure { metadata: vec![Metadata { key: key.into(), value: value.into() }], ..Failure::new(409, message) }
    }

    #[test]
    fn returned_error_inherits_only_metadata_that_is_true_of_the_flow() {
        let cause = || failure("refused", "reason", "card");
        let others = (0..CAUSES_MAX).map(|number| failure(&number.to_string(), "reason", "other"));
        let cases = [
            ("a failed compensation follows", vec![cause(), failure("other", "reason", "other")], Some("card")),
            ("a taken value", vec![failure("refused", CODE_METADATA, "AB0528")], Some("AB0528")),
            ("a full mailbox", vec![failure("refused", CODE_METADATA, "AB0431")], None),
            ("a stack trace", vec![failure("refused", STACK_METADATA, "main")], None),
            ("the callee's error type", vec![failure("refused", ERROR_METADATA, "1")], None),
            ("another code", vec![Failure { code: 400, ..cause() }], None),
            ("the same text follows without metadata", vec![cause(), Failure::new(409, "refused")], None),
            ("too large", vec![failure("refused", "reason", &"x".repeat(CAUSE_BYTES_MAX))], None),
            ("too old", std::iter::once(cause()).chain(others).collect(), None),
        ];
        for (name, received, expected) in cases {
            let mut causes = FailureCauses::default();
            received.iter().for_each(|failure| causes.record(failure));
            let returned = causes.with_metadata(Failure::new(409, "refused"));
            assert_eq!(returned.metadata.first().map(|entry| entry.value.as_str()), expected, "{name}");
        }
    }
}
