//! The result of a part is a JSON array of its own value and those of the later parts.
//!
//! The first part lists them by position, and every other part in key order. An empty value becomes `null`.

use bytes::Bytes;
use serde_json::value::RawValue;

use super::PartLink;

/// Returns whether a handler's value can be an element of the array.
#[must_use]
pub fn is_element(value: &[u8]) -> bool {
    value.is_empty() || serde_json::from_slice::<&RawValue>(value).is_ok()
}

/// Returns the elements, or `None` if `result` is not a JSON array.
///
/// With `keeps_space`, each element includes the white space after it, by which the Rust SDK tells `Some(None)` from `None`.
#[must_use]
pub fn split(result: &Bytes, keeps_space: bool) -> Option<Vec<Bytes>> {
    let elements: Vec<&RawValue> = serde_json::from_slice(result).ok()?;
    let slice = |element: &RawValue| {
        let start = element.get().as_ptr().addr() - result.as_ptr().addr();
        let end = start + element.get().len();
        let space = result[end..].iter().take_while(|byte| keeps_space && byte.is_ascii_whitespace()).count();
        result.slice(start..end + space)
    };
    Some(elements.into_iter().map(slice).collect())
}

/// Returns the result of `part`. Values that `of_successor` lacks become `null`, as after an operator's commit.
#[must_use]
pub fn join(part: &PartLink, own: Bytes, of_successor: &Bytes, keeps_space: bool) -> Bytes {
    let mut values = vec![(part.position, own)];
    if !part.later.is_empty() {
        let mut later = split(of_successor, keeps_space).unwrap_or_default().into_iter();
        values.extend(part.later.iter().map(|address| (address.position, later.next().unwrap_or_default())));
    }
    if part.is_first() {
        values.sort_by_key(|(position, _)| *position);
    }
    let mut array = Vec::new();
    for (_, value) in values {
        array.push(if array.is_empty() { b'[' } else { b',' });
        array.extend_from_slice(if value.is_empty() { b"null" } else { &value[..] });
    }
    array.push(b']');
    array.into()
}
