//! The wait that another system requests before a step's next attempt.

use std::time::{Duration, UNIX_EPOCH};

use abide_model::id::Millis;

/// The longest wait that a step can request. A wrong header must not hold an object for years.
const WAIT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryAfter {
    /// The step's own choice, as when it polls. The others come from a header, with which a provider refuses.
    Poll(Duration),
    Delay(Duration),
    Date(Millis),
}

impl RetryAfter {
    /// Parses a value of `Retry-After`: seconds or an HTTP date. Some providers send fractions of a second.
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?.trim();
        if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            let seconds = text.parse().ok()?;
            return Some(Self::Delay(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)));
        }
        let since_epoch = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(Self::Date(Millis(Millis::of(since_epoch))))
    }

    /// Returns the earliest time of the next attempt, for a step that failed at `now`.
    pub(crate) fn due(self, now: Millis) -> Millis {
        let requested = match self {
            Self::Poll(delay) | Self::Delay(delay) => now + delay,
            Self::Date(date) => date,
        };
        requested.min(now + WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-01-01T00:00:00Z.
    const NOW: Millis = Millis(1_767_225_600_000);

    fn wait_ms(value: &str) -> Option<u64> {
        RetryAfter::parse(value.as_bytes()).map(|after| after.due(NOW).0.saturating_sub(NOW.0))
    }

    #[test]
    fn seconds_and_dates_give_their_wait() {
        assert_eq!(wait_ms(" 120 "), Some(120_000));
        assert_eq!(wait_ms("1.5"), Some(1_500));
        for date in ["Thu, 01 Jan 2026 00:02:00 GMT", "Thursday, 01-Jan-26 00:02:00 GMT", "Thu Jan  1 00:02:00 2026"] {
            assert_eq!(wait_ms(date), Some(120_000), "{date}");
        }
        assert_eq!(wait_ms("Wed, 31 Dec 2025 00:00:00 GMT"), Some(0));
    }

    #[test]
    fn long_waits_are_capped() {
        for value in ["86401", &"9".repeat(400), "Fri, 01 Jan 2100 00:00:00 GMT"] {
            assert_eq!(wait_ms(value), Some(86_400_000), "{value}");
        }
    }

    #[test]
    fn invalid_values_request_no_wait() {
        for value in ["", ".", "-1", "1.2.3", "inf", "NaN", "soon", "٣"] {
            assert_eq!(wait_ms(value), None, "{value}");
        }
        assert_eq!(RetryAfter::parse(b"\xff"), None);
    }
}
