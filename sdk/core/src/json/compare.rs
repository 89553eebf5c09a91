//! Compares JSON texts by the values that they encode.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::marks::without_marks;

/// Nesting depth below which only equal texts match. `serde_json` decodes no deeper.
pub(super) const DEPTH_MAX: usize = 128;

/// Relative difference up to which floats match. Earlier releases decoded some floats with an error in the last digit,
/// and their journals contain values computed from those.
const FLOAT_TOLERANCE: f64 = 1e-12;

/// Identifies the JSON arrays whose order has no meaning.
#[derive(Default)]
pub(crate) struct Sets {
    /// Hashes of their texts.
    known: BTreeSet<u64>,
    all: bool,
}

impl Sets {
    /// Treats every array as a set, for values whose types are unknown.
    pub(crate) const ALL: Self = Self { known: BTreeSet::new(), all: true };

    pub(super) fn insert(&mut self, json: &str) {
        self.known.insert(hash(json));
    }

    pub(crate) fn extend(&mut self, other: Option<Self>) {
        if let Some(other) = other {
            self.known.extend(other.known);
        }
    }

    pub(super) fn contains(&self, json: &str) -> bool {
        self.all || self.known.contains(&hash(json))
    }
}

pub(super) fn hash(json: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(without_marks(json))
}

/// Returns whether two texts encode the same value. Objects, and the arrays of `issued` that are in `sets`, match in
/// any order. Marks do not count, because the journals of earlier releases lack them.
pub(crate) fn equivalent(recorded: &[u8], issued: &[u8], sets: &Sets) -> bool {
    recorded == issued
        || match (str::from_utf8(recorded), str::from_utf8(issued)) {
            (Ok(recorded), Ok(issued)) => matches(&without_marks(recorded), &without_marks(issued), sets, DEPTH_MAX),
            _ => false,
        }
}

/// Returns whether two texts encode the same value, whatever the order of their arrays.
pub(crate) fn is_same(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    equivalent(one.as_ref(), other.as_ref(), &Sets::ALL)
}

/// Works on raw texts, because `serde_json::Value` rounds integers above 64 bits.
fn matches(recorded: &str, issued: &str, sets: &Sets, depth: usize) -> bool {
    if recorded == issued || depth == 0 {
        return recorded == issued;
    }
    let nested = |(a, b): (&&RawValue, &&RawValue)| matches(a.get(), b.get(), sets, depth - 1);
    if issued.starts_with('{') {
        let Some((a, b)) = decode::<BTreeMap<String, &RawValue>>(recorded, issued) else { return false };
        return a.keys().eq(b.keys()) && a.values().zip(b.values()).all(nested);
    }
    if issued.starts_with('[') {
        let Some((a, b)) = decode::<Vec<&RawValue>>(recorded, issued) else { return false };
        return a.len() == b.len()
            && (a.iter().zip(&b).all(nested)
                || sets.contains(issued) && sorted(&a, sets, depth) == sorted(&b, sets, depth));
    }
    let are_floats = [recorded, issued].iter().all(|text| text.contains(['.', 'e']));
    are_floats && decode::<f64>(recorded, issued).is_some_and(|(a, b)| (a - b).abs() <= a.abs() * FLOAT_TOLERANCE)
}

fn decode<'a, T: Deserialize<'a>>(a: &'a str, b: &'a str) -> Option<(T, T)> {
    Some((serde_json::from_str(a).ok()?, serde_json::from_str(b).ok()?))
}

fn sorted(members: &[&RawValue], sets: &Sets, depth: usize) -> Vec<String> {
    let mut texts: Vec<_> = members.iter().map(|member| canonical(member.get(), sets, depth - 1)).collect();
    texts.sort_unstable();
    texts
}

/// Returns a text that is the same for every order of the maps and sets in `json`.
fn canonical(json: &str, sets: &Sets, depth: usize) -> String {
    match json.as_bytes().first().filter(|_| sets.all && depth > 0) {
        Some(b'[') if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) => {
            format!("[{}]", sorted(&elements, sets, depth).join(","))
        }
        Some(b'{') if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) => {
            let texts = members.iter().map(|(name, it)| format!("{name:?}:{}", canonical(it.get(), sets, depth - 1)));
            format!("{{{}}}", Vec::from_iter(texts).join(","))
        }
        _ => json.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_with_equal_values_match() {
        let mut sets = Sets::default();
        sets.insert("[4,3]");
        for (recorded, issued, expected) in [
            (r#"[{"a":1,"b":[3,4]}]"#, r#"[{"b":[4,3],"a":1}]"#, true),
            (r#"{"a":1,"b":2}"#, r#"{"b":1,"a":2}"#, false),
            (r#"{"a":1}"#, r#"{"a":1,"b":2}"#, false),
            ("[1,2]", "[2,1]", false),
            ("[1,2]", "[1,2,3]", false),
            ("[3,3]", "[4,3]", false),
            ("0.21", "0.21000000000000002", true),
            ("1000000000.01", "1000000000.02", false),
            ("36893488147419103232", "36893488147419103233", false),
            ("", "null", false),
        ] {
            assert_eq!(equivalent(recorded.as_bytes(), issued.as_bytes(), &sets), expected, "{recorded} {issued}");
        }
    }
}
