//! Proves from memory that an invocation id is new.
//!
//! Each request looks its id up among the unfinished invocations and the retained results, because it may be a retry.
//! Nearly all of these lookups find nothing, and a miss costs microseconds in a real store.
//!
//! A drawn id begins with its time. The machine sorts all ids into buckets by their low bits, and keeps one *gap* for
//! each bucket: a range of times in which the bucket has no id. An id in the gap is new. Any other is looked up.
//!
//! A gap is a fact about the tables, and it only shrinks. No clock, retry or change of leader can therefore make it
//! wrong, and a replica without gaps reaches the same decisions. A new machine learns the stored ids from a scan, which
//! it spreads over the first lookups.

use std::ops::ControlFlow;

use abide_model::id::{InvocationId, Millis};
use abide_model::table::{Completions, Invocations, Table as _};
use abide_model::view::{RawView, ReadError, RowKey, Write, WriteOp};

/// Number of gaps. Ids arrive out of order, and one misses its gap if a later one of its bucket came first.
const BUCKETS: usize = 512;
/// Distance from log time in ms up to which an id counts as drawn. The time in a derived id is part of a hash.
const DRAWN_WITHIN_MS: u64 = 24 * 60 * 60 * 1_000;
/// Maximum keys that one command scans.
const SCANNED_KEYS_MAX: usize = 256;
/// Lookups between two chunks of the scan. A key costs a fraction of a lookup, so the scan slows them only slightly.
const LOOKUPS_PER_CHUNK: usize = SCANNED_KEYS_MAX / 2;

/// The times of ids that have no row in [`Invocations`] or [`Completions`].
#[derive(Clone, Debug, Default)]
pub(crate) struct UnusedIds {
    /// One for each bucket. It is empty until the first drawn id is looked up, so other work pays nothing.
    gaps: Vec<TimeGap>,
    /// The first key that the scan has not visited, or `None` after its end.
    unscanned: Option<RowKey>,
    lookups_until_chunk: usize,
}

/// A range of times without its ends.
#[derive(Clone, Copy, Debug)]
struct TimeGap {
    after: Millis,
    before: Millis,
}

impl TimeGap {
    fn contains(self, time: Millis) -> bool {
        self.after < time && time < self.before
    }
}

impl UnusedIds {
    /// Returns `true` only if `view` has neither an invocation nor a result with this id. `now` is the log time.
    ///
    /// Every write to `view` since the first call must have passed [`UnusedIds::note_writes`].
    pub(crate) fn contains(&mut self, view: &dyn RawView, id: InvocationId, now: Millis) -> Result<bool, ReadError> {
        let drawn_times = TimeGap { after: Millis(now.0.saturating_sub(DRAWN_WITHIN_MS)), before: horizon(now) };
        if !drawn_times.contains(id.drawn_at()) {
            return Ok(false);
        }

        if self.gaps.is_empty() {
            self.gaps = vec![TimeGap { after: Millis(0), before: Millis(u64::MAX) }; BUCKETS];
            self.unscanned = Some(Invocations::whole().0);
        }
        if self.unscanned.is_some() {
            self.continue_scan(view, now)?;
        }

        Ok(self.unscanned.is_none() && self.gaps[bucket_of(id)].contains(id.drawn_at()))
    }

    /// Excludes the ids that a command stores.
    #[inline]
    pub(crate) fn note_writes(&mut self, writes: &[Write], now: Millis) {
        if self.gaps.is_empty() {
            return;
        }
        // Writes are sorted, and these two tables come first.
        for write in writes.iter().take_while(|write| write.key.first() <= Some(&Completions::TAG)) {
            if !matches!(write.op, WriteOp::Delete) {
                self.note_key(&write.key, now);
            }
        }
    }

    fn note_key(&mut self, key: &[u8], now: Millis) {
        let [Invocations::TAG | Completions::TAG, id @ ..] = key else { return };
        let Some(id) = InvocationId::from_bytes(id) else { return };
        let time = id.drawn_at();
        let gap = &mut self.gaps[bucket_of(id)];
        if !gap.contains(time) {
            return;
        }

        // The id divides the gap. Either part would be correct, so keep the one in which the next ids will fall.
        if time < horizon(now) {
            gap.after = time;
        } else {
            gap.before = time;
        }
    }

    /// Scans the next chunk of both tables, if it is due.
    #[cold]
    fn continue_scan(&mut self, view: &dyn RawView, now: Millis) -> Result<(), ReadError> {
        if self.lookups_until_chunk > 0 {
            self.lookups_until_chunk -= 1;
            return Ok(());
        }
        self.lookups_until_chunk = LOOKUPS_PER_CHUNK;

        let Some(resume_at) = self.unscanned.clone() else { return Ok(()) };
        let mut next = None;
        let mut visited = 0;
        for (start, end) in [Invocations::whole(), Completions::whole()] {
            if next.is_some() || end <= resume_at {
                continue;
            }
            view.scan_keys(&start.max(resume_at.clone()), &end, &mut |key| {
                if visited == SCANNED_KEYS_MAX {
                    next = Some(RowKey::from(key));
                    return ControlFlow::Break(());
                }
                visited += 1;
                self.note_key(key, now);
                ControlFlow::Continue(())
            })?;
        }
        self.unscanned = next;
        Ok(())
    }
}

/// Returns the time from which an id counts as derived.
fn horizon(now: Millis) -> Millis {
    now.plus(DRAWN_WITHIN_MS)
}

/// The low bits of an id are random or a hash.
fn bucket_of(id: InvocationId) -> usize {
    (id.unique % BUCKETS as u128) as usize
}

#[cfg(test)]
mod tests;
