//! Durations and points in time.

use std::fmt;
use std::time::Duration;

use abide_model::id::Millis;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo};

/// Longest duration or time that is parsed, in bytes.
const TEXT_BYTES_MAX: usize = 256;
/// Characters of the input that an error repeats.
const SHOWN_CHARS_MAX: usize = 64;

/// The error for a text that is not a duration or not a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeError {
    /// The start of the input, escaped.
    shown: String,
    reason: String,
    example: String,
}

impl TimeError {
    fn new(text: &str, reason: &str, example: &str) -> Self {
        let shown = text.chars().take(SHOWN_CHARS_MAX).flat_map(char::escape_debug).collect();
        Self { shown, reason: reason.to_owned(), example: example.to_owned() }
    }
}

impl fmt::Display for TimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` {}; write for example {}", self.shown, self.reason, self.example)
    }
}

impl std::error::Error for TimeError {}

impl From<TimeError> for String {
    fn from(error: TimeError) -> Self {
        error.to_string()
    }
}

/// Parses a duration with units (`10s`, `1h 30m`, `1.5 Hours`) or in ISO 8601 (`PT1M30S`).
///
/// # Errors
/// Fails for any other text, including a number other than 0 without a unit, and the ambiguous unit `M`.
pub fn duration(text: &str) -> Result<Duration, TimeError> {
    let text = text.trim();
    let fault = |reason: &str, example: &str| TimeError::new(text, reason, example);
    let invalid = |reason: &str| fault(&format!("is not a duration: {reason}"), "`10s`, `1h 30m` or `PT60S`");
    if text.len() > TEXT_BYTES_MAX {
        return Err(invalid(&format!("it is longer than {TEXT_BYTES_MAX} bytes")));
    }
    if text.starts_with(['P', 'p']) {
        let span: Span = text.parse().map_err(|_| invalid("it is not valid ISO 8601"))?;
        let length = span.to_duration(SpanRelativeTo::days_are_24_hours());
        return length
            .map(|length| length.unsigned_abs())
            .map_err(|_| invalid("years and months have no fixed length"));
    }
    if let Ok(number @ 1..) = text.parse::<u64>() {
        return Err(fault("has no unit", &format!("`{number}s` or `{number}ms`")));
    }
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(fault("is ambiguous: `M` can mean minutes or months", "`5m` or `5months`"));
    }
    // humantime skips spaces inside a number, so it would read `1 30m` as 130 minutes.
    let mut words = text.split_whitespace().zip(text.split_whitespace().skip(1));
    if words.any(|(left, right)| left.ends_with(char::is_numeric) && right.starts_with(char::is_numeric)) {
        return Err(invalid("every number needs a unit"));
    }
    humantime::parse_duration(&text.to_ascii_lowercase()).map_err(|error| invalid(&error.to_string()))
}

/// Parses a point in time: ISO 8601 or RFC 3339 with an offset, or Unix time in seconds (10 digits) or milliseconds (13
/// digits).
///
/// # Errors
/// Fails for any other text, including a time without an offset and a time before 1970.
pub fn time(text: &str) -> Result<Millis, TimeError> {
    parse_time(text, None)
}

/// Parses a time as [`time`] does, but reads a time without an offset as UTC.
///
/// # Errors
/// Fails as [`time`] does otherwise.
pub fn time_or_utc(text: &str) -> Result<Millis, TimeError> {
    parse_time(text, Some(Offset::UTC))
}

fn parse_time(text: &str, default_offset: Option<Offset>) -> Result<Millis, TimeError> {
    let text = text.trim();
    let time = match text.parse::<u64>() {
        Ok(seconds @ 1_000_000_000..10_000_000_000) => Ok(Millis(seconds * 1_000)),
        Ok(ms @ (0 | 1_000_000_000_000..10_000_000_000_000)) => Ok(Millis(ms)),
        Ok(_) => Err("is not a Unix time in seconds (10 digits) or milliseconds (13 digits)"),
        Err(_) if text.len() > TEXT_BYTES_MAX => Err("is too long for a time"),
        Err(_) => calendar_time(text, default_offset),
    };
    time.map_err(|reason| TimeError::new(text, reason, "`2026-11-23T08:00:00Z` or `2026-11-23T08:00:00+01:00`"))
}

fn calendar_time(text: &str, default_offset: Option<Offset>) -> Result<Millis, &'static str> {
    let joined = match text.rsplit_once(' ').filter(|(local, _)| local.contains(':')) {
        Some((local, "UTC" | "GMT" | "Z")) => format!("{local}Z"),
        Some((local, offset)) if offset.starts_with(['+', '-']) => format!("{local}{offset}"),
        // A query string turns an unescaped plus into a space.
        Some((local, offset)) if offset.len() >= "0100".len() => format!("{local}+{offset}"),
        _ => text.to_owned(),
    };
    let pieces = Pieces::parse(&joined).map_err(|_| "is not an RFC 3339 time")?;
    let local = pieces.date().to_datetime(pieces.time().ok_or("has no time of day")?);
    let default_offset = default_offset.filter(|_| pieces.time_zone_annotation().is_none());
    let offset = pieces.to_numeric_offset().or(default_offset).ok_or("has no offset from UTC")?;
    if offset.seconds().abs() >= 24 * 3_600 {
        return Err("has an offset of a day or more");
    }
    let ms = offset.to_timestamp(local).ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
    ms.map(Millis).ok_or("is not between the years 1970 and 9999")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_clear_spellings_agree() {
        for text in
            ["90m", "1h30m", " 1h 30m\r", "1.5h", "1.5 Hours", "90 MIN", "5400S", "PT1H30M", "pt1.5h", "90\u{a0}min"]
        {
            assert_eq!(duration(text), Ok(Duration::from_secs(5_400)), "{text}");
        }
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        assert_eq!(duration("1month"), Ok(Duration::from_secs(2_630_016)));
    }

    #[test]
    fn duration_unclear_text_names_the_cause() {
        for (text, cause) in [
            ("5M", "minutes or months"),
            ("1h 5 M", "minutes or months"),
            ("3600", "`3600s`"),
            ("1 30m", "needs a unit"),
            ("P5M", "no fixed length"),
            ("1,500s", "not a duration"),
            ("01:30", "not a duration"),
            ("-PT1S", "not a duration"),
        ] {
            let error = duration(text).unwrap_err().to_string();
            assert!(error.contains(cause) && error.contains("for example"), "{error}");
        }
    }

    #[test]
    fn time_clear_spellings_agree() {
        for text in [
            "1795417200",
            "1795417200000",
            "2026-11-23T07:00:00Z",
            "2026-11-23t07:00z",
            "20261123T070000Z",
            "2026-11-23 07:00:00 UTC",
            "2026-11-23 08:00:00 +0100",
            "2026-11-23T08:00:00 01:00",
            "2026-11-23T08:00:00.0000000+01:00",
        ] {
            assert_eq!(time(text), Ok(Millis(1_795_417_200_000)), "{text}");
        }
        assert_eq!(time_or_utc("2026-11-23 07:00:00"), Ok(Millis(1_795_417_200_000)));
    }

    #[test]
    fn time_unclear_text_names_the_cause() {
        for (text, cause) in [
            ("3600", "Unix time"),
            ("20261123", "Unix time"),
            ("202611230800", "Unix time"),
            ("2026-11-23", "no time of day"),
            ("2026-11-23 08:00", "no offset"),
            ("01/02/2027 08:00", "RFC 3339"),
        ] {
            let error = time(text).unwrap_err().to_string();
            assert!(error.contains(cause) && error.contains("for example"), "{error}");
        }
    }
}
