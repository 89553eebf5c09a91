//! Filters that select invocations, such as `status=paused,backing-off service=Account key=alice older=1h`.
//!
//! Conditions are separated by spaces, and all must match. A value with spaces is quoted (`key="a b"`) and may contain the escapes
//! `\"` and `\\`.

use std::time::Duration;

use abide_api::input::duration;
use abide_api::{Column, Invocation, Status};
use abide_model::id::{InvocationId, Millis};

/// Built-in condition names. Any other name refers to a [`Column`].
const NAMES: [&str; 5] = ["status", "id", "error", "older", "newer"];

/// Conditions that must all match. An absent condition matches every invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The accepted statuses. An empty list accepts all.
    pub statuses: Vec<Status>,
    /// Required values of columns.
    facts: Vec<(&'static Column, String)>,
    /// Prefix of the printed id.
    id: Option<String>,
    /// Substring of the last failure.
    error: Option<String>,
    /// Minimum time since acceptance.
    older: Option<Duration>,
    /// Maximum time since acceptance.
    newer: Option<Duration>,
}

/// A syntax error in a filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("filter, at character {at}, `{word}`: {reason}")]
pub struct FilterError {
    /// Position of the word in the text, in characters from 1.
    pub at: usize,
    /// The invalid word, truncated.
    pub word: String,
    /// Describes the error and how to correct it.
    pub reason: String,
}

impl Filter {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Parses a filter. Empty input matches every invocation.
    ///
    /// # Errors
    /// [`FilterError`] pointing at the first invalid word.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let mut filter = Self::default();
        let mut rest = text;
        loop {
            rest = rest.trim_start();
            if rest.is_empty() {
                return Ok(filter);
            }
            let offset = text.len() - rest.len();
            let (word, value) = next_word(rest).map_err(|reason| fault(text, offset, rest, reason))?;
            filter.add(word, value).map_err(|reason| fault(text, offset, word, reason))?;
            rest = &rest[word.len()..];
        }
    }

    fn add(&mut self, word: &str, value: String) -> Result<(), String> {
        let name = word.split('=').next().unwrap_or(word);
        if value.is_empty() {
            return Err(format!("the value is missing; write `{name}=…`"));
        }
        match name {
            "status" => {
                if !self.statuses.is_empty() {
                    return Err(twice(name));
                }
                for part in value.split(',') {
                    let known = Status::ALL.into_iter().find(|known| known.word() == part);
                    let all = || Status::ALL.map(Status::word).join(", ");
                    self.statuses.push(known.ok_or_else(|| format!("`{part}` is not a status; there are {}", all()))?);
                }
                Ok(())
            }
            "id" if !value.starts_with("inv_1") => Err("ids begin with `inv_1`".to_owned()),
            "id" => put(&mut self.id, name, value),
            "error" => put(&mut self.error, name, value),
            "older" => put(&mut self.older, name, duration(&value)?),
            "newer" => put(&mut self.newer, name, duration(&value)?),
            _ => self.add_fact(name, value),
        }
    }

    fn add_fact(&mut self, name: &str, value: String) -> Result<(), String> {
        let column = Column::find(name)
            .filter(|column| column.filters)
            .ok_or_else(|| format!("`{name}` is not something to filter by; there are {}", names()))?;
        if self.value(name).is_some() {
            return Err(twice(name));
        }
        if !column.words.is_empty() && !column.words.contains(&value.as_str()) {
            return Err(format!("`{name}` is one of {}", column.words.join(", ")));
        }
        self.facts.push((column, value));
        Ok(())
    }

    /// Returns the value that the filter requires in the column `name`.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.facts.iter().find(|(column, _)| column.name == name).map(|(_, value)| value.as_str())
    }

    /// Restricts the filter to the invocations that an order applies to: completed ones, or all others. A filter that already names
    /// statuses is unchanged.
    #[must_use]
    pub fn ordered(mut self, completed: bool) -> Self {
        if self.statuses.is_empty() {
            self.statuses.extend(Status::ALL.into_iter().filter(|status| (*status == Status::Completed) == completed));
        }
        self
    }

    /// Returns the only invocation that can match.
    pub(super) fn only(&self) -> Option<InvocationId> {
        self.id.as_ref().and_then(|id| id.parse().ok())
    }

    /// Returns whether an invocation matches at time `now`.
    pub(super) fn matches(&self, invocation: &Invocation, now: Millis) -> bool {
        let age = Duration::from_millis(now.0.saturating_sub(invocation.created_at.0.0));
        (self.statuses.is_empty() || self.statuses.contains(&invocation.status))
            && self.facts.iter().all(|(column, wanted)| column.of(invocation).is_some_and(|fact| fact.is(wanted)))
            && self.error.as_ref().is_none_or(|part| {
                let last = invocation.last_failure.as_ref().map(|failure| failure.message.as_str());
                invocation.completion_failure.as_deref().or(last).is_some_and(|message| message.contains(part))
            })
            && self.older.is_none_or(|older| age > older)
            && self.newer.is_none_or(|newer| age < newer)
            && self.id.as_ref().is_none_or(|id| invocation.id.starts_with(id))
    }
}

fn put<T>(field: &mut Option<T>, name: &str, value: T) -> Result<(), String> {
    if field.replace(value).is_some() { Err(twice(name)) } else { Ok(()) }
}

fn names() -> String {
    let columns = Column::ALL.iter().filter(|column| column.filters).map(|column| column.name);
    NAMES.into_iter().chain(columns).collect::<Vec<_>>().join(", ")
}

fn twice(name: &str) -> String {
    format!("`{name}` appears twice")
}

fn fault(text: &str, offset: usize, word: &str, reason: String) -> FilterError {
    let word = word.chars().take(64).collect();
    FilterError { at: text[..offset].chars().count() + 1, word, reason }
}

/// Returns the word at the start of `text`, and its unquoted value.
fn next_word(text: &str) -> Result<(&str, String), String> {
    let end = text.find(char::is_whitespace).unwrap_or(text.len());
    let Some(equals) = text[..end].find('=') else {
        return Err(format!("expected `name=value`; names are {}", names()));
    };
    let Some(quoted) = text[equals + 1..].strip_prefix('"') else {
        return Ok((&text[..end], text[equals + 1..end].to_owned()));
    };
    let mut value = String::new();
    let mut characters = quoted.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => {
                let word = &text[..equals + 2 + at + 1];
                let rest = &text[word.len()..];
                if rest.starts_with(|next: char| !next.is_whitespace()) {
                    return Err("expected a space after the closing quote".to_owned());
                }
                return Ok((word, value));
            }
            '\\' => match characters.next() {
                Some((_, escaped @ ('"' | '\\'))) => value.push(escaped),
                _ => return Err("a backslash in quotes is followed by `\"` or `\\`".to_owned()),
            },
            character => value.push(character),
        }
    }
    Err("the closing quote is missing".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn filters_are_read() {
        let filter =
            Filter::parse("status=paused,backing-off service=Account  key=\"a \\\"b\\\\\" older=1h newer=\"1d 2h\"");
        let filter = filter.unwrap();
        assert_eq!(filter.statuses, [Status::Paused, Status::BackingOff]);
        assert_eq!((filter.value("service"), filter.value("key")), (Some("Account"), Some("a \"b\\")));
        let hours = |hours: u64| Some(Duration::from_secs(hours * 3_600));
        assert_eq!((filter.older, filter.newer), (hours(1), hours(26)));
        let rest = "id=inv_1a idempotency-key=a=b result=failure error=\"no route\" attempts=3";
        let filter = Filter::parse(rest).unwrap();
        assert_eq!((filter.id.as_deref(), filter.error.as_deref()), (Some("inv_1a"), Some("no route")));
        assert_eq!((filter.value("idempotency-key"), filter.value("result")), (Some("a=b"), Some("failure")));
        assert!(!filter.is_empty());
        assert!(Filter::parse("  ").unwrap().is_empty());
    }

    #[test]
    fn faults_point_at_the_word() {
        for (text, at, word, reason) in [
            ("status=paused colour=red", 15, "colour=red", "`colour` is not something to filter by"),
            ("status=paused,tired", 1, "status=paused,tired", "`tired` is not a status"),
            ("  paused", 3, "paused", "expected `name=value`"),
            ("é=1 older=soon", 1, "é=1", "not something"),
            ("key=é older=soon", 7, "older=soon", "`soon` is not a duration"),
            ("key= service=x", 1, "key=", "the value is missing"),
            ("key=a key=b", 7, "key=b", "twice"),
            ("status=paused status=running", 15, "status=running", "twice"),
            ("key=\"a", 1, "key=\"a", "closing quote"),
            ("key=\"a\"b", 1, "key=\"a\"b", "expected a space"),
            ("key=\"\\n\"", 1, "key=\"\\n\"", "backslash"),
            ("id=sched_1", 1, "id=sched_1", "inv_1"),
            ("result=maybe", 1, "result=maybe", "success"),
            ("accepted=now", 1, "accepted=now", "not something to filter by"),
        ] {
            let error = Filter::parse(text).unwrap_err();
            assert_eq!((error.at, error.word.as_str()), (at, word), "{text}");
            assert!(error.reason.contains(reason), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "[ =a-z\"\\\\,é]{0,40}") {
            let _ = Filter::parse(&text);
        }

        #[test]
        fn any_key_can_be_written(key in ".{1,20}") {
            let quoted = key.replace('\\', "\\\\").replace('"', "\\\"");
            let filter = Filter::parse(&format!("key=\"{quoted}\"")).unwrap();
            prop_assert_eq!(filter.value("key"), Some(&*key));
        }
    }

    #[test]
    fn age_with_an_ambiguous_unit_is_refused() {
        assert!(Filter::parse("newer=5M").unwrap_err().reason.contains("minutes or months"));
        assert_eq!(Filter::parse("older=PT5M").unwrap().older, Some(Duration::from_secs(300)));
    }
}
