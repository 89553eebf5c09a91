//! The state store as the drivers use it: it caches the latest large rows of objects, and notices slow reads.
//!
//! A call reads its object's row for the load, and again when its command is applied. Each read of a large row would
//! search the tables and decompress it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide_model::table::{Objects, States, Table as _};
use abide_storage::{COMPRESSED_BYTES_MIN, Compaction, StateSnapshot, StateStore, StateWrite, StorageError};
use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// The rows that a node caches. Each needs to last for one commit only.
const CACHED_ROWS_MAX: usize = 1024;
const CACHED_ROW_BYTES_MAX: usize = 8 << 10;
/// The position of the table's tag in a key, after the partition and generation.
const TAG_OFFSET: usize = 2;

/// Time from which a read has probably waited for the disk.
pub(super) const SLOW_READ: Duration = Duration::from_micros(200);
/// Time that a read from memory may take to verify and decompress each byte of its row.
const NANOS_PER_BYTE: u64 = 2;
/// The points that a slow read adds. A fast read or a tick removes one.
const SLOW_READ_POINTS: u32 = 32;
/// The points above which the store is cold. One or two slow reads may only have lost their processor.
const WARM_POINTS_MAX: u32 = 2 * SLOW_READ_POINTS;
const POINTS_MAX: u32 = 16 * SLOW_READ_POINTS;

pub(super) struct DriverStore {
    store: Arc<dyn StateStore>,
    /// By the hash of the key.
    cached: Box<[Mutex<Option<CachedRow>>]>,
    /// The number of finished writes. Each outdates all cached rows.
    writes: AtomicU64,
    points: AtomicU32,
}

struct CachedRow {
    key: Box<[u8]>,
    value: Bytes,
    /// [`DriverStore::writes`] before the row was read.
    writes: u64,
}

struct ReadStart {
    time: Instant,
    /// See [`thread_sleeps`].
    sleeps: Option<u64>,
}

impl ReadStart {
    /// Returns zero if the thread has never slept. It has then only lost its processor, and readers would add to the load.
    fn waited(&self) -> Duration {
        let elapsed = self.time.elapsed();
        let was_awake = elapsed >= SLOW_READ && self.sleeps.is_some() && self.sleeps == thread_sleeps();
        if was_awake { Duration::ZERO } else { elapsed }
    }
}

/// Returns how often this thread has given up its processor, for example to wait for the disk.
#[cfg(target_os = "linux")]
fn thread_sleeps() -> Option<u64> {
    use nix::sys::resource::{UsageWho, getrusage};

    u64::try_from(getrusage(UsageWho::RUSAGE_THREAD).ok()?.voluntary_context_switches()).ok()
}

#[cfg(not(target_os = "linux"))]
fn thread_sleeps() -> Option<u64> {
    None
}

impl DriverStore {
    pub(super) fn new(store: Arc<dyn StateStore>) -> Self {
        let cached = (0..CACHED_ROWS_MAX).map(|_| Mutex::default()).collect();
        Self { store, cached, writes: AtomicU64::new(0), points: AtomicU32::new(0) }
    }

    /// Returns whether recent reads of objects have waited for the disk.
    #[inline]
    pub(super) fn is_cold(&self) -> bool {
        self.points.load(Ordering::Relaxed) > WARM_POINTS_MAX
    }

    fn begin_read(&self) -> ReadStart {
        // The count costs a system call, so only the reads after a slow one take it.
        let sleeps = if self.points.load(Ordering::Relaxed) > 0 { thread_sleeps() } else { None };
        ReadStart { time: Instant::now(), sleeps }
    }

    pub(super) fn record_read(&self, elapsed: Duration, row_bytes: usize) {
        let waited = elapsed.saturating_sub(Duration::from_nanos(row_bytes as u64 * NANOS_PER_BYTE));
        let update = |points: u32| {
            if waited < SLOW_READ { points.checked_sub(1) } else { Some(POINTS_MAX.min(points + SLOW_READ_POINTS)) }
        };
        let _ = self.points.try_update(Ordering::Relaxed, Ordering::Relaxed, update);
    }

    fn get_object(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let slot = &self.cached[(xxh3_64(key) % CACHED_ROWS_MAX as u64) as usize];
        let writes = self.writes.load(Ordering::Acquire);
        if let Some(row) = slot.lock().as_ref().filter(|row| row.writes == writes && *row.key == *key) {
            return Ok(Some(row.value.clone()));
        }
        let started = self.begin_read();
        let value = self.store.get(key)?;
        self.record_read(started.waited(), value.as_ref().map_or(0, Bytes::len));
        if let Some(value) =
            value.as_ref().filter(|it| (COMPRESSED_BYTES_MIN..=CACHED_ROW_BYTES_MAX).contains(&it.len()))
        {
            *slot.lock() = Some(CachedRow { key: key.into(), value: value.clone(), writes });
        }
        Ok(value)
    }
}

impl StateStore for DriverStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if key.get(TAG_OFFSET) == Some(&Objects::TAG) { self.get_object(key) } else { self.store.get(key) }
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        if from.get(TAG_OFFSET) != Some(&States::TAG) {
            return self.store.scan(from, to, visit);
        }
        // Only the first row counts, because a long scan is slow on any disk.
        let mut started = Some(self.begin_read());
        self.store.scan(from, to, &mut |key, value| {
            if let Some(started) = started.take() {
                self.record_read(started.waited(), value.len());
            }
            visit(key, value)
        })
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.store.snapshot()
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        let result = self.store.write(batch);
        // This also outdates the rows that were read during the write. Until now, a frozen overlay has hidden them.
        self.writes.fetch_add(1, Ordering::Release);
        result
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.store.sync()
    }

    fn compaction(&self) -> Option<Compaction> {
        self.store.compaction()
    }
}

#[cfg(test)]
mod tests {
    use abide_storage::MemState;

    use super::*;

    #[test]
    fn store_is_cold_only_while_slow_reads_are_frequent() {
        let store = DriverStore::new(Arc::new(MemState::new()));
        for (period, is_cold) in [(100, false), (10, true), (100, false)] {
            (1..=1_000).for_each(|n| store.record_read(if n % period == 0 { SLOW_READ } else { Duration::ZERO }, 0));
            assert_eq!(store.is_cold(), is_cold);
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn slow_read_counts_only_if_its_thread_has_slept() {
        let store = DriverStore::new(Arc::new(MemState::new()));
        store.record_read(SLOW_READ, 0);
        let busy = || {
            let started = store.begin_read();
            while started.time.elapsed() < SLOW_READ {}
            started.waited()
        };
        // A page fault may sleep too.
        assert!((0..100).any(|_| busy().is_zero()));
        let started = store.begin_read();
        std::thread::sleep(10 * SLOW_READ);
        assert!(started.waited() >= SLOW_READ);
    }

    #[test]
    fn store_that_only_decompresses_large_rows_stays_warm() {
        let store = DriverStore::new(Arc::new(MemState::new()));
        for (elapsed, is_cold) in [(2 * SLOW_READ, false), (5 * SLOW_READ, true)] {
            (0..100).for_each(|_| store.record_read(elapsed, 200_000));
            assert_eq!(store.is_cold(), is_cold);
        }
    }
}
