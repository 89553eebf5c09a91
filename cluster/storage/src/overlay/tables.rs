//! Snapshots of selected tables, for long scans on another thread.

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
    prefix: [u8; 2],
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
