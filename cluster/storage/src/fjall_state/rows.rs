//! Reads both keyspaces of the state store as one ordered map.

use std::ops::ControlFlow;

use abide_model::table::{Completions, Table as _};
use bytes::Bytes;
use fjall::{AbstractTree as _, SeqNo, Slice};
use lsm_tree::{AnyTree, Guard as _, IterGuardImpl};

use crate::compression::plain_row;
use crate::long_keys::{self, KeyGroup, row_range};
use crate::results::{self, TablePrefix};
use crate::snapshots::{PinnedTrees, Trees};

/// Rows of the second keyspace in one step of a scan of the index.
const MERGED_ROWS_MAX: usize = 128;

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

    /// Returns the bounds of the table with `tag` beside `key`, in the order in which the scan reaches them.
    fn bounds_beside(self, key: &[u8], tag: u8) -> Option<(TablePrefix, TablePrefix)> {
        let (start, end) = results::bounds_beside(key, tag)?;
        match self.order {
            ScanOrder::Ascending => Some((start, end)),
            ScanOrder::Descending => Some((end, start)),
        }
    }

    /// Returns the other end of the table with `tag`, if the scan begins in it.
    fn end_of_first_table(self, tag: u8) -> Option<TablePrefix> {
        match self.order {
            ScanOrder::Ascending => {
                let (start, end) = results::bounds_beside(self.from, tag)?;
                self.from.starts_with(&start).then_some(end)
            }
            ScanOrder::Descending => {
                let (start, end) = results::bounds_beside(self.to, tag)?;
                (start.as_slice() < self.to && self.to <= end.as_slice()).then_some(start)
            }
        }
    }

    fn may_have_results(self) -> bool {
        results::may_lie_in(self.from, self.to)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Space {
    Main,
    Results,
}

pub(super) enum RowSource<'a> {
    Newest(Trees<&'a AnyTree>),
    Pinned(&'a PinnedTrees),
}

pub(super) struct StoredRows<'a> {
    pub(super) source: RowSource<'a>,
    /// Whether the main keyspace may have rows of the [index](crate::results).
    pub(super) main_has_index: bool,
}

impl StoredRows<'_> {
    /// Calls `read` with a tree and the moment to read it at. Returns `None` if the keyspace does not exist.
    #[inline]
    fn read<T>(&self, space: Space, read: impl FnOnce(&AnyTree, SeqNo) -> T) -> Option<T> {
        let read_from = |trees: Trees<&AnyTree>, seqno| match space {
            Space::Main => Some(read(trees.main, seqno)),
            Space::Results => trees.results.map(|results| read(results, seqno)),
        };
        match self.source {
            RowSource::Newest(trees) => read_from(trees, SeqNo::MAX),
            RowSource::Pinned(pinned) => pinned.read(read_from),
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
        if results::is_result(key) {
            return self.row_in(Space::Results, key);
        }
        if results::is_in_index(key)
            && let Some(row) = self.row_in(Space::Results, key)?
        {
            return Ok(Some(row));
        }
        self.row_in(Space::Main, key)
    }

    fn row_in(&self, space: Space, key: &[u8]) -> fjall::Result<Option<Slice>> {
        if space == Space::Main && !self.main_has_index && results::is_in_index(key) {
            return Ok(None);
        }
        Ok(self.read(space, |tree, seqno| tree.get(key, seqno)).unwrap_or(Ok(None))?)
    }

    /// Returns the keyspace to which a write of `key` belongs. New rows of the index go to `index_space`.
    pub(super) fn space_for(&self, key: &[u8], index_space: Space) -> fjall::Result<Space> {
        if !results::is_in_index(key) {
            return Ok(if results::is_result(key) { Space::Results } else { Space::Main });
        }
        let other = match index_space {
            Space::Main => Space::Results,
            Space::Results => Space::Main,
        };
        Ok(if self.row_in(other, key)?.is_some() { other } else { index_space })
    }

    /// Visits the keys of `range`. It seeks in a keyspace only once it has reached keys that this keyspace may have,
    /// because each seek can pass many tombstones.
    pub(super) fn scan(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<()> {
        if !range.may_have_results() {
            return self.scan_keyspace(Space::Main, range, visit).map(drop);
        }
        let end = results::TAGS.into_iter().find_map(|tag| range.end_of_first_table(tag));
        let Some(end) = end else { return self.scan_both(range, visit) };

        let (first, rest) = range.split_at(&end);
        let flow = if self.main_has_index && results::is_in_index(first.from) {
            self.scan_index(first, visit)?
        } else {
            self.scan_keyspace(Space::Results, first, visit)?
        };
        if flow.is_break() {
            return Ok(());
        }
        self.scan_both(rest, visit)
    }

    /// Follows the main keyspace, and visits the second one in each gap between its rows.
    fn scan_both(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<()> {
        let mut previous: Option<Slice> = None;
        let mut rows = self.rows(Space::Main, range);
        loop {
            let rest = previous.as_ref().map_or(range, |key| range.split_at(key).1);
            let Some(row) = rows.next() else { return self.scan_gap(rest, visit).map(drop) };
            let (key, value) = load(row, range)?;

            // The index has a gap after each row, so a seek in each would take too long.
            if results::is_in_index(&key)
                && let Some((near, far)) = range.bounds_beside(&key, Completions::TAG)
            {
                let (gap, from_index) = rest.split_at(&near);
                let (index, after_index) = from_index.split_at(&far);
                if self.scan_gap(gap, visit)?.is_break() || self.scan_index(index, visit)?.is_break() {
                    return Ok(());
                }
                rows = self.rows(Space::Main, after_index);
                previous = Some(far.as_slice().into());
                continue;
            }

            let (gap, _) = rest.split_at(&key);
            if self.scan_gap(gap, visit)?.is_break() || visit_row(&key, value, range, visit)?.is_break() {
                return Ok(());
            }
            previous = Some(key);
        }
    }

    /// Visits keys among which the main keyspace has no row.
    fn scan_gap(&self, gap: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<ControlFlow<()>> {
        if !gap.may_have_results() {
            return Ok(ControlFlow::Continue(()));
        }
        self.scan_keyspace(Space::Results, gap, visit)
    }

    /// Visits a part of the index in both keyspaces.
    ///
    /// Once the older rows have expired, the main keyspace has only their tombstones. The scan advances in steps, so
    /// that it passes only those near the rows that it visits.
    fn scan_index(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<ControlFlow<()>> {
        let mut previous: Option<Slice> = None;
        loop {
            let rest = previous.as_ref().map_or(range, |key| range.split_at(key).1);
            let Some(row) = self.rows(Space::Results, rest).nth(MERGED_ROWS_MAX) else {
                return self.merge(rest, visit);
            };

            let end = row.key()?;
            if self.merge(rest.split_at(&end).0, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            previous = Some(end);
        }
    }

    /// Visits the rows of both keyspaces in one order.
    fn merge(&self, range: ScanRange<'_>, visit: Visitor<'_>) -> fjall::Result<ControlFlow<()>> {
        let loaded = |space| self.rows(space, range).map(move |row| load(row, range)).peekable();
        let mut main = loaded(Space::Main);
        let mut second = loaded(Space::Results);
        loop {
            let is_main_next = match (main.peek(), second.peek()) {
                (Some(Ok((ours, _))), Some(Ok((theirs, _)))) => {
                    (ours < theirs) == (range.order == ScanOrder::Ascending)
                }
                (Some(Err(_)), _) | (_, None) => true,
                (None, _) | (_, Some(Err(_))) => false,
            };
            let next = if is_main_next { main.next() } else { second.next() };

            let Some((key, value)) = next.transpose()? else { return Ok(ControlFlow::Continue(())) };
            if visit_row(&key, value, range, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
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
