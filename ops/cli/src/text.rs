//! Formats times, durations and values for the terminal, with control characters escaped.

use std::time::SystemTime;

use abide_api::{Failure, Severity, Time, Why, WhyLink, span};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Style {
    /// The terminal width. Without it, nothing is shortened or omitted.
    pub(crate) width: Option<usize>,
    /// Whether escape sequences for colours are written.
    pub(crate) colors: bool,
    /// Whether times are shown as dates instead of relative to `now`.
    pub(crate) absolute: bool,
    pub(crate) now: SystemTime,
}

/// Emphasis of a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    /// Waiting, with no action needed.
    Calm,
    /// A failure that is being retried.
    Warning,
    /// An operator has to act.
    Bad,
    /// Secondary information.
    Faint,
    Strong,
}

impl Style {
    pub(crate) fn paint(&self, tone: Tone, text: &str) -> String {
        if !self.colors {
            return text.to_owned();
        }
        let code = match tone {
            Tone::Good => "32",
            Tone::Calm => "36",
            Tone::Warning => "33",
            Tone::Bad => "31",
            Tone::Faint => "2",
            Tone::Strong => "1",
        };
        format!("\u{1b}[{code}m{text}\u{1b}[0m")
    }

    /// Returns the sign that begins the line of a problem.
    pub(crate) fn mark(&self, severity: Severity) -> String {
        match severity {
            Severity::Bad => self.paint(Tone::Bad, "!"),
            Severity::Warning => self.paint(Tone::Warning, "!"),
            Severity::Note => self.paint(Tone::Calm, "-"),
        }
    }

    /// Formats a time as `3m ago`, `in 5s` or a date.
    pub(crate) fn time(&self, at: Time) -> String {
        if self.absolute {
            return date(at);
        }
        match self.now.duration_since(at.into()) {
            Ok(passed) => format!("{} ago", span(passed)),
            Err(ahead) => format!("in {}", span(ahead.duration())),
        }
    }

    /// Formats a due time as [`Self::time`] does, but as `now` once it has passed.
    pub(crate) fn due(&self, at: Time) -> String {
        if !self.absolute && SystemTime::from(at) <= self.now { "now".to_owned() } else { self.time(at) }
    }

    /// Formats an age for a narrow column, as `3m32s` or a date.
    pub(crate) fn age(&self, at: Time) -> String {
        let passed = self.now.duration_since(at.into()).ok().filter(|_| !self.absolute);
        passed.map_or_else(|| self.time(at), |passed| span(passed).replace(' ', ""))
    }

    pub(crate) fn why(&self, why: &Why) -> String {
        clean(&why.sentence(|at| self.moment(at)))
    }

    /// Describes the cause of one link in a wait chain.
    pub(crate) fn link(&self, link: &WhyLink) -> String {
        clean(&link.sentence(|at| self.moment(at)))
    }

    /// [`Self::due`] within a sentence.
    fn moment(&self, at: Time) -> String {
        if self.absolute { format!("at {}", date(at)) } else { self.due(at) }
    }
}

/// A time as a date, to the millisecond.
pub(crate) fn date(at: Time) -> String {
    humantime::format_rfc3339_millis(at.into()).to_string()
}

/// A number of bytes in the unit that fits.
pub(crate) fn size(bytes: u64) -> String {
    let units = [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit),
        None => format!("{bytes} B"),
    }
}

/// Escapes control characters and direction marks, so `text` is safe to print on one line.
pub(crate) fn clean(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '\n' => out.push_str("\\n"),
            '\t' => out.push(' '),
            _ if is_direction_mark(char) => out.extend(char.escape_unicode()),
            _ if char.is_control() => out.extend(char.escape_default()),
            _ => out.push(char),
        }
    }
    out
}

fn is_direction_mark(char: char) -> bool {
    matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Like [`clean`], but keeps lines and tabs. It writes the escapes of JSON, so a document keeps its value.
pub(crate) fn printable(text: &str) -> String {
    escape_controls(text, |_| false)
}

/// Like [`printable`], but keeps the sequences that select a colour.
pub(crate) fn printable_in_color(text: &str) -> String {
    let is_parameter = |char: char| char.is_ascii_digit() || char == ';';
    escape_controls(text, |rest| {
        rest.strip_prefix("\u{1b}[").is_some_and(|rest| rest.trim_start_matches(is_parameter).starts_with('m'))
    })
}

/// `is_kept` receives the text from a control character on.
fn escape_controls(text: &str, is_kept: impl Fn(&str) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for (offset, char) in text.char_indices() {
        let rest = &text[offset..];
        let is_layout = matches!(char, '\n' | '\t') || rest.starts_with("\r\n");
        if (char.is_control() || is_direction_mark(char)) && !is_layout && !is_kept(rest) {
            out += &format!("\\u{:04x}", u32::from(char));
        } else {
            out.push(char);
        }
    }
    out
}

/// Shortens `text` to at most `width` columns and marks the cut with `…`.
pub(crate) fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut out = String::new();
    let mut used = 0;
    for char in text.chars() {
        let columns = char.width().unwrap_or(0);
        if used + columns + 1 > width {
            break;
        }
        used += columns;
        out.push(char);
    }
    out.push('…');
    out
}

/// A failure on one line: `[code] message`.
pub(crate) fn failure(failure: &Failure) -> String {
    clean(&failure.to_string())
}

pub(crate) fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

/// `1 invocation`, `2 invocations`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

#[cfg(test)]
mod tests {
    use abide_api::Cause;

    use super::*;

    fn style(absolute: bool) -> Style {
        let now = humantime::parse_rfc3339("2026-05-01T12:00:00Z").unwrap();
        Style { width: None, colors: false, absolute, now }
    }

    fn at(text: &str) -> Time {
        text.parse().unwrap()
    }

    #[test]
    fn times_are_relative_or_absolute() {
        for (time, shown) in [
            ("2026-05-01T11:59:58.500Z", "1s ago"),
            ("2026-05-01T11:59:59.900Z", "100ms ago"),
            ("2026-05-01T11:00:00Z", "1h ago"),
            ("2026-05-01T10:58:00Z", "1h 2m ago"),
            ("2026-04-29T09:00:00Z", "2d 3h ago"),
            ("2026-05-01T12:05:03Z", "in 5m 3s"),
        ] {
            assert_eq!(style(false).time(at(time)), shown);
        }
        assert_eq!(style(true).time(at("2026-05-01T11:59:58.5Z")), "2026-05-01T11:59:58.500Z");
    }

    #[test]
    fn ages_are_compact_and_past_due_times_are_now() {
        let before = at("2026-05-01T11:56:28Z");
        let then = at("2026-05-01T12:00:04Z");
        assert_eq!(style(false).age(before), "3m32s");
        assert_eq!(style(true).age(before), "2026-05-01T11:56:28.000Z");
        assert_eq!(style(false).due(before), "now");
        assert_eq!(style(true).due(before), "2026-05-01T11:56:28.000Z");
        assert_eq!(style(false).due(then), "in 4s");
    }

    #[test]
    fn wait_reasons_follow_the_time_style() {
        let link = |cause| WhyLink { cause, ..WhyLink::default() };
        let why = Why::new(vec![link(Cause::Sleep { until: at("2026-05-01T12:00:04Z") })]);
        assert_eq!(style(false).why(&why), "is asleep and wakes up in 4s");
        assert_eq!(style(true).why(&why), "is asleep and wakes up at 2026-05-01T12:00:04.000Z");
        assert_eq!(style(false).link(&link(Cause::Signal { name: "a\u{7}".into() })), "waits for signal `a\\u{7}`");
    }

    #[test]
    fn clean_escapes_terminal_controls() {
        assert_eq!(clean("a\u{1b}[2Jb\nc\r\u{202e}d\u{9b}"), "a\\u{1b}[2Jb\\nc\\r\\u{202e}d\\u{9b}");
    }

    #[test]
    fn shorten_counts_display_width() {
        assert_eq!(shorten("abcdef", 6), "abcdef");
        assert_eq!(shorten("abcdefg", 6), "abcde…");
        assert_eq!(shorten("日本語日本語", 6), "日本…");
    }

    #[test]
    fn failures_are_one_line() {
        let failed = Failure { code: 500, message: "a\nb".into(), ..Failure::default() };
        assert_eq!(failure(&failed), "[500] a\\nb");
    }
}
