//! Parses the durations in options. Settings use the same grammar, that of `humantime`.

use std::time::Duration;

use proc_macro2::TokenStream;
use quote::quote;

/// Parses a text such as `500ms`, `7d` or `1h 30m`.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let text = text.strip_prefix('+').unwrap_or(text);
    // `humantime` counts milliseconds as nanoseconds, which overflow after 584 years.
    if let Some(millis) = text.strip_suffix("ms").and_then(|count| count.trim_end().parse().ok()) {
        return Some(Duration::from_millis(millis));
    }
    if is_ambiguous(text) { None } else { humantime::parse_duration(&text.to_ascii_lowercase()).ok() }
}

/// `M` can mean minutes or months, and `humantime` would read `1 30m` as 130 minutes.
fn is_ambiguous(text: &str) -> bool {
    let mut neighbours = text.split_whitespace().zip(text.split_whitespace().skip(1));
    text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M")
        || neighbours.any(|(left, right)| left.ends_with(char::is_numeric) && right.starts_with(char::is_numeric))
}

pub(crate) fn expression(duration: Duration) -> TokenStream {
    let seconds = duration.as_secs();
    let nanos = duration.subsec_nanos();
    quote!(::core::time::Duration::new(#seconds, #nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_number_with_one_unit_parses_up_to_the_largest() {
        for (unit, millis) in [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)] {
            for count in [0, 7, u64::MAX / millis] {
                for text in [format!("{count}{unit}"), format!("{count} {unit}"), format!("+0{count}{unit}")] {
                    assert_eq!(parse(&text), Some(Duration::from_millis(count * millis)), "{text}");
                }
            }
        }
    }

    #[test]
    fn durations_of_settings_parse() {
        for (text, seconds) in [("1h 30m", 5_400), ("1h30m", 5_400), ("1.5h", 5_400), ("2 Weeks", 1_209_600)] {
            assert_eq!(parse(text), Some(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(parse("1s 500ms"), Some(Duration::from_millis(1_500)));
    }

    #[test]
    fn unclear_durations_are_refused() {
        for text in ["", "5", "5M", "1 30m", "1h 30", "-5s", "a week"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
