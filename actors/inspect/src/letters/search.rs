//! Finds the dead letter of an invocation.
//!
//! No index leads from an invocation to its letter. But a service's letters are numbered in the order of their log
//! times, so a binary search finds those of one millisecond, and a scan then compares their ids.

use std::ops::ControlFlow;

use abide_model::id::InvocationId;
use abide_model::table::{LetterBounds, Letters, Table};
use abide_model::view::{RawView, ReadError, View};

use crate::{Budget, visit};

/// A search that proceeds in bounded steps.
#[derive(Clone, Debug)]
pub struct LetterSearch {
    service: String,
    invocation: InvocationId,
    failed_at: u64,
    /// No letter below this number is the wanted one.
    low: u64,
    /// No letter from this number on is older than the wanted one.
    high: u64,
}

impl LetterSearch {
    /// Starts the search for the letter of an invocation that failed at the log time `failed_at`.
    #[must_use]
    pub fn new(service: String, invocation: InvocationId, failed_at: u64) -> Self {
        Self { service, invocation, failed_at, low: 0, high: u64::MAX }
    }

    /// Returns the number of the letter if there is one, or the search to continue with.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn step(mut self, view: &dyn RawView) -> Result<ControlFlow<Option<u64>, Self>, ReadError> {
        let bounds = view.get::<LetterBounds>(&self.service)?.unwrap_or_default();
        if bounds.count == 0 {
            return Ok(ControlFlow::Break(None));
        }
        let service = self.service.clone();
        let key = |number| Letters::encode_key(&(service.clone(), number));
        let mut budget = Budget::default();

        self.high = self.high.min(bounds.next);
        while self.low < self.high {
            let middle = self.low.midpoint(self.high);
            let mut older = None;
            visit::<Letters>(view, &key(middle), &key(self.high), &mut budget, |(_, number), letter| {
                older = (letter.failed_at < self.failed_at).then_some(number);
                Ok(ControlFlow::Break(()))
            })?;
            match older {
                Some(number) => self.low = number + 1,
                None => self.high = middle,
            }
            if !budget.remains() {
                return Ok(ControlFlow::Continue(self));
            }
        }

        let wanted = self.invocation.to_bytes();
        let mut verdict = None;
        let last = visit::<Letters>(view, &key(self.low), &key(bounds.next), &mut budget, |(_, number), letter| {
            if letter.failed_at > self.failed_at {
                verdict = Some(None);
            } else if letter.invocation == wanted[..] {
                verdict = Some(Some(number));
            }
            self.low = number + 1;
            Ok(if verdict.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(match (verdict, last) {
            (None, Some(_)) => ControlFlow::Continue(self),
            (verdict, _) => ControlFlow::Break(verdict.flatten()),
        })
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::PartitionKey;
    use abide_model::table::{LetterBoundsRow, LetterRow};
    use abide_model::testing::MemoryView;
    use bytes::Bytes;

    use super::*;

    fn id(number: u64) -> InvocationId {
        InvocationId { partition_key: PartitionKey(1), unique: number.into() }
    }

    fn find(view: &MemoryView, number: u64, failed_at: u64) -> (Option<u64>, usize) {
        let mut search = LetterSearch::new("S".into(), id(number), failed_at);
        let mut steps = 1;
        loop {
            match search.step(view).unwrap() {
                ControlFlow::Break(found) => return (found, steps),
                ControlFlow::Continue(rest) => search = rest,
            }
            steps += 1;
        }
    }

    /// Returns a view with a letter for each pair of number and time.
    fn view_of(letters: &[(u64, u64)]) -> MemoryView {
        let mut view = MemoryView::default();
        for &(number, failed_at) in letters {
            let invocation = Bytes::copy_from_slice(&id(number).to_bytes());
            view.put::<Letters>(&("S".into(), number), &LetterRow { invocation, failed_at, ..LetterRow::default() });
        }
        let next = letters.last().map_or(0, |(number, _)| number + 1);
        let bounds = LetterBoundsRow { next, count: letters.len() as u64, ..LetterBoundsRow::default() };
        view.put::<LetterBounds>(&"S".into(), &bounds);
        view
    }

    #[test]
    fn search_finds_each_letter_among_gaps_and_equal_times() {
        let letters = [(0, 10), (3, 20), (4, 20), (9, 20), (1 << 40, 30), ((1 << 40) + 1, 40)];
        let view = view_of(&letters);
        for (number, failed_at) in letters {
            assert_eq!(find(&view, number, failed_at).0, Some(number));
            assert_eq!(find(&view, number, failed_at + 1).0, None);
            assert_eq!(find(&view, 77, failed_at).0, None);
        }
    }

    #[test]
    fn flood_of_one_millisecond_takes_several_steps() {
        let last = Budget::default().rows as u64 + 10;
        let letters: Vec<_> = (0..=last).map(|number| (number, 5)).collect();
        assert_eq!(find(&view_of(&letters), last, 5), (Some(last), 2));
    }
}
