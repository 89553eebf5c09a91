//! Erasures whose records the snapshot store lacks.
//!
//! Every replica reports an erasure, and reports it again when it replays its log after a restart. A checkpoint ends
//! that, so the list goes into the data folder first.

use std::collections::BTreeMap;
use std::path::PathBuf;

use abide_model::erasure::{Erasure, KeySelection};
use abide_snapshot::ErasureBatch;
use abide_storage::{DataDir, StorageError};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;

/// Bytes of erasures that wait for the store: about a million with short keys.
const BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct UnsavedErasures {
    list: Mutex<ErasureList>,
    /// The lock orders the writes of the file, without delaying the drivers.
    folder: Mutex<Option<PathBuf>>,
}

#[derive(Default)]
struct ErasureList {
    by_id: BTreeMap<Bytes, Erasure>,
    bytes: usize,
    /// Whether the file differs.
    is_changed: bool,
}

impl ErasureList {
    fn add(&mut self, erasure: Erasure) {
        if self.by_id.contains_key(&erasure.id) {
            return;
        }
        if self.bytes + erasure.encoded_len() > BYTES_MAX {
            let id = abide_model::erasure::ErasureId::from_bytes(&erasure.id).map(|id| id.to_string());
            tracing::error!(
                erasure = id,
                "too many erasures wait for the snapshot store, so a restore will not repeat this one"
            );
            return;
        }
        self.bytes += erasure.encoded_len();
        self.is_changed = true;
        self.by_id.insert(erasure.id.clone(), erasure);
    }
}

impl UnsavedErasures {
    pub(super) fn load(folder: Option<PathBuf>) -> Result<Self, StorageError> {
        let mut list = ErasureList::default();
        if let Some(stored) = folder.as_deref().map(DataDir::unsaved_erasures).transpose()?.flatten() {
            match ErasureBatch::from_stored("ERASED", stored.into()) {
                Ok(batch) => batch.erasures.into_iter().for_each(|erasure| list.add(erasure)),
                Err(error) => tracing::error!(%error, "a restore may not repeat the last erasures before this start"),
            }
        }
        Ok(Self { list: Mutex::new(list), folder: Mutex::new(folder) })
    }

    pub(crate) fn add(&self, id: &[u8], keys: &KeySelection) {
        // The id would otherwise keep the whole entry in memory.
        let id = Bytes::copy_from_slice(id);
        self.list.lock().add(Erasure { id, keys: keys.clone(), ..Erasure::default() });
    }

    pub(crate) fn all(&self) -> Vec<Erasure> {
        self.list.lock().by_id.values().cloned().collect()
    }

    /// Removes erasures from memory. [`Self::persist`] removes them from the file.
    pub(crate) fn remove(&self, saved: &[Erasure]) {
        let mut list = self.list.lock();
        for erasure in saved {
            list.bytes -= list.by_id.remove(&erasure.id).map_or(0, |removed| removed.encoded_len());
        }
        list.is_changed = true;
    }

    /// Makes the file durable and equal to the list. It may block.
    pub(crate) fn persist(&self) -> Result<(), StorageError> {
        let folder = self.folder.lock();
        let is_changed = std::mem::take(&mut self.list.lock().is_changed);
        let Some(folder) = folder.as_deref().filter(|_| is_changed) else { return Ok(()) };
        let batch = ErasureBatch { erasures: self.all(), ..ErasureBatch::default() };
        let stored = (!batch.erasures.is_empty()).then(|| batch.to_stored());
        DataDir::write_unsaved_erasures(folder, stored.as_deref()).inspect_err(|_| self.list.lock().is_changed = true)
    }
}

#[cfg(test)]
mod tests {
    use abide_model::erasure::ErasureId;

    use super::*;

    #[test]
    fn persisted_erasure_survives_a_restart_until_it_is_saved() {
        let folder = tempfile::tempdir().unwrap();
        let load = || UnsavedErasures::load(Some(folder.path().to_owned())).unwrap();
        let keys = KeySelection::key("User", "ada");
        let before = load();
        before.add(&ErasureId(7).to_bytes(), &keys);
        before.add(&ErasureId(7).to_bytes(), &keys);
        before.persist().unwrap();
        let after = load();
        assert_eq!(Vec::from_iter(after.all().into_iter().map(|erasure| erasure.keys)), [keys]);
        after.remove(&after.all());
        after.persist().unwrap();
        assert_eq!(folder.path().read_dir().unwrap().count(), 0, "no file may name the key");
    }
}
