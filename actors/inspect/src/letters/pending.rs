//! Selects the dead letters of a bulk operation.
//!
//! A redriven message may fail again while the operation runs. Its new letter has a higher number than all earlier ones
//! of its partition, so the operation notes each partition's next number at its start and stops there.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use abide_model::id::PartitionId;
use abide_model::table::{LetterBounds, Letters, Table};
use abide_model::view::{RawView, ReadError, View};

use super::{Letter, scan};
use crate::BadCursor;

/// Consecutive letters of one service in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterRange {
    pub partition: PartitionId,
    pub numbers: Range<u64>,
}

impl LetterRange {
    /// Returns the range of all letters that `service` has now, or `None` if it has none.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn current(view: &dyn RawView, partition: PartitionId, service: &str) -> Result<Option<Self>, ReadError> {
        let bounds = view.get::<LetterBounds>(&service.to_owned())?.unwrap_or_default();
        Ok((bounds.count > 0).then_some(Self { partition, numbers: 0..bounds.next }))
    }

    /// Returns up to `limit` letters of the range, and the part of the range that is still unread.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn read(
        self,
        view: &dyn RawView,
        service: &str,
        handler: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<Letter>, Option<Self>), ReadError> {
        let Self { partition, numbers } = self;
        let from = Letters::encode_key(&(service.to_owned(), numbers.start));
        let to = Letters::encode_key(&(service.to_owned(), numbers.end));
        let (letters, last) = scan(view, partition, &from, &to, handler, limit)?;

        let rest = last.map(|(_, seq)| Self { partition, numbers: seq + 1..numbers.end });
        Ok((letters, rest.filter(|rest| !rest.numbers.is_empty())))
    }
}

/// The cursor of a bulk operation: the ranges that it has yet to handle. Its text looks like `p0.17.40-p3.0.12`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingLetters(pub VecDeque<LetterRange>);

impl fmt::Display for PendingLetters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, LetterRange { partition, numbers }) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "-" };
            write!(f, "{separator}{partition}.{}.{}", numbers.start, numbers.end)?;
        }
        Ok(())
    }
}

impl FromStr for PendingLetters {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Self, BadCursor> {
        let parse = |range: &str| {
            let (partition, numbers) = range.split_once('.')?;
            let (start, end) = numbers.split_once('.')?;
            Some(LetterRange { partition: partition.parse().ok()?, numbers: start.parse().ok()?..end.parse().ok()? })
        };
        let ranges: Option<VecDeque<_>> = text.split('-').map(parse).collect();
        ranges.map(Self).ok_or_else(|| BadCursor::of(text))
    }
}
