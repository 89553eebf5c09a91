//! The texts of journal mismatches. Values and the paths within them appear only through [`with_values`].

use abide_model::error::JOURNAL_MISMATCH;
use abide_model::protocol::{Failure, RawMessage};

use super::describe;
use crate::json::{Difference, Sets};
use crate::redact::with_values;

const REMEDY: &str = "To let this invocation finish, deploy the previous code again. To release the change, put it inside \
                      `if cx.changed(\"name\")`, or raise `version` and keep the previous handlers in \
                      `#[handlers(version = …)]`. If the code has not changed, move its side effects, time and randomness \
                      into `cx.run`, `cx.now` and `cx.random`.";

/// Maximum characters of a value or a path in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// Describes a command that differs from journal entry `index` in more than its value.
pub(super) fn other_command(index: u32, recorded: &RawMessage, issued: &RawMessage) -> Failure {
    let code = describe(issued);
    let detail = if describe(recorded) == code { " with other arguments" } else { "" };
    instead(index, recorded, &format!("the code did {code}{detail}"))
}

pub(in crate::attempt) fn ended_early(index: u32, recorded: &RawMessage) -> Failure {
    instead(index, recorded, "the code ended")
}

pub(in crate::attempt) fn waits_instead(index: u32, recorded: &RawMessage) -> Failure {
    instead(index, recorded, "the code waits for something that the journal does not have")
}

pub(in crate::attempt) fn creates_instead(index: u32, recorded: &RawMessage) -> Failure {
    instead(index, recorded, "the code wrote the first entry of a collection")
}

pub(in crate::attempt) fn reads_lost_entries(index: u32, recorded: &RawMessage) -> Failure {
    let code = "the code first did a new read of a collection, and the entries of that moment are not available";
    instead(index, recorded, code)
}

/// Describes a state field that the code sets to another value than journal entry `index`. `None` is a cleared field.
pub(super) fn changed_field(
    index: u32,
    field: &str,
    recorded: Option<&[u8]>,
    issued: Option<&[u8]>,
    sets: &Sets,
) -> Failure {
    let recorded = recorded.map(String::from_utf8_lossy);
    let issued = issued.map(String::from_utf8_lossy);
    let recorded = recorded.as_deref();
    let issued = issued.as_deref();
    let nested = recorded.zip(issued).and_then(|(recorded, issued)| Difference::exact(recorded, issued, sets));
    let difference = nested.unwrap_or_else(|| Difference::whole(recorded, issued));
    let place = shortened(&format!("{field}{}", difference.path));
    let failure = mismatch(index, &format!("field {} differs from the journal", shortened(field)));
    with_values(failure, format!("field {place} {}", both_values(&difference)))
}

/// Describes a changed value. `subject` names the whole value, for example "the result".
pub(super) fn changed_value(index: u32, subject: &str, difference: &Difference) -> Failure {
    with_values(mismatch(index, &format!("{subject} differs from the journal")), located(subject, difference))
}

/// Describes a changed entry of `collection`. `key` is its JSON.
pub(super) fn changed_entry(index: u32, collection: &str, key: &str, difference: &Difference) -> Failure {
    let failure = mismatch(index, &format!("a written entry of {collection} differs from the journal"));
    with_values(failure, located(&format!("the written entry {} of {collection}", shortened(key)), difference))
}

fn located(subject: &str, difference: &Difference) -> String {
    let values = both_values(difference);
    match difference.path.trim_start_matches('.') {
        "" => format!("{subject} {values}"),
        path => format!("in {subject}, {} {values}", shortened(path)),
    }
}

fn both_values(difference: &Difference) -> String {
    let show = |value: Option<&str>| value.filter(|text| !text.is_empty()).map_or("absent".to_owned(), shortened);
    let recorded = show(difference.recorded.as_deref());
    let issued = show(difference.issued.as_deref());
    format!("is {recorded} in the journal, but {issued} in this code")
}

pub(crate) fn other_type(what: &str, reason: &str) -> Failure {
    let reason = crate::redact::without_value(reason);
    failure(format!(
        "journal mismatch: the recorded result of {what} does not fit its type: {reason}. A new field needs \
         `#[serde(default)]`, and a renamed one `#[serde(alias)]`. {REMEDY}"
    ))
}

pub(in crate::attempt) fn unreadable(index: u32, reason: &str) -> Failure {
    failure(format!("journal entry {index} cannot be read: {reason}"))
}

fn instead(index: u32, recorded: &RawMessage, code: &str) -> Failure {
    mismatch(index, &format!("the journal says {}, but {code}", describe(recorded)))
}

pub(super) fn mismatch(index: u32, finding: &str) -> Failure {
    failure(format!("journal mismatch at entry {index}: {finding}. {REMEDY}"))
}

fn failure(text: String) -> Failure {
    Failure::new(u32::from(JOURNAL_MISMATCH.0), text)
}

/// Quotes the beginning of `text`.
fn shortened(text: &str) -> String {
    let mut shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    format!("`{shown}`")
}
