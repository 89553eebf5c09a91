//! Reads both keyspaces of the state store as one ordered map.

use std::ops::ControlFlow;

use bytes::Bytes;
use fjall::{Guard, Keyspace, Readable as _, Slice, Snapshot};

use crate::compression::plain_row;
use crate::long_keys::{self, KeyGroup, row_range};
use crate::results;

type Visitor<'a> = &'a mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanOrder {
    Ascending,
    Descending,
}

/// The keys in `from..to`, and the order in which a scan visits them.
#[derive(Clone, Copy)]
pub(super) struct ScanRange<'a> {
    pub(super) from: &'a [u8],
    pub(super) to: &'a [u8],
    pub(super) order: ScanOrder,
}

impl<'a> ScanRange<'a> {
    /// Returns the part that the scan visits first and the rest. They meet at `key`, or at the nearest bound.
    fn split_at(self, key: &'a [u8]) -> (Self, Self) {
        let key = key.max(self.from).min(self.to);
        let lower = Self { to: key, ..self };
        let upper = Self { from: key, ..self };
        match self.order {
            ScanOrder::Ascending => (lower, upper),
            ScanOrder::Descending => (upper, lower),
        }
    }

    /// Returns the other end of the table of results in which the scan begins.
    fn end_of_first_results(self) -> Option<[u8; 3]> {
        match self.order {
            ScanOrder::Ascending => {
                let (_, end) = results::bounds_beside(self.from)?;
                results::is_result(self.from).then_some(end)
            }
            ScanOrder::Descending => {
                let (start, end) = results::bounds_beside(self.to)?;
                (start.as_slice() < self.to && self.to <= end.as_slice()).then_some(start)
            }
        }
    }

    fn may_have_results(self) -> bool {
        results::may_lie_in(self.from, self.to)
    }
}

pub(super) struct StoredRows<'a> {
    pub(super) main: &'a Keyspace,
    pub(super) results: Option<&'a Keyspace>,
    /// `None` reads the newest rows.
    pub(super) snapshot: Option<&'a Snapshot>,
}

impl StoredRows<'_> {
    pub(super) fn get(&self, key: &[u8]) -> fjall::Result<Option<Bytes>> {
        match long_keys::split(key) {
            Some((head, tail)) => Ok(self.group(head)?.get(tail)),
            None => self.row(key)?.map(plain_row).transpose(),
        }
    }

    pub(super) fn group(&self, head: &[u8]) -> fjall::Result<KeyGroup> {
        match self.row(head)? {
            Some(row) => Ok(KeyGroup::decode(plain_row(row)?)?),
            None => Ok(KeyGroup::default()),
        }
    }

    fn row(&self, key: &[u8]) -> fjall::Result<Option<Slice>> {
        let keyspace = if results::is_result(key) { self.results } else { Some(self.main) };
        match (keyspace, self.snapshot) {
            (None, _) => Ok(None),
            (Some(keyspace), Some(snapshot)) => snapshot.get(keyspace, key),
            (Some(keyspace), None) => keyspace.get(key),
        }
    }

    /// Visits the keys of `range`. It seeks in a keyspace only once it has reached keys that this keyspace may have,
    /// because each seek can pass many tombstones.
    pub(super) fn scan(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<()> {
        let Some(results) = self.results.filter(|_| range.may_have_results()) else {
            return self.scan_keyspace(self.main, range, visit).map(drop);
        };
        let Some(end) = range.end_of_first_results() else { return self.scan_both(results, range, visit) };

        let (first, rest) = range.split_at(&end);
        if self.scan_keyspace(results, first, visit)?.is_break() {
            return Ok(());
        }
        self.scan_both(results, rest, visit)
    }

    /// Follows the main keyspace, and visits the results in each gap between its rows.
    fn scan_both(&self, results: &Keyspace, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<()> {
        let mut previous: Option<Slice> = None;
        let mut rows = self.rows(self.main, range);
        loop {
            let next = rows.next().map(Guard::into_inner).transpose()?;
            let rest = previous.as_ref().map_or(range, |key| range.split_at(key).1);
            let gap = next.as_ref().map_or(rest, |(key, _)| rest.split_at(key).0);
            if gap.may_have_results() && self.scan_keyspace(results, gap, visit)?.is_break() {
                return Ok(());
            }

            let Some((key, value)) = next else { return Ok(()) };
            if visit_row(&key, value, range, visit)?.is_break() {
                return Ok(());
            }
            previous = Some(key);
        }
    }

    fn scan_keyspace(
        &self,
        keyspace: &Keyspace,
        range: ScanRange<'_>,
        visit: Visitor<'_>,
    ) -> fjall::Result<ControlFlow<()>> {
        for row in self.rows(keyspace, range) {
            let (key, value) = row.into_inner()?;
            if visit_row(&key, value, range, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the fjall rows that hold the keys of `range`, in its order.
    fn rows(&self, keyspace: &Keyspace, range: ScanRange<'_>) -> impl Iterator<Item = Guard> + use<> {
        let ScanRange { from, to, order } = range;
        let mut rows = (from < to).then(|| match self.snapshot {
            Some(snapshot) => snapshot.range::<&[u8], _>(keyspace, row_range(from, to)),
            None => keyspace.range::<&[u8], _>(row_range(from, to)),
        });
        std::iter::from_fn(move || match order {
            ScanOrder::Ascending => rows.as_mut()?.next(),
            ScanOrder::Descending => rows.as_mut()?.next_back(),
        })
    }
}

/// Visits the keys of `range` that one fjall row holds.
fn visit_row(key: &[u8], value: Slice, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<ControlFlow<()>> {
    if key == results::STAMP_KEY {
        return Ok(ControlFlow::Continue(()));
    }
    let value = plain_row(value)?;
    if long_keys::split(key).is_none() {
        return Ok(visit(key, &value));
    }

    let mut members = KeyGroup::decode(value)?.select(key, range.from, range.to);
    if range.order == ScanOrder::Descending {
        members.reverse();
    }
    Ok(members.iter().try_for_each(|(key, value)| visit(key, value)))
}
