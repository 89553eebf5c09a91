//! Removes the texts that a program never meant for its users from a failure.
//!
//! A panic or a client library may quote passwords, URLs and state. Flows pass such failures on as a `Terminal`, which
//! has no metadata, and they may add words around it. Only the text therefore shows where a cause begins, so the
//! prefixes here never change.

use std::borrow::Cow;

use crate::command::{Outcome, OutcomeKind};
use crate::error::STATE_MISMATCH;
use crate::protocol::{Failure, VALUES_METADATA};

/// Precedes the message of a panic.
pub const PANIC_PREFIX: &str = "handler panicked: ";
/// Precedes the error of a deployment that has used up its attempts.
pub const LAST_ATTEMPT_PREFIX: &str = "the last attempt failed: ";
/// Precedes the error that a deployment's code has raised in an attempt.
pub const REPORTED_PREFIX: &str = "the deployment reported: ";
/// These two enclose the name of a step, and precede its error.
const STEP_OPENING: &str = "step `";
const STEP_CLOSING: &str = "`: ";
/// Replaces a cause.
const NOTICE: &str = "only operators can read the cause";

/// Returns the message for a retryable `error` of the step `name`.
#[must_use]
pub fn step_message(name: &str, error: &str) -> String {
    format!("{STEP_OPENING}{name}{STEP_CLOSING}{error}")
}

/// Returns the error that a deployment has reported, or all of any other `message`.
#[must_use]
pub fn unmarked(message: &str) -> &str {
    message.strip_prefix(REPORTED_PREFIX).unwrap_or(message)
}

/// Returns `text` with a notice in place of its first cause and of all that follows.
#[must_use]
pub fn conceal(text: &str) -> Cow<'_, str> {
    let end_of = |from: usize, prefix: &str| text[from..].find(prefix).map(|start| from + start + prefix.len());
    let step = end_of(0, STEP_OPENING).and_then(|name| end_of(name, STEP_CLOSING));
    let starts = [end_of(0, PANIC_PREFIX), end_of(0, LAST_ATTEMPT_PREFIX), end_of(0, REPORTED_PREFIX), step];
    let Some(start) = starts.into_iter().flatten().min() else { return Cow::Borrowed(text) };

    let (kept, cause) = text.split_at(start);
    // A collection panics with this code, which tells the caller that an operator must repair the object.
    let code = format!("{STATE_MISMATCH}: ");
    let code = if cause.starts_with(&code) { code.as_str() } else { "" };
    Cow::Owned(format!("{kept}{code}{NOTICE}"))
}

/// Like [`conceal`], for a value of a failure's metadata. The JSON of a handler's own error may hold a copy of the text.
#[must_use]
pub fn conceal_in_metadata(value: &str) -> String {
    let is_json = value.starts_with(['{', '[', '"']);
    if is_json { conceal_strings(value) } else { conceal(value).into_owned() }
}

/// Conceals the cause in each string of `json`. It parses nothing else, so numbers and members stay exactly as they are.
fn conceal_strings(json: &str) -> String {
    let mut concealed = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(quote) = rest.find('"') {
        let (before, string) = rest.split_at(quote + 1);
        let (content, after) = string.split_at(string_len(string));
        concealed.push_str(before);
        concealed.push_str(&conceal(content));

        let Some(after) = after.strip_prefix('"') else { return concealed };
        concealed.push('"');
        rest = after;
    }
    concealed + rest
}

/// Returns the number of bytes before the quote that closes a JSON string, or all if none does.
fn string_len(string: &str) -> usize {
    let mut is_escaped = false;
    for (offset, byte) in string.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            return offset;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    string.len()
}

impl Failure {
    /// Prepares the failure for a caller below the role `operate`. Its codes and the type of its error stay.
    pub fn conceal_cause(&mut self) {
        if let Cow::Owned(message) = conceal(&self.message) {
            self.message = message;
        }
        self.metadata.retain(|entry| entry.key != VALUES_METADATA);
        for entry in &mut self.metadata {
            entry.value = conceal_in_metadata(&entry.value);
        }
    }
}

impl Outcome {
    /// Like [`Failure::conceal_cause`]. A success stays as it is.
    pub fn conceal_cause(&mut self) {
        if let Some(OutcomeKind::Failure(failure)) = &mut self.kind {
            failure.conceal_cause();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::protocol::Metadata;

    #[test]
    fn text_with_a_cause_keeps_only_the_words_before_it() {
        for (text, kept) in [
            ("handler panicked: secret", "handler panicked: "),
            ("part 1 (Account/pay): handler panicked: secret", "part 1 (Account/pay): handler panicked: "),
            ("no route (step `a`: secret), try again", "no route (step `a`: "),
            ("step `a`: secret, handler panicked: x", "step `a`: "),
            ("handler panicked: secret, step `a`: x", "handler panicked: "),
            ("handler panicked: AB0502: secret", "handler panicked: AB0502: "),
            ("the last attempt failed: secret", "the last attempt failed: "),
            ("the deployment reported: secret", "the deployment reported: "),
        ] {
            let concealed = conceal(text);
            assert_eq!(concealed, format!("{kept}{NOTICE}"));
            assert_eq!(conceal(&concealed), concealed);
        }
    }

    #[test]
    fn own_error_without_a_cause_stays_as_it_is() {
        let json = r#"{"Overdrawn":{"by":340282366920938463463374607431768211455,"a":"step `x","b":"`: \"y\\"}}"#;
        let metadata = vec![Metadata { key: "abide-error".into(), value: json.into() }];
        let own = Failure { code: 422, message: "field `a`: the next step `b` is overdrawn".into(), metadata };
        let mut concealed = own.clone();
        concealed.conceal_cause();
        assert_eq!(concealed, own);
    }

    proptest! {
        #[test]
        fn json_with_any_step_and_error_stays_valid(name in r#"[a"\\`: \né]{0,6}"#, error in r#"[a"\\`: \né]{0,6}"#) {
            let message = step_message(&name, &format!("{error}secret{error}"));
            let value = json!({ "Failed": [message, 7] }).to_string();
            let metadata = vec![
                Metadata { key: "abide-error".into(), value },
                Metadata { key: VALUES_METADATA.into(), value: "secret".into() },
            ];
            let mut failure = Failure { code: 500, message, metadata };
            failure.conceal_cause();

            prop_assert!(failure.message.ends_with(NOTICE) && !failure.message.contains("secret"));
            prop_assert_eq!(failure.metadata.len(), 1);
            let parsed: Value = serde_json::from_str(&failure.metadata[0].value).unwrap();
            prop_assert_eq!(parsed, json!({ "Failed": [failure.message, 7] }));
        }
    }
}
