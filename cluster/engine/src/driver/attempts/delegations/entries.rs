//! Gives a delegated attempt the entries of its object's collections.
//!
//! Handlers read entries synchronously, so a delegate cannot fetch them from the leader on demand. Small collections
//! travel with the attempt. For large ones, the delegate reads its own replica once that has the same entries.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use abide_host::StartAttempt;
use abide_model::collection::{
    CollectionChange, CollectionRow, EntryChange, EntryRow, EntryView, EntryVisitor, KEY_END, StoredCollections,
    index_key, row_key,
};
use abide_model::id::ObjectId;
use abide_model::protocol::Code;
use abide_model::table::{Entries, Invocations, Objects, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use abide_sdk::host::ObjectVersion;
use abide_storage::Overlay;
use bytes::Bytes;
use parking_lot::Mutex;

use super::{DELEGATION_BYTES_MAX, bytes};
use crate::cluster::wire::DelegatedVersion;
use crate::driver::load;

/// Bytes of entries up to which they travel even to a node with a replica, which may lag.
const ALWAYS_SENT_BYTES_MAX: u64 = 64 << 10;
/// Bytes that a request needs for an entry beside its key and value, at most.
const ENTRY_OVERHEAD_BYTES: u64 = 16;

/// The collections of a delegated attempt's object.
#[derive(Default)]
pub(crate) struct DelegatedCollections {
    /// Each collection as the change that would create it.
    pub(crate) changes: Vec<CollectionChange>,
    /// Whether the changes omit their entries, because the delegate has a replica.
    pub(crate) in_replica: bool,
    /// The oldest version of the object that a shared flow accepts from that replica.
    pub(crate) version_min: u64,
    pub(crate) unsent: UnsentVersion,
}

/// The version that travels with the next events. A newer one replaces it, so a slow delegate causes no backlog.
pub(crate) type UnsentVersion = Arc<Mutex<Option<DelegatedVersion>>>;

impl DelegatedVersion {
    /// Copies an object for a delegate without a replica. Returns `None` if it is too large.
    pub(crate) fn read(view: &Overlay, object: &ObjectId, rows: Vec<CollectionRow>) -> Result<Option<Self>, ReadError> {
        let (fields, stored) = load::state(view, object, false)?;
        if size(&rows) + fields.values().map(|value| value.len() as u64).sum::<u64>() > DELEGATION_BYTES_MAX as u64 {
            return Ok(None);
        }
        Ok(Some(Self { applied: None, fields, collections: changes(rows, stored.as_ref())? }))
    }

    pub(super) fn into_received(self, object: ObjectId) -> ObjectVersion {
        let delegated = DelegatedCollections { changes: self.collections, ..DelegatedCollections::default() };
        ObjectVersion {
            fields: self.fields,
            collections: (!delegated.changes.is_empty()).then(|| delegated.into_stored(object)),
        }
    }
}

fn size(rows: &[CollectionRow]) -> u64 {
    rows.iter().map(|row| row.bytes + row.head.len * ENTRY_OVERHEAD_BYTES).sum()
}

/// Returns the changes that would create the collections, with the entries of `stored`.
fn changes(rows: Vec<CollectionRow>, stored: Option<&StoredCollections>) -> Result<Vec<CollectionChange>, ReadError> {
    let mut changes = Vec::new();
    for CollectionRow { id, head, .. } in rows {
        let mut entries = Vec::new();
        if let Some(stored) = stored {
            // The trimmed rows of a log may linger, and are not part of `size`.
            let first = index_key(head.first);
            let from: &[u8] = if head.is_log { &first } else { &[] };
            stored.scan(id, (from, KEY_END), false, &mut |key, value| {
                entries.push(EntryChange { key: Bytes::copy_from_slice(key), value: Some(value.clone()) });
                ControlFlow::Continue(())
            })?;
        }
        changes.push(CollectionChange { id, head, entries, ..CollectionChange::default() });
    }
    Ok(changes)
}

impl DelegatedCollections {
    /// Reads the collections on the leader. Returns `None` if they are too large for a delegate without a replica.
    pub(super) fn read(view: &dyn RawView, start: &StartAttempt, has_replica: bool) -> Result<Option<Self>, ReadError> {
        let (Some(object), Some(stored)) = (&start.object, &start.collections) else {
            return Ok(Some(Self::default()));
        };
        let row = view.get::<Objects>(object)?.unwrap_or_default();
        // With the leader's version, a shared flow need not restart until the object changes. The replica of a busy
        // object never has that version, so every other attempt accepts an older one.
        let version_min = if start.attempt % 2 == 1 { row.version().version } else { 0 };
        let rows = row.collections;
        let size = size(&rows);
        let fits = size + bytes(start) as u64 <= DELEGATION_BYTES_MAX as u64;
        let in_replica = has_replica && (size > ALWAYS_SENT_BYTES_MAX || !fits);
        if !in_replica && !fits {
            return Ok(None);
        }
        let changes = changes(rows, (!in_replica).then_some(stored))?;
        Ok(Some(Self { changes, in_replica, version_min, ..Self::default() }))
    }

    /// Connects an accepted attempt to its entries. Returns `false` if it needs `replica`, and that is missing or lags.
    pub(super) fn attach(self, start: &mut StartAttempt, replica: Option<&Overlay>) -> Result<bool, ReadError> {
        let Some(object) = start.object.clone().filter(|_| !self.changes.is_empty()) else { return Ok(true) };
        start.collections = match replica {
            _ if !self.in_replica => Some(self.into_stored(object)),
            Some(replica) => self.find_in(replica, start, object)?,
            None => None,
        };
        Ok(start.collections.is_some())
    }

    fn into_stored(self, object: ObjectId) -> StoredCollections {
        let mut collections = Vec::new();
        let mut rows = BTreeMap::new();
        for CollectionChange { id, head, entries, .. } in self.changes {
            collections.push(CollectionRow { id, head, ..CollectionRow::default() });
            for EntryChange { key, value } in entries {
                let row = EntryRow { value: value.unwrap_or_default() };
                rows.insert(row_key(&object, id, &key).to_vec(), Entries::encode_value(&row));
            }
        }
        StoredCollections::new(object, collections, Box::new(ReceivedRows(rows)))
    }

    fn find_in(
        &self,
        replica: &Overlay,
        start: &StartAttempt,
        object: ObjectId,
    ) -> Result<Option<StoredCollections>, ReadError> {
        let Some(row) = replica.get::<Invocations>(&start.work.id)? else { return Ok(None) };
        let stored = replica.get::<Objects>(&object)?.unwrap_or_default();
        let version = stored.version().version;
        let collections = stored.collections;
        let has_started = row.incarnation == start.work.incarnation && row.attempt > 0;
        let is_current = if start.work.target.writable_object().is_some() {
            // Since its start, only the flow has changed the entries: in its journal, or in steps that move the end of
            // a log.
            let last_write = start.journal.iter().rposition(|entry| entry.message().code == Code::WRITE_ENTRIES);
            let heads = collections.iter().map(|row| (row.id, row.head));
            last_write.is_none_or(|index| index < row.journal_len as usize)
                && heads.eq(self.changes.iter().map(|change| (change.id, change.head)))
        } else {
            // A shared flow must see the effects of the calls that have returned to it.
            start.journal.len() <= row.journal_len as usize
                && version >= self.version_min
                && collections.iter().map(|row| row.id).eq(self.changes.iter().map(|change| change.id))
        };
        if !has_started || !is_current {
            return Ok(None);
        }
        // The view is pinned, because a follower's tables can be replaced or removed while the attempt runs.
        let entries = replica.entries(&object)?;
        Ok(Some(StoredCollections::new(object, collections, entries)))
    }
}

/// The rows that came with an attempt.
struct ReceivedRows(BTreeMap<Vec<u8>, Bytes>);

impl EntryView for ReceivedRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError> {
        let mut rows = self.0.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to.max(from))));
        let next = || if backward { rows.next_back() } else { rows.next() };
        let _ = std::iter::from_fn(next).try_for_each(|(key, row)| visit(key, row));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use abide_model::table::ObjectRow;
    use abide_model::view::{Write, WriteOp};
    use abide_storage::MemState;

    use super::*;

    #[test]
    fn version_for_a_node_without_a_replica_has_the_entries_unless_too_large() {
        let object = ObjectId { service: "Room".into(), key: "a".into() };
        let mut map = CollectionRow::default();
        map.head.len = 1;
        let rows = vec![map];
        let row = Objects::encode_value(&ObjectRow { collections: rows.clone(), ..ObjectRow::default() });
        let entry = Entries::encode_value(&EntryRow { value: "7".into() });
        let mut view = Overlay::new(0, Arc::new(MemState::new()));
        view.apply(vec![
            Write { key: Objects::encode_key(&object), op: WriteOp::Put(row) },
            Write { key: row_key(&object, rows[0].id, b"k"), op: WriteOp::Put(entry) },
        ]);
        let large = CollectionRow { bytes: DELEGATION_BYTES_MAX as u64 + 1, ..CollectionRow::default() };
        assert_eq!(DelegatedVersion::read(&view, &object, vec![large]).unwrap(), None);
        let received = DelegatedVersion::read(&view, &object, rows.clone()).unwrap().unwrap().into_received(object);
        let entries = changes(rows, received.collections.as_ref()).unwrap().remove(0).entries;
        assert_eq!(entries, [EntryChange { key: "k".into(), value: Some("7".into()) }]);
    }
}
