//! Frees the space that fjall's own merges leave behind, on a thread of the state store.
//!
//! fjall has two gaps. It rewrites a blob file only if one merge includes every table that refers to it, which rarely
//! happens in a tree of two levels. A few lasting rows then keep a whole file. It also merges only after further
//! writes, so a quiet node keeps its expired results.
//!
//! Once a third of a keyspace is garbage, the collector therefore merges all its tables. That merge also copies the
//! live rows out of the emptiest blob files. Each freed byte thus costs only a few written ones.
//!
//! A merge takes at most half of the free disk space. On a nearly full disk, the first merges therefore empty only a few
//! files, and each makes room for a larger one. There the collector also starts earlier, once the garbage exceeds the
//! free space.
//!
//! The main keyspace counts as garbage only what a merge has found, so its last changes stay until further writes.
//!
//! fjall's own merges wait meanwhile, and it slows down the writers after 20 flushes without a merge. The collector
//! therefore waits for a time with few writes, unless two thirds of the keyspace are garbage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use fjall::{AbstractTree as _, Keyspace, OwnedWriteBatch, SeqNo};
use lsm_tree::compaction::PullDown;

use super::Compaction;
use super::blob_usage::SparseFiles;
use super::relocation::RowRewrite;
use crate::StorageError;
use crate::database::Database;
use crate::results::ResultKeyspace;

/// Time between two checks of the garbage.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time until the next check if the disk is too full for a merge.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(60);
/// The first and the longest pause while a snapshot is open. Each pause may end with the flush of a tiny table.
const READER_PAUSE_MIN: Duration = Duration::from_millis(250);
const READER_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Garbage that a keyspace may always keep, in memtables.
const GARBAGE_MEMTABLES_MIN: u64 = 4;
/// Bytes of live blobs that one merge may copy, unless its tables are larger.
const COPIED_BYTES_SOFT_MAX: u64 = 256 << 20;
/// A low estimate of the speed of a merge.
const MERGED_BYTES_PER_SECOND: u64 = 32 << 20;
/// Flushes of one keyspace that may arrive during a merge. Up to 8 earlier ones may be waiting already.
const FLUSHES_PER_MERGE_MAX: u64 = 10;

/// Stops the thread when it is dropped.
#[derive(Debug)]
pub(crate) struct Collector {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Collector {
    pub(crate) fn start(database: &Database, memtable_bytes: u64) -> Result<Self, StorageError> {
        let stop = Arc::<AtomicBool>::default();
        let worker = CollectorWorker {
            store: Compaction::new(database),
            garbage_bytes_min: GARBAGE_MEMTABLES_MIN * memtable_bytes,
            stop: Arc::clone(&stop),
        };
        let thread = thread::Builder::new().name("abide-collect".into()).spawn(move || worker.run());
        let thread = thread.map_err(|error| StorageError::io("start a thread for", &database.store_dir.dir, error))?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The next open removes the files that a panic has left.
            let _ = thread.join();
        }
    }
}

/// One keyspace of the store.
#[derive(Clone, Copy)]
struct Target<'a> {
    keyspace: &'a Keyspace,
    /// `None` for the main keyspace, whose deletions are not counted.
    results: Option<&'a ResultKeyspace>,
}

/// The sizes in a keyspace, in bytes.
struct SpaceUsage {
    total: u64,
    tables: u64,
    /// Blobs that no row refers to.
    stale: u64,
    /// See [`ResultKeyspace::deleted_bytes`].
    deleted: u64,
}

impl SpaceUsage {
    fn of(target: Target<'_>) -> Self {
        let version = target.keyspace.tree.current_version();
        let tables: u64 = version.iter_tables().map(|table| table.metadata.file_size).sum();
        Self {
            total: tables + version.blob_files.on_disk_size(),
            tables,
            stale: version.gc_stats().stale_bytes(),
            deleted: target.results.map_or(0, ResultKeyspace::deleted_bytes),
        }
    }

    fn garbage(&self) -> u64 {
        self.stale + self.deleted
    }

    /// Ignores the deletions, because fjall's merges free them by themselves under load.
    fn is_urgent(&self) -> bool {
        self.stale >= self.total / 3 * 2
    }
}

struct CollectorWorker {
    /// Provides the handles of the store. Its steps never run.
    store: Compaction,
    garbage_bytes_min: u64,
    stop: Arc<AtomicBool>,
}

impl CollectorWorker {
    fn run(&self) {
        let Err(error) = self.collect_until_stopped();
        // Each failed merge leaves files until the next open, so there is no second attempt.
        if !self.stop.load(Ordering::Relaxed) {
            tracing::warn!(%error, "the state store frees less disk space until the node restarts");
        }
    }

    fn collect_until_stopped(&self) -> Result<std::convert::Infallible, StorageError> {
        loop {
            self.pause(CHECK_INTERVAL)?;
            // A quiet store has no write that would release a closed snapshot.
            self.store.reclaim();
            self.collect(Target { keyspace: &self.store.keyspace, results: None }, || self.free_bytes())?;
            if let Some(results) = self.store.results.get() {
                self.collect(Target { keyspace: &results.keyspace, results: Some(results) }, || self.free_bytes())?;
            }
        }
    }

    /// Performs the cheapest step that frees garbage, if the keyspace has enough of it.
    fn collect(
        &self,
        target: Target<'_>,
        free_bytes: impl FnOnce() -> Result<u64, StorageError>,
    ) -> Result<(), StorageError> {
        let usage = SpaceUsage::of(target);
        if usage.garbage() < self.garbage_bytes_min {
            return Ok(());
        }
        let free_bytes = free_bytes()?;
        if usage.garbage() < free_bytes.min(usage.total / 3) {
            return Ok(());
        }

        let merged_bytes_max = free_bytes / 2;
        let sparse = SparseFiles::find(
            target.keyspace,
            COPIED_BYTES_SOFT_MAX.max(usage.tables),
            merged_bytes_max.saturating_sub(usage.tables),
            target.results.is_none(),
        );
        let sparse = sparse.map_err(|error| self.store.error(error))?;
        if sparse.has_unused {
            return self.delete_unused_files(target);
        }
        // The garbage may lie in files that are not worth a rewrite. A few deletions then justify no merge of all tables.
        if sparse.is_empty() && usage.deleted < self.garbage_bytes_min / GARBAGE_MEMTABLES_MIN {
            return Ok(());
        }

        let merged_bytes = usage.tables + sparse.copied_bytes();
        if merged_bytes > merged_bytes_max {
            return self.pause(FULL_DISK_PAUSE);
        }
        if usage.is_urgent() || self.are_writes_slow_for(merged_bytes)? {
            self.merge(target, &sparse)?;
            self.delete_unused_files(target)?;
        }
        Ok(())
    }

    fn free_bytes(&self) -> Result<u64, StorageError> {
        let dir = &self.store.dir;
        let disk = rustix::fs::statvfs(dir).map_err(|error| StorageError::io("inspect", dir, error.into()))?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Waits as long as a merge would take, and returns whether it would have delayed no write.
    fn are_writes_slow_for(&self, merged_bytes: u64) -> Result<bool, StorageError> {
        let memtable_of = |keyspace: &Keyspace| keyspace.tree.active_memtable().id();
        let before: Vec<_> = self.store.keyspaces().map(|keyspace| (keyspace, memtable_of(keyspace))).collect();
        self.pause(Duration::from_millis(merged_bytes * 1_000 / MERGED_BYTES_PER_SECOND))?;
        Ok(before.iter().all(|(keyspace, memtable)| memtable_of(keyspace) - memtable <= FLUSHES_PER_MERGE_MAX))
    }

    /// Merges all tables, and moves the live rows out of `sparse`.
    fn merge(&self, target: Target<'_>, sparse: &SparseFiles) -> Result<(), StorageError> {
        let deleted = target.results.map_or(0, ResultKeyspace::deleted_bytes);
        if deleted > 0 {
            // The merge must include the tombstones, and may drop only rows that no snapshot reads.
            let seqno = self.store.db.seqno();
            self.await_readers(target, seqno)?;
            while target.keyspace.tree.get_highest_persisted_seqno() < Some(seqno) {
                self.flush(target)?;
                self.pause(READER_PAUSE_MIN)?;
            }
        }

        let keys = sparse.keys(target.keyspace, &self.stop).map_err(|error| self.store.error(error))?;
        self.store.merge_tables(target.keyspace, RowRewrite::BlobsOf(Arc::new(keys)), &self.stop)?;
        if let Some(results) = target.results {
            results.forget_deleted(deleted);
        }
        Ok(())
    }

    /// Deletes the blob files without live rows, and the files that merges have replaced.
    fn delete_unused_files(&self, target: Target<'_>) -> Result<(), StorageError> {
        let keyspace = target.keyspace;
        let tracker = &self.store.db.supervisor.snapshot_tracker;
        // Any merge drops the blob files that earlier ones have emptied. Level 1 has no tables in trees below terabytes.
        let merged = keyspace.tree.compact(Arc::new(PullDown(1, 1)), tracker.get_seqno_safe_to_gc());
        merged.map_err(|error| self.store.error(error.into()))?;
        self.store.reclaim();

        self.await_readers(target, self.store.db.seqno())?;
        let oldest = tracker.get_seqno_safe_to_gc();
        let forgotten = keyspace.tree.get_version_history_lock().maintenance(keyspace.path(), oldest);
        forgotten.map_err(|error| self.store.error(error.into()))?;
        self.store.reclaim();
        Ok(())
    }

    /// Waits until no snapshot is older than `seqno`. Until then, a merge would only add files to the pinned ones.
    fn await_readers(&self, target: Target<'_>, seqno: SeqNo) -> Result<(), StorageError> {
        let are_gone = || !self.store.has_readers_before(seqno);
        let mut pause = READER_PAUSE_MIN;
        while !are_gone() {
            // A busy store flushes by itself meanwhile.
            self.pause(pause)?;
            self.store.reclaim();
            if !are_gone() {
                self.flush(target)?;
            }
            pause = READER_PAUSE_MAX.min(2 * pause);
        }
        Ok(())
    }

    /// Starts a flush, even of an empty memtable.
    fn flush(&self, target: Target<'_>) -> Result<(), StorageError> {
        let Some(results) = target.results else { return self.store.rotate() };
        let no_rows = OwnedWriteBatch::with_capacity(self.store.db.clone(), 0);
        results.commit(no_rows, &self.store.keyspace, 0).map_err(|error| self.store.error(error))?;
        self.store.rotate_results()
    }

    /// Sleeps, and fails once the store closes.
    fn pause(&self, time: Duration) -> Result<(), StorageError> {
        if !self.stop.load(Ordering::Relaxed) {
            thread::park_timeout(time);
        }
        if self.stop.load(Ordering::Relaxed) {
            return Err(StorageError::io("compact", &self.store.dir, std::io::ErrorKind::Interrupted.into()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
