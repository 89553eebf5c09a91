//! The state store on fjall.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use abide_model::level;
use bytes::Bytes;
use fjall::{Guard, Keyspace, OwnedWriteBatch, PersistMode, Readable as _, Slice, Snapshot};
use serde::{Deserialize, Serialize};

use crate::{
    Compaction, StateSnapshot, StateStore, StateWrite, StorageError,
    compression::{compress_row, plain_row},
    database::{Database, DatabaseOptions, STATE_CACHED_FILES, StoreDir, WORKERS},
    long_keys::{self, KeyGroup, row_range},
    preflight, tuning,
};

const STORE: &str = "state";
const ADVICE: &str = "replace a cluster member with an empty folder, or restore a single node from snapshots";

/// Sizes of the state store.
///
/// Pinned filters and indexes take additional memory: up to 10 bits per row, and one key per 4 KiB. Tables from older
/// builds may take 20 bits per row until they are compacted. From about 3 GiB on, both go through the cache in 4 KiB
/// pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FjallStateSettings {
    /// Memtable size that triggers a flush.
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
    database: Database,
    poisoned: AtomicBool,
    /// Held from the read of a [`KeyGroup`] until its write, so that concurrent batches lose no change.
    group_writer: Mutex<()>,
}

impl FjallState {
    /// Opens the store in `dir`, or creates it.
    ///
    /// # Errors
    /// [`StorageError::InUse`], [`StorageError::JournalDamaged`], [`StorageError::Engine`], [`StorageError::Io`].
    pub fn open(dir: &Path, settings: FjallStateSettings) -> Result<Self, StorageError> {
        let store_dir = StoreDir::lock(STORE, dir, ADVICE)?;
        if store_dir.is_created()? {
            preflight::check_state(&store_dir.dir)?;
            tuning::renew(&store_dir.dir, STORE, settings.memtable_bytes);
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
        Ok(Self { database, poisoned: AtomicBool::new(false), group_writer: Mutex::new(()) })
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
                Entry::Vacant(unread) => unread.insert(decode_group(self.database.keyspace.get(head)?)?),
            };
            group.set(tail, value);
        }

        rows.extend(groups.into_iter().map(|(head, group)| (head, group.encode())));
        Ok(rows)
    }

    /// Writes `batch`, whose keys must fit into fjall.
    fn write_rows(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        let Database { keyspace, db, compresses, reclaimer, .. } = &self.database;
        reclaimer.advance(keyspace);
        let compresses = compresses.load(Ordering::Acquire);
        let mut rows = OwnedWriteBatch::with_capacity(db.clone(), batch.len());
        for (key, value) in batch {
            let key = Bytes::from(key);
            match value {
                Some(value) if compresses => rows.insert(keyspace, key, compress_row(&value).unwrap_or(value)),
                Some(value) => rows.insert(keyspace, key, value),
                None => rows.remove(keyspace, key),
            }
        }
        rows.commit().and_then(|()| db.persist(PersistMode::Buffer)).map_err(|error| self.poison(error))
    }
}

impl StateStore for FjallState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.check_alive()?;
        let value = read_value(key, |row| self.database.keyspace.get(row));
        value.map_err(|error| self.database.read_error(error))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.check_alive()?;
        if from >= to {
            return Ok(());
        }
        let rows = self.database.keyspace.range::<&[u8], _>(row_range(from, to));
        visit_rows(rows, from, to, ScanOrder::Ascending, visit).map_err(|error| self.database.read_error(error))
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.check_alive()?;
        let Database { keyspace, db, store_dir, .. } = &self.database;
        let dir = store_dir.dir.clone();
        Ok(Box::new(FjallSnapshot { snapshot: db.snapshot(), keyspace: keyspace.clone(), dir }))
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        self.check_alive()?;
        if batch.iter().all(|(key, _)| long_keys::split(key).is_none()) {
            return self.write_rows(batch);
        }
        let _writer = self.group_writer.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = self.group_long_keys(batch).map_err(|error| self.database.read_error(error))?;
        self.write_rows(rows)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.check_alive()?;
        self.database.db.persist(PersistMode::SyncAll).map_err(|error| self.poison(error))?;
        if tuning::is_flush_due(&self.database.keyspace) {
            self.database.keyspace.rotate_memtable().map_err(|error| self.poison(error))?;
        }
        // The last write may have ended a version, and the next one may be far off.
        self.database.reclaimer.advance(&self.database.keyspace);
        Ok(())
    }

    fn set_level(&self, level: u32) {
        self.database.compresses.store(level >= u32::from(level::COMPRESSED_ROWS), Ordering::Release);
    }

    fn compaction(&self) -> Option<Compaction> {
        Some(Compaction::new(&self.database))
    }
}

/// fjall retains overwritten rows until this is dropped.
struct FjallSnapshot {
    snapshot: Snapshot,
    keyspace: Keyspace,
    dir: PathBuf,
}

impl FjallSnapshot {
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
        let value = read_value(key, |row| self.snapshot.get(&self.keyspace, row));
        value.map_err(|error| self.read_error(error))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        if from >= to {
            return Ok(());
        }
        let rows = self.snapshot.range::<&[u8], _>(&self.keyspace, row_range(from, to));
        visit_rows(rows, from, to, ScanOrder::Ascending, visit).map_err(|error| self.read_error(error))
    }

    fn scan_backward(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        if from >= to {
            return Ok(());
        }
        let rows = self.snapshot.range::<&[u8], _>(&self.keyspace, row_range(from, to));
        visit_rows(rows.rev(), from, to, ScanOrder::Descending, visit).map_err(|error| self.read_error(error))
    }
}

/// Returns the value of `key`. `read` looks up a fjall row.
fn read_value(key: &[u8], read: impl FnOnce(&[u8]) -> fjall::Result<Option<Slice>>) -> fjall::Result<Option<Bytes>> {
    match long_keys::split(key) {
        Some((head, tail)) => Ok(decode_group(read(head)?)?.get(tail)),
        None => read(key)?.map(plain_row).transpose(),
    }
}

fn decode_group(row: Option<Slice>) -> fjall::Result<KeyGroup> {
    match row {
        Some(row) => Ok(KeyGroup::decode(plain_row(row)?)?),
        None => Ok(KeyGroup::default()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanOrder {
    Ascending,
    Descending,
}

/// Visits the keys in `from..to`. `rows` yields the fjall rows of their [`row_range`] in `order`.
fn visit_rows(
    rows: impl Iterator<Item = Guard>,
    from: &[u8],
    to: &[u8],
    order: ScanOrder,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> fjall::Result<()> {
    for row in rows {
        let (key, value) = row.into_inner()?;
        let value = plain_row(value)?;
        let flow = if long_keys::split(&key).is_none() {
            visit(&key, &value)
        } else {
            let mut members = KeyGroup::decode(value)?.select(&key, from, to);
            if order == ScanOrder::Descending {
                members.reverse();
            }
            members.iter().try_for_each(|(key, value)| visit(key, value))
        };
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}
