//! Shares [gaps](abide_model::collection::gaps) between the driver, which writes rows, and views on other threads.
//!
//! A view shows one moment. It starts with the gaps of that moment, and reports the ones that it finds to the
//! partition's tracker. The tracker corrects each report with the keys that were written since that moment.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::collection::gaps::{Gap, GapSet};

/// Tombstones in memory that cost more than the seek in the store which a jump over them takes.
const TOMBSTONES_MIN: u64 = 64;
/// Written keys that are kept to correct the reports of open views. The tracker ignores reports of older views.
const RECENT_KEYS_MAX: usize = 16_384;
/// The bytes of those keys.
const RECENT_KEY_BYTES_MAX: usize = 1 << 20;

pub(super) type OverlayGaps = GapSet<TOMBSTONES_MIN>;

/// The current gaps in some tables of a partition. It must learn of every row that is written to them.
#[derive(Debug, Default)]
pub(super) struct GapTracker(Arc<Mutex<TrackedGaps>>);

#[derive(Debug, Default)]
struct TrackedGaps {
    current: Arc<OverlayGaps>,
    /// The number of written rows.
    writes: u64,
    /// The keys of the latest of those rows.
    recent_keys: VecDeque<Box<[u8]>>,
    recent_key_bytes: usize,
}

/// The gaps of one view.
pub(super) struct ViewGaps {
    /// A view can live for many scans, so it also keeps the gaps that it reports.
    known: Mutex<Arc<OverlayGaps>>,
    /// The number of written rows at the view's moment.
    writes: u64,
    tracker: Arc<Mutex<TrackedGaps>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl GapTracker {
    /// Notes that a row exists at `key`.
    pub(super) fn note_write(&mut self, key: &[u8]) {
        let has_views = Arc::strong_count(&self.0) > 1;
        let mut tracked = lock(&self.0);
        tracked.writes += 1;
        if has_views {
            tracked.remember(key);
        } else {
            tracked.recent_keys = VecDeque::new();
            tracked.recent_key_bytes = 0;
        }

        // A view may share the set, and most writes need no copy of it.
        if tracked.current.contains(key) {
            Arc::make_mut(&mut tracked.current).split_at(key);
        }
    }

    /// Returns the gaps for a view of all tracked tables.
    pub(super) fn view(&self) -> ViewGaps {
        self.view_with(Arc::clone)
    }

    /// Returns the gaps for a view that scans only keys with `prefix`.
    pub(super) fn view_of_prefix(&self, prefix: &[u8]) -> ViewGaps {
        self.view_with(|all| Arc::new(all.with_prefix(prefix)))
    }

    fn view_with(&self, select: impl FnOnce(&Arc<OverlayGaps>) -> Arc<OverlayGaps>) -> ViewGaps {
        let tracked = lock(&self.0);
        ViewGaps { known: Mutex::new(select(&tracked.current)), writes: tracked.writes, tracker: Arc::clone(&self.0) }
    }
}

impl TrackedGaps {
    fn remember(&mut self, key: &[u8]) {
        self.recent_key_bytes += key.len();
        while (self.recent_keys.len() >= RECENT_KEYS_MAX || self.recent_key_bytes > RECENT_KEY_BYTES_MAX)
            && let Some(oldest) = self.recent_keys.pop_front()
        {
            self.recent_key_bytes -= oldest.len();
        }
        self.recent_keys.push_back(key.into());
    }

    /// Adds gaps that a view has found. `writes` is the number of written rows at its moment.
    fn report(&mut self, found: &[Gap], writes: u64) {
        let missed = usize::try_from(self.writes - writes).unwrap_or(usize::MAX);
        let Some(first_missed) = self.recent_keys.len().checked_sub(missed) else { return };

        let current = Arc::make_mut(&mut self.current);
        for gap in found {
            let keys = &*gap.keys.start..&*gap.keys.end;
            current.insert(gap.clone());
            for key in self.recent_keys.range(first_missed..).filter(|key| keys.contains(&&***key)) {
                current.split_at(key);
            }
        }
    }
}

impl ViewGaps {
    pub(super) fn known(&self) -> Arc<OverlayGaps> {
        Arc::clone(&lock(&self.known))
    }

    /// Adds ranges in which the view has no rows.
    pub(super) fn report(&self, found: &[Gap]) {
        if found.is_empty() {
            return;
        }
        let mut known = lock(&self.known);
        for gap in found {
            Arc::make_mut(&mut *known).insert(gap.clone());
        }
        drop(known);
        lock(&self.tracker).report(found, self.writes);
    }
}
