//! Loads the journal of an attempt.
//!
//! The driver loads small journals itself. For a large one it hands out a reader, so that the attempt's own thread
//! reads the entries from the state store, one at a time. Entries never change, so the reader needs no snapshot.

use std::collections::BTreeMap;

use abide_host::StartAttempt;
use abide_model::id::InvocationId;
use abide_model::table::{JournalRow, Journals};
use abide_model::view::{RawView, ReadError, View as _};
use abide_sdk::host::StoredJournal;
use abide_storage::Overlay;

/// Bytes of a journal above which it is read on demand.
pub(in crate::driver) const LOADED_BYTES_MAX: usize = 1 << 20;
/// Approximate memory of a loaded entry without its payload, in bytes.
pub(in crate::driver) const ENTRY_BYTES: usize = 128;

/// Returns all `len` entries of a small journal, or the first entry and a reader of a large one.
pub(in crate::driver) fn load(
    view: &Overlay,
    id: InvocationId,
    len: u32,
) -> Result<(Vec<JournalRow>, Option<StoredJournal>), ReadError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for index in 0..len {
        if bytes > LOADED_BYTES_MAX {
            entries.truncate(1);
            return Ok((entries, Some(reader(view, id, len)?)));
        }
        let entry = entry(view, id, index)?;
        bytes += entry.payload.len() + ENTRY_BYTES;
        entries.push(entry);
    }
    Ok((entries, None))
}

/// Replaces the reader of an attempt with its entries, if they can be read and have at most `bytes_max`.
pub(in crate::driver) fn load_whole(start: &mut StartAttempt, bytes_max: usize) {
    let Some(stored) = &start.stored else { return };
    let mut room = bytes_max;
    let read = |index| {
        let entry = stored.read(index).ok()?;
        room = room.checked_sub(entry.payload.len())?;
        Some(entry)
    };
    if let Some(journal) = (0..stored.entries()).map(read).collect() {
        start.journal = journal;
        start.stored = None;
    }
}

fn reader(view: &Overlay, id: InvocationId, len: u32) -> Result<StoredJournal, ReadError> {
    let store = view.stored();
    // Checkpoints are atomic, so the store has a prefix of the journal. The rest shares its memory with the overlay.
    let mut unwritten = BTreeMap::new();
    let mut written_at = 0;
    for index in (0..len).rev() {
        let entry = entry(view, id, index)?;
        if store.get::<Journals>(&(id, index))?.as_ref() == Some(&entry) {
            written_at = entry.appended_at;
            break;
        }
        unwritten.insert(index, entry);
    }
    Ok(StoredJournal::new(len, move |index| {
        if let Some(entry) = unwritten.get(&index) {
            return Ok(entry.clone());
        }
        let found = store.get::<Journals>(&(id, index)).map_err(|error| error.to_string())?;
        // A newer entry belongs to a later invocation with the same id.
        found.filter(|entry| entry.appended_at <= written_at).ok_or_else(|| format!("the journal of {id} was removed"))
    }))
}

fn entry(view: &dyn RawView, id: InvocationId, index: u32) -> Result<JournalRow, ReadError> {
    view.get::<Journals>(&(id, index))?
        .ok_or_else(|| ReadError(format!("entry {index} is missing in the journal of {id}")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use abide_model::id::PartitionKey;
    use abide_model::table::Table;
    use abide_model::view::{Write, WriteOp};
    use abide_storage::MemState;

    use super::*;

    const ID: InvocationId = InvocationId { partition_key: PartitionKey(1), unique: 1 };

    fn append(view: &mut Overlay, index: u32, appended_at: u64) {
        let entry = JournalRow { payload: vec![0; 400 << 10].into(), appended_at, ..JournalRow::default() };
        view.apply(vec![Write {
            key: Journals::encode_key(&(ID, index)),
            op: WriteOp::Put(Journals::encode_value(&entry)),
        }]);
    }

    fn checkpoint(view: &mut Overlay) {
        let writes = view.freeze().unwrap().writes();
        view.base().write(writes).unwrap();
        view.checkpointed();
    }

    #[test]
    fn large_journal_is_read_from_store_and_overlay() {
        let mut view = Overlay::open(2, 1, Arc::new(MemState::new()));
        (0..4).for_each(|index| append(&mut view, index, index.into()));
        checkpoint(&mut view);
        (4..6).for_each(|index| append(&mut view, index, index.into()));
        let (loaded, stored) = load(&view, ID, 2).unwrap();
        assert_eq!((loaded.len(), stored), (2, None));
        let (loaded, stored) = load(&view, ID, 6).unwrap();
        let stored = stored.unwrap();
        assert_eq!(loaded.len(), 1);
        assert!((0..6).all(|index| stored.read(index).unwrap().appended_at == u64::from(index)));
        append(&mut view, 1, 9);
        checkpoint(&mut view);
        assert!(stored.read(1).is_err(), "the entry belongs to a later invocation");
    }
}
