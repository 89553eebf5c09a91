//! Decides which runs the leader starts for a due schedule.

use abide_model::command::CatchUp;
use abide_model::id::Millis;
use abide_model::limits::{SCHEDULE_CATCH_UP_MAX, SCHEDULE_LATE_MS, SCHEDULE_PERIOD_MS_MIN};

use crate::spec::Spec;

/// A plan always has room for all runs that are on time.
const _: () = assert!(SCHEDULE_LATE_MS / SCHEDULE_PERIOD_MS_MIN + 1 < SCHEDULE_CATCH_UP_MAX as u64);
/// Missed times of a cron expression are counted up to this limit.
const COUNTED_MAX: usize = 10_000;
/// The largest change of a zone's offset that moves a due time, in ms.
const ZONE_SHIFT_MS_MAX: u64 = 26 * USUAL_SHIFT_MS;
/// The usual change of an offset, in ms.
const USUAL_SHIFT_MS: u64 = 3_600_000;

/// The runs to start and to skip for a due schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The times to run for, ascending, each at most once, none before the one that was due; at most
    /// [`SCHEDULE_CATCH_UP_MAX`].
    pub runs: Vec<Millis>,
    /// The number of missed times that do not run. A lower bound if a cron expression missed more than ten thousand.
    pub skipped: u64,
    /// The next due time, if any. It has passed already if further missed times must run.
    pub next: Option<Millis>,
}

/// Plans the runs of a schedule that became due at `due`. Times up to [`SCHEDULE_LATE_MS`] before
/// `now` are on time and always run. `catch_up` selects among the older ones: none, the latest, or
/// all, in chunks of [`SCHEDULE_CATCH_UP_MAX`] runs. The work is bounded for any delay. A
/// `now` before `due` counts as `due`.
#[must_use]
pub fn plan(spec: &Spec, due: Millis, now: Millis, catch_up: CatchUp) -> Plan {
    plan_with_offset(spec, due, None, now, catch_up)
}

/// Like [`plan`], with the zone's offset that gave `due`. If the rules of the zone have changed since, each local time
/// still runs once.
#[must_use]
pub fn plan_with_offset(spec: &Spec, due: Millis, offset: Option<i32>, now: Millis, catch_up: CatchUp) -> Plan {
    let now = now.max(due);
    let moved = match (spec, offset) {
        (Spec::Cron(cron), Some(_)) if cron.follows_elapsed_time() => None,
        (Spec::Cron(cron), Some(offset)) => cron.moved(due, offset),
        _ => moved_by_zone(spec, due),
    };
    // Times that only the new rules have put into the past were not missed.
    let catch_up = if due.plus(SCHEDULE_LATE_MS) >= now { CatchUp::All } else { catch_up };
    let due = match moved {
        Some(moved) if moved > now => return Plan { runs: vec![due], skipped: 0, next: spec.next_after(moved) },
        moved => moved.unwrap_or(due),
    };
    let times = Times { spec, due };
    // The earliest time that is still on time.
    let late = Millis(now.0.saturating_sub(SCHEDULE_LATE_MS));
    if due >= late || catch_up == CatchUp::All {
        let mut passed = std::iter::once(due).chain(spec.upcoming(due)).take_while(|time| *time <= now);
        let runs = passed.by_ref().take(SCHEDULE_CATCH_UP_MAX).collect();
        return Plan { runs, skipped: 0, next: passed.next().or_else(|| spec.next_after(now)) };
    }
    let last_missed = Millis(late.0 - 1);
    let on_time: Vec<Millis> = times.after(last_missed).take_while(|time| *time <= now).collect();
    let mut runs = Vec::from_iter((catch_up == CatchUp::One).then(|| times.latest(last_missed)));
    let skipped = times.count(last_missed).saturating_sub(runs.len() as u64);
    runs.extend(on_time);
    Plan { runs, skipped, next: spec.next_after(now) }
}

/// Estimates the later time that `due` stands for, in a row without an offset. Only one of them may run.
fn moved_by_zone(spec: &Spec, due: Millis) -> Option<Millis> {
    let Spec::Cron(cron) = spec else { return None };
    let first_within = |ms: u64| cron.next_after(Millis(due.0.checked_sub(ms + 1)?));
    let later = first_within(USUAL_SHIFT_MS).filter(|first| *first > due)?;
    let shift = later.0 - due.0;
    // The earlier rules are unknown, so `due` stands for the nearest time.
    (shift <= ZONE_SHIFT_MS_MAX && first_within(shift) == Some(later)).then_some(later)
}

/// The times of a schedule from `due` on. They include `due` even if the rule has changed.
struct Times<'a> {
    spec: &'a Spec,
    due: Millis,
}

impl Times<'_> {
    /// `start` must not precede `due`.
    fn after(&self, start: Millis) -> impl Iterator<Item = Millis> {
        self.spec.upcoming(start)
    }

    /// Counts the times up to `last`, which must not precede `due`.
    fn count(&self, last: Millis) -> u64 {
        1 + match self.spec {
            Spec::Every(every) => every.count(self.due, last),
            Spec::Cron(_) | Spec::At(_) => {
                self.after(self.due).take_while(|time| *time <= last).take(COUNTED_MAX).count() as u64
            }
        }
    }

    /// Returns the latest time up to `last`. Times can only be enumerated forwards, and there may be millions, so this
    /// is a binary search.
    fn latest(&self, mut last: Millis) -> Millis {
        let mut latest = self.due;
        while latest < last {
            let middle = Millis(latest.0.midpoint(last.0));
            match self.spec.next_after(middle).filter(|time| *time <= last) {
                Some(time) => latest = time,
                None => last = middle,
            }
        }
        latest
    }
}

#[cfg(test)]
mod tests;
