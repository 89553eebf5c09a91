//! Formats numbers, times and names.

use std::time::Duration;

use abide_api::Time;
use maud::{Html, html};

/// Renders a time in UTC, which the script rewrites in the browser's zone. An absolute time needs no live updates.
fn time(time: Time, format: &str) -> Html {
    let text = time.to_string();
    let date = text.get(..10).unwrap_or_default();
    let clock = text.get(11..19).unwrap_or_default();
    html! {
        time datetime=(text) data-as=(format) {
            @if format == "due" { "at " }
            @if format != "clock" { (date) " " }
            (clock) " UTC"
        }
    }
}

/// `3m ago`.
pub(crate) fn ago(at: Time) -> Html {
    time(at, "ago")
}

/// `in 4s`, `at 18:02` or `now`.
pub(crate) fn due(at: Time) -> Html {
    time(at, "due")
}

/// `18:02 (in 1h 59m)`.
pub(crate) fn until(at: Time) -> Html {
    time(at, "until")
}

/// `18:02:33`.
pub(crate) fn clock(at: Time) -> Html {
    time(at, "clock")
}

/// `18:02:33`, with the date unless it is today.
pub(crate) fn moment(at: Time) -> Html {
    time(at, "moment")
}

pub(crate) fn ms_between(from: Time, to: Time) -> u64 {
    to.0.0.saturating_sub(from.0.0)
}

pub(crate) fn span(ms: u64) -> String {
    if ms == 0 { "<1ms".to_owned() } else { abide_api::span(Duration::from_millis(ms)) }
}

/// Turns `1d 12h` into `1 day 12 hours`. A part with another unit stays as it is.
pub(crate) fn duration_in_words(duration: &str) -> String {
    let part = |part: &str| {
        let mut units = [('d', "day"), ('h', "hour"), ('m', "minute"), ('s', "second")].into_iter();
        let words = units.find_map(|(unit, word)| Some(count(part.strip_suffix(unit)?.parse().ok()?, word)));
        words.unwrap_or_else(|| part.to_owned())
    };
    duration.split(' ').map(part).collect::<Vec<_>>().join(" ")
}

pub(crate) fn latency(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{}ms", decimal(ms)),
        1_000.0..10_000.0 => format!("{}s", decimal(ms / 1_000.0)),
        _ => span(ms.round() as u64),
    }
}

/// `1,234,567`.
pub(crate) fn number(number: u64) -> String {
    let digits = number.to_string();
    digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
}

/// Rounds to two digits or to a whole number. A positive value never becomes zero.
pub(crate) fn decimal(value: f64) -> String {
    match value {
        ..=0.0 => "0".to_owned(),
        ..0.01 => "<0.01".to_owned(),
        ..1.0 => ((value * 100.0).round() / 100.0).to_string(),
        ..10.0 => ((value * 10.0).round() / 10.0).to_string(),
        _ => number(value.round() as u64),
    }
}

pub(crate) fn bytes(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB"][power as usize];
    format!("{} {unit}", decimal(bytes as f64 / 1024_u64.pow(power) as f64))
}

/// `1 invocation`, `2 invocations`.
pub(crate) fn count(count: u64, one: &str) -> String {
    format!("{} {one}{}", number(count), if count == 1 { "" } else { "s" })
}

/// Shortens text to `max` characters and marks the cut.
pub(crate) fn excerpt(text: &str, max: usize) -> String {
    text.char_indices().nth(max).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Renders `Service/key/handler` so that lines break at the slashes.
pub(crate) fn name(target: &str) -> Html {
    html! { @for (index, part) in target.split('/').enumerate() { @if index > 0 { "/" wbr; } (part) } }
}

/// Renders a message with its `backquoted` parts as code.
pub(crate) fn prose(text: &str) -> Html {
    if text.matches('`').count() % 2 == 1 {
        return html! { (text) };
    }
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// Renders a message of the node with a capital first letter, unless it starts with a name such as `n2`.
pub(crate) fn sentence(text: &str) -> Html {
    let is_word = text
        .split(' ')
        .next()
        .is_some_and(|word| word != "meta" && !word.contains(|char: char| !char.is_alphabetic() && char != '-'));
    html! { div.sentence[is_word] { (prose(text)) } }
}

/// Quotes the operands of a command for the shell. Adds `--` if one of them would be read as an option.
pub(crate) fn operands(words: &[&str]) -> String {
    let separator = words.iter().any(|word| word.starts_with('-')).then_some(&"--");
    separator.into_iter().chain(words).map(|word| abide_api::input::quote(word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_never_rounded_to_zero() {
        assert_eq!([count(1, "call"), count(1_234_567, "call")], ["1 call", "1,234,567 calls"]);
        assert_eq!([0.0, 0.001, 0.256, 2.0, 1234.5].map(decimal), ["0", "<0.01", "0.26", "2", "1,235"]);
        assert_eq!([0.42, 12.3, 1_500.0, 61_000.0].map(latency), ["0.42ms", "12ms", "1.5s", "1m 1s"]);
        assert_eq!([0, 1_536].map(bytes), ["0 B", "1.5 KiB"]);
    }

    #[test]
    fn duration_in_words_keeps_unknown_units() {
        assert_eq!(["1d 12h", "1m 500ms"].map(duration_in_words), ["1 day 12 hours", "1 minute 500ms"]);
    }

    #[test]
    fn prose_escapes_html() {
        assert_eq!(prose("<b> `<i>`").into_string(), "&lt;b&gt; <code>&lt;i&gt;</code>");
    }
}
