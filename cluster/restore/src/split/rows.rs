//! Writes the rows of one parent to their owners, in one pass over its snapshot.

use std::collections::BTreeMap;
use std::path::Path;

use abide_model::id::{Millis, PartitionId};
use abide_model::index::{self, IndexDefinition, IndexId};
use abide_model::table::{
    self, Applied, AppliedRow, Empty, Expiries, Expiry, ExpiryKey, FeedChanges, IndexDefinitions, IndexRows,
    LetterBounds, Letters, Listings, RowOwner, Table,
};
use abide_model::view::{ReadError, RowKey};
use abide_storage::{StateStore, StorageError};
use bytes::Bytes;

use super::PartitionSplit;
use super::counts::{self, GroupCounter};
use super::letters;
use super::spool::RowSpool;
use crate::{RestoreError, error};

pub(crate) struct RowDivider {
    split: PartitionSplit,
    parent: PartitionId,
    /// A snapshot has the definitions before the index rows.
    indexes: BTreeMap<IndexId, IndexDefinition>,
    counters: BTreeMap<PartitionId, GroupCounter>,
    children_rows: RowSpool,
    parent_rows: RowSpool,
    pub(crate) applied: AppliedRow,
}

impl RowDivider {
    pub(crate) fn new(split: PartitionSplit, parent: PartitionId, spool_folder: &Path) -> Self {
        Self {
            split,
            parent,
            indexes: BTreeMap::new(),
            counters: BTreeMap::new(),
            children_rows: RowSpool::new(spool_folder),
            parent_rows: RowSpool::new(spool_folder),
            applied: AppliedRow::default(),
        }
    }

    /// Divides the next part of the snapshot. The parts must arrive in the order of their keys.
    pub(crate) fn divide(&mut self, part: impl Iterator<Item = (Bytes, Bytes)>) -> Result<(), RestoreError> {
        for (key, value) in part {
            self.route(&key, &value).map_err(error::rows(self.parent))?;
            // The copies for all children can be far larger than the part.
            self.children_rows.spill_if_full()?;
            self.parent_rows.spill_if_full()?;
        }
        Ok(())
    }

    /// Writes the children's rows after the last part. Returns the rows for [`PartitionSplit::complete`].
    pub(crate) fn finish(mut self, store: &dyn StateStore) -> Result<RowSpool, StorageError> {
        for (child, counter) in self.counters {
            let (key, value) = counter.into_row();
            self.children_rows.push(child, &key, &value);
        }
        self.children_rows.load(store, 0)?;
        Ok(self.parent_rows)
    }

    fn route(&mut self, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        match RowOwner::of_row(key, value)? {
            RowOwner::Hash(hash) if key[0] == Letters::TAG => {
                let child = self.split.child_with(self.parent, hash)?;
                self.children_rows.push(child, &letters::shift_key(key, self.split.letter_shift)?, value);
            }
            RowOwner::Hash(hash) => {
                let child = self.split.child_with(self.parent, hash)?;
                match key[0] {
                    Listings::TAG => self.count(child, table::count_key(key)),
                    FeedChanges::TAG => self.add_mark_expiry(child, key, value)?,
                    _ => {}
                }
                self.children_rows.push(child, key, value);
            }
            RowOwner::IndexedObject => self.add_index_row(key, value)?,
            RowOwner::AllChildren if key[0] == LetterBounds::TAG => {
                self.add_to_all(key, &letters::shift_bounds(value, self.split.letter_shift)?)?;
            }
            RowOwner::AllChildren => self.add_to_all(key, value)?,
            RowOwner::FirstChild => self.children_rows.push(self.split.first_child(self.parent), key, value),
            RowOwner::Parent => {
                if key[0] == Applied::TAG {
                    self.applied = Applied::decode_value(value)?;
                }
                self.parent_rows.push(self.parent, key, value);
            }
            RowOwner::Derived | RowOwner::Discarded => {}
            RowOwner::Meta => return Err(ReadError(format!("the table {:02x} belongs to the meta group", key[0]))),
        }
        Ok(())
    }

    fn add_to_all(&mut self, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        if key[0] == IndexDefinitions::TAG {
            let definition = IndexDefinitions::decode_value(value)?.definition;
            self.indexes.insert(IndexDefinitions::decode_key(key)?, definition);
        }
        let copy = counts::without_totals(key[0], value)?;
        for child in self.split.children(self.parent).skip(1) {
            self.children_rows.push(child, key, &copy);
        }
        self.children_rows.push(self.split.first_child(self.parent), key, value);
        Ok(())
    }

    fn add_index_row(&mut self, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        let (id, _) = IndexRows::decode_key(key)?;
        let mismatch = || ReadError(format!("a row of the index {:x} matches no definition", id.0));
        let definition = self.indexes.get(&id).ok_or_else(mismatch)?;
        let hash = index::key::object_hash(key, definition).ok_or_else(mismatch)?;
        let child = self.split.child_with(self.parent, hash)?;
        if definition.is_counted {
            self.count(child, index::key::count_key(key));
        }
        self.children_rows.push(child, key, value);
        Ok(())
    }

    fn add_mark_expiry(&mut self, child: PartitionId, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        let expires_at = FeedChanges::decode_value(value)?.expires_at;
        if expires_at != 0 {
            let (service, number) = FeedChanges::decode_key(key)?;
            let expiry = ExpiryKey { due: Millis(expires_at), what: Expiry::FeedMark { service, number } };
            self.children_rows.push(child, &Expiries::encode_key(&expiry), &Expiries::encode_value(&Empty {}));
        }
        Ok(())
    }

    fn count(&mut self, child: PartitionId, group: RowKey) {
        let counter = self.counters.entry(child).or_insert_with(|| GroupCounter::new(group.clone()));
        if let Some((key, value)) = counter.add(group) {
            self.children_rows.push(child, &key, &value);
        }
    }
}
