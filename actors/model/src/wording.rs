//! The parts of messages that code must recognize, because the failure has no code for the case.
//!
//! Logs and tables hold these texts, and all builds must write the same rows, so the texts never change. A new case
//! gets a code instead ([`Failure::has_code`]).

use crate::protocol::Failure;

/// The whole message of a killed invocation.
pub const KILLED_MESSAGE: &str = "killed";
/// The whole message for an unknown invocation, as in Restate.
pub const NOT_FOUND_MESSAGE: &str = "not found";
/// Precedes the cycle of a deadlock.
pub const DEADLOCK_INTRODUCTION: &str = "the call would wait for itself: ";
/// Marks the refusal of an edit whose object has changed.
pub const EXPECTED_VERSION: &str = "expected version";

/// Returns whether the SDK could not decode the argument of a handler, or of a transaction's part.
#[must_use]
pub fn is_unreadable_argument(failure: &Failure) -> bool {
    failure.code == 400 && ["argument of `", "` takes no argument"].iter().any(|text| failure.message.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authorization::WITHHELD_MESSAGE;
    use crate::index::claim::taken_field;
    use crate::transaction::position_in;

    /// The machine stores these texts, so a replica with other words would diverge.
    #[test]
    fn stored_texts_in_every_build_are_equal() {
        assert_eq!([KILLED_MESSAGE, NOT_FOUND_MESSAGE, EXPECTED_VERSION], ["killed", "not found", "expected version"]);
        assert_eq!(DEADLOCK_INTRODUCTION, "the call would wait for itself: ");
    }

    /// `CallError` and `Terminal` carry no metadata, so clients of every release read these facts from the message.
    #[test]
    fn messages_of_released_nodes_keep_their_meaning() {
        assert_eq!(taken_field("the field `email` is unique, and another object has this value"), Some("email"));
        assert_eq!(position_in("part 1 (Account/withdraw): too little"), Some(1));
        let withheld = "the invocation ran and does not run again, but its result is withheld: it belongs \
                                    to another caller or to deleted state, or this caller has lost access";
        assert_eq!(WITHHELD_MESSAGE, withheld);
    }

    /// Dead letters keep these texts, and the tests of the SDK pin their source.
    #[test]
    fn unreadable_argument_in_a_dead_letter_differs_from_own_errors() {
        let is_unreadable = |text| is_unreadable_argument(&Failure::new(400, text));
        assert!(is_unreadable("argument of `pay`: invalid type"));
        assert!(is_unreadable("`close` takes no argument: send an empty body"));
        assert!(!is_unreadable("invalid argument"));
    }
}
