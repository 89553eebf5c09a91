//! Encodes the keys of maps so that their bytes sort like their JSON values. The encoding is stored, and operators'
//! tools decode it without the key's type.

use abide_model::collection::UNSIGNED_KEY;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

/// Ends an array. It sorts before every element, so a prefix sorts before its extensions.
const END: u8 = 0x00;
const NULL: u8 = 0x01;
const FALSE: u8 = 0x02;
const TRUE: u8 = 0x03;
/// An integer below `i64::MIN`. Since feature level 13, like [`WIDE_UNSIGNED`] and [`FLOAT`].
const WIDE_NEGATIVE: u8 = 0x0F;
const NEGATIVE: u8 = 0x10;
/// An integer above `u64::MAX`.
const WIDE_UNSIGNED: u8 = 0x12;
const FLOAT: u8 = 0x13;
const STRING: u8 = 0x20;
const ARRAY: u8 = 0x30;

const SIGN_BIT: u64 = 1 << 63;

/// The reason why a value cannot be the key of an entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryKeyError {
    /// The key does not serialize, or its text is not JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The key contains a JSON object.
    #[error("a key cannot contain named fields; use strings, numbers or tuples of them")]
    NamedFields,
}

/// Returns the stored form of a key.
///
/// # Errors
/// The key does not serialize, or contains a map or a struct with named fields.
pub fn encode<K: Serialize + ?Sized>(key: &K) -> Result<Bytes, EntryKeyError> {
    let Ok(value) = serde_json::to_value(key) else {
        // A `Value` cannot hold an integer of more than 64 bits.
        return from_json(&serde_json::to_string(key)?);
    };
    let mut out = Vec::with_capacity(32);
    write(&value, &mut out)?;
    Ok(out.into())
}

/// Returns the stored form of the key whose JSON text is `json`.
///
/// # Errors
/// The text is not JSON, or contains an object.
pub fn from_json(json: &str) -> Result<Bytes, EntryKeyError> {
    // This parse also bounds the depth of the recursion.
    serde_json::from_str::<Value>(json)?;
    let mut out = Vec::with_capacity(32);
    write_json(json.trim(), &mut out)?;
    Ok(out.into())
}

fn write_json(json: &str, out: &mut Vec<u8>) -> Result<(), EntryKeyError> {
    if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) {
        out.push(ARRAY);
        elements.iter().try_for_each(|element| write_json(element.get(), out))?;
        out.push(END);
    } else if let Some(number) = json.parse::<u128>().ok().filter(|number| *number > u128::from(u64::MAX)) {
        out.push(WIDE_UNSIGNED);
        out.extend(number.to_be_bytes());
    } else if let Some(number) = json.parse::<i128>().ok().filter(|number| *number < i128::from(i64::MIN)) {
        out.push(WIDE_NEGATIVE);
        out.extend(number.to_be_bytes());
    } else {
        write(&serde_json::from_str(json)?, out)?;
    }
    Ok(())
}

fn write(value: &Value, out: &mut Vec<u8>) -> Result<(), EntryKeyError> {
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(value) => out.push(if *value { TRUE } else { FALSE }),
        Value::Number(number) => {
            if let Some(number) = number.as_u64() {
                out.push(UNSIGNED_KEY);
                out.extend(number.to_be_bytes());
            } else if let Some(number) = number.as_i64() {
                out.push(NEGATIVE);
                out.extend(number.to_be_bytes());
            } else {
                // The bits of negative floats sort in reverse, and after those of positive ones.
                let bits = number.as_f64().unwrap_or_default().to_bits();
                let ordered = if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits };
                out.push(FLOAT);
                out.extend(ordered.to_be_bytes());
            }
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
        Value::Object(_) => return Err(EntryKeyError::NamedFields),
    }
    Ok(())
}

/// Returns the JSON text of a stored key, or `None` if it is malformed.
#[must_use]
pub fn to_json(key: &[u8]) -> Option<String> {
    KeyReader::read(key, "").map(|reader| reader.json)
}

/// Returns the JSON value of a stored key, or `None` if it is malformed. An integer of more than 64 bits becomes a
/// string of digits.
#[must_use]
pub fn decode(key: &[u8]) -> Option<Value> {
    serde_json::from_str(&KeyReader::read(key, "\"")?.json).ok()
}

/// Decodes a stored key in the type `K`.
pub(super) fn decode_as<K: DeserializeOwned>(key: &[u8]) -> Result<K, String> {
    serde_json::from_str(&to_json(key).ok_or("the key is malformed")?).map_err(|error| error.to_string())
}

/// Returns the offset after each element of a key. A key that is not an array has one element.
pub(super) fn element_ends(key: &[u8]) -> Vec<usize> {
    let Some(rest) = key.strip_prefix(&[ARRAY]) else { return vec![key.len()] };
    let mut reader = KeyReader { rest, wide_quote: "", json: String::new() };
    // The end of the array is not a value.
    std::iter::from_fn(|| reader.value().map(|()| key.len() - reader.rest.len())).collect()
}

/// Returns the length of the first `elements` elements of a key, or of the whole key if it has fewer.
pub(super) fn prefix_len(key: &[u8], elements: usize) -> usize {
    let Some(last) = elements.checked_sub(1) else { return 0 };
    element_ends(key).get(last).copied().unwrap_or(key.len())
}

/// Returns whether a stored key is a number or a boolean.
pub(super) fn is_scalar_without_quotes(key: &[u8]) -> bool {
    key.first().is_some_and(|tag| (FALSE..STRING).contains(tag))
}

/// Converts a stored key to JSON text.
struct KeyReader<'a> {
    rest: &'a [u8],
    /// The text around an integer of more than 64 bits.
    wide_quote: &'static str,
    json: String,
}

impl<'a> KeyReader<'a> {
    fn read(key: &'a [u8], wide_quote: &'static str) -> Option<Self> {
        let mut reader = Self { rest: key, wide_quote, json: String::new() };
        reader.value()?;
        reader.rest.is_empty().then_some(reader)
    }

    fn value(&mut self) -> Option<()> {
        let [tag] = self.take()?;
        let quote = self.wide_quote;
        let text = match tag {
            NULL => "null".to_owned(),
            FALSE => "false".to_owned(),
            TRUE => "true".to_owned(),
            WIDE_NEGATIVE => format!("{quote}{}{quote}", i128::from_be_bytes(self.take()?)),
            NEGATIVE => i64::from_be_bytes(self.take()?).to_string(),
            UNSIGNED_KEY => u64::from_be_bytes(self.take()?).to_string(),
            WIDE_UNSIGNED => format!("{quote}{}{quote}", u128::from_be_bytes(self.take()?)),
            FLOAT => {
                let ordered = u64::from_be_bytes(self.take()?);
                let bits = if ordered & SIGN_BIT == 0 { !ordered } else { ordered ^ SIGN_BIT };
                serde_json::Number::from_f64(f64::from_bits(bits))?.to_string()
            }
            STRING => serde_json::to_string(&self.string()?).ok()?,
            ARRAY => return self.array(),
            _ => return None,
        };
        self.json.push_str(&text);
        Some(())
    }

    fn string(&mut self) -> Option<String> {
        let mut text = Vec::new();
        loop {
            let [byte] = self.take()?;
            if byte == 0 && self.take()? == [0] {
                return String::from_utf8(text).ok();
            }
            text.push(byte);
        }
    }

    fn array(&mut self) -> Option<()> {
        self.json.push('[');
        let mut separator = "";
        while *self.rest.first()? != END {
            self.json.push_str(separator);
            self.value()?;
            separator = ",";
        }
        self.take::<1>()?;
        self.json.push(']');
        Some(())
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.rest.split_off(..N)?.try_into().ok()
    }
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
    fn wide_integers_and_floats_sort_by_value_and_decode() {
        let integers = [i128::MIN, i128::from(i64::MIN) - 1, -1, 0, i128::from(u64::MAX), 1 << 64, i128::MAX];
        let encoded = integers.map(|number| encode(&("a", number)).unwrap());
        assert!(encoded.is_sorted_by(|a, b| a < b));
        assert_eq!(encoded.each_ref().map(|key| decode_as::<(String, i128)>(key).unwrap().1), integers);
        assert_eq!(decode(&encode(&u128::MAX).unwrap()), Some(u128::MAX.to_string().into()));

        let floats = [f64::MIN, -1.5, -0.0, 0.0, 0.1, 1.0, f64::MAX];
        let encoded = floats.map(|number| encode(&number).unwrap());
        assert!(encoded.is_sorted_by(|a, b| a < b));
        assert_eq!(encoded.map(|key| decode_as::<f64>(&key).unwrap().to_bits()), floats.map(f64::to_bits));
    }

    #[test]
    fn key_with_named_fields_is_refused() {
        assert!(encode(&json!({ "a": 1 })).unwrap_err().to_string().contains("named fields"));
    }
}
