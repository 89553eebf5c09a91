//! Compares a journaled value with the one that today's code computes, and finds the first place where they differ.
//!
//! The journal holds JSON of the types of its time. A type that can be decoded translates that JSON into today's form.
//! For a type that can only be encoded, its structs may gain, lose and rename members. The keys of maps and all other
//! values must match.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::compare::{DEPTH_MAX, Sets, equivalent, hash};
use crate::observer::{self, DeployRule};

/// Most members of a set with changed texts that are paired up, because the search is quadratic.
const PAIRED_MEMBERS_MAX: usize = 2_000;

/// Decodes a text as some type and encodes it again.
pub(crate) type Recode = fn(&str) -> Option<String>;

pub(crate) fn recode<T: Serialize + DeserializeOwned>(json: &str) -> Option<String> {
    let value: T = serde_json::from_slice(if json.is_empty() { b"null" } else { json.as_bytes() }).ok()?;
    serde_json::to_string(&value).ok()
}

/// Identifies the JSON objects that encode structs.
#[derive(Default)]
pub(crate) struct Structs {
    /// Maps the sorted names of the written members to the names that `skip_serializing_if` left out.
    skipped: BTreeMap<Vec<String>, BTreeSet<&'static str>>,
}

impl Structs {
    pub(super) fn insert(&mut self, mut written: Vec<String>, skipped: Vec<&'static str>) {
        // An object without members could also be an empty map.
        if !written.is_empty() {
            written.sort_unstable();
            self.skipped.entry(written).or_default().extend(skipped);
        }
    }
}

/// The type of an encoded value, as far as its bounds reveal it.
pub(crate) enum ValueType {
    Decodable(Recode),
    EncodeOnly(Structs),
}

/// The types of the values that the code has encoded during a replay.
#[derive(Default)]
pub(crate) struct ValueTypes {
    pub(crate) sets: Sets,
    structs: Structs,
    /// By the hash of the value's text.
    decodable: BTreeMap<u64, Recode>,
}

impl ValueTypes {
    pub(crate) fn insert(&mut self, json: &str, value_type: ValueType) {
        match value_type {
            ValueType::Decodable(recode) => {
                self.decodable.insert(hash(json), recode);
            }
            ValueType::EncodeOnly(structs) => {
                self.decodable.remove(&hash(json));
                for (written, skipped) in structs.skipped {
                    self.structs.skipped.entry(written).or_default().extend(skipped);
                }
            }
        }
    }

    /// Compares two texts in the type of `issued`. The arrays in `sets` match in any order.
    pub(crate) fn difference(&self, recorded: &[u8], issued: &[u8], sets: &Sets) -> Option<Difference> {
        if recorded == issued {
            return None;
        }
        let recorded = String::from_utf8_lossy(recorded);
        let issued = String::from_utf8_lossy(issued);
        let Some(recode) = self.decodable.get(&hash(&issued)) else {
            return Comparison { sets, objects: Objects::Known(&self.structs) }.of(&recorded, &issued, DEPTH_MAX);
        };
        let exact = Comparison { sets, objects: Objects::Exact };
        let unchanged_type = exact.of(&recorded, &issued, DEPTH_MAX)?;
        let translated = recode(&recorded).filter(|_| observer::keeps(DeployRule::ComparesInCurrentTypes));
        let Some(translated) = translated else { return Some(unchanged_type) };
        let difference = exact.of(&translated, &issued, DEPTH_MAX)?;
        // Some members do not survive decoding, so no reader could observe a change in them.
        let reads_alike = recode(&issued).is_some_and(|read| exact.of(&translated, &read, DEPTH_MAX).is_none());
        (!reads_alike).then_some(difference)
    }
}

/// The first place where two values differ.
#[derive(Debug, PartialEq)]
pub(crate) struct Difference {
    /// For example `.items[2].price`. It is empty for the whole value.
    pub(crate) path: String,
    /// The texts at that place. `None` stands for a missing member.
    pub(crate) recorded: Option<String>,
    pub(crate) issued: Option<String>,
}

impl Difference {
    pub(crate) fn whole(recorded: Option<&str>, issued: Option<&str>) -> Self {
        Self { path: String::new(), recorded: recorded.map(str::to_owned), issued: issued.map(str::to_owned) }
    }

    /// Compares two texts of the same type.
    pub(crate) fn exact(recorded: &str, issued: &str, sets: &Sets) -> Option<Self> {
        Comparison { sets, objects: Objects::Exact }.of(recorded, issued, DEPTH_MAX)
    }

    /// Compares two texts of unknown types. Any array may be a set, and any object a struct.
    pub(crate) fn untyped(recorded: &str, issued: &str) -> Option<Self> {
        Comparison { sets: &Sets::ALL, objects: Objects::AllStructs }.of(recorded, issued, DEPTH_MAX)
    }

    fn in_member(mut self, name: &str) -> Self {
        self.path.insert_str(0, &format!(".{name}"));
        self
    }
}

/// Selects the JSON objects whose members may have changed.
#[derive(Clone, Copy)]
enum Objects<'a> {
    Exact,
    Known(&'a Structs),
    AllStructs,
}

type Members<'a> = BTreeMap<String, &'a RawValue>;

struct Comparison<'a> {
    sets: &'a Sets,
    objects: Objects<'a>,
}

impl Comparison<'_> {
    fn of(&self, recorded: &str, issued: &str, depth: usize) -> Option<Difference> {
        if equivalent(recorded.as_bytes(), issued.as_bytes(), self.sets) {
            return None;
        }
        let whole = || Some(Difference::whole(Some(recorded), Some(issued)));
        let Some(depth) = depth.checked_sub(1) else { return whole() };
        if let (Ok(old), Ok(new)) = (serde_json::from_str(recorded), serde_json::from_str(issued)) {
            return self.of_objects(&old, &new, depth);
        }
        let elements = |text| serde_json::from_str::<Vec<&RawValue>>(text).ok();
        let Some((old, new)) = elements(recorded).zip(elements(issued)) else { return whole() };
        let at = |index: usize| {
            let old = old.get(index).map(|value| value.get());
            let new = new.get(index).map(|value| value.get());
            let mut difference = match old.zip(new) {
                Some((old, new)) => self.of(old, new, depth)?,
                None => Difference::whole(old, new),
            };
            difference.path.insert_str(0, &format!("[{index}]"));
            Some(difference)
        };
        let difference = (0..old.len().max(new.len())).find_map(at)?;
        let is_reordered = old.len() == new.len() && self.sets.contains(issued) && self.pair_up(&old, &new, depth);
        (!is_reordered).then_some(difference)
    }

    fn of_objects(&self, old: &Members<'_>, new: &Members<'_>, depth: usize) -> Option<Difference> {
        let common = |(name, value): (&String, &&RawValue)| {
            Some(self.of(old.get(name)?.get(), value.get(), depth)?.in_member(name))
        };
        if let Some(difference) = new.iter().find_map(common) {
            return Some(difference);
        }
        let member = |name: &str| {
            let old = old.get(name).map(|value| value.get());
            let new = new.get(name).map(|value| value.get());
            Difference::whole(old, new).in_member(name)
        };
        let removed: Vec<&String> = old.keys().filter(|name| !new.contains_key(*name)).collect();
        let mut added: Vec<&String> = new.keys().filter(|name| !old.contains_key(*name)).collect();
        let none_skipped = BTreeSet::new();
        let skipped = match self.objects {
            Objects::Exact => None,
            Objects::Known(structs) => structs.skipped.get(&Vec::from_iter(new.keys().cloned())),
            Objects::AllStructs => Some(&none_skipped),
        };
        let Some(skipped) = skipped else { return removed.first().or(added.first()).map(|name| member(name)) };
        let mut unpaired = None;
        for name in removed {
            let value = old[name].get();
            if skipped.contains(name.as_str()) {
                // The struct still has this member, and has left out its value.
                if !is_blank(value) {
                    return Some(member(name));
                }
            } else if let Some(renamed) = added.iter().position(|to| self.of(value, new[*to].get(), depth).is_none()) {
                added.remove(renamed);
            } else {
                unpaired.get_or_insert(value);
            }
        }
        // One value left and another arrived, as if a renamed member had changed.
        let left = unpaired?;
        let arrived = added.into_iter().find(|name| !is_blank(new[*name].get()))?;
        Some(Difference::whole(Some(left), Some(new[arrived].get())).in_member(arrived))
    }

    /// Returns whether each member of one set matches a member of the other. Both have the same size.
    fn pair_up(&self, old: &[&RawValue], new: &[&RawValue], depth: usize) -> bool {
        let mut unpaired: Vec<&str> = old.iter().map(|member| member.get()).collect();
        unpaired.len() <= PAIRED_MEMBERS_MAX
            && new.iter().all(|member| {
                let identical = unpaired.iter().position(|old| *old == member.get());
                let partner =
                    identical.or_else(|| unpaired.iter().position(|old| self.of(old, member.get(), depth).is_none()));
                partner.map(|place| unpaired.swap_remove(place)).is_some()
            })
    }
}

/// Returns whether `json` is the default value of a standard type.
pub(crate) fn is_blank(json: &str) -> bool {
    matches!(json, "null" | "false" | "0" | "0.0" | "\"\"" | "[]" | "{}")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use serde::Deserialize;

    use super::*;
    use crate::json::Scan;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Order {
        #[serde(alias = "qty")]
        quantity: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        coupon: Option<String>,
        prices: BTreeMap<String, u32>,
        parts: HashSet<Part>,
    }

    #[derive(Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(default)]
    struct Part {
        id: u8,
        spare: bool,
    }

    #[test]
    fn changed_types_match_and_changed_values_are_located() {
        let parts = (1..=3).map(|id| Part { id, spare: false }).collect();
        let order = Order { quantity: 2, parts, ..Order::default() };
        let issued = serde_json::to_string(&order).unwrap();
        let cases = [
            ("added members", r#""quantity":2"#, None),
            ("removed member", r#""quantity":2,"note":"x""#, None),
            ("renamed member", r#""qty":2"#, None),
            ("changed member", r#""quantity":3"#, Some(".quantity")),
            ("renamed and changed member", r#""qty":3"#, Some(".quantity")),
            ("skipped member", r#""quantity":2,"coupon":"x""#, Some(".coupon")),
            ("removed key of a map", r#""quantity":2,"prices":{"tea":1}"#, Some(".prices.tea")),
        ];
        for is_decodable in [true, false] {
            let mut types = ValueTypes::default();
            types.sets.extend(Scan::of(&order, true).sets);
            let encode_only = ValueType::EncodeOnly(Scan::structs_of(&order));
            types.insert(&issued, if is_decodable { ValueType::Decodable(recode::<Order>) } else { encode_only });
            let path = |recorded: String| {
                types.difference(recorded.as_bytes(), issued.as_bytes(), &types.sets).map(|found| found.path)
            };
            for (case, members, expected) in cases {
                let found = path(format!(r#"{{{members},"parts":[{{"id":3}},{{"id":1}},{{"id":2}}]}}"#));
                assert_eq!(found.as_deref(), expected, "{case}, decodable: {is_decodable}");
            }
            let other_set = path(r#"{"quantity":2,"parts":[{"id":4},{"id":1},{"id":2}]}"#.to_owned());
            assert!(other_set.unwrap().starts_with(".parts["));
        }
    }
}
