//! The initial values that a flow may journal for the fields of its object.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;

use crate::app::till::CENTS_PER_EURO;

/// Returns whether `read` is the stored value of `field`, or its value after defaults, renames and migrations.
///
/// A flow writes its fields in alphabetical order, so `stored` still has `total` at `sum`, and `euros` at `cents`.
pub(super) fn is_initial(service: &str, field: &str, read: Option<&Bytes>, stored: &BTreeMap<String, Bytes>) -> bool {
    if read == stored.get(field) || field.starts_with("$abide.") {
        return true;
    }
    let parse = |json: &Bytes| serde_json::from_slice::<Value>(json).ok();
    let number = |name: &str| parse(stored.get(name)?)?.as_u64();
    let converted = match (service, field) {
        ("Basket", "total") | ("Till", "euros") | ("Kiosk", "tips") if read.is_none() => return true,
        ("Basket", "sum") => number("total"),
        ("Till", "cents") => number("euros").map(|euros| euros * CENTS_PER_EURO),
        _ => None,
    };
    let Some(read) = read.and_then(parse) else { return false };
    match (stored.get(field), converted) {
        (Some(json), _) => parse(json).is_some_and(|value| adds_only_defaults(&value, read)),
        (None, Some(converted)) => read == converted,
        (None, None) => is_default(&read),
    }
}

fn adds_only_defaults(stored: &Value, mut read: Value) -> bool {
    if let Value::Object(members) = &mut read {
        members.retain(|name, value| stored.get(name).is_some() || !is_default(value));
    }
    read == *stored
}

/// All objects of the simulator derive `Default`.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(elements) => elements.is_empty(),
        Value::Object(members) => members.values().all(is_default),
    }
}
