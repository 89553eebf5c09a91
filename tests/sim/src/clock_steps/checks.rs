//! Restores the claimed moments of a run, and compares the counters with the client's history.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide::testing::cluster::CLUSTER_ID;
use abide_engine::archive::LogCoverage;
use abide_model::id::Millis;
use abide_model::table::{self, Objects};
use abide_restore::{FillOptions, fill};
use abide_snapshot::{MemoryStore, Repository};
use abide_storage::{MemState, Overlay};

use super::{KEYS, PARTITIONS};
use crate::backup::fill_options;
use crate::model::all;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::violation::{Check, Invariant, check, stopped};

/// The error of a restored moment. Smaller steps count as skew, and a late upload blurs the dates after a step back.
pub(super) const TOLERANCE: Duration = Duration::from_secs(8);

/// The events of a run. Its times are real ones, without the offset of a clock.
#[derive(Default)]
pub(super) struct ClockHistory {
    /// Whether each step moves only one clock. A date then names no definite state.
    pub(super) has_own_clocks: bool,
    pub(super) periods: Vec<ClockPeriod>,
    pub(super) writes: Vec<CounterWrite>,
    pub(super) claims: Vec<BackupClaim>,
}

/// The time between two steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockPeriod {
    pub(super) since: Millis,
    pub(super) offset_ms: u64,
}

/// An acknowledged increment.
pub(super) struct CounterWrite {
    pub(super) key: &'static str,
    pub(super) start: Millis,
    pub(super) end: Millis,
    pub(super) value: i64,
}

/// The status of the backup, and the store at that time.
pub(super) struct BackupClaim {
    pub(super) read_at: Millis,
    pub(super) coverage: LogCoverage,
    pub(super) store: MemoryStore,
    /// Whether the status covers all writes of the run.
    pub(super) is_last: bool,
}

type Counters = BTreeMap<String, i64>;

impl ClockHistory {
    /// `folder` holds the temporary files of the restores.
    pub(super) fn check(&self, seed: u64, monitor: &Monitor, folder: &Path) -> Check {
        let mut rng = Rng::stream(seed, "claimed moments");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime without I/O always starts").block_on(async {
            for claim in self.claims.iter().filter(|claim| !claim.coverage.ranges.is_empty()) {
                let checked = async {
                    self.check_newest(claim, monitor, folder).await?;
                    for _ in 0..if claim.is_last { 4 } else { 2 } {
                        let range = rng.pick(&claim.coverage.ranges);
                        let moment = self.pick_moment(range.from..=range.until, &mut rng);
                        self.check_moment(claim, moment, folder).await?;
                        monitor.count("claimed moments");
                    }
                    Check::Ok(())
                };
                checked.await.map_err(|found| {
                    let (read_at, coverage, periods) = (claim.read_at.0, &claim.coverage, &self.periods);
                    Invariant::I24Restored.violation(format!("{}; at {read_at}: {coverage:?}; {periods:?}", found.text))
                })?;
            }
            Ok(())
        })
    }

    /// Prefers the ends of the range and the dates of writes, because most of a range may be a step forward.
    fn pick_moment(&self, range: RangeInclusive<u64>, rng: &mut Rng) -> Millis {
        let date =
            |time: Millis| time.0 + self.periods.iter().rfind(|it| it.since <= time).map_or(0, |it| it.offset_ms);
        let busy = Vec::from_iter(self.writes.iter().map(|write| date(write.end)).filter(|date| range.contains(date)));
        let (from, until) = range.into_inner();
        let others = [from, until, rng.range(from, until)];
        Millis(if busy.is_empty() || rng.chance(5_000) { rng.pick(&others) } else { rng.pick(&busy) })
    }

    /// Checks that a restore without a moment loses no more than the reported lag.
    async fn check_newest(&self, claim: &BackupClaim, monitor: &Monitor, folder: &Path) -> Check {
        let LogCoverage { lag, ranges, .. } = &claim.coverage;
        let is_current = ranges.last().is_some_and(|range| range.is_open) && *lag < TOLERANCE;
        if !claim.is_last && (!is_current || self.has_own_clocks) {
            return Ok(());
        }
        let complete_at = if claim.is_last { claim.read_at } else { claim.read_at - *lag - 2 * TOLERANCE };
        let counters = restore(claim, None, folder).await?;
        monitor.count("restored ends");
        check(self.is_state_within(complete_at..=claim.read_at, &counters), Invariant::I24Restored, || {
            format!("the newest state {counters:?} lacks writes from before {}", complete_at.0)
        })
    }

    async fn check_moment(&self, claim: &BackupClaim, moment: Millis, folder: &Path) -> Check {
        let counters = restore(claim, Some(moment), folder).await?;
        let times = self.real_times(moment, claim.read_at);
        let fits = |time: &Millis| self.is_state_within(*time - TOLERANCE..=*time + TOLERANCE, &counters);
        check(self.has_own_clocks || times.iter().any(fits), Invariant::I24Restored, || {
            format!("the state {counters:?} for {} is from none of {times:?}", moment.0)
        })
    }

    /// Returns the times until `end` at which the clocks showed `moment`. The steps over that moment count only if the
    /// clocks never clearly showed it.
    fn real_times(&self, moment: Millis, end: Millis) -> Vec<Millis> {
        let periods = Vec::from_iter(self.periods.iter().filter(|period| period.since <= end));
        let mut shown = Vec::new();
        let mut skipped = Vec::new();
        let mut is_clearly_shown = false;
        for (place, period) in periods.iter().enumerate() {
            let next = periods.get(place + 1);
            let until = next.map_or(end, |next| next.since);
            let time = Millis(moment.0.saturating_sub(period.offset_ms));
            is_clearly_shown |= (period.since + TOLERANCE..=until - TOLERANCE).contains(&time);
            if (period.since - TOLERANCE..=until + TOLERANCE).contains(&time) {
                shown.push(time);
            } else if until < time && next.is_some_and(|next| moment < until.plus(next.offset_ms)) {
                skipped.push(until);
            }
        }
        if !is_clearly_shown {
            shown.append(&mut skipped);
        }
        shown
    }

    /// Returns whether `counters` have every write that ended before `span`, and none that began after it.
    fn is_state_within(&self, span: RangeInclusive<Millis>, counters: &Counters) -> bool {
        KEYS.iter().all(|key| {
            let value = counters.get(*key).copied().unwrap_or(0);
            let mut writes = self.writes.iter().filter(|write| write.key == *key);
            writes
                .all(|write| if write.value <= value { write.start <= *span.end() } else { write.end >= *span.start() })
        })
    }
}

async fn restore(claim: &BackupClaim, as_of: Option<Millis>, folder: &Path) -> Check<Counters> {
    let repository = Repository::open(Arc::new(claim.store.clone()), CLUSTER_ID).await.map_err(stopped)?;
    let options = FillOptions { as_of, spool_folder: folder.to_owned(), ..fill_options("restored") };
    let state = Arc::new(MemState::new());
    let filled = fill(&repository.on_calling_thread(), &options, state.clone()).await;
    let report = filled.map_err(|error| stopped(format!("{as_of:?}: {error}")))?.report;
    check(report.replayed.as_ref().is_some_and(|replayed| replayed.hole.is_none()), Invariant::I24Restored, || {
        format!("the restore of {as_of:?} has no whole log: {:?}", report.replayed)
    })?;
    let mut counters = Counters::new();
    for partition in 0..PARTITIONS {
        let view = Overlay::new(partition, state.clone());
        for (object, row) in all::<Objects>(&view)? {
            for value in table::fields(&view, &object, &row).map_err(stopped)?.values() {
                counters.insert(object.key.clone(), serde_json::from_slice(value).map_err(stopped)?);
            }
        }
    }
    Ok(counters)
}
