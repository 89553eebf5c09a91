//! Lets watches with different headers share an evaluation, unless their handler reads one of those headers.
//!
//! A shared evaluation has the headers of one subscriber, and lists the names on which all its subscribers agree. If
//! the handler reads another header, the result is replaced by a report of that read. The subscribers then regroup by
//! that header too.

use crate::command::{Outcome, OutcomeKind};
use crate::protocol::{Failure, Header, Metadata};

/// Marks a shared evaluation. Each such header has the name of a compared header, or is empty.
const HEADER: &str = "x-abide-compared";
/// The key in the metadata of a report.
const REPORT_METADATA: &str = "abide.uncompared";
/// Stands for all headers in a report.
const ALL: &str = "*";
/// Maximum number of names to compare. A handler that reads more depends on all headers.
const NAMES_MAX: usize = 8;

/// Returns whether only the platform sets this header. Such headers name the caller, so they are always compared.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    name.starts_with("x-abide-") || name.starts_with("x-restate-")
}

/// A handler's access to its headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderRead {
    /// The name is in lower case.
    Named(String),
    All,
}

impl HeaderRead {
    /// Returns whether the read has the same result for all subscribers of an evaluation with `headers`.
    #[must_use]
    pub fn is_compared(&self, headers: &[Header]) -> bool {
        let mut marks = headers.iter().filter(|header| header.key == HEADER).peekable();
        let is_unshared = marks.peek().is_none();
        match self {
            Self::Named(name) => is_unshared || is_reserved(name) || marks.any(|mark| mark.value == *name),
            Self::All => is_unshared,
        }
    }

    /// Returns the failure that replaces the handler's result.
    #[must_use]
    pub fn report(&self) -> Failure {
        let name = match self {
            Self::Named(name) => name.as_str(),
            Self::All => ALL,
        };
        let metadata = vec![Metadata { key: REPORT_METADATA.to_owned(), value: name.to_owned() }];
        Failure { code: 409, message: "the watched handler read a header that it may not share".to_owned(), metadata }
    }

    /// Returns the read that `outcome` reports, if it is a report.
    #[must_use]
    pub fn of_report(outcome: &Outcome) -> Option<Self> {
        let Some(OutcomeKind::Failure(failure)) = &outcome.kind else { return None };
        let name = failure.fact(REPORT_METADATA)?;
        Some(if name == ALL { Self::All } else { Self::Named(name.to_owned()) })
    }
}

/// The headers on which the subscribers of an evaluation agree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ComparedHeaders {
    /// The reserved headers and these.
    Named(Vec<String>),
    All,
}

impl ComparedHeaders {
    /// Adds the headers of `read`. Returns `false` if they were already compared.
    pub fn widen(&mut self, read: HeaderRead) -> bool {
        let Self::Named(names) = self else { return false };
        match read {
            HeaderRead::Named(name) if names.contains(&name) => return false,
            HeaderRead::Named(name) if names.len() < NAMES_MAX => names.push(name),
            HeaderRead::Named(_) | HeaderRead::All => *self = Self::All,
        }
        true
    }

    /// Returns the headers for an evaluation, given those of a subscriber.
    #[must_use]
    pub fn mark(&self, headers: &[Header]) -> Vec<Header> {
        let mut marked: Vec<Header> = headers.iter().filter(|header| header.key != HEADER).cloned().collect();
        if let Self::Named(names) = self {
            let values = std::iter::once(String::new()).chain(names.iter().cloned());
            marked.extend(values.map(|value| Header { key: HEADER.to_owned(), value }));
        }
        marked
    }

    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        match self {
            Self::Named(names) => is_reserved(name) || names.iter().any(|known| known.eq_ignore_ascii_case(name)),
            Self::All => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> HeaderRead {
        HeaderRead::Named(name.to_owned())
    }

    #[test]
    fn header_read_after_its_report_is_compared() {
        let mut compared = ComparedHeaders::Named(Vec::new());
        assert!(named("x-abide-caller").is_compared(&compared.mark(&[])));
        for read in [named("accept-language"), HeaderRead::All] {
            assert!(!read.is_compared(&compared.mark(&[])));
            assert!(compared.widen(HeaderRead::of_report(&Outcome::failure(read.report())).unwrap()));
            assert!(read.is_compared(&compared.mark(&[])));
            assert!(!compared.widen(read));
        }
    }

    #[test]
    fn compared_headers_beyond_the_limit_become_all() {
        let mut compared = ComparedHeaders::Named(Vec::new());
        for number in 0..=NAMES_MAX {
            assert!(!compared.contains("other"));
            assert!(compared.widen(named(&format!("h{number}"))));
        }
        assert_eq!(compared, ComparedHeaders::All);
    }
}
