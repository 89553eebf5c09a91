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
    let json = serde_json::from_str(text).map_err(LineError::Syntax)?;
    let Some(target) = &args.target else { return serde_json::from_str(text).map(Some).map_err(LineError::Shape) };
    let mut item = item(target, Some(json));
    if let Some(field) = &args.key_field {
        item.key = Some(key_in(text, field).ok_or_else(|| LineError::Key(field.clone()))?);
    }
    Ok(Some(item))
}

fn key_in(text: &str, field: &str) -> Option<String> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    let value = fields.get(field)?.get();
    let is_integer = value.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    if is_integer { Some(value.to_owned()) } else { serde_json::from_str(value).ok() }
}

/// Hashes the target and the argument, without the white space that an editor may change.
pub(super) fn fingerprint(item: &OwnedItem) -> u128 {
    xxh3_128(output::json(item, false).as_bytes())
}
