//! Snapshots of selected tables, for long scans on another thread.
//!
//! The driver's thread owns the [`Overlay`], so a long scan there would stall its partitions. The driver instead takes
//! a [`TableSnapshot`] and passes it to the reader. The snapshot has one part for each place that can hold a row:
//!
//! | place, newest first | the snapshot takes | because |
//! |---|---|---|
//! | the active layer and the rows of recent invocations | a copy of the selected tables | the next command changes them |
//! | the sealed and the frozen layer | a shared reference | they no longer change |
//! | the state store | the store's own snapshot | the next checkpoint changes it |
//!
//! The newest place that has a key decides its value, and a tombstone hides the key.
//!
//! # Example
//!
//! The store has the keys 1 to 3. A running checkpoint writes a new value of key 2. Since that checkpoint began,
//! commands have deleted key 3 and added key 4.
//!
//! | key | active | frozen | store | the snapshot returns |
//! |---|---|---|---|---|
//! | 1 | | | `a` | `a` |
//! | 2 | | `B` | `b` | `B` |
//! | 3 | tombstone | | `c` | nothing |
//! | 4 | `d` | | | `d` |
//!
//! A scan follows the store's keys in order. At each one, it first visits the lower keys that only the layers have. It
//! then visits the key's newest value, which is `a` for key 1, `B` for key 2 and none for key 3. Key 4 follows after
//! the store's last key. The result stays the same when the checkpoint ends or later commands change these keys.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use abide_model::table::{Completions, Results, Table as _};
use abide_model::view::{RawView, ReadError};
use bytes::Bytes;

use super::generation::join;
use super::layer::{LAYERS, Layer, MergedLayers, Visit};
use super::{Overlay, read_error, with_prefix};
use crate::StateSnapshot;

/// Some tables of a partition at one moment. Reading any other table fails.
pub struct TableSnapshot {
    /// Precedes each key of this partition in the store. The keys of the layers lack it.
    prefix: [u8; 2],
    /// The first byte of the keys of each selected table.
    tags: Vec<u8>,
    /// The layers above the base, newest first.
    layers: [Option<Arc<Layer>>; LAYERS],
    base: Box<dyn StateSnapshot>,
}

impl Overlay {
    /// Returns a snapshot of the tables with these `tags`. [`Completions`] includes [`Results`], to which it points.
    ///
    /// Unlike [`Overlay::export`], this forces no checkpoint. It copies the keys that were written since the last one.
    ///
    /// # Errors
    /// [`ReadError`] when the store has failed.
    pub fn snapshot(&self, tags: &'static [u8]) -> Result<TableSnapshot, ReadError> {
        let mut tags = tags.to_vec();
        if tags.contains(&Completions::TAG) {
            tags.push(Results::TAG);
        }

        // The keys of a table are those from `[tag]` to before `[tag + 1]`.
        let slots = tags.iter().flat_map(|tag| self.active.range(&[*tag], Bound::Excluded(&[tag + 1])));
        let mut recent = Layer::default();
        for tag in &tags {
            self.recent.copy_into(&mut recent, &[*tag], &[tag + 1]);
        }
        let mut active =
            Layer { slots: slots.map(|(key, slot)| (key.clone(), slot.clone())).collect(), ..Layer::default() };
        active.slots.extend(recent.slots);

        let layers = [Some(Arc::new(active)), self.sealed.clone(), self.frozen.clone()];
        Ok(TableSnapshot { prefix: self.prefix, tags, layers, base: self.base.snapshot().map_err(read_error)? })
    }
}

impl TableSnapshot {
    fn check(&self, key: &[u8]) -> Result<(), ReadError> {
        match key.first() {
            Some(tag) if self.tags.contains(tag) => Ok(()),
            tag => Err(ReadError(format!("table {tag:02x?} is not part of the snapshot"))),
        }
    }
}

impl RawView for TableSnapshot {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.check(key)?;
        match self.layers.iter().flatten().find_map(|layer| layer.slots.get(key)) {
            Some(slot) => Ok(slot.value.clone()),
            None => with_prefix(self.prefix, key, |full| self.base.get(full)).map_err(read_error),
        }
    }

    /// The range must lie within the selected tables, because the snapshot lacks the latest writes of the others.
    fn scan_raw(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        self.check(from)?;
        if from >= to {
            return Ok(());
        }
        let mut upper = MergedLayers::of(self.layers.each_ref().map(Option::as_deref), from, Bound::Excluded(to));
        let mut flow = ControlFlow::Continue(());
        let scanned = self.base.scan(&join(self.prefix, from), &join(self.prefix, to), &mut |full, value| {
            let key = full.get(self.prefix.len()..).unwrap_or_default();
            flow = upper.visit_below(key, visit);
            if flow.is_continue() && !upper.take_hidden(key, visit, &mut flow) {
                flow = visit(key, value);
            }
            flow
        });
        scanned.map_err(read_error)?;

        // The layers may have keys after the store's last one.
        if flow.is_continue() {
            let _ = upper.visit_rest(visit);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use abide_model::view::{Write, WriteOp};

    use super::*;
    use crate::{FjallState, FjallStateSettings, StateStore as _};

    #[test]
    fn snapshot_merges_layers_and_ignores_later_writes() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(FjallState::open(dir.path(), FjallStateSettings::default()).unwrap());
        let mut overlay = Overlay::new(3, store.clone());
        let write = |key: u8, op| Write { key: [2, key][..].into(), op };
        let put = |key, value: &'static str| write(key, WriteOp::Put(value.into()));
        overlay.apply(vec![put(1, "stored"), put(2, "stored"), put(3, "stored")]);
        store.write(overlay.freeze().unwrap().writes()).unwrap();
        overlay.checkpointed();
        overlay.apply(vec![put(2, "frozen")]);
        let checkpoint = overlay.freeze().unwrap();
        overlay.apply(vec![write(3, WriteOp::Delete), put(4, "active")]);

        let snapshot = overlay.snapshot(&[2]).unwrap();
        assert!(!overlay.is_sealed());
        store.write(checkpoint.writes()).unwrap();
        overlay.checkpointed();
        overlay.apply((1..6).map(|key| put(key, "later")));
        store.write(overlay.freeze().unwrap().writes()).unwrap();

        let mut values = Vec::new();
        let scanned = snapshot.scan_raw(&[2], &[3], &mut |_, value| {
            values.push(value.clone());
            ControlFlow::Continue(())
        });
        scanned.unwrap();
        assert_eq!(values, ["stored", "frozen", "active"]);
        assert_eq!((1..6).filter_map(|key| snapshot.get_raw(&[2, key]).unwrap()).collect::<Vec<_>>(), values);
        assert!(snapshot.get_raw(&[3, 1]).is_err());
    }
}
