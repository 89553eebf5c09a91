//! Priority classes, which order the invocations that wait for a key.

use crate::protocol::Header;

/// Class of an exclusive invocation in the mailbox of its object. The numbers are persisted.
///
/// Queued invocations run class by class ([`Priority::ORDER`]), and in order of acceptance within a class. The key
/// holder is never preempted. A class waits until all higher classes are empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Priority {
    Normal = 0,
    /// Runs before the other classes.
    High = 1,
    /// Runs after the other classes.
    Low = 2,
}

/// The error for a text that names no priority.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is no priority: write `high`, `normal` or `low`")]
pub struct UnknownPriority(String);

impl Priority {
    /// The request header that sets an invocation's priority. The handler receives it too.
    pub const HEADER: &'static str = "x-abide-priority";
    /// The classes, highest first.
    pub const ORDER: [Self; 3] = [Self::High, Self::Normal, Self::Low];

    /// Returns the index in [`Priority::ORDER`].
    #[must_use]
    pub fn rank(self) -> usize {
        match self {
            Self::High => 0,
            Self::Normal => 1,
            Self::Low => 2,
        }
    }

    /// Returns the name used in headers, options, the API and logs.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::High => "high",
            Self::Normal => "normal",
            Self::Low => "low",
        }
    }

    /// Returns the priority in a request's headers, or `None` if the header is absent. If it repeats, the last value
    /// wins.
    ///
    /// # Errors
    /// [`UnknownPriority`] if the value is not the name of a priority.
    pub fn of_headers(headers: &[Header]) -> Result<Option<Self>, UnknownPriority> {
        let header = headers.iter().rev().find(|header| header.key == Self::HEADER);
        header.map(|header| header.value.parse()).transpose()
    }
}

impl std::str::FromStr for Priority {
    type Err = UnknownPriority;

    fn from_str(word: &str) -> Result<Self, UnknownPriority> {
        let known = Self::ORDER.into_iter().find(|priority| priority.word() == word);
        known.ok_or_else(|| UnknownPriority(word.chars().take(64).collect()))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::command::{Form, Target};

    /// Numbers and words of priorities are persisted.
    #[test]
    fn priority_encoding_is_stable() {
        let of = |number| Priority::try_from(number).expect("three priorities");
        assert_eq!([of(0), of(1), of(2)], [Priority::Normal, Priority::High, Priority::Low]);
        let target = Target { priority: Priority::Low as i32, ..Target::default() };
        assert_eq!(target.encode_to_vec(), [56, 2]);
        let edit = Target { form: Form::Edit as i32, ..target.clone() };
        assert_eq!((target.class(), edit.class()), (Priority::Low, Priority::Low));
        // An unknown class from a newer build queues as normal.
        assert_eq!(Target { priority: 9, ..target }.class(), Priority::Normal);

        for (rank, priority) in Priority::ORDER.into_iter().enumerate() {
            assert_eq!((priority.rank(), priority.word().parse()), (rank, Ok(priority)));
        }
        let headers = |words: &[&str]| {
            let header = |word: &&str| Header { key: "x-abide-priority".into(), value: (*word).into() };
            words.iter().map(header).collect::<Vec<_>>()
        };
        assert_eq!(Priority::of_headers(&[Header { key: "a".into(), value: "high".into() }]), Ok(None));
        assert_eq!(Priority::of_headers(&headers(&["low", "high"])), Ok(Some(Priority::High)));
        for word in ["", "High", "urgent", "1"] {
            assert_eq!(Priority::of_headers(&headers(&[word])), Err(UnknownPriority(word.into())));
        }
    }
}
