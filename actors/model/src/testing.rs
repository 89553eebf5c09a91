//! In-memory tables for the tests of all crates.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use crate::id::{InvocationId, Millis};
use crate::table::{CompletionRow, Completions, Results, Table, result};
use crate::view::{RawView, ReadError, RowKey, View, Write, WriteOp};

/// Tables in an ordered map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryView(pub BTreeMap<RowKey, Bytes>);

impl MemoryView {
    pub fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) {
        self.0.insert(T::encode_key(key), T::encode_value(value));
    }

    /// Stores a result in [`Results`], with its pointer.
    pub fn put_ordered_result(&mut self, id: InvocationId, row: &CompletionRow) {
        self.0.insert(Completions::encode_key(&id), result::pointer(Millis(row.expires_at)));
        self.put::<Results>(&(Millis(row.expires_at), id), row);
    }

    /// # Panics
    /// If the row does not decode.
    #[must_use]
    pub fn row<T: Table>(&self, key: &T::Key) -> Option<T::Value> {
        self.get::<T>(key).expect("the row decodes")
    }

    /// Returns all rows of a table in key order.
    ///
    /// # Panics
    /// If a row does not decode.
    #[must_use]
    pub fn all<T: Table>(&self) -> Vec<(T::Key, T::Value)> {
        View::all::<T>(self).expect("the rows decode")
    }

    /// Applies the writes of one command.
    ///
    /// # Panics
    /// If the keys are not strictly ascending, or an inserted key exists.
    pub fn write(&mut self, writes: Vec<Write>) {
        assert!(writes.is_sorted_by(|a, b| a.key < b.key), "keys are repeated or out of order");
        for Write { key, op } in writes {
            assert!(
                !(matches!(op, WriteOp::Insert(_)) && self.0.contains_key(&key)),
                "inserted key exists: {key:02x?}"
            );
            match op {
                WriteOp::Put(value) | WriteOp::Insert(value) => self.0.insert(key, value),
                WriteOp::Delete => self.0.remove(&key),
            };
        }
    }
}

impl RawView for MemoryView {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        assert!(from <= to, "real stores may panic on reversed bounds");
        let mut rows = self.0.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        let _ = rows.try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

/// Tables that count the rows that reads visit. Scans also count deleted rows, which a real store visits until it
/// compacts.
#[derive(Debug, Default)]
pub struct CountingView {
    pub rows: MemoryView,
    tombstones: BTreeSet<RowKey>,
    visited: Cell<usize>,
}

impl CountingView {
    #[must_use]
    pub fn new(rows: MemoryView) -> Self {
        Self { rows, ..Self::default() }
    }

    /// As [`MemoryView::write`], but deletions leave tombstones.
    pub fn write(&mut self, writes: Vec<Write>) {
        for write in &writes {
            if write.op == WriteOp::Delete {
                self.tombstones.insert(write.key.clone());
            } else {
                self.tombstones.remove(&write.key);
            }
        }
        self.rows.write(writes);
    }

    /// Returns the number of rows visited since the previous call.
    pub fn take_visited(&self) -> usize {
        self.visited.take()
    }

    fn count(&self, rows: usize) {
        self.visited.set(self.visited.get() + rows);
    }
}

impl RawView for CountingView {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.count(1);
        self.rows.get_raw(key)
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let mut end = RowKey::from(to);
        self.rows.scan_raw(from, to, &mut |key, value| {
            self.count(1);
            visit(key, value).map_break(|()| end = key.into())
        })?;
        self.count(self.tombstones.range(RowKey::from(from)..end).count());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_counts_tombstones_until_it_stops() {
        let mut view = CountingView::default();
        let op = |key| if key == 3 { WriteOp::Put(Bytes::new()) } else { WriteOp::Delete };
        view.write((1..=5_u8).map(|key| Write { key: RowKey::from(&[key][..]), op: op(key) }).collect());
        for (next, visited) in [(ControlFlow::Break(()), 3), (ControlFlow::Continue(()), 5)] {
            view.scan_raw(&[0], &[9], &mut |_, _| next).unwrap();
            assert_eq!(view.take_visited(), visited);
        }
    }
}
