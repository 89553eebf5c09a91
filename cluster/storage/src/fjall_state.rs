//! The state store on fjall. It keeps [results and their index](crate::results) in a second keyspace.

mod rows;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use fjall::{Keyspace, OwnedWriteBatch, PersistMode};
use serde::{Deserialize, Serialize};

use crate::{
    Compaction, StateSnapshot, StateStore, StateWrite, StorageError,
    compaction::Collector,
    compression::compress_row,
    database::{Database, DatabaseOptions, STATE_CACHED_FILES, StoreDir, WORKERS},
    long_keys::{self, KeyGroup},
    preflight,
    results::{self, ResultKeyspace, is_in_index},
    snapshots::{PinnedTrees, Trees},
    tuning,
};
use rows::{RowSource, ScanOrder, ScanRange, Space, StoredRows};

/// The format of a data folder from which large rows are compressed. An older folder stays readable for its release
/// until it receives a new entry.
const COMPRESSED_ROWS_LEVEL: u32 = 14;
const STORE: &str = "state";
const ADVICE: &str = "replace a cluster member with an empty folder, or restore a single node from snapshots";

/// Sizes of the state store.
///
/// Pinned filters and indexes take additional memory: up to 10 bits per row, and one key per 4 KiB. Tables from older
/// builds may take 20 bits per row until they are compacted. Both go through the cache in 4 KiB pieces once the tables
/// of the main keyspace reach about 3 GiB, or those of the results 0.7 GiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FjallStateSettings {
    /// Memtable size that triggers a flush. Each of the two keyspaces has its own memtable.
    ///
    /// Larger memtables save merges on a node with many results, but lengthen its restart and take more memory.
    pub memtable_bytes: u64,
    /// Total journal size at which fjall flushes to evict journals; at least 64 MiB. Bounds the time to open the store.
    pub journal_bytes_max: u64,
    /// Size of the block cache.
    pub cache_bytes: u64,
    /// Flush and compaction threads. With two or more, a flush never waits for a compaction.
    pub workers: usize,
}

impl Default for FjallStateSettings {
    fn default() -> Self {
        Self { memtable_bytes: 16 << 20, journal_bytes_max: 128 << 20, cache_bytes: 24 << 20, workers: WORKERS }
    }
}

/// The state of a node in a fjall database of its own.
///
/// Opening truncates an unreadable end of the newest journal, which leaves a prefix of the written batches. Log replay
/// restores the rest. The owner must check that the log still reaches back to the applied index found here. If it does
/// not, synced state was lost.
#[derive(Debug)]
pub struct FjallState {
    /// Comes first, so that its thread ends before the database closes.
    _collector: Collector,
    database: Database,
    memtable_bytes: u64,
    poisoned: AtomicBool,
    /// Whether the format lets new rows of the index go to the second keyspace.
    separates_index: AtomicBool,
    /// See [`StoredRows::main_has_index`]. It is set before such a row is written, and only an open clears it.
    main_has_index: AtomicBool,
    /// Held from the read of a [`KeyGroup`] until its write, so that concurrent batches lose no change.
    group_writer: Mutex<()>,
}

impl FjallState {
    /// Opens the store in `dir`, or creates it.
    ///
    /// # Errors
    /// [`StorageError::InUse`], [`StorageError::JournalDamaged`], [`StorageError::GuardDamaged`],
    /// [`StorageError::Engine`], [`StorageError::Io`].
    pub fn open(dir: &Path, settings: FjallStateSettings) -> Result<Self, StorageError> {
        let store_dir = StoreDir::lock(STORE, dir, ADVICE)?;
        if store_dir.is_created()? {
            preflight::check_state(&store_dir.dir)?;
            tuning::renew(&store_dir.dir, settings.memtable_bytes);
        } else if store_dir.exists("keyspaces/1")? {
            return Err(StorageError::GuardDamaged {
                path: store_dir.dir.join("version"),
                reason: "the file is missing although the store was in use".into(),
            });
        } else {
            // A crash interrupted the creation.
            store_dir.remove()?;
        }
        let options = DatabaseOptions {
            memtable_bytes: settings.memtable_bytes,
            journal_bytes_max: settings.journal_bytes_max,
            cache_bytes: settings.cache_bytes,
            cached_files: STATE_CACHED_FILES,
            workers: settings.workers,
            tuned: true,
        };
        let database = Database::open(store_dir, options)?;
        if let Some(results) = ResultKeyspace::open(&database)? {
            database.results.get_or_init(|| results);
        }
        // A damaged table fails the read that needs it.
        let main_has_index = results::may_have_index(&database.keyspace).unwrap_or(true);
        Ok(Self {
            _collector: Collector::start(&database, settings.memtable_bytes)?,
            database,
            memtable_bytes: settings.memtable_bytes,
            poisoned: AtomicBool::new(false),
            separates_index: AtomicBool::new(false),
            main_has_index: AtomicBool::new(main_has_index),
            group_writer: Mutex::new(()),
        })
    }

    pub fn disk_bytes(&self) -> Result<u64, StorageError> {
        self.database.db.disk_space().map_err(|error| self.database.read_error(error))
    }

    fn check_alive(&self) -> Result<(), StorageError> {
        if self.poisoned.load(Ordering::Acquire) { Err(StorageError::Poisoned { store: STORE }) } else { Ok(()) }
    }

    fn poison(&self, error: fjall::Error) -> StorageError {
        self.poisoned.store(true, Ordering::Release);
        self.database.indeterminate(error)
    }

    fn rows(&self) -> StoredRows<'_> {
        let source = RowSource::Newest(Trees::of(&self.database.keyspace, self.database.results.get()));
        StoredRows { source, main_has_index: self.main_has_index.load(Ordering::Acquire) }
    }

    /// Replaces the writes of long keys with writes of their groups.
    fn group_long_keys(&self, batch: Vec<StateWrite>) -> fjall::Result<Vec<StateWrite>> {
        let mut rows = Vec::with_capacity(batch.len());
        let mut groups = BTreeMap::<Box<[u8]>, KeyGroup>::new();
        for (key, value) in batch {
            let Some((head, tail)) = long_keys::split(&key) else {
                rows.push((key, value));
                continue;
            };
            let group = match groups.entry(head.into()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unread) => unread.insert(self.rows().group(head)?),
            };
            group.set(tail, value);
        }

        rows.extend(groups.into_iter().map(|(head, group)| (head, group.encode())));
        Ok(rows)
    }

    /// Writes `batch`, whose keys must fit into fjall.
    fn write_rows(&self, batch: Vec<StateWrite>) -> fjall::Result<()> {
        let Database { keyspace: main, db, compresses, .. } = &self.database;
        self.database.reclaim();
        let compresses = compresses.load(Ordering::Acquire);
        let index_space = if self.separates_index.load(Ordering::Acquire) { Space::Results } else { Space::Main };

        let mut rows = OwnedWriteBatch::with_capacity(db.clone(), batch.len());
        let mut changed_results = None;
        let mut deleted_result_bytes = 0;
        for (key, value) in batch {
            let keyspace = match self.rows().space_for(&key, index_space)? {
                Space::Main => {
                    if value.is_some() && is_in_index(&key) {
                        self.main_has_index.store(true, Ordering::Release);
                    }
                    main
                }
                // The store has never had a row to delete there.
                Space::Results if value.is_none() && self.database.results.get().is_none() => continue,
                Space::Results => {
                    let results = self.open_or_create_results()?;
                    changed_results = Some(results);
                    if value.is_none() {
                        deleted_result_bytes += results.row_bytes(&key)?;
                    }
                    &results.keyspace
                }
            };

            let key = Bytes::from(key);
            match value {
                Some(value) if compresses => rows.insert(keyspace, key, compress_row(&value).unwrap_or(value)),
                Some(value) => rows.insert(keyspace, key, value),
                None => rows.remove(keyspace, key),
            }
        }

        match changed_results {
            Some(results) => results.commit(rows, main, deleted_result_bytes)?,
            None => rows.commit()?,
        }
        db.persist(PersistMode::Buffer)
    }

    fn open_or_create_results(&self) -> fjall::Result<&ResultKeyspace> {
        if let Some(results) = self.database.results.get() {
            return Ok(results);
        }
        // Concurrent writers receive the same keyspace from fjall.
        let created = ResultKeyspace::create(&self.database.db, self.memtable_bytes)?;
        Ok(self.database.results.get_or_init(|| created))
    }
}

impl StateStore for FjallState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.check_alive()?;
        self.rows().get(key).map_err(|error| self.database.read_error(error))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.check_alive()?;
        let range = ScanRange { from, to, order: ScanOrder::Ascending, loads_values: true };
        self.rows().scan(range, visit).map_err(|error| self.database.read_error(error))
    }

    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.check_alive()?;
        let range = ScanRange { from, to, order: ScanOrder::Ascending, loads_values: false };
        self.rows().scan(range, &mut |key, _| visit(key)).map_err(|error| self.database.read_error(error))
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.check_alive()?;
        let Database { keyspace, results, db, snapshots, store_dir, .. } = &self.database;
        let snapshot = db.snapshot();
        // These reads must follow the snapshot, which may include the batch that has changed them.
        let live = Trees::of(keyspace, results.get());
        let main_has_index = self.main_has_index.load(Ordering::Acquire);

        let trees = snapshots.open(snapshot, live);
        Ok(Box::new(FjallSnapshot { trees, main_has_index, _keyspace: keyspace.clone(), dir: store_dir.dir.clone() }))
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        self.check_alive()?;
        if batch.iter().all(|(key, _)| long_keys::split(key).is_none()) {
            return self.write_rows(batch).map_err(|error| self.poison(error));
        }
        let _writer = self.group_writer.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = self.group_long_keys(batch).map_err(|error| self.database.read_error(error))?;
        self.write_rows(rows).map_err(|error| self.poison(error))
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.check_alive()?;
        self.database.db.persist(PersistMode::SyncAll).map_err(|error| self.poison(error))?;
        // The results never flush early, because the collector frees their space.
        if tuning::is_flush_due(&self.database.keyspace) {
            self.database.keyspace.rotate_memtable().map_err(|error| self.poison(error))?;
        }
        // The last write may have ended a version, and the next one may be far off.
        self.database.reclaim();
        Ok(())
    }

    fn set_level(&self, level: u32) {
        self.database.compresses.store(level >= COMPRESSED_ROWS_LEVEL, Ordering::Release);
        self.separates_index.store(level >= results::INDEX_LEVEL, Ordering::Release);
    }

    fn compaction(&self) -> Option<Compaction> {
        Some(Compaction::new(&self.database))
    }
}

struct FjallSnapshot {
    trees: Arc<PinnedTrees>,
    main_has_index: bool,
    /// Keeps fjall's lock, because another open would delete the replaced files.
    _keyspace: Keyspace,
    dir: PathBuf,
}

impl FjallSnapshot {
    fn rows(&self) -> StoredRows<'_> {
        StoredRows { source: RowSource::Pinned(&self.trees), main_has_index: self.main_has_index }
    }

    fn read_error(&self, error: fjall::Error) -> StorageError {
        StorageError::Engine {
            store: STORE,
            action: "read",
            path: self.dir.clone(),
            advice: ADVICE,
            source: Box::new(error),
        }
    }
}

impl StateSnapshot for FjallSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.rows().get(key).map_err(|error| self.read_error(error))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let range = ScanRange { from, to, order: ScanOrder::Ascending, loads_values: true };
        self.rows().scan(range, visit).map_err(|error| self.read_error(error))
    }

    fn scan_backward(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let range = ScanRange { from, to, order: ScanOrder::Descending, loads_values: true };
        self.rows().scan(range, visit).map_err(|error| self.read_error(error))
    }
}

#[cfg(test)]
mod tests;
