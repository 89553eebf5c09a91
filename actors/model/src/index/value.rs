//! Encodes JSON values so that their bytes sort like the values. The encoding is stored.
//!
//! Numbers are compared as decimal text. This is exact for every width, equates `1` with `1.0`, and does not depend on
//! the features of `serde_json`, which the user's program selects.

use std::borrow::Cow;
use std::ops::Range;

use super::key::{end_part, escape};
use super::time::{TimePoint, standard_time};
use super::{IndexField, ValueKind};
use crate::limits::INDEX_VALUE_BYTES_MAX;

const NULL: u8 = 0x01;
const FALSE: u8 = 0x02;
const TRUE: u8 = 0x03;
pub(super) const VARIANT: u8 = 0x08;
const NEGATIVE: u8 = 0x10;
const ZERO: u8 = 0x11;
const POSITIVE: u8 = 0x12;
const TIME: u8 = 0x18;
const TEXT: u8 = 0x20;
const UNORDERED: u8 = 0xF0;
/// Follows a string that was cut, so that it sorts after its prefix and equals no value of a query.
const CUT: u8 = 0xFF;

/// The first byte of the parts of all values but null is at least this.
pub(super) const AFTER_NULL: u8 = NULL + 1;

/// Returns the first bytes of the parts that have `kind`, or `None` if every value has its place in a range.
pub(super) fn tags_of(kind: ValueKind) -> Option<Range<u8>> {
    match kind {
        ValueKind::Bool => Some(FALSE..VARIANT),
        ValueKind::Number | ValueKind::Millis => Some(NEGATIVE..TIME),
        ValueKind::Time => Some(TIME..TEXT),
        ValueKind::Text => Some(TEXT..UNORDERED),
        // The variants of a later build sort last.
        ValueKind::Any | ValueKind::Enum => None,
    }
}

/// The value of a field, or a value in a query.
#[derive(Debug)]
pub(super) struct FieldValue<'a> {
    json: &'a str,
    content: ValueContent<'a>,
}

#[derive(Debug, PartialEq)]
enum ValueContent<'a> {
    Null,
    Bool(bool),
    Number(Decimal),
    Text(Cow<'a, str>),
    /// An array, an object, or bytes that are not JSON.
    Unordered,
}

impl<'a> FieldValue<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Self {
        let json = str::from_utf8(bytes.trim_ascii()).unwrap_or_default();
        let content = match json {
            "null" => Some(ValueContent::Null),
            "false" => Some(ValueContent::Bool(false)),
            "true" => Some(ValueContent::Bool(true)),
            _ if json.starts_with('"') => string(json).map(ValueContent::Text),
            _ => Decimal::parse(json).map(ValueContent::Number),
        };
        Self { json, content: content.unwrap_or(ValueContent::Unordered) }
    }

    /// Returns whether an index cannot hold the whole value.
    pub(super) fn is_partial(&self) -> bool {
        match &self.content {
            ValueContent::Text(text) => text.len() > INDEX_VALUE_BYTES_MAX,
            content => *content == ValueContent::Unordered,
        }
    }

    /// Returns whether the value has the kind of `field`, or is a null that it allows.
    pub(super) fn fits(&self, field: &IndexField) -> bool {
        match (&self.content, field.kind()) {
            (ValueContent::Null, _) => !field.is_required,
            (ValueContent::Bool(_), ValueKind::Bool | ValueKind::Any)
            | (ValueContent::Number(_), ValueKind::Number | ValueKind::Millis | ValueKind::Any)
            | (ValueContent::Text(_), ValueKind::Text | ValueKind::Any) => true,
            _ => self.rank(field).is_some() || self.time(field).is_some(),
        }
    }

    /// Returns the position of the value among the variants of `field`.
    pub(super) fn rank(&self, field: &IndexField) -> Option<usize> {
        let find = |is_equal: &dyn Fn(&String) -> bool| {
            field.variants.iter().position(|variant| variant.spellings.iter().any(is_equal))
        };
        // An operator's edit may escape the name differently.
        find(&|spelling| spelling == self.json)
            .or_else(|| find(&|spelling| FieldValue::parse(spelling.as_bytes()).content == self.content))
    }

    fn time(&self, field: &IndexField) -> Option<TimePoint> {
        match &self.content {
            ValueContent::Text(text) if field.has_lenient_times => TimePoint::parse(&standard_time(text)?),
            ValueContent::Text(text) if field.kind() == ValueKind::Time => TimePoint::parse(text),
            _ => None,
        }
    }

    /// Appends the value to a key. A value of another kind than the field's still gets a place, so no object is hidden.
    pub(super) fn write_part(&self, field: &IndexField, out: &mut Vec<u8>) {
        if let Some(rank) = self.rank(field) {
            out.push(VARIANT);
            // The size limit of a definition keeps the rank in range.
            escape(&u16::try_from(rank).unwrap_or(u16::MAX).to_be_bytes(), out);
        } else if let Some(time) = self.time(field) {
            out.push(TIME);
            escape(&(time.seconds ^ i64::MIN).to_be_bytes(), out);
            escape(&time.nanos.to_be_bytes(), out);
        } else {
            self.content.write(out);
        }
        end_part(out);
    }

    /// Returns bytes that only equal values share, or `None` for null. Unlike a key's part, they cover a long string.
    pub(super) fn identity(&self, field: &IndexField) -> Option<Vec<u8>> {
        let mut identity = Vec::new();
        self.write_part(field, &mut identity);
        match &self.content {
            ValueContent::Null => return None,
            ValueContent::Text(text) if self.is_partial() => identity.extend(text.as_bytes()),
            ValueContent::Unordered => identity.extend(self.json.as_bytes()),
            _ => {}
        }
        Some(identity)
    }

    pub(super) fn write_json(&self, out: &mut String) {
        match &self.content {
            ValueContent::Unordered => out.push_str("null"),
            ValueContent::Text(text) if self.is_partial() => {
                out.push_str(&quoted(&text[..text.floor_char_boundary(INDEX_VALUE_BYTES_MAX)]));
            }
            _ => out.push_str(self.json),
        }
    }
}

impl ValueContent<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(NULL),
            Self::Bool(false) => out.push(FALSE),
            Self::Bool(true) => out.push(TRUE),
            Self::Number(number) => number.write(out),
            Self::Text(text) => {
                out.push(TEXT);
                escape(&text.as_bytes()[..text.len().min(INDEX_VALUE_BYTES_MAX)], out);
                if text.len() > INDEX_VALUE_BYTES_MAX {
                    out.push(CUT);
                }
            }
            Self::Unordered => out.push(UNORDERED),
        }
    }
}

/// Returns the JSON of a string.
pub(super) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a string always serializes")
}

fn string(json: &str) -> Option<Cow<'_, str>> {
    if json.contains('\\') {
        serde_json::from_str(json).ok().map(Cow::Owned)
    } else {
        serde_json::from_str(json).ok().map(Cow::Borrowed)
    }
}

/// The number `0.digits` times ten to the power of `exponent`.
#[derive(Debug, Default, PartialEq)]
struct Decimal {
    is_negative: bool,
    exponent: i16,
    /// ASCII digits without leading or trailing zeros. Zero has none.
    digits: Vec<u8>,
}

impl Decimal {
    /// Accepts only the grammar of JSON, because hits repeat the text.
    fn parse(json: &str) -> Option<Self> {
        if json.len() > INDEX_VALUE_BYTES_MAX {
            return None;
        }
        let unsigned = json.strip_prefix('-').unwrap_or(json);
        let (mantissa, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let power: i16 = power.parse().ok()?;
        let is_padded = whole.len() > 1 && whole.starts_with('0');
        if !is_digits(whole) || !is_digits(fraction) || is_padded {
            return None;
        }
        let mut digits = [whole.as_bytes(), fraction.as_bytes()].concat();
        let Some(first) = digits.iter().position(|digit| *digit != b'0') else { return Some(Self::default()) };
        let last = digits.iter().rposition(|digit| *digit != b'0')?;
        digits.truncate(last + 1);
        digits.drain(..first);
        let shift = i16::try_from(whole.len()).ok()? - i16::try_from(first).ok()?;
        Some(Self { is_negative: json.starts_with('-'), exponent: power.checked_add(shift)?, digits })
    }

    fn write(&self, out: &mut Vec<u8>) {
        let exponent = self.exponent ^ i16::MIN;
        if self.digits.is_empty() {
            out.push(ZERO);
        } else if self.is_negative {
            out.push(NEGATIVE);
            escape(&(!exponent).to_be_bytes(), out);
            out.extend(self.digits.iter().map(|digit| !digit));
            // -1 must sort after -1.5, so the end sorts after every digit.
            out.push(0xFF);
        } else {
            out.push(POSITIVE);
            escape(&exponent.to_be_bytes(), out);
            out.extend(&self.digits);
        }
    }
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
