//! Decodes a value that is about to be stored, and compares the result with it.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Scan, is_same, recode};
use crate::panics;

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
}

/// Returns whether a check may serialize the value of `json` again. Only that shows whether a `null` stands for NaN.
#[inline]
pub(crate) fn may_serialize_again(json: &str) -> bool {
    panics::can_be_caught() || json.contains("null")
}

/// Decodes `json`, the encoding of `value` without marks. Returns the copy, and whether serde shows any difference.
///
/// Journals have refusals of such values. A replay finds them through this function, so it must not become more lenient.
pub(crate) fn read_back<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> serde_json::Result<(T, bool)> {
    let copy: T = serde_json::from_slice(json.as_bytes())?;
    let read = Encoding::with_variant(&copy, serde_json::to_string(&copy)?, json);
    let written = Encoding::with_variant(value, json.to_owned(), json);
    if is_same(json, &read.json) && written.scan.composition.digest == read.scan.composition.digest {
        return Ok((copy, false));
    }
    // An encoding with a random part, such as an encrypted one, cannot be compared.
    let differs = if may_serialize_again(json) {
        serde_json::to_string(value).is_ok_and(|again| is_same(json, again))
    } else {
        recode::<T>(json).is_some_and(|again| is_same(&read.json, again))
    };
    Ok((copy, differs))
}
