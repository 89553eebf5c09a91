//! The argument of a transaction: a JSON array with one object for each part.

use std::fmt;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::batch::{present, short_cause};
use crate::error::{INVALID_REQUEST, TOO_LARGE};
use crate::limits::{KEY_BYTES_MAX, NAME_BYTES_MAX, PART_BYTES_MAX, PARTS_MAX, PARTS_MIN};
use crate::protocol::Failure;
use crate::text::strip_utf8_bom;

/// One part, as its caller names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartRequest {
    pub service: String,
    pub key: String,
    pub handler: String,
    /// JSON, or empty for a handler without an argument.
    pub input: Bytes,
}

impl fmt::Display for PartRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.service, self.key, self.handler)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartDocument<'a> {
    service: String,
    key: String,
    handler: String,
    #[serde(borrow, default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    input: Option<&'a RawValue>,
}

/// Returns the parts in the caller's order.
///
/// # Errors
/// A failure with status 400 for a malformed argument or a wrong number of parts, and 413 for an oversized part.
pub fn parse(argument: &Bytes) -> Result<Vec<PartRequest>, Failure> {
    let json = strip_utf8_bom(argument);
    // Counting allocates nothing, so a huge array is refused cheaply.
    let count = serde_json::from_slice::<Vec<IgnoredAny>>(json).map_err(malformed)?.len();
    if !(PARTS_MIN..=PARTS_MAX).contains(&count) {
        let text = format!("a transaction has {PARTS_MIN} to {PARTS_MAX} parts, not {count}");
        return Err(Failure::coded(400, INVALID_REQUEST, text));
    }
    let documents: Vec<&RawValue> = serde_json::from_slice(json).map_err(malformed)?;
    (0..).zip(documents).map(|(position, document)| parse_part(position, document)).collect()
}

fn parse_part(position: u32, document: &RawValue) -> Result<PartRequest, Failure> {
    let PartDocument { service, key, handler, input } =
        serde_json::from_str(document.get()).map_err(|error| malformed(error).in_part(position, "malformed"))?;
    let input = input.map_or("", RawValue::get);
    let check_length = |what: &str, text: &str, max: usize| {
        if text.len() <= max {
            return Ok(());
        }
        let text = format!("the {what} has {} bytes, more than the limit of {max}", text.len());
        Err(Failure::coded(413, TOO_LARGE, text).in_part(position, "too large"))
    };
    check_length("service's name", &service, NAME_BYTES_MAX)?;
    check_length("handler's name", &handler, NAME_BYTES_MAX)?;
    check_length("key", &key, KEY_BYTES_MAX)?;
    check_length("argument", input, PART_BYTES_MAX)?;
    Ok(PartRequest { service, key, handler, input: Bytes::copy_from_slice(input.as_bytes()) })
}

/// Returns the argument of a transaction with these parts. [`parse`] checks the limits.
///
/// # Errors
/// A failure with status 400 if the input of a part is not JSON.
pub fn encode(parts: &[PartRequest]) -> Result<Bytes, Failure> {
    let mut documents = Vec::with_capacity(parts.len());
    for (position, part) in (0..).zip(parts) {
        let input = (!part.input.is_empty()).then(|| serde_json::from_slice(&part.input)).transpose();
        documents.push(PartDocument {
            service: part.service.clone(),
            key: part.key.clone(),
            handler: part.handler.clone(),
            input: input.map_err(|error| malformed(error).in_part(position, part))?,
        });
    }
    serde_json::to_vec(&documents).map(Bytes::from).map_err(malformed)
}

fn malformed(error: serde_json::Error) -> Failure {
    let cause = short_cause(&error);
    let text = format!(
        "a transaction is a JSON array of objects with the strings `service`, `key` and `handler`, and an optional \
         `input`: {cause}"
    );
    Failure::coded(400, INVALID_REQUEST, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(input: impl Into<Bytes>) -> PartRequest {
        PartRequest { service: "A".into(), key: "ä\0\"".into(), handler: "h".into(), input: input.into() }
    }

    #[test]
    fn arguments_keep_their_spelling() {
        let parts = ["", "null", "1.10", "340282366920938463463374607431768211455"].map(part);
        let argument = encode(&parts).unwrap();
        assert_eq!(parse(&argument).unwrap(), parts);
        assert_eq!(parse(&["\u{feff}".as_bytes(), &argument, b"\r\n"].concat().into()).unwrap(), parts);
    }

    #[test]
    fn bad_arguments_name_the_limit_or_the_part() {
        let refusal = |parts: &[PartRequest]| encode(parts).and_then(|argument| parse(&argument)).unwrap_err();
        assert!(refusal(&[part("1")]).message.contains("2 to 16 parts, not 1"));
        assert!(refusal(&vec![part("1"); 17]).message.contains("not 17"));
        assert_eq!(refusal(&[part("1"), part("1,2")]).part(), Some(1));
        let large = refusal(&[part("1"), part("1".repeat(PART_BYTES_MAX + 1))]);
        assert_eq!((large.code, crate::transaction::position_in(&large.message)), (413, Some(1)));
        let misspelled = parse(&r#"[{"service":"A","key":"a","handler":"h","inputs":1},{}]"#.into()).unwrap_err();
        assert!(misspelled.message.contains("`inputs`") && misspelled.part() == Some(0), "{misspelled:?}");
    }
}
