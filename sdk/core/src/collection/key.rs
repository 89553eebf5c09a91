//! Encodes the keys of maps so that their bytes sort like their JSON values. The encoding is stored, and operators' tools decode it
//! without the key's type.

use abide_model::collection::UNSIGNED_KEY;
use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

/// Ends an array. It sorts before every element, so a prefix sorts before its extensions.
const END: u8 = 0x00;
const NULL: u8 = 0x01;
const FALSE: u8 = 0x02;
const TRUE: u8 = 0x03;
const NEGATIVE: u8 = 0x10;
const STRING: u8 = 0x20;
const ARRAY: u8 = 0x30;

/// Returns the stored form of a key.
///
/// # Errors
/// The key does not serialize, or contains a float, a map or a struct with named fields.
pub fn encode<K: Serialize + ?Sized>(key: &K) -> Result<Bytes, String> {
    let mut out = Vec::with_capacity(32);
    write(&serde_json::to_value(key).map_err(|error| error.to_string())?, &mut out)?;
    Ok(out.into())
}

fn write(value: &Value, out: &mut Vec<u8>) -> Result<(), String> {
    let unsupported = |kind: &str| format!("a key cannot contain {kind}; use strings, integers or tuples of them");
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(value) => out.push(if *value { TRUE } else { FALSE }),
        Value::Number(number) => {
            let unsigned = number.as_u64().map(|number| (UNSIGNED_KEY, number.to_be_bytes()));
            let integer = unsigned.or_else(|| number.as_i64().map(|number| (NEGATIVE, number.to_be_bytes())));
            let (tag, bytes) = integer.ok_or_else(|| unsupported("a float"))?;
            out.push(tag);
            out.extend(bytes);
        }
        Value::String(text) => {
            out.push(STRING);
            for byte in text.bytes() {
                out.push(byte);
                if byte == 0 {
                    out.push(0xFF);
                }
            }
            out.extend([0, 0]);
        }
        Value::Array(elements) => {
            out.push(ARRAY);
            elements.iter().try_for_each(|element| write(element, out))?;
            out.push(END);
        }
        Value::Object(_) => return Err(unsupported("named fields")),
    }
    Ok(())
}

/// Returns the JSON value of a stored key, or `None` if it is malformed.
#[must_use]
pub fn decode(mut key: &[u8]) -> Option<Value> {
    read(&mut key).filter(|_| key.is_empty())
}

fn read(key: &mut &[u8]) -> Option<Value> {
    Some(match *key.split_off_first()? {
        NULL => Value::Null,
        FALSE => false.into(),
        TRUE => true.into(),
        NEGATIVE => i64::from_be_bytes(key.split_off(..8)?.try_into().ok()?).into(),
        UNSIGNED_KEY => u64::from_be_bytes(key.split_off(..8)?.try_into().ok()?).into(),
        STRING => {
            let mut text = Vec::new();
            loop {
                let byte = *key.split_off_first()?;
                if byte == 0 && *key.split_off_first()? == 0 {
                    break String::from_utf8(text).ok()?.into();
                }
                text.push(byte);
            }
        }
        ARRAY => {
            let mut elements = Vec::new();
            while *key.first()? != END {
                elements.push(read(key)?);
            }
            key.split_off_first();
            elements.into()
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_sort_by_value_and_decode() {
        let ascending = json!([
            null,
            false,
            true,
            i64::MIN,
            -1,
            0,
            9,
            10,
            u64::MAX,
            "",
            "\u{0}",
            "\u{0}\u{0}",
            "a",
            "a\u{0}",
            "ab",
            "ä",
            [],
            ["a"],
            ["a", -1],
            ["a", 2],
            ["a\u{0}", 0],
            ["b", 0]
        ]);
        let ascending = ascending.as_array().unwrap();
        let encoded: Vec<_> = ascending.iter().map(|key| encode(key).unwrap()).collect();
        assert!(encoded.is_sorted_by(|a, b| a < b));
        assert_eq!(&encoded.iter().map(|key| decode(key).unwrap()).collect::<Vec<_>>(), ascending);
        assert_eq!(encode(&7).unwrap()[..], abide_model::collection::index_key(7));
    }

    #[test]
    fn key_with_a_float_or_named_fields_is_refused() {
        assert!(encode(&("a", 0.5)).unwrap_err().contains("a float"));
        assert!(encode(&json!({ "a": 1 })).unwrap_err().contains("named fields"));
    }
}
