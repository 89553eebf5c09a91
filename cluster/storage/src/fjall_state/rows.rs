//! Reads both keyspaces of the state store as one ordered map.

use std::ops::ControlFlow;

use bytes::Bytes;
use fjall::{AbstractTree as _, SeqNo, Slice};
use lsm_tree::{AnyTree, Guard as _, IterGuardImpl};

use crate::compression::plain_row;
use crate::long_keys::{self, KeyGroup, row_range};
use crate::results;
use crate::snapshots::{PinnedTrees, Trees};

type Visitor<'a> = &'a mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanOrder {
    Ascending,
    Descending,
}

/// The keys in `from..to`, and the way in which a scan visits them.
#[derive(Clone, Copy)]
pub(super) struct ScanRange<'a> {
    pub(super) from: &'a [u8],
    pub(super) to: &'a [u8],
    pub(super) order: ScanOrder,
    /// Without this, the scan reads no blob and decompresses no row. Its visitor must ignore the values.
    pub(super) loads_values: bool,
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

#[derive(Clone, Copy)]
enum Space {
    Main,
    Results,
}

pub(super) enum StoredRows<'a> {
    Newest(Trees<&'a AnyTree>),
    Pinned(&'a PinnedTrees),
}

impl StoredRows<'_> {
    /// Calls `read` with a tree and the moment to read it at. Returns `None` if the keyspace does not exist.
    #[inline]
    fn read<T>(&self, space: Space, read: impl FnOnce(&AnyTree, SeqNo) -> T) -> Option<T> {
        let read_from = |trees: Trees<&AnyTree>, seqno| match space {
            Space::Main => Some(read(trees.main, seqno)),
            Space::Results => trees.results.map(|results| read(results, seqno)),
        };
        match self {
            Self::Newest(trees) => read_from(*trees, SeqNo::MAX),
            Self::Pinned(pinned) => pinned.read(read_from),
        }
    }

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
        let space = if results::is_result(key) { Space::Results } else { Space::Main };
        Ok(self.read(space, |tree, seqno| tree.get(key, seqno)).unwrap_or(Ok(None))?)
    }

    /// Visits the keys of `range`. It seeks in a keyspace only once it has reached keys that this keyspace may have,
    /// because each seek can pass many tombstones.
    pub(super) fn scan(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<()> {
        if !range.may_have_results() {
            return self.scan_keyspace(Space::Main, range, visit).map(drop);
        }
        let Some(end) = range.end_of_first_results() else { return self.scan_both(range, visit) };

        let (first, rest) = range.split_at(&end);
        if self.scan_keyspace(Space::Results, first, visit)?.is_break() {
            return Ok(());
        }
        self.scan_both(rest, visit)
    }

    /// Follows the main keyspace, and visits the results in each gap between its rows.
    fn scan_both(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<()> {
        let mut previous: Option<Slice> = None;
        let mut rows = self.rows(Space::Main, range);
        loop {
            let next = rows.next().map(|row| load(row, range)).transpose()?;
            let rest = previous.as_ref().map_or(range, |key| range.split_at(key).1);
            let gap = next.as_ref().map_or(rest, |(key, _)| rest.split_at(key).0);
            if gap.may_have_results() && self.scan_keyspace(Space::Results, gap, visit)?.is_break() {
                return Ok(());
            }

            let Some((key, value)) = next else { return Ok(()) };
            if visit_row(&key, value, range, visit)?.is_break() {
                return Ok(());
            }
            previous = Some(key);
        }
    }

    fn scan_keyspace(&self, space: Space, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<ControlFlow<()>> {
        for row in self.rows(space, range) {
            let (key, value) = load(row, range)?;
            if visit_row(&key, value, range, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the fjall rows that hold the keys of `range`, in its order.
    ///
    /// The tree's iterator keeps its own version. That of a keyspace would also keep all later ones.
    fn rows(&self, space: Space, range: ScanRange<'_>) -> impl Iterator<Item = IterGuardImpl> + use<> {
        let ScanRange { from, to, order, .. } = range;
        let seek = |tree: &AnyTree, seqno| tree.range::<&[u8], _>(row_range(from, to), seqno, None);
        let mut rows = if from < to { self.read(space, seek) } else { None };
        std::iter::from_fn(move || match order {
            ScanOrder::Ascending => rows.as_mut()?.next(),
            ScanOrder::Descending => rows.as_mut()?.next_back(),
        })
    }
}

/// Returns the key and the stored value of a row. The value is empty if the scan does not need it.
fn load(row: IterGuardImpl, range: ScanRange<'_>) -> fjall::Result<(Slice, Slice)> {
    // The value of a group holds its keys.
    let (key, value) = row.into_inner_if(|key| range.loads_values || long_keys::split(key).is_some())?;
    Ok((key, value.unwrap_or_default()))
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
