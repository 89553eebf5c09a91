//! Reads the dates and times that libraries and databases write.
//!
//! Their texts do not sort by time, because offsets and the lengths of fractions differ. A library's parser may accept
//! more in its next version, and replicas would then store different rows.

use super::value::is_digits;

const NANOS_PER_SECOND: u32 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
const DAYS_BEFORE_1970: i64 = 719_162;
const FRACTION_DIGITS_MAX: usize = 9;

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

/// Returns a time in a format that every index reads, or `None` if `text` is no time.
///
/// It also accepts the offsets `+01` and `+0100`, a space before the offset, `UTC` and `GMT`, a decimal comma, longer
/// fractions, and ISO 8601 without separators. Stored rows depend on this grammar.
#[must_use]
pub fn standard_time(text: &str) -> Option<String> {
    if TimePoint::parse(text).is_some() {
        return Some(text.to_owned());
    }
    let text = text.split_once('[').map_or(text, |(instant, _)| instant).trim_ascii();
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let (time, zone) = time.split_at(time.find([' ', '+', '-', 'Z', 'z', 'U', 'G']).unwrap_or(time.len()));
    let (clock, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    let fraction = is_digits(fraction).then(|| &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)])?;
    let date = match date.len() {
        8 if is_digits(date) => format!("{}-{}-{}", &date[..4], &date[4..6], &date[6..]),
        _ => date.to_owned(),
    };
    let standard = format!("{date}T{}.{fraction}{}", with_colons(clock), standard_offset(zone.trim_ascii())?);
    TimePoint::parse(&standard).map(|_| standard)
}

/// Converts a result of [`standard_time`] into milliseconds since 1970.
#[must_use]
pub fn unix_millis(standard: &str) -> Option<i64> {
    let time = TimePoint::parse(standard)?;
    let millis = time.nanos % NANOS_PER_SECOND / 1_000_000;
    Some((time.seconds - DAYS_BEFORE_1970 * SECONDS_PER_DAY) * 1_000 + i64::from(millis))
}

fn standard_offset(zone: &str) -> Option<String> {
    if matches!(zone, "" | "Z" | "z" | "UTC" | "GMT") {
        return Some("Z".to_owned());
    }
    // Go writes the name of the zone after its offset.
    let offset = zone.split_once(' ').map_or(zone, |(offset, _)| offset);
    let (sign, clock) = offset.split_at_checked(1).filter(|(sign, _)| matches!(*sign, "+" | "-"))?;
    Some(format!("{sign}{}", with_colons(clock)))
}

fn with_colons(clock: &str) -> String {
    match is_digits(clock).then_some(clock.len()) {
        Some(2) => format!("{clock}:00"),
        Some(4) => format!("{}:{}", &clock[..2], &clock[2..]),
        Some(6) => format!("{}:{}:{}", &clock[..2], &clock[2..4], &clock[4..]),
        _ => clock.to_owned(),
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
