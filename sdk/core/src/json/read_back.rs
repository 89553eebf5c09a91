//! Decodes a value that is about to be stored, and compares the result with it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Difference, Scan, Sets, is_same, recode};
use crate::outline::is_checking;
use crate::panics;
use crate::redact::without_value;

/// Everything that serde shows of one value.
pub(crate) struct Encoding {
    pub(crate) json: String,
    pub(crate) scan: Scan,
}

impl Encoding {
    pub(crate) fn of<T: Serialize>(value: &T, with_sets: bool) -> serde_json::Result<Self> {
        Ok(Self { json: serde_json::to_string(value)?, scan: Scan::of(value, with_sets) })
    }

    /// `json` is the encoding of `value`. The `written` JSON decides on the scan for both sides of a comparison.
    fn with_variant<T: Serialize>(value: &T, json: String, written: &str) -> Self {
        if !may_serialize_again(written) {
            return Self { json, scan: Scan::default() };
        }
        let mut scan = Scan::of(value, false);
        scan.composition.add_discriminant(value);
        Self { json, scan }
    }

    fn of_decoded<T: Serialize + DeserializeOwned>(json: &str) -> serde_json::Result<Self> {
        let value: T = serde_json::from_str(json)?;
        Ok(Self::with_variant(&value, serde_json::to_string(&value)?, json))
    }

    /// Describes the first difference of `read` from this value.
    pub(crate) fn difference(&self, read: &Self) -> Option<String> {
        if !is_same(&self.json, &read.json) {
            let path = Difference::exact(&self.json, &read.json, &Sets::ALL).map(|it| it.path).unwrap_or_default();
            return Some(match path.trim_start_matches('.') {
                // The keys of a plain map look like the names of fields.
                path if !path.is_empty() && is_checking() => format!("another value is read back for `{path}`"),
                _ => "another value is read back".to_owned(),
            });
        }
        let other_type = || "it is read back as another variant or type with the same JSON".to_owned();
        (self.scan.composition.digest != read.scan.composition.digest)
            .then(|| self.scan.lost_some(&read.scan).unwrap_or_else(other_type))
    }
}

/// Returns whether a check may serialize the value of `json` again. Only that shows whether a `null` stands for NaN.
#[inline]
pub(crate) fn may_serialize_again(json: &str) -> bool {
    panics::can_be_caught() || json.contains("null")
}

/// Returns the reason why `json`, the encoding of `value`, would not load as that value.
pub(crate) fn read_back<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> Option<String> {
    let read = match Encoding::of_decoded::<T>(json) {
        Ok(read) => read,
        Err(error) => return Some(decoding_loss(&error)),
    };
    let difference = Encoding::with_variant(value, json.to_owned(), json).difference(&read)?;
    // An encoding with a random part, such as an encrypted one, cannot be compared.
    let is_repeatable = if may_serialize_again(json) {
        is_same(json, serde_json::to_string(value).ok()?)
    } else {
        is_same(&read.json, recode::<T>(json)?)
    };
    is_repeatable.then_some(difference)
}

pub(crate) fn decoding_loss(error: &serde_json::Error) -> String {
    format!("the value cannot be read back: {}", without_value(&error.to_string()))
}

/// Returns whether `json`, the encoding of `value`, loads as that value except for the case and white space of texts.
pub(crate) fn is_normalised<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> bool {
    let written = Encoding::with_variant(value, json.to_owned(), json);
    let Ok(read) = Encoding::of_decoded::<T>(json) else { return false };
    let [Ok(sent), Ok(received)] = [json, &read.json].map(serde_json::from_str::<Value>) else { return false };
    written.scan.composition.digest == read.scan.composition.digest && folded(&sent) == folded(&received)
}

/// Returns a text that does not depend on case, white space or the order of sets and maps.
fn folded(value: &Value) -> String {
    let fold = |text: &str| format!("{:?}", String::from_iter(text.to_lowercase().to_uppercase().split_whitespace()));
    let mut parts: Vec<_> = match value {
        Value::Array(elements) => elements.iter().map(folded).collect(),
        Value::Object(members) => members.iter().map(|(name, member)| fold(name) + &folded(member)).collect(),
        Value::String(text) => return fold(text),
        other => return other.to_string(),
    };
    parts.sort_unstable();
    format!("[{}]", parts.join(","))
}

#[cfg(test)]
mod tests {
    #[test]
    fn value_that_cannot_be_read_back_is_not_quoted() {
        let reason = super::read_back(&1_u8, r#""secret""#).unwrap();
        assert!(reason.contains("expected u8") && !reason.contains("secret"), "{reason}");
    }

    #[test]
    fn key_of_a_plain_map_is_not_quoted() {
        let encoding =
            |value: f64| super::Encoding::of(&std::collections::BTreeMap::from([("secret", value)]), false).unwrap();
        assert_eq!(encoding(1.0).difference(&encoding(2.0)).unwrap(), "another value is read back");
        assert!(encoding(f64::NAN).scan.lost_number().unwrap().starts_with("`[…]` is NaN"));
    }
}
