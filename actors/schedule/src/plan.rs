//! Decides which runs the leader starts for a due schedule.

use abide_model::command::CatchUp;
use abide_model::id::Millis;
use abide_model::limits::{SCHEDULE_CATCH_UP_MAX, SCHEDULE_LATE_MS, SCHEDULE_PERIOD_MS_MIN};

use crate::spec::Spec;

/// A plan always has room for all runs that are on time.
const _: () = assert!(SCHEDULE_LATE_MS / SCHEDULE_PERIOD_MS_MIN + 1 < SCHEDULE_CATCH_UP_MAX as u64);
/// Missed times of a cron expression are counted up to this limit.
const COUNTED_MAX: usize = 10_000;
/// Maximum times to enumerate in one step of the search for the latest ones.
const WINDOW_MAX: usize = 4 * SCHEDULE_CATCH_UP_MAX;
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
    /// The next due time after the present, if any.
    pub next: Option<Millis>,
}

/// Plans the runs of a schedule that became due at `due`. Times up to [`SCHEDULE_LATE_MS`] before
/// `now` are on time and always run. `catch_up` selects among the older ones: none, the latest, or
/// the latest up to a total of [`SCHEDULE_CATCH_UP_MAX`] runs. The work is bounded for any delay. A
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
    if due >= late {
        let on_time = std::iter::once(due).chain(spec.upcoming(due)).take_while(|time| *time <= now);
        return Plan { runs: on_time.collect(), skipped: 0, next: spec.next_after(now) };
    }
    let last_missed = Millis(late.0 - 1);
    let on_time: Vec<Millis> = times.after(last_missed).take_while(|time| *time <= now).collect();
    let wanted = match catch_up {
        CatchUp::Skip => 0,
        CatchUp::One => 1,
        CatchUp::All => SCHEDULE_CATCH_UP_MAX - on_time.len(),
    };
    let mut runs = times.latest(last_missed, wanted);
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

    /// The latest `wanted` times up to `last`, ascending.
    ///
    /// Times can only be enumerated forwards, and there may be millions. A binary search finds a start that yields
    /// enough of them, but not too many.
    fn latest(&self, last: Millis, wanted: usize) -> Vec<Millis> {
        if wanted == 0 {
            return Vec::new();
        }
        let from = |start: Millis| -> Vec<Millis> {
            self.after(start).take_while(|time| *time <= last).take(WINDOW_MAX + 1).collect()
        };
        // From `too_early` on there may be too many, from `too_late` on too few.
        let mut too_early = self.due;
        let mut too_late = last;
        let mut start = self.due;
        loop {
            let mut times = from(start);
            if times.len() > WINDOW_MAX {
                too_early = start;
            } else if start > self.due && times.len() < wanted {
                too_late = start;
            } else {
                if start == self.due {
                    times.insert(0, self.due);
                }
                return times.split_off(times.len().saturating_sub(wanted));
            }
            start = Millis(too_early.0 + (too_late.0 - too_early.0) / 2);
        }
    }
}

#[cfg(test)]
mod tests;
