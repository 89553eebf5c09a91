//! Converts stored values to text that Postgres accepts.

use std::borrow::Cow;
use std::fmt::Write as _;

use abide_model::table::Fields;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::quote::without_nul;

/// Deepest nesting of a value. Postgres parses recursively, on a limited stack.
const DEPTH_MAX: usize = 512;
/// Largest length and exponent of a number. Both together stay within the range of `numeric`.
const DIGITS_MAX: usize = 1_000;
const REPLACEMENT: &str = "\\ufffd";
const ESCAPE_BYTES: usize = REPLACEMENT.len();

#[derive(Default)]
pub(crate) struct JsonbEncoder {
    /// The number of texts and values in which a character became U+FFFD.
    pub(crate) replaced: u64,
}

impl JsonbEncoder {
    pub(crate) fn text<'a>(&mut self, text: &'a str) -> Cow<'a, str> {
        if !text.contains('\0') {
            return text.into();
        }
        self.replaced += 1;
        without_nul(text).into()
    }

    pub(crate) fn state(&mut self, fields: &Fields) -> String {
        let mut json = String::from("{");
        for (name, value) in fields {
            let separator = if json.len() > 1 { "," } else { "" };
            let _ = write!(json, "{separator}{}:{}", Value::from(self.text(name)), self.value(value));
        }
        json + "}"
    }

    /// Returns `{"$binary": "<hexadecimal>"}` for a value that `jsonb` cannot hold.
    pub(crate) fn value<'a>(&mut self, stored: &'a [u8]) -> Cow<'a, str> {
        let json = serde_json::from_slice::<&RawValue>(stored).ok();
        let Some(json) = json.and_then(|json| adapt(json.get())) else { return binary(stored).into() };
        self.replaced += u64::from(matches!(json, Cow::Owned(_)));
        json
    }
}

fn binary(bytes: &[u8]) -> String {
    format!(r#"{{"$binary":"{}"}}"#, hex::encode(bytes))
}

/// Replaces U+0000 and unpaired surrogates in valid JSON. Returns `None` if it exceeds a limit.
fn adapt(json: &str) -> Option<Cow<'_, str>> {
    let mut adapted = Cow::Borrowed(json);
    let mut is_in_string = false;
    let mut depth = 0;
    let mut at = 0;
    while let Some(byte) = json.as_bytes().get(at) {
        let mut length = 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => {
                length = accepted_escape(&json[at..]).unwrap_or_else(|| {
                    adapted.to_mut().replace_range(at..at + ESCAPE_BYTES, REPLACEMENT);
                    ESCAPE_BYTES
                });
            }
            _ if is_in_string => {}
            b'[' | b'{' if depth == DEPTH_MAX => return None,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b'0'..=b'9' => length = accepted_number(&json[at..])?,
            _ => {}
        }
        at += length;
    }
    Some(adapted)
}

/// Returns the length of the escape at the start of `json`, unless Postgres refuses it.
fn accepted_escape(json: &str) -> Option<usize> {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + ESCAPE_BYTES)?.strip_prefix("\\u")?, 16).ok();
    match unit(0) {
        None => Some("\\n".len()),
        Some(0xD800..=0xDBFF) if matches!(unit(ESCAPE_BYTES), Some(0xDC00..=0xDFFF)) => Some(2 * ESCAPE_BYTES),
        Some(0 | 0xD800..=0xDFFF) => None,
        Some(_) => Some(ESCAPE_BYTES),
    }
}

/// Returns the length of the number at the start of `json`, unless it exceeds [`DIGITS_MAX`].
fn accepted_number(json: &str) -> Option<usize> {
    let length = json.bytes().take_while(|byte| byte.is_ascii_digit() || b".eE+-".contains(byte)).count();
    let exponent = json[..length].split_once(['e', 'E']).map_or(Ok(0), |(_, exponent)| exponent.parse::<isize>());
    (length.max(exponent.ok()?.unsigned_abs()) <= DIGITS_MAX).then_some(length)
}
