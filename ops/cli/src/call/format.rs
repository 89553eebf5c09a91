//! Converts a line of the input into an item of a batch.

use std::collections::BTreeMap;

use abide_model::text::EncodingError;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_128;

use super::lines::InputLine;
use super::{CallArgs, OwnedItem};
use crate::output;
use crate::target::HandlerTarget;

#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error("it is not one JSON value: {}", cause(.0))]
    Syntax(serde_json::Error),
    #[error("it looks like CSV: convert each row into a JSON object")]
    Csv,
    #[error("{}; name a target if the lines are arguments", cause(.0))]
    Shape(serde_json::Error),
    #[error("its field `{0}` must be a string or an integer")]
    Key(String),
}

/// The parser sees a single line, so its line number would mislead.
fn cause(error: &serde_json::Error) -> String {
    error.to_string().replace(" at line 1 column ", " at column ")
}

pub(super) fn item(target: &HandlerTarget, input: Option<Box<RawValue>>) -> OwnedItem {
    let HandlerTarget { service, key, handler } = target.clone();
    OwnedItem { service, key, handler, input, idempotency_key: None, retry_age_ms: None }
}

/// Returns `None` for a blank line.
pub(super) fn parse(line: &InputLine, args: &CallArgs) -> Result<Option<OwnedItem>, LineError> {
    let text = line.text.as_ref().map_err(|error| *error)?;
    if text.is_empty() {
        return Ok(None);
    }
    let json = serde_json::from_str(text)
        .map_err(|error| if is_csv(text) { LineError::Csv } else { LineError::Syntax(error) })?;
    let Some(target) = &args.target else { return serde_json::from_str(text).map(Some).map_err(LineError::Shape) };
    let mut item = item(target, Some(json));
    if let Some(field) = &args.key_field {
        item.key = Some(key_in(text, field).ok_or_else(|| LineError::Key(field.clone()))?);
    }
    Ok(Some(item))
}

fn is_csv(text: &str) -> bool {
    !text.contains(['{', '[']) && text.contains([',', ';', '\t'])
}

fn key_in(text: &str, field: &str) -> Option<String> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    let value = fields.get(field)?.get();
    let is_integer = value.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    if is_integer { Some(value.to_owned()) } else { serde_json::from_str(value).ok() }
}

/// Hashes the target and the argument, without the white space and the escapes that an editor or a script may change.
pub(super) fn fingerprint(item: &OwnedItem) -> u128 {
    xxh3_128(with_plain_strings(&output::json(item, false)).as_bytes())
}

/// Returns the fingerprints that a record of `item` may have. Earlier releases hashed the escapes too.
pub(super) fn fingerprints(item: &OwnedItem) -> [u128; 2] {
    [fingerprint(item), xxh3_128(output::json(item, false).as_bytes())]
}

/// Writes each string with the fewest escapes. Parsing the whole value would round its numbers.
fn with_plain_strings(mut json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    while let Some(start) = json.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&json[start..]).into_iter::<serde_json::Value>();
        // A string with an unpaired surrogate has no other spelling.
        let Some(Ok(string)) = strings.next() else { break };
        out.extend([&json[..start], &string.to_string()]);
        json = &json[start + strings.byte_offset()..];
    }
    out + json
}
