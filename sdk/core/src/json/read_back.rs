//! Decodes a value that is about to be stored, and compares the result with it.

use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::dropped::dropped_members;
use super::losses::LossKind;
use super::{Difference, Scan, Sets, ignored_members, is_same};

/// Everything that serde shows of one value.
pub(crate) struct Encoding {
    pub(crate) json: String,
    pub(crate) scan: Scan,
}

impl Encoding {
    pub(crate) fn of<T: Serialize>(value: &T, with_sets: bool) -> serde_json::Result<Self> {
        Ok(Self { json: serde_json::to_string(value)?, scan: Scan::of(value, with_sets) })
    }

    fn with_variant<T: Serialize>(value: &T) -> serde_json::Result<Self> {
        let mut encoding = Self::of(value, false)?;
        encoding.scan.composition.add_discriminant(value);
        Ok(encoding)
    }

    /// Describes the first difference of `read` from this value.
    pub(crate) fn difference(&self, read: &Self) -> Option<String> {
        if !is_same(&self.json, &read.json) {
            let path = Difference::exact(&self.json, &read.json, &Sets::ALL).map(|it| it.path).unwrap_or_default();
            return Some(match path.trim_start_matches('.') {
                "" => "another value is read back".to_owned(),
                path => format!("another value is read back for `{path}`"),
            });
        }
        let other_type = || "it is read back as another variant or type with the same JSON".to_owned();
        (self.scan.composition.digest != read.scan.composition.digest)
            .then(|| self.scan.lost_some(&read.scan).unwrap_or_else(other_type))
    }
}

/// Returns the reason why `json`, the encoding of `value`, would not load as that value.
pub(crate) fn read_back<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> Option<String> {
    let read = match serde_json::from_str::<T>(json).and_then(|read| Encoding::with_variant(&read)) {
        Ok(read) => read,
        Err(error) => return Some(format!("the value cannot be read back: {error}")),
    };
    let written = Encoding::with_variant(value).ok()?;
    // An encoding with a random part, such as an encrypted one, cannot be compared.
    written.difference(&read).filter(|_| is_same(json, &written.json))
}

/// Returns whether `T` decodes the complete encoding of `value` into a normal form, such as a trimmed text.
pub(crate) fn is_normalised<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> bool {
    let Ok(normal) = serde_json::from_str::<T>(json) else { return false };
    let Ok(read) = Encoding::of(&normal, true) else { return false };
    let written = Scan::of(value, true);
    let is_skipped = |member: &str| read.scan.composition.skipped.contains(&member);
    // With the same types, only the keys of a map can have changed.
    let has_same_types = written.composition.digest == read.scan.composition.digest
        && written.floats == read.scan.floats
        && written.struct_members == read.scan.struct_members;
    let keeps_members =
        has_same_types || dropped_members(json, &read.json).iter().all(|member| is_skipped(&member.place.name));
    let is_complete = keeps_members
        && read.scan.floats <= written.floats
        && written.lost_some(&read.scan).is_none()
        && written.composition.skipped.iter().all(|member| is_skipped(member))
        && ignored_members::<T>(json.as_bytes()).iter().all(|loss| loss.kind != LossKind::Unread);
    is_complete && discriminant(value) == discriminant(&normal) && !is_same(json, &read.json)
}
