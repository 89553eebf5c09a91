//! Marks the `null`s that stand for another value than `None`, such as `Some(None)`.
//!
//! A mark is white space after the `null`. HTTP clients, other SDKs, indexes and earlier releases therefore read the same
//! JSON as without it. Any other spelling would break programs that send `null` on purpose, as a JSON merge patch does.

use std::borrow::Cow;

use serde::Serialize;

use super::{Scan, Unsized};

/// The start of each mark. Some spaces and a tab follow. JSON strings contain no tabs, and no formatter writes this text.
const START: &str = "\t \t";
/// The number of kinds of marks, apart from [`Mark::Somes`].
const FIXED_MARKS: usize = 4;

/// The meaning of the value before a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// A handler's whole result, which would load as another variant of an untagged enum.
    OtherVariant,
    Nan,
    Infinity,
    NegativeInfinity,
    /// A `null` inside this many `Some`s. The number is at least 1.
    Somes(usize),
}

impl Mark {
    pub(super) fn of_number(number: f64) -> Self {
        match number {
            f64::INFINITY => Self::Infinity,
            f64::NEG_INFINITY => Self::NegativeInfinity,
            _ => Self::Nan,
        }
    }

    pub(super) fn number(self) -> Option<f64> {
        match self {
            Self::Nan => Some(f64::NAN),
            Self::Infinity => Some(f64::INFINITY),
            Self::NegativeInfinity => Some(f64::NEG_INFINITY),
            Self::OtherVariant | Self::Somes(_) => None,
        }
    }

    /// Stored values contain these texts, so they must not change.
    pub(crate) fn text(self) -> String {
        let spaces = match self {
            Self::OtherVariant => 0,
            Self::Nan => 1,
            Self::Infinity => 2,
            Self::NegativeInfinity => 3,
            Self::Somes(count) => FIXED_MARKS + count - 1,
        };
        format!("{START}{}\t", " ".repeat(spaces))
    }

    /// Returns the mark with which `text` begins, and its length in bytes.
    pub(super) fn leading(text: &[u8]) -> Option<(Self, usize)> {
        let rest = text.strip_prefix(START.as_bytes())?;
        let spaces = rest.iter().take_while(|byte| **byte == b' ').count();
        let mark = match spaces {
            0 => Self::OtherVariant,
            1 => Self::Nan,
            2 => Self::Infinity,
            3 => Self::NegativeInfinity,
            _ => Self::Somes(spaces - FIXED_MARKS + 1),
        };
        (rest.get(spaces) == Some(&b'\t')).then_some((mark, START.len() + spaces + 1))
    }

    /// Returns the mark of the whole value.
    pub(crate) fn trailing(json: &[u8]) -> Option<Self> {
        Self::leading(&json[json.trim_ascii_end().len()..]).map(|(mark, _)| mark)
    }
}

/// The marks that one value needs.
#[derive(Default)]
pub(crate) struct NullMarks {
    /// The number of `null`s in its JSON.
    pub(super) nulls: usize,
    /// Each mark with the number of `null`s up to and including its own.
    marks: Vec<(usize, Mark)>,
}

impl NullMarks {
    /// Counts a `null` that stands for `number`.
    #[cold]
    pub(super) fn add_number(&mut self, number: f64) {
        self.nulls += 1;
        self.marks.push((self.nulls, Mark::of_number(number)));
    }

    /// Records a `Some` around the latest `null`.
    #[cold]
    pub(super) fn add_some(&mut self) {
        match self.marks.last_mut() {
            Some((place, Mark::Somes(count))) if *place == self.nulls => *count += 1,
            _ => self.marks.push((self.nulls, Mark::Somes(1))),
        }
    }

    /// Counts the `null`s in the text of a `RawValue`.
    #[cold]
    pub(super) fn add_raw(&mut self, json: &str) {
        self.nulls += null_ends(json).len();
    }

    /// Returns `json` with the marks of its `Some`s, and with those of its numbers if `with_numbers` is set.
    ///
    /// Returns `None` if it needs none, or if their places are uncertain. They are if `encode`, which encodes the value
    /// again, writes it in another order.
    pub(crate) fn apply(&self, json: &str, with_numbers: bool, encode: &dyn Fn() -> Option<String>) -> Option<String> {
        let mut marks = self.marks.iter().filter(|(_, mark)| with_numbers || mark.number().is_none()).peekable();
        marks.peek()?;
        let ends = null_ends(json);
        if ends.len() != self.nulls || encode().is_some_and(|again| again != json && super::is_same(again, json)) {
            return None;
        }
        let mut marked = String::new();
        let mut copied = 0;
        for (place, mark) in marks {
            let end = ends[place - 1];
            marked.extend([&json[copied..end], &mark.text()]);
            copied = end;
        }
        Some(marked + &json[copied..])
    }
}

/// Returns the offset after each `null` in `json`.
fn null_ends(json: &str) -> Vec<usize> {
    let mut ends = Vec::new();
    let mut is_in_text = false;
    let mut bytes = json.bytes().enumerate();
    while let Some((offset, byte)) = bytes.next() {
        match byte {
            b'"' => is_in_text = !is_in_text,
            b'\\' => _ = bytes.next(),
            b'n' if !is_in_text => ends.push(offset + "null".len()),
            _ => {}
        }
    }
    ends
}

/// Returns the JSON of `value` with the marks of its `Some`s.
pub(crate) fn to_string<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<String> {
    let json = serde_json::to_string(value)?;
    if !json.contains("null") {
        return Ok(json);
    }
    Ok(Scan::of(&Unsized(value), false)
        .marks
        .apply(&json, false, &|| serde_json::to_string(value).ok())
        .unwrap_or(json))
}

/// Returns whether `json` may contain a mark.
#[inline]
pub(crate) fn has_marks(json: &[u8]) -> bool {
    json.len() > START.len() && memchr::memchr(b'\t', json).is_some_and(|tab| has_start(&json[tab..]))
}

#[cold]
fn has_start(json: &[u8]) -> bool {
    memchr::memmem::find(json, START.as_bytes()).is_some()
}

pub(super) fn without_marks(json: &str) -> Cow<'_, str> {
    if !has_marks(json.as_bytes()) {
        return Cow::Borrowed(json);
    }
    let mut plain = String::new();
    let mut rest = json;
    while let Some(start) = rest.find(START) {
        let len = Mark::leading(&rest.as_bytes()[start..]).map_or(START.len(), |(_, len)| len);
        plain.push_str(&rest[..start]);
        rest = &rest[start + len..];
    }
    Cow::Owned(plain + rest)
}

/// Extends `part`, a slice of `whole`, by its mark. A `RawValue` ends before it.
pub(crate) fn with_mark<'a>(whole: &'a str, part: &str) -> &'a str {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    let end = start + part.len();
    &whole[start..end + Mark::leading(&whole.as_bytes()[end..]).map_or(0, |(_, len)| len)]
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn marks_have_their_stored_texts() {
        let marks = [Mark::OtherVariant, Mark::Nan, Mark::Infinity, Mark::NegativeInfinity];
        for (spaces, mark) in marks.into_iter().chain([1, 2].map(Mark::Somes)).enumerate() {
            assert_eq!(mark.text(), format!("\t \t{}\t", " ".repeat(spaces)));
            assert_eq!(Mark::trailing(format!("null{}", mark.text()).as_bytes()), Some(mark));
        }
    }

    #[test]
    fn mark_follows_its_null_among_texts_and_raw_values() {
        let raw = RawValue::from_string(r#"[null, "null"]"#.to_owned()).unwrap();
        let value = ("\"null", None::<u8>, raw, f64::NAN, Some(None::<u8>), ());
        let plain = serde_json::to_string(&value).unwrap();
        let marked = to_string(&value).unwrap();
        assert_eq!(marked, plain.replace("null,null]", &format!("null{},null]", Mark::Somes(1).text())));
        assert_eq!(without_marks(&marked), plain);
    }
}
