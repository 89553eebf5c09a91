//! Decodes a value that is about to be stored, and compares the result with it.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::composition::variant_digest;
use super::{ErasedValue, Recode, Scan, is_same, recode};
use crate::panics;

/// Everything that serde shows of one value.
pub(crate) struct Encoding {
    pub(crate) json: String,
    pub(crate) scan: Scan,
}

impl Encoding {
    pub(crate) fn of(value: &dyn ErasedValue, with_sets: bool) -> serde_json::Result<Self> {
        Ok(Self { json: value.json()?, scan: Scan::of(value, with_sets) })
    }

    /// `json` is the encoding of the value. The `written` JSON decides on the scan for both sides of a comparison.
    fn with_variant(side: Side<'_>, json: String, written: &str) -> Self {
        if !may_serialize_again(written) {
            return Self { json, scan: Scan::default() };
        }
        let mut scan = Scan::of(side.value, false);
        scan.composition.add(side.variant);
        Self { json, scan }
    }
}

/// A value or its copy.
#[derive(Clone, Copy)]
struct Side<'a> {
    value: &'a dyn ErasedValue,
    /// The result of [`variant_digest`].
    variant: u64,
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
    let written = Side { value, variant: variant_digest(value) };
    let read = Side { value: &copy, variant: variant_digest(&copy) };
    let is_changed = differs(written, read, json, recode::<T>)?;
    Ok((copy, is_changed))
}

fn differs(value: Side<'_>, copy: Side<'_>, json: &str, recode: Recode) -> serde_json::Result<bool> {
    let read = Encoding::with_variant(copy, copy.value.json()?, json);
    let written = Encoding::with_variant(value, json.to_owned(), json);
    if is_same(json, &read.json) && written.scan.composition.digest == read.scan.composition.digest {
        return Ok(false);
    }
    // An encoding with a random part, such as an encrypted one, cannot be compared.
    Ok(if may_serialize_again(json) {
        value.value.json().is_ok_and(|again| is_same(json, again))
    } else {
        recode(json).is_some_and(|again| is_same(&read.json, again))
    })
}
