//! Finds the stored members that a type does not write back, and tests whether it reads them.
//!
//! A member that the type ignores belongs to another build. One that it reads is an alias, or has `skip_serializing` or
//! `skip_serializing_if`.

use std::collections::{BTreeMap, BTreeSet};

use super::is_same;
use super::members::{Members, map_parts, member_text, paired_elements, replace_parts};
use crate::panics;

/// Most places of one value that are tested. Each test decodes the value up to twice.
const PLACES_MAX: usize = 256;
/// Values that no type accepts both of, unless it accepts any JSON.
pub(crate) const FOREIGN_VALUES: [&str; 2] = ["true", r#"["?"]"#];

/// Decodes a text in today's type and encodes it again.
pub(crate) type Recoder<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Identifies a member in all elements of a list or map.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberPlace {
    pub(crate) depth: usize,
    pub(crate) name: String,
}

pub(crate) struct DroppedMember<'a> {
    pub(crate) place: MemberPlace,
    value: &'a str,
}

/// Returns the members of `stored` that `loaded` lacks, in their order.
pub(crate) fn dropped_members<'a>(stored: &'a str, loaded: &str) -> Vec<DroppedMember<'a>> {
    let mut found = Vec::new();
    find_dropped(stored, loaded, 0, &mut found);
    found
}

/// Counts the members of `stored` that `loaded` lacks, except for those with the value `null`.
pub(crate) fn count_dropped_values(stored: &str, loaded: &str) -> usize {
    dropped_members(stored, loaded).iter().filter(|member| member.value != "null").count()
}

fn find_dropped<'a>(stored: &'a str, loaded: &str, depth: usize, found: &mut Vec<DroppedMember<'a>>) {
    if is_same(stored, loaded) {
        return;
    }
    if let (Some(stored), Some(loaded)) = (Members::parse(stored), Members::parse(loaded)) {
        for (name, value) in stored.ordered {
            match loaded.get(&name) {
                Some(loaded) => find_dropped(value, loaded, depth + 1, found),
                None => found.push(DroppedMember { place: MemberPlace { depth, name }, value }),
            }
        }
    }
    for (stored, loaded) in paired_elements(stored, loaded).unwrap_or_default() {
        find_dropped(stored, loaded, depth + 1, found);
    }
}

/// A stored value with its encoding by today's type.
#[derive(Clone, Copy)]
pub(crate) struct RecodedValue<'a> {
    pub(crate) stored: &'a str,
    pub(crate) loaded: &'a str,
    pub(crate) recode: Recoder<'a>,
}

/// A stored value in today's form.
pub(crate) struct RenewedValue {
    pub(crate) json: String,
    /// Whether it lacks members that the type has read.
    pub(crate) drops_members: bool,
}

impl RecodedValue<'_> {
    /// Returns whether the type ignores `parts` of the stored text.
    pub(crate) fn ignores(self, parts: &[&str]) -> bool {
        FOREIGN_VALUES.iter().all(|foreign| self.loads_alike(&replace_parts(self.stored, parts, foreign)))
    }

    /// Returns whether the type reads the members `name`, whose values are `parts` of the stored text.
    fn reads(self, name: &str, parts: &[&str]) -> bool {
        if panics::can_be_caught() {
            return !self.ignores(parts);
        }
        // A derived struct refuses a member that it has already read. Other code may not, and its member then stays.
        !self.loads_alike(&map_parts(self.stored, parts, |value| format!("{value},{}", member_text(name, value))))
    }

    fn loads_alike(self, json: &str) -> bool {
        // A random default differs after each load.
        let is_unstable = || (self.recode)(self.stored).is_some_and(|again| !is_same(again, self.loaded));
        (self.recode)(json).is_some_and(|read| is_same(read, self.loaded) || is_unstable())
    }

    /// Adds the defaults of missing members, and removes the members that the type reads but does not write.
    pub(crate) fn renew(self) -> RenewedValue {
        let mut by_place = BTreeMap::<_, Vec<_>>::new();
        for member in dropped_members(self.stored, self.loaded) {
            by_place.entry(member.place).or_default().push(member.value);
        }
        let read = by_place.into_iter().take(PLACES_MAX).filter(|(place, parts)| self.reads(&place.name, parts));
        let read: BTreeSet<_> = read.map(|(place, _)| place).collect();
        let drops_members = !read.is_empty();
        let json = match renew_part(self.stored, self.loaded, 0, &read) {
            json if is_same(&json, self.stored) => self.stored.to_owned(),
            json if self.loads_alike(&json) => json,
            // The elements of a set have another order after a load, so they cannot be paired.
            _ if drops_members => self.loaded.to_owned(),
            _ => self.stored.to_owned(),
        };
        RenewedValue { json, drops_members }
    }
}

/// Returns `merged` without the kept members that stop it from loading as `changed`, such as an alias that only
/// handwritten code reads. Returns `None` if the cause lies elsewhere: a merge can pair the wrong elements of a set.
pub(crate) fn without_conflicts(merged: String, changed: &str, recode: Recoder<'_>) -> Option<String> {
    let is_faithful = |json: &String| recode(json).is_some_and(|read| is_same(read, changed));
    if is_faithful(&merged) {
        return Some(merged);
    }
    let without = |places: &BTreeSet<_>| Some(renew_part(&merged, changed, 0, places)).filter(is_faithful);
    let mut removed: BTreeSet<_> = dropped_members(&merged, changed).into_iter().map(|member| member.place).collect();
    let mut best = without(&removed)?;
    for place in removed.clone().into_iter().take(PLACES_MAX) {
        removed.remove(&place);
        match without(&removed) {
            Some(json) => best = json,
            None => _ = removed.insert(place),
        }
    }
    Some(best)
}

fn renew_part(stored: &str, loaded: &str, depth: usize, read: &BTreeSet<MemberPlace>) -> String {
    if is_same(stored, loaded) {
        return stored.to_owned();
    }
    if let Some(pairs) = paired_elements(stored, loaded) {
        let elements: Vec<_> =
            pairs.iter().map(|(stored, loaded)| renew_part(stored, loaded, depth + 1, read)).collect();
        return format!("[{}]", elements.join(","));
    }
    let (Some(old), Some(new)) = (Members::parse(stored), Members::parse(loaded)) else { return stored.to_owned() };
    let dropped = old.names().filter(|name| new.get(name).is_none());
    let (replaced, unknown): (BTreeSet<_>, BTreeSet<_>) =
        dropped.partition(|name| read.contains(&MemberPlace { depth, name: (*name).to_owned() }));
    let mut members = Vec::new();
    for (name, value) in &new.ordered {
        match old.get(name) {
            Some(stored) => members.push((name.as_str(), renew_part(stored, value, depth + 1, read))),
            // An unknown member may be this one under a new name. A default beside it would be a duplicate.
            None if replaced.is_empty() && !unknown.is_empty() => {}
            None => members.push((name.as_str(), (*value).to_owned())),
        }
    }
    old.rewritten(&members, &unknown)
}
