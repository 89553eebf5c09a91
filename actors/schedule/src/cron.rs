//! Cron expressions in a time zone.
//!
//! When the clocks change, a schedule with fixed hours (`30 2 * * *`) still runs on each day it names. A skipped local
//! time runs after the clocks go forward, and a repeated one runs on its first occurrence. A schedule for every hour
//! (`*/10 * * * *`) follows elapsed time: it runs in both repeated hours and not in the skipped one.

mod fields;

use std::fmt;

use abide_model::id::Millis;
use abide_model::limits::SCHEDULE_LATE_MS;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

use crate::error::{SpecError, Token};
use fields::CronFields;

/// A cron expression with its time zone.
#[derive(Clone, Debug)]
pub struct Cron {
    /// Normalized to single spaces.
    expression: String,
    fields: CronFields,
    zone: TimeZone,
    zone_name: String,
}

impl Cron {
    /// Reads `expression`: five fields (minute, hour, day of month, month, day of week), six with seconds in front, or
    /// a macro such as `@daily`. `zone` is a name of the IANA database, such as `Europe/Berlin`, or `UTC`.
    ///
    /// Fields have `*`, numbers, names (`JAN`, `MON`), ranges (`1-5`), steps (`*/15`, `10-40/5`) and lists (`1,15`).
    /// Days of week are 0 to 7, where 0 and 7 are Sunday. `?` is `*` in the fields of days; `L` is the last day of the
    /// month, `5L` the last Friday and `5#2` the second. When both fields of days restrict, either is enough.
    ///
    /// # Errors
    /// [`SpecError`] that points at the part that is wrong; also when there is no such time in a hundred years.
    pub fn new(expression: &str, zone: &str) -> Result<Self, SpecError> {
        const WHAT: &str = "cron expression";
        SpecError::check_length(WHAT, expression)?;
        // Check the zone first, because a missing zone also makes the expression invalid.
        let zone = find_zone(zone, jiff::tz::db())?;
        let fields = CronFields::parse(expression)?;
        let start = jiff::civil::date(2000, 1, 1).at(0, 0, 0, 0);
        if fields.next(start).is_none() {
            return Err(SpecError::whole(WHAT, expression, "it never comes: no month has such a day"));
        }
        let zone_name = zone.iana_name().expect("zones are found by their name").to_owned();
        let words: Vec<&str> = expression.split_whitespace().collect();
        Ok(Self { expression: words.join(" "), fields, zone, zone_name })
    }

    #[must_use]
    pub fn expression(&self) -> &str {
        &self.expression
    }

    #[must_use]
    pub fn zone(&self) -> &str {
        &self.zone_name
    }

    /// Returns the first time after `after`, if there is one within 100 years and before the year
    /// 10,000.
    #[must_use]
    pub fn next_after(&self, after: Millis) -> Option<Millis> {
        let next = self.next(to_timestamp(after)?)?;
        u64::try_from(next.as_millisecond()).ok().map(Millis)
    }

    /// Returns the time that follows the run for `due`, which was computed with the zone's `offset` and runs at `now`.
    ///
    /// The result is after `due` even if the clock is behind, and no local time repeats if the zone's rules have
    /// changed. A run that is more than [`SCHEDULE_LATE_MS`] late stands for all times up to `now`.
    #[must_use]
    pub fn next_after_run(&self, due: Millis, offset: i32, now: Millis) -> Option<Millis> {
        let is_late = due.plus(SCHEDULE_LATE_MS) < now;
        let covered = if is_late { now } else { due };
        let moved = if self.follows_elapsed_time() { None } else { self.moved(due, offset) };
        self.next_after(moved.map_or(covered, |moved| moved.max(covered)))
    }

    /// Returns the zone's offset from UTC at `time`, in seconds.
    #[must_use]
    pub fn offset_at(&self, time: Millis) -> Option<i32> {
        Some(self.zone.to_offset(to_timestamp(time)?).seconds())
    }

    /// Returns the present time of the run that other zone rules have put at `due` with `offset`.
    pub(crate) fn moved(&self, due: Millis, offset: i32) -> Option<Millis> {
        if self.offset_at(due)? == offset {
            return None;
        }
        let local = Offset::from_seconds(offset).ok()?.to_datetime(to_timestamp(due)?);
        let mut moved = self.zone.to_ambiguous_timestamp(local).earlier().ok()?;
        if self.zone.to_datetime(moved) != local {
            moved = self.zone.following(moved).next()?.timestamp();
        }
        u64::try_from(moved.as_millisecond()).ok().map(Millis)
    }

    pub(crate) fn follows_elapsed_time(&self) -> bool {
        self.fields.is_every_hour()
    }

    /// Searches each interval between two offset changes, because local time is monotonic within
    /// it.
    fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let by_elapsed_time = self.fields.is_every_hour();
        let mut offset = self.zone.to_offset(after);
        let second = SignedDuration::from_secs(1);
        let mut from = whole_second(offset.to_datetime(after)).checked_add(second).ok()?;
        if !by_elapsed_time && let Some(repeated_until) = self.local_before_last_change(after) {
            from = from.max(repeated_until);
        }
        let mut changes = self.zone.following(after);
        loop {
            let local = self.fields.next(from)?;
            let change = changes.next().map(|change| (change.timestamp(), change.offset()));
            let at = offset.to_timestamp(local).ok()?;
            let Some((change, next_offset)) = change.filter(|(change, _)| at >= *change) else { return Some(at) };
            let old_local = offset.to_datetime(change);
            let new_local = next_offset.to_datetime(change);
            if by_elapsed_time {
                from = new_local;
            } else if local < new_local {
                return Some(change);
            } else {
                from = old_local.max(new_local);
            }
            offset = next_offset;
        }
    }

    /// Returns the local time of the last offset change, in the old offset. All earlier local times have already
    /// passed.
    fn local_before_last_change(&self, at: Timestamp) -> Option<DateTime> {
        let nanosecond = SignedDuration::from_nanos(1);
        // Include a change at exactly `at`.
        let change = self.zone.preceding(at.checked_add(nanosecond).ok()?).next()?.timestamp();
        let before = self.zone.to_offset(change.checked_sub(nanosecond).ok()?);
        Some(before.to_datetime(change))
    }
}

impl PartialEq for Cron {
    fn eq(&self, other: &Self) -> bool {
        (&self.expression, &self.zone_name) == (&other.expression, &other.zone_name)
    }
}

impl Eq for Cron {}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.expression, self.zone_name)
    }
}

/// Returns the system's rules for a zone, or the bundled ones if it has none.
///
/// Only bundled names are valid. A name that exists on one machine alone, such as `localtime`, would stop or move the
/// schedule when another node becomes the leader.
fn find_zone(name: &str, system: &TimeZoneDatabase) -> Result<TimeZone, SpecError> {
    const WHAT: &str = "time zone";
    SpecError::check_length(WHAT, name)?;
    let advice = "it is not in the IANA database; name a zone such as Europe/Berlin, America/New_York or UTC";
    let unknown = || SpecError::whole(WHAT, name, advice);
    let zone = TimeZoneDatabase::bundled().get(name).map_err(|_| unknown())?;
    if zone.is_unknown() || zone.iana_name().is_none() { Err(unknown()) } else { Ok(system.get(name).unwrap_or(zone)) }
}

/// Splits `expression zone` at its last space.
///
/// # Errors
/// When there is only one word.
pub(crate) fn split_zone<'a>(
    what: &'static str,
    text: &str,
    both: Token<'a>,
) -> Result<(&'a str, Token<'a>), SpecError> {
    let zone = both.words().last();
    let zone = zone.filter(|zone| zone.at > both.at && !zone.text.starts_with('@'));
    let missing = || SpecError::missing(what, text, "write an expression and a time zone, such as 0 9 * * 1-5 UTC");
    let zone = zone.ok_or_else(missing)?;
    Ok((&both.text[..zone.at - both.at], zone))
}

fn to_timestamp(time: Millis) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(time.0).ok()?).ok()
}

fn whole_second(local: DateTime) -> DateTime {
    local.date().at(local.hour(), local.minute(), local.second(), 0)
}

#[cfg(test)]
mod tests;
