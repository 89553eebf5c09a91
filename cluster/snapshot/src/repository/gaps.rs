//! The marks of the periods that a continuous log cannot restore.
//!
//! A mark names the last cut before it, because dates cannot order marks and cuts once a clock has stepped back.

use abide_model::id::Millis;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{LOG_SKEW_MS, REQUESTS_MAX, Repository, WholeCut};
use crate::limits::SMALL_OBJECT_BYTES_MAX;
use crate::store::list_all;
use crate::{Depth, SnapshotError};

/// The first word of a mark's content. The number of the cut and the fields of [`LogGap::before_step`] follow it.
const GAP: &str = "gap";
const CLOCK_STEP: &str = "clock";

/// A period that a log lacks, or for which it has no reliable dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogGap {
    /// Only the mark of the log's start has 0.
    pub from: Millis,
    pub until: Millis,
    /// The number of the last cut before the gap's end. Releases before 0.1.17 did not record it.
    pub cut: Option<u64>,
    /// Whether the log has all entries, but a clock has stepped from one end of the period to the other.
    pub is_clock_step: bool,
    pub before_step: Option<UploadsBeforeStep>,
}

/// The part of a log that was uploaded before a clock stepped. Later entries may have dates of either clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadsBeforeStep {
    /// The date through which these segments have all partitions.
    pub reached: Millis,
    /// The lowest [order](super::SegmentTime::order) of a later segment.
    pub next_order: Millis,
}

impl LogGap {
    /// Marks the start of the log. Earlier cuts then have no log.
    #[must_use]
    pub fn start(time: Millis) -> Self {
        Self { until: time, ..Self::default() }
    }

    /// Records lost entries. Earlier cuts keep their log, even if `from` is unknown.
    #[must_use]
    pub fn lost(from: Millis, until: Millis) -> Self {
        Self { from: from.max(Millis(1)), until, ..Self::default() }
    }

    /// Records that a clock has stepped over a period, in either direction.
    #[must_use]
    pub fn clock_step(from: Millis, until: Millis) -> Self {
        Self { is_clock_step: true, ..Self::lost(from, until) }
    }

    /// Places the gap after the cut with this number, and before the next one.
    #[must_use]
    pub fn after_cut(self, number: u64) -> Self {
        Self { cut: Some(number), ..self }
    }

    pub(super) fn is_start(&self) -> bool {
        self.from.0 == 0
    }

    /// Returns whether the gap had ended when `cut` was taken.
    #[must_use]
    pub fn precedes(&self, cut: &WholeCut) -> bool {
        match self.cut {
            Some(number) => number < cut.number,
            // A clock that has stepped back must not hide the whole log.
            None if self.is_start() => self.until <= cut.created_at.max(cut.latest_date_before),
            None => self.until <= cut.created_at,
        }
    }

    /// Returns whether `cut` is dated before the gap. A gap begins with the last upload, which a cut may follow slightly.
    pub(super) fn begins_after(&self, cut: &WholeCut) -> bool {
        cut.ended_at <= self.from.plus(LOG_SKEW_MS)
    }
}

impl Repository {
    /// Records a gap. Another gap with the same period is replaced.
    pub async fn put_gap(&self, founded_at: u64, gap: LogGap) -> Result<(), SnapshotError> {
        let kind = if gap.is_clock_step { CLOCK_STEP } else { GAP };
        let content = match (gap.cut, gap.before_step) {
            (None, _) => kind.to_owned(),
            (Some(number), None) => format!("{kind} {number}"),
            (Some(number), Some(uploads)) => format!("{kind} {number} {} {}", uploads.reached.0, uploads.next_order.0),
        };
        self.store.put(&self.gap_key(founded_at, gap), content.into()).await?;
        Ok(())
    }

    pub async fn gaps(&self, founded_at: u64) -> Result<Vec<LogGap>, SnapshotError> {
        let prefix = format!("{}gaps/", self.log_folder(founded_at));
        let objects = list_all(&*self.store, &prefix, Depth::Children).await?.objects;
        let listed = Vec::from_iter(objects.iter().filter_map(|object| {
            let (from, until) = object.key.strip_prefix(&prefix)?.split_once('-')?;
            Some(LogGap { from: Millis(from.parse().ok()?), until: Millis(until.parse().ok()?), ..LogGap::default() })
        }));
        stream::iter(listed).map(|gap| self.read_gap(founded_at, gap)).buffered(REQUESTS_MAX).try_collect().await
    }

    /// Completes a listed gap from its content. A damaged one still counts, by its dates.
    async fn read_gap(&self, founded_at: u64, listed: LogGap) -> Result<LogGap, SnapshotError> {
        let stored = self.store.get(&self.gap_key(founded_at, listed), SMALL_OBJECT_BYTES_MAX).await;
        let content = match stored.map_err(SnapshotError::from) {
            Err(error) if error.is_about_snapshot() => return Ok(listed),
            result => result?.bytes,
        };
        let content = String::from_utf8_lossy(&content);
        let mut words = content.split(' ');
        let is_clock_step = words.next() == Some(CLOCK_STEP);
        let cut = words.next().and_then(|number| number.parse().ok());
        let mut next_time = || words.next().and_then(|time| time.parse().ok()).map(Millis);
        let times = next_time().zip(next_time());
        let before_step = times.map(|(reached, next_order)| UploadsBeforeStep { reached, next_order });
        Ok(LogGap { cut, is_clock_step, before_step, ..listed })
    }

    pub(super) fn gap_key(&self, founded_at: u64, gap: LogGap) -> String {
        format!("{}gaps/{:013}-{:013}", self.log_folder(founded_at), gap.from.0, gap.until.0)
    }
}
