//! Formats times, statuses and values for all pages.

use abide_api::{Content, Failure, Millis, Status, Time, Why};
use maud::{Markup, html};

use crate::address::PageAddress;

/// The maximum number of characters of a collapsed value.
const LINE_MAX: usize = 80;
/// The delimiters that mark times in the plain text of [`Why::sentence`].
const MARKS: [char; 2] = ['\u{1}', '\u{2}'];

/// The format of a time. The script rewrites times in the browser's time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeFormat {
    /// `3m ago`.
    Ago,
    /// `in 4s`, or `at 18:02`.
    Due,
    /// `18:02:33`.
    Clock,
}

/// Renders a time in UTC. An absolute time keeps the page unchanged between live updates.
pub(crate) fn time(time: Time, form: TimeFormat) -> Markup {
    let text = time.to_string();
    let (date, clock) = (text.get(..10).unwrap_or_default(), text.get(11..19).unwrap_or_default());
    let (form, shown) = match form {
        TimeFormat::Ago => ("ago", format!("{date} {clock} UTC")),
        TimeFormat::Due => ("due", format!("at {date} {clock} UTC")),
        TimeFormat::Clock => ("clock", format!("{clock} UTC")),
    };
    html! { time datetime=(text) data-as=(form) title=(text) { (shown) } }
}

/// Renders the reason for waiting, with times that the script updates.
pub(crate) fn why(why: &Why) -> Markup {
    let [begin, end] = MARKS;
    let text = why.sentence(|time| format!("{begin}{}{end}", time.0.0));
    // User text may contain a delimiter, so accept only a number between both delimiters.
    let marked = |part: &str| {
        let (ms, rest) = part.split_once(end)?;
        Some((Time(Millis(ms.parse().ok()?)), rest.to_owned()))
    };
    html! {
        @for part in text.split(begin) {
            @match marked(part) {
                Some((at, rest)) => { (time(at, TimeFormat::Due)) (rest) }
                None => (part),
            }
        }
    }
}

pub(crate) fn status(status: Status, failed: bool) -> Markup {
    let (class, word) = match status {
        Status::Completed if failed => ("bad", "failed"),
        Status::Completed => ("done", "completed"),
        Status::Running => ("good", "running"),
        Status::BackingOff => ("warn", "failing"),
        Status::Paused => ("bad", "paused"),
        Status::Scheduled | Status::Pending | Status::Suspended | Status::Unknown => ("calm", status.word()),
    };
    html! { span class={ "status " (class) } { (word) } }
}

/// Renders a value on one line. A longer value is collapsed.
pub(crate) fn value(text: &str) -> Markup {
    if text.chars().count() <= LINE_MAX && !text.contains('\n') {
        return html! { code { (text) } };
    }
    let first: String = text.chars().take(LINE_MAX).map(|char| if char == '\n' { ' ' } else { char }).collect();
    html! { details class="value" { summary { code { (first) "…" } } pre { (text) } } }
}

/// Quotes the operands of a command for the shell. Adds `--` if one of them would be read as an option.
pub(crate) fn operands(words: &[&str]) -> String {
    let separator = words.iter().any(|word| word.starts_with('-')).then_some(&"--");
    separator.into_iter().chain(words).map(|word| abide_api::input::quote(word)).collect::<Vec<_>>().join(" ")
}

pub(crate) fn content(content: &Content) -> Markup {
    html! {
        @if let Some(text) = &content.value { (value(text)) }
        @if let Some(binary) = &content.value_base64 { span class="faint" { "binary, base64 " } (value(binary)) }
        @if content.value_cut { span class="faint" { " and more" } }
    }
}

pub(crate) fn failure(failure: &Failure) -> Markup {
    html! { span class="failure" { (value(&failure.message)) " " span class="faint" { "[" (failure.code) "]" } } }
}

/// `1 invocation`, `2 invocations`.
pub(crate) fn count(number: u64, one: &str) -> String {
    let digits = number.to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    format!("{} {one}{}", groups.join(","), if number == 1 { "" } else { "s" })
}

pub(crate) fn link(place: &PageAddress, text: &str) -> Markup {
    html! { a href=(place.address()) { (text) } }
}

/// Renders a link to an invocation, labelled with its target.
pub(crate) fn target(id: &str, target: &str) -> Markup {
    html! { a class="target" href=(PageAddress::Invocation { id: id.to_owned() }.address()) title=(id) { (target) } }
}

#[cfg(test)]
mod tests {
    use abide_api::{Cause, WhyLink};

    use super::*;

    #[test]
    fn value_escapes_html() {
        let shown = value("<script>alert(1)</script>").into_string();
        assert_eq!(shown, "<code>&lt;script&gt;alert(1)&lt;/script&gt;</code>");
    }

    #[test]
    fn wait_reason_has_machine_readable_times() {
        let sleeps = Cause::Sleep { until: Time(Millis(1_000)) };
        let link = |target: &str, cause| WhyLink { target: target.into(), cause, ..WhyLink::default() };
        let odd = Cause::Result { callee: "A/\u{1}5/h".into(), callee_id: None };
        let shown = why(&Why::new(vec![link("S/h", odd), link("A/h", sleeps)])).into_string();
        assert!(shown.contains("<time datetime=\"1970-01-01T00:00:01Z\" data-as=\"due\""), "{shown}");
    }

    #[test]
    fn count_groups_thousands() {
        assert_eq!(count(1, "call"), "1 call");
        assert_eq!(count(1_234_567, "call"), "1,234,567 calls");
        assert_eq!(count(100, "call"), "100 calls");
    }
}
