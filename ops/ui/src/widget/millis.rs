//! Shows the times in stored values.

use std::ops::Range;

use abide_api::{Millis, Time};
use maud::{Html, html};

/// The years 2010 to 2099, in Unix milliseconds.
const LIKELY_TIMES: Range<u64> = 1_262_304_000_000..4_102_444_800_000;
/// The most times that are shown for one value.
const TIMES_MAX: usize = 1_000;

/// Renders a value that is known to be a time.
pub(crate) fn time(at: Time) -> Html {
    html! { time datetime=(at) title=(at.0.0) { (utc(at)) } }
}

/// Renders JSON, or its start, with a time after each number that looks like one.
///
/// JSON does not tell a `Millis` from another number, so the number stays. The style sheet adds the time, so a copy of
/// the text is still the stored value.
pub(crate) fn annotated(json: &str) -> Html {
    let mut shown = 0;
    let mut until = |place: &Range<usize>| &json[std::mem::replace(&mut shown, place.end)..place.start];
    let times = words(json).filter_map(|place| {
        let number = json[place.clone()].parse().ok().filter(|number| LIKELY_TIMES.contains(number))?;
        Some((place, Time(Millis(number))))
    });
    html! {
        @for (place, at) in times.take(TIMES_MAX) { (until(&place)) span data-time=(utc(at)) { (json[place]) } }
        (json[shown..])
    }
}

/// Yields the places between the separators of JSON. A string is one word.
fn words(json: &str) -> impl Iterator<Item = Range<usize>> {
    let is_separator = |char: char| char.is_ascii_whitespace() || "[]{}:,".contains(char);
    let ends = crate::json::characters(json).filter(move |it| !it.is_quoted && is_separator(it.char));
    ends.map(|it| it.offset).chain([json.len()]).scan(0, |start, end| Some(std::mem::replace(start, end + 1)..end))
}

/// `2026-05-01 12:00:00 UTC`.
fn utc(at: Time) -> String {
    format!("{:.19} UTC", at.to_string().replace('T', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAY: &str = r#"<span data-time="2026-05-01 12:00:00 UTC">1777636800123</span>"#;

    #[test]
    fn number_in_the_likely_years_gets_its_time() {
        assert_eq!(annotated("1777636800123").into_string(), MAY);
        let nested = annotated(r#"{"<ä\\": [1777636800123,1777636800123]}"#).into_string();
        assert_eq!(nested, format!(r"{{&quot;&lt;ä\\&quot;: [{MAY},{MAY}]}}"));
        assert_eq!(annotated(&"1777636800123,".repeat(TIMES_MAX + 1)).into_string().matches(MAY).count(), TIMES_MAX);
    }

    #[test]
    fn strings_and_other_numbers_get_no_time() {
        for json in ["", "1777636800", "-1777636800123", "1777636800123.5", "[1777636800123…", r#""\" 1777636800123 ""#]
        {
            assert_eq!(annotated(json).into_string(), html! { (json) }.into_string());
        }
    }
}
