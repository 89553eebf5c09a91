//! Writes the rows of one parent to their owners, in one pass over its snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_model::index::{self, IndexDefinition, IndexId};
use abide_model::table::{
    self, Empty, Expiries, Expiry, ExpiryKey, FeedChanges, IndexDefinitions, IndexRows, Listings, RowOwner, Table,
};
use abide_model::view::{ReadError, RowKey};
use abide_storage::{SLOT_OVERHEAD_BYTES, StateStore, load_rows};
use bytes::Bytes;

use super::counts::{self, GroupCounter};
use super::{BATCH_BYTES_SOFT_MAX, PartitionSplit, SCRATCH_GENERATION};
use crate::{RestoreError, error};

pub(crate) struct RowDivider<S> {
    store: Arc<S>,
    split: PartitionSplit,
    parent: PartitionId,
    /// A snapshot has the definitions before the index rows.
    indexes: BTreeMap<IndexId, IndexDefinition>,
    counters: BTreeMap<PartitionId, GroupCounter>,
    children_rows: BTreeMap<PartitionId, Vec<(Bytes, Bytes)>>,
    parent_rows: Vec<(Bytes, Bytes)>,
    unwritten_bytes: usize,
}

impl<S: StateStore> RowDivider<S> {
    pub(crate) fn new(store: Arc<S>, split: PartitionSplit, parent: PartitionId) -> Self {
        Self {
            store,
            split,
            parent,
            indexes: BTreeMap::new(),
            counters: BTreeMap::new(),
            children_rows: BTreeMap::new(),
            parent_rows: Vec::new(),
            unwritten_bytes: 0,
        }
    }

    /// Writes the next part of the snapshot. The parts must arrive in the order of their keys.
    pub(crate) fn write(&mut self, part: impl Iterator<Item = (Bytes, Bytes)>) -> Result<(), RestoreError> {
        for (key, value) in part {
            self.route(key, value).map_err(error::rows(self.parent))?;
            // The copies for all children can be far larger than the part.
            if self.unwritten_bytes >= BATCH_BYTES_SOFT_MAX {
                self.flush()?;
            }
        }
        self.flush()
    }

    /// Completes the children's counts after the last part.
    pub(crate) fn finish(mut self) -> Result<(), RestoreError> {
        for (child, counter) in std::mem::take(&mut self.counters) {
            self.children_rows.entry(child).or_default().push(counter.into_row());
        }
        self.flush()?;
        self.split.children(self.parent).try_for_each(|child| counts::recount_letters(&self.store, child))
    }

    fn route(&mut self, key: Bytes, value: Bytes) -> Result<(), ReadError> {
        match RowOwner::of_row(&key, &value)? {
            RowOwner::Hash(hash) => {
                let child = self.split.child_with(self.parent, hash)?;
                match key[0] {
                    Listings::TAG => self.count(child, table::count_key(&key)),
                    FeedChanges::TAG => self.add_mark_expiry(child, &key, &value)?,
                    _ => {}
                }
                self.add(child, key, value);
            }
            RowOwner::IndexedObject => self.add_index_row(key, value)?,
            RowOwner::AllChildren => self.add_to_all(key, value)?,
            RowOwner::FirstChild => self.add(self.split.first_child(self.parent), key, value),
            RowOwner::Parent => self.parent_rows.push((key, value)),
            RowOwner::Derived | RowOwner::Discarded => {}
            RowOwner::Meta => return Err(ReadError(format!("the table {:02x} belongs to the meta group", key[0]))),
        }
        Ok(())
    }

    fn add_to_all(&mut self, key: Bytes, value: Bytes) -> Result<(), ReadError> {
        if key[0] == IndexDefinitions::TAG {
            let definition = IndexDefinitions::decode_value(&value)?.definition;
            self.indexes.insert(IndexDefinitions::decode_key(&key)?, definition);
        }
        let copy = counts::without_totals(key[0], &value)?;
        for child in self.split.children(self.parent).skip(1) {
            self.add(child, key.clone(), copy.clone());
        }
        self.add(self.split.first_child(self.parent), key, value);
        Ok(())
    }

    fn add_index_row(&mut self, key: Bytes, value: Bytes) -> Result<(), ReadError> {
        let (id, _) = IndexRows::decode_key(&key)?;
        let mismatch = || ReadError(format!("a row of the index {:x} matches no definition", id.0));
        let definition = self.indexes.get(&id).ok_or_else(mismatch)?;
        let hash = index::key::object_hash(&key, definition).ok_or_else(mismatch)?;
        let child = self.split.child_with(self.parent, hash)?;
        if definition.is_counted {
            self.count(child, index::key::count_key(&key));
        }
        self.add(child, key, value);
        Ok(())
    }

    fn add_mark_expiry(&mut self, child: PartitionId, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        let expires_at = FeedChanges::decode_value(value)?.expires_at;
        if expires_at != 0 {
            let (service, number) = FeedChanges::decode_key(key)?;
            let expiry = ExpiryKey { due: Millis(expires_at), what: Expiry::FeedMark { service, number } };
            self.add(child, Bytes::copy_from_slice(&Expiries::encode_key(&expiry)), Expiries::encode_value(&Empty {}));
        }
        Ok(())
    }

    fn count(&mut self, child: PartitionId, group: RowKey) {
        let counter = self.counters.entry(child).or_insert_with(|| GroupCounter::new(group.clone()));
        if let Some((key, value)) = counter.add(group) {
            self.add(child, key, value);
        }
    }

    fn add(&mut self, child: PartitionId, key: Bytes, value: Bytes) {
        self.unwritten_bytes += key.len() + value.len() + SLOT_OVERHEAD_BYTES;
        self.children_rows.entry(child).or_default().push((key, value));
    }

    fn flush(&mut self) -> Result<(), RestoreError> {
        self.unwritten_bytes = 0;
        for (child, rows) in std::mem::take(&mut self.children_rows) {
            load_rows(&*self.store, child.0, 0, rows)?;
        }
        if !self.parent_rows.is_empty() {
            load_rows(&*self.store, self.parent.0, SCRATCH_GENERATION, self.parent_rows.drain(..))?;
        }
        Ok(())
    }
}
