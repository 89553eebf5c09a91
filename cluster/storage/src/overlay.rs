//! Recent writes of one partition, in memory above the shared state store.
//!
//! Each write to fjall costs microseconds, but most rows live for milliseconds or are overwritten often. Writes
//! therefore collect in an ordered map. A checkpoint freezes the map and writes it as one atomic batch on another
//! thread. Rows inserted and deleted between two checkpoints never reach the disk, not even as tombstones.
//!
//! Reads check the rows of recent invocations, the active map, the map sealed by an export, the frozen map and the
//! store, in this order. The owner bounds memory: it stops accepting commands when [`Overlay::bytes`] is too high.
//!
//! At twice its share of the overlay's budget, a driver takes no new work. At three times, it drops appends.

mod entries;
mod export;
mod gaps;
mod generation;
mod indexes;
mod layer;
mod recent;
mod scan;
mod tables;
mod written;

use std::mem;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_model::table::{Entries, Prepared, Table as _};
use abide_model::view::{RawView, ReadError, RowKey, View as _, Write, WriteOp};
use bytes::Bytes;

use crate::{StateStore, StateWrite, StorageError};
use export::WritesSince;
pub use export::{Export, ExportId, ExportedRows, paged_rows};
use gaps::GapTracker;
pub use generation::{SWEEP_ROWS, Sweep, drop_rows, generations, load_rows};
use generation::{join, prefix};
pub use indexes::IndexSnapshot;
pub use layer::SLOT_OVERHEAD_BYTES;
use layer::{LAYERS, Layer, MergedLayers, Visit};
use recent::RecentInvocations;
pub use tables::TableSnapshot;
pub use written::WrittenKeys;

/// Write-back overlay of one partition.
///
/// Reads see all applied writes, even while a checkpoint is in flight.
pub struct Overlay {
    prefix: [u8; 2],
    recent: RecentInvocations,
    active: Layer,
    /// Writes up to the last export, waiting for their checkpoint.
    sealed: Option<Arc<Layer>>,
    /// The layer that the running checkpoint writes.
    frozen: Option<Arc<Layer>>,
    base: Arc<dyn StateStore>,
    entry_gaps: GapTracker,
    index_gaps: GapTracker,
    /// Whether a scan found no prepared turn, and none was written since.
    has_no_prepared_turns: AtomicBool,
    /// The keys that have left the active map since the last export. `None` before the first one.
    since_export: Option<WritesSince>,
}

impl Overlay {
    /// An empty overlay of `partition` (lower than [`crate::PARTITIONS_MAX`]) above its first generation in `base`.
    pub fn new(partition: u32, base: Arc<dyn StateStore>) -> Self {
        Self::open(partition, 0, base)
    }

    /// Like [`Overlay::new`], for any generation below [`crate::GENERATIONS`].
    pub fn open(partition: u32, generation: u8, base: Arc<dyn StateStore>) -> Self {
        Self::with_prefix(prefix(partition, generation), base)
    }

    fn with_prefix(prefix: [u8; 2], base: Arc<dyn StateStore>) -> Self {
        Self {
            prefix,
            recent: RecentInvocations::default(),
            active: Layer::default(),
            sealed: None,
            frozen: None,
            base,
            entry_gaps: GapTracker::default(),
            index_gaps: GapTracker::default(),
            has_no_prepared_turns: AtomicBool::new(false),
            since_export: None,
        }
    }

    /// Drops all buffered writes and switches to another generation.
    pub fn reopen(&mut self, partition: u32, generation: u8) {
        *self = Self::open(partition, generation, Arc::clone(&self.base));
    }

    /// Returns a view of the rows that checkpoints have written. It also sees later checkpoints.
    ///
    /// Take no [`Overlay::entries`] or [`Overlay::indexes`] from it while checkpoints follow. It learns nothing of their
    /// rows, so it could skip them.
    #[must_use]
    pub fn stored(&self) -> Self {
        Self::with_prefix(self.prefix, Arc::clone(&self.base))
    }

    #[must_use]
    pub fn base(&self) -> &Arc<dyn StateStore> {
        &self.base
    }

    /// Returns an immutable view of the current rows for another thread. Seals the writes so far
    /// ([`Overlay::is_sealed`]).
    ///
    /// Returns `None` if new writes follow a sealed layer. Retry once that layer's checkpoint has begun.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    pub fn export(&mut self) -> Result<Option<Export>, StorageError> {
        self.recent.move_into(&mut self.active);
        if !self.active.slots.is_empty() {
            if self.sealed.is_some() {
                return Ok(None);
            }
            self.sealed = Some(self.take_active());
        }
        // The frozen layer shadows the store, so it does not matter whether it is already written.
        let layers = [self.sealed.clone(), self.frozen.clone(), None];
        let base = self.base.snapshot()?;
        let id = ExportId::new();
        let next = WritesSince { export: id.clone(), keys: WrittenKeys::default() };
        let since_previous = self.since_export.replace(next);
        Ok(Some(Export { prefix: self.prefix, layers, base, id, since_previous }))
    }

    /// Empties the active map. Each write passes here before an export or the store has it.
    fn take_active(&mut self) -> Arc<Layer> {
        if let Some(since_export) = &mut self.since_export {
            for key in self.active.slots.keys() {
                since_export.keys.insert(key);
            }
        }
        Arc::new(mem::take(&mut self.active))
    }

    /// Applies the writes of a command, in order.
    ///
    /// An [`WriteOp::Insert`] of a key without a slot in the active map makes a *fresh* slot: deleting it again before
    /// the next checkpoint removes the slot without a tombstone. A slot that exists keeps its freshness.
    pub fn apply(&mut self, writes: impl IntoIterator<Item = Write>) {
        if self.recent.is_full() {
            self.recent.move_into(&mut self.active);
        }
        for mut write in writes {
            if self.recent.absorb(&mut write) {
                continue;
            }
            if write.key.first() == Some(&Prepared::TAG) {
                *self.has_no_prepared_turns.get_mut() = false;
            }
            if indexes::is_index_key(&write.key) {
                if write.op != WriteOp::Delete {
                    self.index_gaps.note_write(&write.key);
                }
                self.active.share_index_write(&write);
            } else if write.key.first() == Some(&Entries::TAG) && write.op != WriteOp::Delete {
                self.entry_gaps.note_write(&write.key);
            }
            self.active.apply(write);
        }
    }

    /// Memory in use by all maps, in bytes, estimated: keys, values and [`SLOT_OVERHEAD_BYTES`] each.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.recent.bytes() + self.layers().into_iter().flatten().map(|layer| layer.bytes).sum::<usize>()
    }

    /// As [`Overlay::bytes`], of the writes since the last [`Overlay::freeze`] or [`Overlay::export`].
    #[must_use]
    pub fn active_bytes(&self) -> usize {
        self.recent.bytes() + self.active.bytes
    }

    /// Returns whether a read of `key` needs no access to the store.
    #[must_use]
    pub fn is_buffered(&self, key: &RowKey) -> bool {
        self.recent.get(key).is_some() || self.layers().into_iter().flatten().any(|layer| layer.slots.contains_key(key))
    }

    /// Returns whether any turn is prepared.
    ///
    /// The overlay caches `false`, because every linear index query calls this method. Any write to [`Prepared`] clears
    /// the cache. Never call this method on [`Overlay::stored`], because that view receives no writes.
    ///
    /// # Errors
    /// [`ReadError`] when the store has failed.
    pub fn has_prepared_turns(&self) -> Result<bool, ReadError> {
        if self.has_no_prepared_turns.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let is_found = self.has_rows::<Prepared>()?;
        self.has_no_prepared_turns.store(!is_found, Ordering::Relaxed);
        Ok(is_found)
    }

    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    /// Returns whether the next checkpoint covers only the writes up to the last [`Overlay::export`]. It should start
    /// promptly.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.sealed.is_some()
    }

    /// Starts a checkpoint: the writes so far, or those that are sealed, to be written to the base store as one batch.
    /// `None` while another one is in flight or if there is nothing to write.
    pub fn freeze(&mut self) -> Option<Checkpoint> {
        if self.frozen.is_some() {
            return None;
        }
        self.recent.move_into(&mut self.active);
        let layer = match self.sealed.take() {
            Some(sealed) => sealed,
            None if self.active.slots.is_empty() => return None,
            None => self.take_active(),
        };
        self.frozen = Some(Arc::clone(&layer));
        Some(Checkpoint { prefix: self.prefix, layer })
    }

    /// Ends the checkpoint: its batch is in the base store (not necessarily synced), so reads no longer need the frozen
    /// map. Does nothing if none is in flight.
    pub fn checkpointed(&mut self) {
        self.frozen = None;
    }

    /// Returns the layers above the base, newest first.
    fn layers(&self) -> [Option<&Layer>; LAYERS] {
        [Some(&self.active), self.sealed.as_deref(), self.frozen.as_deref()]
    }

    /// Visits the rows of the layers and those from `scan_base` in one order. The keys of `scan_base` have the prefix.
    fn scan_merged(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut Visit<'_>,
        scan_base: impl FnOnce(&[u8], &[u8], &mut Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<(), ReadError> {
        if from >= to {
            return Ok(());
        }
        let mut recent = Layer::default();
        self.recent.copy_into(&mut recent, from, to);
        let [active, sealed, frozen] = self.layers();
        let mut upper = MergedLayers::of([Some(&recent), active, sealed, frozen], from, Bound::Excluded(to));
        let mut flow = ControlFlow::Continue(());
        let scanned = scan_base(&join(self.prefix, from), &join(self.prefix, to), &mut |full, value| {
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

impl RawView for Overlay {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if let Some(value) = self.recent.get(key) {
            return Ok(Some(value.clone()));
        }
        let known = RowKey::from(key);
        if let Some(slot) = self.layers().into_iter().flatten().find_map(|layer| layer.slots.get(&known)) {
            return Ok(slot.value.clone());
        }
        with_prefix(self.prefix, key, |full| self.base.get(full)).map_err(read_error)
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.scan_merged(from, to, visit, |from, to, visit| self.base.scan(from, to, visit))
    }

    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let unread = Bytes::new();
        self.scan_merged(from, to, &mut |key, _| visit(key), |from, to, visit| {
            self.base.scan_keys(from, to, &mut |key| visit(key, &unread))
        })
    }
}

/// The frozen writes of one checkpoint. Cheap to send to another thread.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    prefix: [u8; 2],
    layer: Arc<Layer>,
}

impl Checkpoint {
    /// The batch for the base store, in key order. Copies the keys, shares the values.
    #[must_use]
    pub fn writes(&self) -> Vec<StateWrite> {
        let slots = self.layer.slots.iter();
        slots.map(|(key, slot)| (join(self.prefix, key).into(), slot.value.clone())).collect()
    }

    #[must_use]
    pub fn rows(&self) -> usize {
        self.layer.slots.len()
    }

    /// Memory held, as [`Overlay::bytes`] counts it.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.layer.bytes
    }
}

/// Calls `read` with the full key, built on the stack when it is short, as nearly all are.
fn with_prefix<T>(prefix: [u8; 2], key: &[u8], read: impl FnOnce(&[u8]) -> T) -> T {
    let mut stack = [0_u8; 128];
    let len = prefix.len() + key.len();
    if len > stack.len() {
        return read(&join(prefix, key));
    }
    stack[..prefix.len()].copy_from_slice(&prefix);
    stack[prefix.len()..len].copy_from_slice(key);
    read(&stack[..len])
}

fn read_error(error: StorageError) -> ReadError {
    ReadError(error.to_string())
}

#[cfg(test)]
mod tests;
