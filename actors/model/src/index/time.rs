//! Reads the dates and times that jiff, chrono and JavaScript write.
//!
//! Their texts do not sort by time, because offsets and the lengths of fractions differ. A library's parser may accept
//! more in its next version, and replicas would then store different rows.

use super::value::is_digits;

const NANOS_PER_SECOND: u32 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

/// An instant. A time without an offset counts as UTC.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimePoint {
    /// Seconds since the start of the year 1.
    pub(super) seconds: i64,
    /// Exceeds one second during a leap second.
    pub(super) nanos: u32,
}

impl TimePoint {
    pub(super) fn parse(text: &str) -> Option<Self> {
        // The offset already fixes the instant, so the name of the zone is ignored.
        let text = text.split_once('[').map_or(text, |(instant, _)| instant);
        let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
        let (time, offset) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
        let (clock, fraction) = time.split_once('.').unwrap_or((time, "0"));
        let scale = 9_u32.checked_sub(u32::try_from(fraction.len()).ok()?)?;
        let nanos = u32::try_from(number(fraction)?).ok()? * 10_u32.pow(scale);
        let seconds = days(date)? * SECONDS_PER_DAY + clock_seconds(clock)? - offset_seconds(offset)?;
        let is_leap_second = clock.ends_with(":60");
        if is_leap_second {
            return Some(Self { seconds: seconds - 1, nanos: nanos + NANOS_PER_SECOND });
        }
        Some(Self { seconds, nanos })
    }
}

fn number(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| is_digits(text))
}

fn two_digits(text: &str, max: i64) -> Option<i64> {
    number(text).filter(|value| text.len() == 2 && *value <= max)
}

/// Returns the days since 0001-01-01.
fn days(date: &str) -> Option<i64> {
    let (year_and_month, day) = date.rsplit_once('-')?;
    let (year, month) = year_and_month.rsplit_once('-')?;
    let year: i64 = year.parse().ok().filter(|_| (4..=7).contains(&year.len()))?;
    let is_leap_year = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let lengths = [31, 28 + i64::from(is_leap_year), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let past_months = usize::try_from(two_digits(month, 12)? - 1).ok()?;
    let past_days = two_digits(day, lengths[past_months]).filter(|day| *day > 0)? - 1;
    let past_years = year - 1;
    let leap_days = past_years.div_euclid(4) - past_years.div_euclid(100) + past_years.div_euclid(400);
    Some(past_years * 365 + leap_days + lengths[..past_months].iter().sum::<i64>() + past_days)
}

/// Parses `hh:mm` or `hh:mm:ss`.
fn clock_seconds(clock: &str) -> Option<i64> {
    let (hours, rest) = clock.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "00"));
    Some(two_digits(hours, 23)? * 3_600 + two_digits(minutes, 59)? * 60 + two_digits(seconds, 60)?)
}

fn offset_seconds(offset: &str) -> Option<i64> {
    match offset.split_at_checked(1) {
        None | Some(("Z" | "z", "")) => Some(0),
        Some(("+", clock)) => clock_seconds(clock),
        Some(("-", clock)) => Some(-clock_seconds(clock)?),
        Some(_) => None,
    }
}
