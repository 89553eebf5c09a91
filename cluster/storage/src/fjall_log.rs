//! The log store on fjall.

use std::{
    collections::BTreeMap,
    ops::Bound,
    path::{Path, PathBuf},
    sync::PoisonError,
};

use bytes::Bytes;
use fjall::{OwnedWriteBatch, PersistMode};
use serde::{Deserialize, Serialize};

use crate::{
    Compaction, GENERATIONS, HardState, LogBatch, LogEntry, LogPosition, LogStore, LogWrite, Owner, PARTITIONS_MAX,
    RecoveredLog, StorageError,
    database::{Database, DatabaseOptions, LOG_CACHED_FILES, StoreDir, WORKERS},
    files,
    log::{EntryPage, LogBounds, WritePlan, check_distinct},
    manifest::{self, JournalManifest},
    preflight,
    row::{EntryRow, MetaRow, entry_index, entry_key, meta_key},
    watermark::{Mark, Watermark},
};

const STORE: &str = "log";

/// Sizes of the log store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FjallLogSettings {
    /// Memtable size that triggers a flush. It also bounds a journal's growth beyond 64 MiB. Fixed when the store is
    /// created.
    pub memtable_bytes: u64,
    /// Total journal size at which fjall flushes to evict journals; at least 64 MiB. Bounds the time to open the store.
    pub journal_bytes_max: u64,
    /// Size of the block cache.
    pub cache_bytes: u64,
    /// Flush and compaction threads. With two or more, a flush never waits for a compaction.
    pub workers: usize,
}

impl Default for FjallLogSettings {
    fn default() -> Self {
        Self { memtable_bytes: 16 << 20, journal_bytes_max: 128 << 20, cache_bytes: 8 << 20, workers: WORKERS }
    }
}

/// The consensus logs of a node in a fjall database of their own.
///
/// A commit is one fjall batch and one `fdatasync`. A batch that only changes hard states and needs no sync waits in
/// memory for the next one. At most one batch is therefore unsynced, which distinguishes an interrupted write from
/// damage.
///
/// Layout of the directory: `engine/` (fjall), `MANIFEST`, `WATERMARK`, `LOCK`.
#[derive(Debug)]
pub struct FjallLog {
    database: Database,
    root: PathBuf,
    watermark: Watermark,
    manifest: JournalManifest,
    tails: BTreeMap<u32, Tail>,
    poisoned: bool,
}

/// A partition's meta row, including the changes staged for the next batch.
#[derive(Clone, Copy, Debug, Default)]
struct Tail {
    bounds: LogBounds,
    hard_state: HardState,
    generation: u8,
    owner: Option<Owner>,
    revision: u64,
    /// The hard state here is newer than the one in the row.
    staged: bool,
}

impl Tail {
    fn of(partition: u32, row: &MetaRow) -> Result<Self, StorageError> {
        let generation = u8::try_from(row.generation).ok().filter(|generation| *generation < GENERATIONS);
        let generation = generation
            .ok_or_else(|| damaged(partition, format!("its meta row names generation {}", row.generation)))?;
        let bounds = row.bounds();
        let hard_state = row.hard_state();
        let revision = row.revision;
        Ok(Self { bounds, hard_state, generation, owner: row.owner(), revision, staged: false })
    }

    fn row(&self) -> MetaRow {
        MetaRow::new(self.hard_state, self.bounds, self.revision, self.generation, self.owner)
    }

    fn mark(&self, partition: u32) -> Mark {
        Mark {
            partition,
            revision: self.revision,
            term: self.hard_state.term,
            vote: self.hard_state.vote,
            last_index: self.bounds.last.index,
        }
    }
}

impl FjallLog {
    /// Opens the log in `dir`, or creates it.
    ///
    /// Verifies the set of journal files, each batch in them, and each partition's progress against the watermark.
    /// Truncates an interrupted last write.
    ///
    /// # Errors
    /// [`StorageError::InUse`] and [`StorageError::Io`] leave the log unchanged and can be retried.
    pub fn open(dir: &Path, settings: FjallLogSettings) -> Result<Self, StorageError> {
        let store_dir = StoreDir::lock(STORE, dir, "replace this replica")?;
        let created = match JournalManifest::read(dir)? {
            Some(manifest) if manifest.ready => {
                preflight::check_log(&store_dir.dir, manifest)?;
                true
            }
            // A crash interrupted the creation.
            Some(_) => {
                store_dir.remove()?;
                false
            }
            None if store_dir.exists("")? => return Err(JournalManifest::missing(dir)),
            None => {
                JournalManifest::creating().write(dir)?;
                false
            }
        };
        let watermark = if created { Watermark::open(dir)? } else { Watermark::create(dir)? };
        let options = DatabaseOptions {
            memtable_bytes: settings.memtable_bytes,
            journal_bytes_max: settings.journal_bytes_max,
            cache_bytes: settings.cache_bytes,
            cached_files: LOG_CACHED_FILES,
            workers: settings.workers,
            tuned: false,
        };
        let database = Database::open(store_dir, options)?;
        let mut log = Self {
            database,
            root: dir.to_path_buf(),
            watermark,
            manifest: JournalManifest::creating(),
            tails: BTreeMap::new(),
            // Keeps `drop` from writing to a log that fails the checks below.
            poisoned: true,
        };
        log.check_watermark()?;
        log.update_manifest()?;
        log.poisoned = false;
        Ok(log)
    }

    pub fn disk_bytes(&self) -> Result<u64, StorageError> {
        self.database.db.disk_space().map_err(|error| self.database.read_error(error))
    }

    fn check_watermark(&mut self) -> Result<(), StorageError> {
        for mark in self.watermark.marks() {
            let tail = self.tail(mark.partition)?;
            let Mark { partition, revision: acknowledged, .. } = *mark;
            if tail.revision < acknowledged {
                return Err(StorageError::LostAcknowledged { partition, acknowledged, recovered: tail.revision });
            }
            // Terms never decrease, and equal revisions must have equal marks.
            let found = tail.mark(partition);
            if found.term < mark.term || (found.revision == acknowledged && found != *mark) {
                let reason = format!("the watermark records {mark:?}, but the log holds {found:?}");
                return Err(StorageError::LogDamaged { partition, reason });
            }
        }
        Ok(())
    }

    /// Brings the manifest up to date with the journal files.
    fn update_manifest(&mut self) -> Result<(), StorageError> {
        let dir = &self.database.store_dir.dir;
        let manifest = JournalManifest::of(&manifest::journals(dir)?)
            .ok_or_else(|| StorageError::JournalMissing { path: dir.clone(), reason: "no journal exists".into() })?;
        if manifest != self.manifest {
            // A power cut must not leave a manifest that names a file which does not exist yet.
            files::sync_dir(dir).map_err(|error| StorageError::io("sync", dir, error))?;
            manifest.write(&self.root)?;
            self.manifest = manifest;
        }
        Ok(())
    }

    fn check_alive(&self) -> Result<(), StorageError> {
        if self.poisoned { Err(StorageError::Poisoned { store: STORE }) } else { Ok(()) }
    }

    /// Returns a partition's tail from the cache, or else from its meta row.
    fn tail(&self, partition: u32) -> Result<Tail, StorageError> {
        if let Some(tail) = self.tails.get(&partition) {
            return Ok(*tail);
        }
        if partition >= PARTITIONS_MAX {
            return Ok(Tail::default());
        }
        match self.get(&meta_key(partition))? {
            Some(value) => Tail::of(partition, &MetaRow::from_value(value)?),
            None => Ok(Tail::default()),
        }
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let value = self.database.keyspace.get(key).map_err(|error| self.database.read_error(error))?;
        Ok(value.map(Into::into))
    }

    /// Visits entries until `visit` returns false. The caller checks for gaps.
    fn scan(
        &self,
        partition: u32,
        low: u64,
        high: Bound<u64>,
        mut visit: impl FnMut(LogEntry) -> Result<bool, StorageError>,
    ) -> Result<(), StorageError> {
        let bounds = (Bound::Included(entry_key(partition, low)), high.map(|high| entry_key(partition, high)));
        for row in self.database.keyspace.range(bounds) {
            let (key, value) = row.into_inner().map_err(|error| self.database.read_error(error))?;
            let index = entry_index(&key).ok_or_else(|| damaged(partition, format!("a row has the key {key:?}")))?;
            if !visit(EntryRow::from_value(index, value.into())?)? {
                break;
            }
        }
        Ok(())
    }

    fn try_commit(&mut self, batch: &LogBatch) -> Result<(), StorageError> {
        check_distinct(batch)?;
        let mut changes = Vec::with_capacity(batch.writes.len());
        for write in &batch.writes {
            let tail = self.tail(write.partition)?;
            changes.push((write, WritePlan::of(write, tail.bounds)?, tail));
        }
        let may_wait = |write: &LogWrite| {
            let LogWrite { partition: _, hard_state: _, reset, owner, entries, trim_below } = write;
            entries.is_empty() && trim_below.is_none() && reset.is_none() && owner.is_none()
        };
        if !batch.sync && batch.writes.iter().all(may_wait) {
            for (write, _, mut tail) in changes {
                if let Some(hard_state) = write.hard_state {
                    tail.hard_state = hard_state;
                    tail.staged = true;
                }
                self.tails.insert(write.partition, tail);
            }
            return Ok(());
        }
        let entries: usize = batch.writes.iter().map(|write| write.entries.len()).sum();
        let mut rows = OwnedWriteBatch::with_capacity(self.database.db.clone(), entries + changes.len());
        let mut tails = self.staged_except(batch);
        for (write, plan, tail) in changes {
            tails.push((write.partition, self.put_rows(&mut rows, write, &plan, tail)?));
        }
        self.write(rows, tails)
    }

    /// Returns the partitions outside `batch` that have a staged hard state.
    fn staged_except(&self, batch: &LogBatch) -> Vec<(u32, Tail)> {
        let waits = |partition: u32| batch.writes.iter().all(|write| write.partition != partition);
        let staged = self.tails.iter().filter(|(partition, tail)| tail.staged && waits(**partition));
        staged.map(|(partition, tail)| (*partition, *tail)).collect()
    }

    /// Adds the changed entries to `rows` and returns the new tail.
    fn put_rows(
        &self,
        rows: &mut OwnedWriteBatch,
        write: &LogWrite,
        plan: &WritePlan,
        mut tail: Tail,
    ) -> Result<Tail, StorageError> {
        let keyspace = &self.database.keyspace;
        for index in plan.trimmed.clone().chain(plan.cut.clone()) {
            rows.remove(keyspace, entry_key(write.partition, index));
        }
        for entry in &write.entries[plan.skip..] {
            rows.insert(keyspace, entry_key(write.partition, entry.index), EntryRow::to_value(entry));
        }
        if let Some(index) = plan.start {
            let term = self.term_after(write, index)?;
            tail.bounds.start = LogPosition { index, term };
        }
        if let Some(reset) = plan.reset {
            tail.bounds.start = reset.start;
            tail.generation = reset.generation;
        }
        tail.owner = write.owner.or(tail.owner);
        tail.bounds.last = plan.last.unwrap_or(tail.bounds.last);
        tail.hard_state = write.hard_state.unwrap_or(tail.hard_state);
        Ok(tail)
    }

    /// The term of an entry as it is after `write`.
    fn term_after(&self, write: &LogWrite, index: u64) -> Result<u64, StorageError> {
        if let Some(entry) = write.entries.iter().find(|entry| entry.index == index) {
            return Ok(entry.term);
        }
        let value = self.get(&entry_key(write.partition, index))?;
        let value = value.ok_or_else(|| damaged(write.partition, format!("entry {index} is missing")))?;
        Ok(EntryRow::from_value(index, value)?.term)
    }

    /// Adds the meta rows of the changed partitions, and makes everything durable.
    fn write(&mut self, mut rows: OwnedWriteBatch, mut tails: Vec<(u32, Tail)>) -> Result<(), StorageError> {
        for (partition, tail) in &mut tails {
            tail.revision += 1;
            tail.staged = false;
            rows.insert(&self.database.keyspace, meta_key(*partition), tail.row().to_value());
        }
        if rows.is_empty() {
            return Ok(());
        }
        let turn = self.database.sync_turn.lock().unwrap_or_else(PoisonError::into_inner);
        rows.commit()
            .and_then(|()| self.database.db.persist(PersistMode::SyncData))
            .map_err(|error| self.database.indeterminate(error))?;
        drop(turn);
        self.database.reclaimer.advance(&self.database.keyspace);
        for (partition, tail) in tails {
            self.watermark.set(tail.mark(partition));
            self.tails.insert(partition, tail);
        }
        self.watermark.write().map_err(|error| self.database.indeterminate(format!("watermark: {error}")))?;
        if self.manifest.is_outdated(&self.database.store_dir.dir) {
            self.update_manifest().map_err(|error| self.database.indeterminate(error))?;
        }
        Ok(())
    }
}

impl LogStore for FjallLog {
    fn recover(&mut self, partition: u32) -> Result<RecoveredLog, StorageError> {
        self.recover_behind(partition, &mut |_| 0)
    }

    fn recover_behind(
        &mut self,
        partition: u32,
        applied: &mut dyn FnMut(u8) -> u64,
    ) -> Result<RecoveredLog, StorageError> {
        self.check_alive()?;
        if partition >= PARTITIONS_MAX {
            return Ok(RecoveredLog::default());
        }
        let tail = self.tail(partition)?;
        let LogBounds { start, last } = tail.bounds;
        let Tail { hard_state, generation, owner, .. } = tail;
        let applied = applied(generation);
        let mut recovered = RecoveredLog { start, hard_state, generation, owner, ..RecoveredLog::default() };
        let mut end = start;
        self.scan(partition, 0, Bound::Included(u64::MAX), |entry| {
            if entry.index != end.index + 1 || entry.term < end.term {
                let found = format!("entry {} of term {}", entry.index, entry.term);
                return Err(damaged(partition, format!("{found} follows entry {} of term {}", end.index, end.term)));
            }
            end = LogPosition { index: entry.index, term: entry.term };
            recovered.push(entry, applied);
            Ok(true)
        })?;
        if end != last {
            let reason = format!("it ends at {end:?}, and its meta row says {last:?}");
            return Err(damaged(partition, reason));
        }
        self.tails.insert(partition, tail);
        Ok(recovered)
    }

    fn entries(&self, partition: u32, low: u64, high: u64, max_bytes: u64) -> Result<Vec<LogEntry>, StorageError> {
        self.check_alive()?;
        let LogBounds { start, last } = self.tail(partition)?.bounds;
        if last.index == 0 {
            return Ok(Vec::new());
        }
        if low <= start.index {
            return Err(StorageError::NotInLog { partition, index: low, start: start.index });
        }
        let high = high.min(last.index + 1);
        if low >= high {
            return Ok(Vec::new());
        }
        let mut page = EntryPage::new(max_bytes);
        let mut next = low;
        let mut full = false;
        self.scan(partition, low, Bound::Excluded(high), |entry| {
            if entry.index != next {
                return Err(damaged(partition, format!("entry {next} is missing")));
            }
            next += 1;
            full = !page.push(entry);
            Ok(!full)
        })?;
        if !full && next != high {
            return Err(damaged(partition, format!("entry {next} is missing")));
        }
        Ok(page.into_entries())
    }

    fn commit(&mut self, batch: &LogBatch) -> Result<(), StorageError> {
        self.check_alive()?;
        let result = self.try_commit(batch);
        self.poisoned = result.is_err();
        result
    }

    fn compaction(&self) -> Option<Compaction> {
        Some(Compaction::new(&self.database))
    }
}

/// Writes staged hard states and anchors the watermark. A failure is harmless, because it equals a crash.
impl Drop for FjallLog {
    fn drop(&mut self) {
        if self.poisoned {
            return;
        }
        let staged = self.staged_except(&LogBatch::default());
        let rows = OwnedWriteBatch::with_capacity(self.database.db.clone(), staged.len());
        let closed =
            self.write(rows, staged).and_then(|()| self.watermark.anchor()).and_then(|()| self.update_manifest());
        if let Err(error) = closed {
            tracing::warn!(%error, "log was not closed cleanly");
        }
    }
}

fn damaged(partition: u32, reason: String) -> StorageError {
    StorageError::LogDamaged { partition, reason }
}
