//! Parses the `delay` and `at` parameters, and formats `Retry-After`. `at` extends Restate's ingress API.

use std::borrow::Cow;
use std::time::Duration;

use abide_api::input;
use abide_model::id::Millis;

/// A hundred years, which keeps every due time printable.
const DELAY_MAX: Duration = Duration::from_secs(36_500 * 86_400);

/// An invalid duration, time or parameter name. The message gives a valid example.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DelayError {
    #[error("unknown parameter `{name}`; did you mean `{meant}`?")]
    Misspelt { name: String, meant: String },
    /// The text has none of the accepted formats.
    #[error("{0}")]
    Format(String),
    #[error("the duration is longer than 36500 days; write for example `10s` or `30d`")]
    TooLong,
    #[error("the time {at} is more than 36500 days away; write for example `{now}`")]
    TooLate { at: Millis, now: Millis },
}

impl DelayError {
    fn format(cause: impl ToString) -> Self {
        Self::Format(cause.to_string())
    }
}

/// Returns the decoded value of the first parameter `name`, with `+` as a space. Invalid UTF-8 is replaced, so it never
/// looks like an absent parameter.
pub fn parameter<'a>(query: &'a str, name: &str) -> Option<Cow<'a, str>> {
    form_urlencoded::parse(query.as_bytes()).find_map(|(key, value)| (key == name).then_some(value))
}

/// Checks a query for misspellings of the `known` parameters. Other parameters are ignored, because webhooks append
/// their own.
///
/// # Errors
/// Names the misspelt parameter and its correction.
pub fn check_spelling(query: &str, known: &[&str]) -> Result<(), DelayError> {
    for (name, _) in form_urlencoded::parse(query.as_bytes()) {
        if known.contains(&name.as_ref()) {
            continue;
        }
        let is_meant = |known: &&&str| input::is_near_miss(&name, known) && parameter(query, known).is_none();
        if let Some(meant) = known.iter().find(is_meant) {
            return Err(DelayError::Misspelt { name: name.into_owned(), meant: (*meant).to_owned() });
        }
    }
    Ok(())
}

/// Parses the HTTP parameter `delay`. A bare integer is milliseconds, because Restate's Python client sends it that
/// way.
///
/// # Errors
/// Fails as [`parse_with_unit`] does otherwise.
pub fn parse(text: &str) -> Result<Duration, DelayError> {
    match text.trim().parse() {
        Ok(ms) => bounded(Duration::from_millis(ms)),
        Err(_) => parse_with_unit(text),
    }
}

/// Parses a duration of at most a hundred years.
///
/// # Errors
/// Names the cause and gives an example.
pub fn parse_with_unit(text: &str) -> Result<Duration, DelayError> {
    bounded(input::duration(text).map_err(DelayError::format)?)
}

fn bounded(duration: Duration) -> Result<Duration, DelayError> {
    if duration > DELAY_MAX {
        return Err(DelayError::TooLong);
    }
    Ok(duration)
}

/// Converts a delay that this module parsed to whole milliseconds.
pub fn ms(delay: Duration) -> u64 {
    u64::try_from(delay.as_millis()).expect("delays are bounded to a hundred years")
}

/// Parses a point in time that is at most a hundred years after `now`.
///
/// # Errors
/// Names the cause and gives an example.
pub fn parse_time(text: &str, now: Millis) -> Result<Millis, DelayError> {
    let at = input::time(text).map_err(DelayError::format)?;
    if at > now.plus(ms(DELAY_MAX)) {
        return Err(DelayError::TooLate { at, now });
    }
    Ok(at)
}

/// Rounds up for `Retry-After`, because an early retry would be refused again.
pub fn whole_seconds(wait: Duration) -> u64 {
    (wait.as_secs() + u64::from(wait.subsec_nanos() > 0)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn delay_in_client_formats_is_parsed() {
        for (text, ms) in [
            ("10s", 10_000),
            ("1000ms", 1_000),
            ("1h 30m", 5_400_000),
            ("60 sec", 60_000),
            ("PT60S", 60_000),
            ("pt1m30s", 90_000),
            ("PT0.25S", 250),
            ("PT1,5S", 1_500),
            ("P1DT2H", 93_600_000),
            ("P2W", 1_209_600_000),
            ("P0D", 0),
            ("1000", 1_000),
            ("0", 0),
            (" 5s ", 5_000),
            ("0s", 0),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn invalid_delay_is_refused_with_example() {
        for text in [
            "",
            " ",
            "s",
            "-1",
            "-10s",
            "10 parsecs",
            "1.5",
            "P",
            "PT",
            "P1",
            "PT1",
            "P1Y",
            "P1M",
            "PT1S1H",
            "5M",
            "PT-1S",
            "PT.5S",
            "P1DT",
            "99999999999999999999",
            "9223372036854775807",
            "40000d",
            "∞",
            "PT1é",
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains("write for example"), "{error}");
        }
    }

    #[test]
    fn times_are_read_with_any_offset() {
        let now = Millis(1_795_000_000_000);
        for (text, ms) in [
            ("1795416432191", 1_795_416_432_191),
            ("2026-11-23T06:47:12.191Z", 1_795_416_432_191),
            ("2026-11-23T07:47:12.191+01:00", 1_795_416_432_191),
            ("2026-11-23T07:47:12.191 01:00", 1_795_416_432_191),
            ("2026-11-23T01:17:12.191-05:30", 1_795_416_432_191),
            ("0", 0),
            ("1970-01-01T00:00:00Z", 0),
        ] {
            assert_eq!(parse_time(text, now), Ok(Millis(ms)), "{text}");
        }
        for text in [
            "",
            "tomorrow",
            "2026-11-23",
            "2026-11-23T06:47:12",
            "2026-13-23T06:47:12Z",
            "2026-11-23T06:47:12+24:00",
            "2026-11-23T06:47:12+01:60",
            "3600",
            "1970-01-01T00:00:00+01:00",
            "9999-11-23T06:47:12Z",
            "99999999999999999999",
            "9999999999999999",
            "+é:00",
        ] {
            let error = parse_time(text, now).expect_err(text).to_string();
            assert!(error.contains("write for example"), "{error}");
        }
    }

    #[test]
    fn parameters_are_found_and_decoded() {
        for (query, value) in [
            ("delay=10s", Some("10s")),
            ("a=1&delay=60+sec&b", Some("60 sec")),
            ("delay=1h%2030m", Some("1h 30m")),
            ("delay=%2B1+h", Some("+1 h")),
            ("d%65lay=1s", Some("1s")),
            ("delay", Some("")),
            ("delayed=1", None),
            ("", None),
            ("delay=%ff", Some("\u{fffd}")),
        ] {
            assert_eq!(parameter(query, "delay").as_deref(), value, "{query}");
        }
    }

    proptest! {
        #[test]
        fn delay_parser_never_panics(text in ".{0,40}") {
            let _ = parse(&text);
        }

        #[test]
        fn time_parser_never_panics(text in ".{0,40}", like in "[0-9TZ:. +-]{0,30}") {
            let _ = parse_time(&text, Millis(0));
            let _ = parse_time(&like, Millis(0));
        }

        #[test]
        fn delay_parser_on_iso_like_text_never_panics(text in "[PT0-9WDHMS.,]{0,24}") {
            let _ = parse(&text);
        }

        #[test]
        fn parameter_lookup_never_panics(query in ".{0,60}") {
            let _ = parameter(&query, "delay");
        }
    }
}
