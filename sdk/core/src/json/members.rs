//! Takes JSON apart without decoding its values, so that numbers keep all their digits.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::marks::with_mark;

pub(crate) fn member_text(name: &str, value: &str) -> String {
    format!("{}:{value}", serde_json::Value::from(name))
}

pub(crate) fn object_text(members: &[String]) -> String {
    format!("{{{}}}", members.join(","))
}

/// Replaces `parts`, which must be separate slices of `whole` in their order.
pub(crate) fn replace_parts(whole: &str, parts: &[&str], replacement: &str) -> String {
    map_parts(whole, parts, |_| replacement.to_owned())
}

/// Like [`replace_parts`], with a replacement for each part.
pub(crate) fn map_parts(whole: &str, parts: &[&str], replace: impl Fn(&str) -> String) -> String {
    let mut replaced = String::new();
    let mut copied = 0;
    for part in parts {
        let start = part.as_ptr().addr() - whole.as_ptr().addr();
        replaced.extend([&whole[copied..start], &replace(part)]);
        copied = start + part.len();
    }
    replaced + &whole[copied..]
}

/// Returns the elements of two arrays of one length, in pairs.
pub(crate) fn paired_elements<'a, 'b>(one: &'a str, other: &'b str) -> Option<Vec<(&'a str, &'b str)>> {
    let one = parse_elements(one)?;
    let other = parse_elements(other).filter(|other| other.len() == one.len())?;
    Some(one.into_iter().zip(other).collect())
}

pub(crate) fn parse_elements(json: &str) -> Option<Vec<&str>> {
    let elements: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(elements.into_iter().map(RawValue::get).collect())
}

/// Like [`parse_elements`], but each element keeps its mark.
pub(crate) fn marked_elements(json: &str) -> Option<Vec<&str>> {
    Some(parse_elements(json)?.into_iter().map(|element| with_mark(json, element)).collect())
}

/// The members of a JSON object as raw texts. Their order matters to types such as `IndexMap`.
#[derive(Default)]
pub(crate) struct Members<'a> {
    pub(crate) ordered: Vec<(String, &'a str)>,
    by_name: BTreeMap<String, &'a str>,
}

impl<'a> Members<'a> {
    pub(crate) fn parse(json: &'a str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }

    /// Like [`Members::parse`], but each value keeps its mark.
    pub(crate) fn parse_marked(json: &'a str) -> Option<Self> {
        let mut members = Self::parse(json)?;
        for value in members.ordered.iter_mut().map(|(_, value)| value).chain(members.by_name.values_mut()) {
            *value = with_mark(json, value);
        }
        Some(members)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.ordered.iter().map(|(name, _)| name.as_str())
    }

    /// Returns an object with the names and values of `members`, and with the `kept` members of this one. Each of those
    /// stays behind its predecessor, because its place shows whether it belongs to a flattened enum.
    pub(crate) fn rewritten(&self, members: &[(&str, String)], kept: &BTreeSet<&str>) -> String {
        let mut followers: BTreeMap<_, _> = members.iter().map(|(name, _)| (Some(*name), Vec::new())).collect();
        let shared = members.iter().map(|(name, _)| *name).filter(|name| self.get(name).is_some());
        // A place means nothing once an editor has sorted the members, so the kept ones then go to the end.
        let is_in_order = self.names().filter(|name| followers.contains_key(&Some(*name))).eq(shared);
        let has_same_start = is_in_order && members.first().is_some_and(|(name, _)| self.get(name).is_some());
        let mut predecessor = members.last().map(|(name, _)| *name).filter(|_| !has_same_start);
        for (name, value) in &self.ordered {
            if kept.contains(name.as_str()) {
                followers.entry(predecessor).or_default().push(member_text(name, value));
            } else if is_in_order && followers.contains_key(&Some(name.as_str())) {
                predecessor = Some(name.as_str());
            }
        }
        let mut texts = followers.remove(&None).unwrap_or_default();
        for (name, value) in members {
            texts.push(member_text(name, value));
            texts.extend(followers.remove(&Some(*name)).unwrap_or_default());
        }
        object_text(&texts)
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            self.by_name.insert(name.clone(), value.get());
            self.ordered.push((name, value.get()));
        }
        Ok(self)
    }
}
