//! Removes deleted and overwritten rows from the files of an open store.
//!
//! fjall keeps such rows in four places, and each needs its own step:
//!
//! | place | fjall drops the row when | the compaction |
//! |---|---|---|
//! | journal | a flush finds more than 64 MB in the journal | pads the journal with tombstones |
//! | table | a merge reaches the last level, and no snapshot is older | waits for old snapshots, and merges all tables |
//! | blob file | the file is unused, or a merge rewrites it | moves all live values to new files |
//! | replaced file | a later memtable rotation finds no reader | rotates until the files are gone |
//!
//! Each step covers both keyspaces of a state store. The steps use hidden parts of the API of fjall 3.1, so the last one checks the directory. Run
//! `tests/compaction.rs` when upgrading fjall.

mod blob_usage;
mod collector;
mod relocation;
mod writeback;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fs, io, mem};

use fjall::{AbstractTree as _, Keyspace, OwnedWriteBatch, PersistMode, SeqNo};

use crate::database::Database;
use crate::reclaim::Reclaimer;
use crate::results::ResultKeyspace;
use crate::snapshots::{OpenSnapshots, Trees};
use crate::{StorageError, files, manifest, tuning};
pub(crate) use collector::Collector;
pub(crate) use relocation::Relocation;
use relocation::RowRewrite;

/// The key of the tombstones that fill a journal. No row has it, and readers skip tombstones.
static PADDING_KEY: [u8; 4 << 10] = [0xff; 4 << 10];
/// Tombstones per batch of padding. A batch of 1 MiB delays other writers only briefly.
const PADDING_ROWS: usize = 256;
/// Batches of padding between two flushes.
const PADDING_BATCHES_PER_FLUSH: u64 = 16;
/// Bytes that the padding may add to the journals.
const PADDING_BYTES_MAX: u64 = 96 << 20;

const TABLES: &str = "tables";
const BLOBS: &str = "blobs";

/// The result of [`Compaction::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionProgress {
    /// The next step can follow at once.
    Advanced,
    /// The next step should follow a pause, because fjall has not yet flushed its memtable.
    AwaitsFlush,
    /// The next step should follow a pause, because a snapshot or a scan still uses old files.
    AwaitsReaders,
    Done,
}

/// Removes every row that was deleted or overwritten before its first step from the files of one store.
///
/// The store stays in use meanwhile, and a crash loses no data. The compaction keeps the store open until it is
/// dropped.
pub struct Compaction {
    store: &'static str,
    dir: PathBuf,
    snapshots: Arc<OpenSnapshots>,
    keyspace: Keyspace,
    results: Arc<OnceLock<ResultKeyspace>>,
    db: fjall::Database,
    sync_turn: Arc<Mutex<()>>,
    compresses: Arc<AtomicBool>,
    reclaimer: Arc<Reclaimer>,
    stage: Stage,
}

enum Stage {
    Start,
    /// The journals up to `newest` hold the writes below `seqno`.
    DropJournals {
        newest: u64,
        seqno: SeqNo,
        batches: u64,
    },
    /// A merge keeps the rows that a snapshot from before `seqno` can read.
    AwaitSnapshots {
        seqno: SeqNo,
    },
    /// The files in `old` were replaced.
    DropFiles {
        old: BTreeSet<PathBuf>,
    },
    Done,
}

impl Compaction {
    pub(crate) fn new(database: &Database) -> Self {
        Self {
            store: database.store_dir.store,
            dir: database.store_dir.dir.clone(),
            snapshots: Arc::clone(&database.snapshots),
            keyspace: database.keyspace.clone(),
            results: Arc::clone(&database.results),
            db: database.db.clone(),
            sync_turn: Arc::clone(&database.sync_turn),
            compresses: Arc::clone(&database.compresses),
            reclaimer: Arc::clone(&database.reclaimer),
            stage: Stage::Start,
        }
    }

    /// Returns the free disk space that the compaction may use, in bytes. Two merges may each copy the store.
    #[must_use]
    pub fn space_needed(&self) -> u64 {
        2 * self.keyspaces().map(Keyspace::disk_space).sum::<u64>() + PADDING_BYTES_MAX
    }

    /// Performs the next step. One step rewrites the whole store, and fails early once `stop` is set.
    ///
    /// # Errors
    /// An error ends the compaction. If the store has failed too, its next write reports that.
    pub fn step(&mut self, stop: &Arc<AtomicBool>) -> Result<CompactionProgress, StorageError> {
        match mem::replace(&mut self.stage, Stage::Start) {
            Stage::Start => {
                let seqno = self.db.seqno();
                let newest = manifest::journals(&self.dir)?.last().copied().unwrap_or_default();
                self.stage = Stage::DropJournals { newest, seqno, batches: 0 };
                Ok(CompactionProgress::Advanced)
            }
            Stage::DropJournals { newest, seqno, batches } => self.drop_journals(newest, seqno, batches),
            Stage::AwaitSnapshots { seqno } => {
                if self.has_readers_before(seqno) {
                    self.stage = Stage::AwaitSnapshots { seqno };
                    self.rotate()?;
                    return Ok(CompactionProgress::AwaitsReaders);
                }
                self.stage = Stage::DropFiles { old: self.merge(stop)? };
                Ok(CompactionProgress::Advanced)
            }
            Stage::DropFiles { old } => self.drop_files(old),
            Stage::Done => {
                self.stage = Stage::Done;
                Ok(CompactionProgress::Done)
            }
        }
    }

    /// Makes fjall replace its journals. It deletes a journal only after the tables hold all its writes.
    fn drop_journals(&mut self, newest: u64, seqno: SeqNo, batches: u64) -> Result<CompactionProgress, StorageError> {
        let journals = manifest::journals(&self.dir)?;
        if journals.iter().all(|id| *id > newest) {
            // A journal that reappeared after a power cut would replay its rows.
            sync_folder(&self.dir)?;
            self.stage = Stage::AwaitSnapshots { seqno };
            return Ok(CompactionProgress::Advanced);
        }
        self.stage = Stage::DropJournals { newest, seqno, batches };
        if journals.last() != Some(&newest) {
            self.rotate()?;
            self.rotate_results()?;
            return Ok(CompactionProgress::AwaitsFlush);
        }
        // The flush in progress may seal the journal, so further padding could be wasted.
        if self.keyspace.sealed_memtable_count() > 0 && batches.is_multiple_of(PADDING_BATCHES_PER_FLUSH) {
            return Ok(CompactionProgress::AwaitsFlush);
        }
        self.pad(PADDING_ROWS)?;
        let batches = batches + 1;
        if batches.is_multiple_of(PADDING_BATCHES_PER_FLUSH) {
            self.rotate()?;
        }
        self.stage = Stage::DropJournals { newest, seqno, batches };
        Ok(CompactionProgress::Advanced)
    }

    /// Rewrites all tables and blob files, and returns the files that must disappear.
    fn merge(&self, stop: &Arc<AtomicBool>) -> Result<BTreeSet<PathBuf>, StorageError> {
        let mut old = self.live_files();
        let rewrite =
            if self.compresses.load(Ordering::Acquire) { RowRewrite::BlobsAndPlainRows } else { RowRewrite::Blobs };
        for keyspace in self.keyspaces() {
            self.merge_tables(keyspace, rewrite.clone(), stop)?;
            if keyspace.fragmented_blob_bytes() > 0 {
                // A merge drops only the blob files that an earlier one has emptied.
                self.merge_tables(keyspace, RowRewrite::Nothing, stop)?;
            }
        }
        // Earlier merges may have left replaced files, which `old` does not list.
        let stored = self.stored_files()?;
        let live = self.live_files();
        if let Some(kept) = old.intersection(&live).next() {
            return Err(StorageError::io("compact", kept, io::Error::other("the merge kept this file")));
        }
        old.extend(stored.difference(&live).cloned());
        Ok(old)
    }

    /// Merges all tables of `keyspace` into its last level.
    fn merge_tables(
        &self,
        keyspace: &Keyspace,
        rewrite: RowRewrite,
        stop: &Arc<AtomicBool>,
    ) -> Result<(), StorageError> {
        let merge = || {
            if *keyspace == self.keyspace {
                return keyspace.major_compact();
            }
            // fjall's later merges could find no small enough range among tables of its default size.
            let oldest = self.db.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
            Ok(keyspace.tree.major_compact(tuning::RESULT_TABLE_BYTES, oldest)?)
        };
        Relocation::run(rewrite, stop, merge).map_err(|error| self.error(error))
    }

    fn drop_files(&mut self, mut old: BTreeSet<PathBuf>) -> Result<CompactionProgress, StorageError> {
        self.rotate()?;
        let stored = self.stored_files()?;
        // A file that a flush was writing during the listing is live by now, and holds only newer rows.
        let live = self.live_files();
        old.retain(|path| stored.contains(path) && !live.contains(path));
        if !old.is_empty() {
            self.stage = Stage::DropFiles { old };
            return Ok(CompactionProgress::AwaitsReaders);
        }
        for folder in self.folders() {
            sync_folder(&folder)?;
        }
        self.stage = Stage::Done;
        Ok(CompactionProgress::Done)
    }

    /// Writes and syncs `rows` tombstones.
    fn pad(&self, rows: usize) -> Result<(), StorageError> {
        self.reclaim();
        let mut batch = OwnedWriteBatch::with_capacity(self.db.clone(), rows);
        for _ in 0..rows {
            batch.remove(&self.keyspace, bytes::Bytes::from_static(&PADDING_KEY));
        }
        let _turn = self.sync_turn.lock().unwrap_or_else(PoisonError::into_inner);
        batch.commit().and_then(|()| self.db.persist(PersistMode::SyncData)).map_err(|error| self.error(error))
    }

    /// Starts a flush. fjall forgets closed snapshots, replaced files and flushed journals on that occasion.
    fn rotate(&self) -> Result<(), StorageError> {
        // Several waiting memtables would halt all writers.
        if self.keyspace.sealed_memtable_count() > 0 {
            return Ok(());
        }
        // An empty memtable is not rotated.
        self.pad(1)?;
        self.keyspace.rotate_memtable().map(drop).map_err(|error| self.error(error))
    }

    /// Starts a flush of the results, if they have changed.
    fn rotate_results(&self) -> Result<(), StorageError> {
        let Some(ResultKeyspace { keyspace, .. }) = self.results.get() else { return Ok(()) };
        if keyspace.sealed_memtable_count() > 0 {
            return Ok(());
        }
        keyspace.rotate_memtable().map(drop).map_err(|error| self.error(error))
    }

    /// Returns whether a snapshot from before `seqno` may be open. fjall checks its own at the start of each flush.
    fn has_readers_before(&self, seqno: SeqNo) -> bool {
        self.db.supervisor.snapshot_tracker.get_seqno_safe_to_gc() < seqno || self.snapshots.has_any_before(seqno)
    }

    /// See [`Database::reclaim`].
    fn reclaim(&self) {
        self.snapshots.advance(Trees::of(&self.keyspace, self.results.get()), &self.reclaimer);
        self.reclaimer.advance(&self.keyspace);
        if let Some(results) = self.results.get() {
            results.reclaimer.advance(&results.keyspace);
        }
    }

    fn keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        std::iter::once(&self.keyspace).chain(self.results.get().map(|results| &results.keyspace))
    }

    /// Returns the tables and blob files of the current versions.
    fn live_files(&self) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::new();
        for keyspace in self.keyspaces() {
            let version = keyspace.tree.current_version();
            let path = |folder: &str, id: u64| keyspace.path().join(folder).join(id.to_string());
            files.extend(version.iter_tables().map(|table| path(TABLES, table.id())));
            files.extend(version.blob_files.iter().map(|file| path(BLOBS, file.id())));
        }
        files
    }

    /// Returns the tables and blob files on disk.
    fn stored_files(&self) -> Result<BTreeSet<PathBuf>, StorageError> {
        let mut files = BTreeSet::new();
        for folder in self.folders() {
            let failed = |error| StorageError::io("list", &folder, error);
            for file in fs::read_dir(&folder).map_err(failed)? {
                files.insert(file.map_err(failed)?.path());
            }
        }
        Ok(files)
    }

    fn folders(&self) -> Vec<PathBuf> {
        let mut folders = Vec::new();
        for keyspace in self.keyspaces() {
            folders.push(keyspace.path().join(TABLES));
            folders.extend(keyspace.is_kv_separated().then(|| keyspace.path().join(BLOBS)));
        }
        folders
    }

    fn error(&self, error: fjall::Error) -> StorageError {
        StorageError::Engine {
            store: self.store,
            action: "compact",
            path: self.dir.clone(),
            advice: "check the disk and its free space, and restart the node",
            source: Box::new(error),
        }
    }
}

fn sync_folder(folder: &Path) -> Result<(), StorageError> {
    files::sync_dir(folder).map_err(|error| StorageError::io("sync", folder, error))
}
