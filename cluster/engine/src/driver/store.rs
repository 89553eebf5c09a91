//! The state store as the drivers use it: it caches the latest large rows of objects, and notices slow reads.
//!
//! A call reads its object's row for the load, and again when its command is applied. Each read of a large row would
//! search the tables and decompress it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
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
/// The store is cold while reads wait for more than one part in this many of the drivers' time. Below that, the readers'
/// wake-ups and repeated lookups cost more than they save.
const TIME_PER_TOLERATED_WAIT: u32 = 5;
/// The longest wait that counts for one read. A single stall, as at the end of a merge, says little about the next read.
const READ_WAIT_MAX: Duration = Duration::from_millis(20);
/// The excess wait above which the store is cold.
const WARM_EXCESS_MAX: Duration = Duration::from_millis(40);
/// Limits the excess wait, so that the store is warm within a second of its last slow read.
const EXCESS_MAX: Duration = Duration::from_millis(240);

pub(super) struct DriverStore {
    store: Arc<dyn StateStore>,
    /// By the hash of the key.
    cached: Box<[Mutex<Option<CachedRow>>]>,
    /// The number of finished writes. Each outdates all cached rows.
    writes: AtomicU64,
    /// Microseconds that reads have waited beyond the tolerated share of the time. The readers' waits count too, because
    /// a driver would wait in their place.
    excess_micros: AtomicU64,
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

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl DriverStore {
    pub(super) fn new(store: Arc<dyn StateStore>) -> Self {
        let cached = (0..CACHED_ROWS_MAX).map(|_| Mutex::default()).collect();
        Self { store, cached, writes: AtomicU64::new(0), excess_micros: AtomicU64::new(0) }
    }

    /// Returns whether recent reads of objects have waited for the disk for a large share of the time.
    #[inline]
    pub(super) fn is_cold(&self) -> bool {
        self.excess_micros.load(Ordering::Relaxed) > micros(WARM_EXCESS_MAX)
    }

    fn begin_read(&self) -> ReadStart {
        // The count costs a system call, so only the reads after a slow one take it.
        let sleeps = if self.excess_micros.load(Ordering::Relaxed) > 0 { thread_sleeps() } else { None };
        ReadStart { time: Instant::now(), sleeps }
    }

    pub(super) fn record_read(&self, elapsed: Duration, row_bytes: usize) {
        let waited = elapsed.saturating_sub(Duration::from_nanos(row_bytes as u64 * NANOS_PER_BYTE));
        if waited >= SLOW_READ {
            let add = |excess: u64| Some(micros(EXCESS_MAX).min(excess + micros(waited.min(READ_WAIT_MAX))));
            let _ = self.excess_micros.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        }
    }

    /// Records that `elapsed` has passed for one driver.
    pub(super) fn record_time(&self, elapsed: Duration) {
        let tolerated = micros(elapsed / TIME_PER_TOLERATED_WAIT);
        let subtract = |excess: u64| (excess > 0).then(|| excess.saturating_sub(tolerated));
        let _ = self.excess_micros.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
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

    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.store.scan_keys(from, to, visit)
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
    use crate::driver::due::TICK;

    /// Simulates `ticks` of each driver, with `slow_reads` of 1 ms among 1,000 reads per tick. Returns the number of
    /// ticks in which the store was cold.
    fn cold_ticks(store: &DriverStore, drivers: u32, ticks: usize, slow_reads: u32) -> usize {
        let is_cold_in_tick = |_: &usize| {
            for read in 0..1_000 {
                store.record_read(Duration::from_micros(if read < slow_reads { 1_000 } else { 5 }), 0);
            }
            let is_cold = store.is_cold();
            (0..drivers).for_each(|_| store.record_time(TICK));
            is_cold
        };
        (0..ticks).filter(is_cold_in_tick).count()
    }

    #[test]
    fn store_is_cold_only_while_waits_take_a_fifth_of_the_time() {
        let store = DriverStore::new(Arc::new(MemState::new()));
        assert_eq!(cold_ticks(&store, 1, 200, 9), 0, "18 % of the time");
        assert_eq!(cold_ticks(&store, 1, 200, 15), 194, "30 % of the time");
        assert_eq!(cold_ticks(&store, 1, 200, 0), 19, "within a second of the last slow read");
    }

    #[test]
    fn frequent_slow_reads_of_several_drivers_leave_the_store_warm() {
        let store = DriverStore::new(Arc::new(MemState::new()));
        assert_eq!(cold_ticks(&store, 4, 200, 36), 0);
    }

    #[test]
    fn single_stall_leaves_the_store_warm() {
        let store = DriverStore::new(Arc::new(MemState::new()));
        store.record_read(Duration::from_secs(1), 0);
        assert!(!store.is_cold());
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
