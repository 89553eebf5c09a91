//! Finds the stored members that a type does not write back, and tests whether it reads them.
//!
//! A member that the type ignores belongs to another build. One that it reads is an alias, or has `skip_serializing` or
//! `skip_serializing_if`.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::compare::hash;
use super::is_same;
use super::members::{Members, map_parts, member_text, paired_elements, replace_parts};
use crate::panics;

/// Most places of one value that are tested. Each test decodes the value up to twice.
const PLACES_MAX: usize = 256;
/// Most members of one place that are tested one by one.
const SINGLE_TESTS_MAX: usize = 16;
/// Values that no type accepts both of, unless it accepts any JSON.
pub(crate) const FOREIGN_VALUES: [&str; 2] = ["true", r#"["?"]"#];

/// Decodes a text in today's type and encodes it again.
pub(crate) type Recoder<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Identifies a member in all elements of a list or map. Members of different structs can share a place.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MemberPlace {
    depth: usize,
    name: String,
}

pub(crate) struct DroppedMember<'a> {
    place: MemberPlace,
    /// The hash of the names that its struct has stored and writes.
    neighbours: u64,
    value: &'a str,
}

/// Members of one name that are tested together.
struct MemberGroup<'a>(Vec<DroppedMember<'a>>);

impl<'a> MemberGroup<'a> {
    fn by<K: Ord>(members: Vec<DroppedMember<'a>>, key: impl Fn(&DroppedMember<'a>) -> K) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for member in members {
            groups.entry(key(&member)).or_default().push(member);
        }
        groups.into_values().map(Self).collect()
    }

    fn by_place(stored: &'a str, loaded: &str) -> Vec<Self> {
        Self::by(dropped_members(stored, loaded), |member| member.place.clone())
    }

    /// Separates the members of different structs.
    fn split(self) -> Vec<Self> {
        if self.0.len() <= SINGLE_TESTS_MAX {
            Self::by(self.0, |member| address(member.value))
        } else {
            Self::by(self.0, |member| member.neighbours)
        }
    }

    fn addresses(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|member| address(member.value))
    }
}

/// Identifies a value within the text of which it is a slice.
fn address(value: &str) -> usize {
    value.as_ptr().addr()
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
        let neighbours = hash(&loaded.names().chain(stored.names()).collect::<Vec<_>>().join(","));
        for (name, value) in stored.ordered {
            match loaded.get(&name) {
                Some(loaded) => find_dropped(value, loaded, depth + 1, found),
                None => found.push(DroppedMember { place: MemberPlace { depth, name }, neighbours, value }),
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

    /// Returns whether the type reads any member of `group`.
    fn reads(self, group: &MemberGroup<'_>) -> bool {
        let parts: &Vec<_> = &group.0.iter().map(|member| member.value).collect();
        if panics::can_be_caught() {
            return !self.ignores(parts);
        }
        let name = &group.0[0].place.name;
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
        let places = MemberGroup::by_place(self.stored, self.loaded).into_iter().take(PLACES_MAX);
        let mut read = BTreeSet::new();
        let mut tests = 0..PLACES_MAX;
        for groups in places.filter(|place| self.reads(place)).map(MemberGroup::split) {
            let mut may_test = || groups.len() <= SINGLE_TESTS_MAX || tests.next().is_some();
            let is_read = |group: &&MemberGroup<'_>| groups.len() == 1 || !may_test() || self.reads(group);
            read.extend(groups.iter().filter(is_read).flat_map(MemberGroup::addresses));
        }
        let drops_members = !read.is_empty();
        let json = match renew_part(self.stored, self.loaded, &read) {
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
    let copy = LazyCell::new(|| recode(changed).unwrap_or_default());
    let is_faithful = |json: &String| recode(json).is_some_and(|read| is_same(&read, changed) || is_same(read, &*copy));
    if is_faithful(&merged) {
        return Some(merged);
    }
    let without = |removed: &BTreeSet<_>| Some(renew_part(&merged, changed, removed)).filter(is_faithful);
    let mut places = MemberGroup::by_place(&merged, changed);
    let mut removed: BTreeSet<_> = places.iter().flat_map(MemberGroup::addresses).collect();
    let mut best = without(&removed)?;
    let mut restore = |group: &MemberGroup<'_>| {
        let others = &removed - &group.addresses().collect();
        let Some(json) = without(&others) else { return false };
        best = json;
        removed = others;
        true
    };
    places.truncate(PLACES_MAX);
    places.retain(|place| !restore(place));
    for group in places.into_iter().flat_map(MemberGroup::split).take(PLACES_MAX) {
        restore(&group);
    }
    Some(best)
}

/// `read` holds the addresses of the values whose members are removed.
fn renew_part(stored: &str, loaded: &str, read: &BTreeSet<usize>) -> String {
    if is_same(stored, loaded) {
        return stored.to_owned();
    }
    if let Some(pairs) = paired_elements(stored, loaded) {
        let elements: Vec<_> = pairs.iter().map(|(stored, loaded)| renew_part(stored, loaded, read)).collect();
        return format!("[{}]", elements.join(","));
    }
    let (Some(old), Some(new)) = (Members::parse(stored), Members::parse(loaded)) else { return stored.to_owned() };
    let dropped = old.names().filter(|name| new.get(name).is_none());
    let (replaced, unknown): (BTreeSet<_>, BTreeSet<_>) =
        dropped.partition(|name| old.get(name).is_some_and(|value| read.contains(&address(value))));
    let mut members = Vec::new();
    for (name, value) in &new.ordered {
        match old.get(name) {
            Some(stored) => members.push((name.as_str(), renew_part(stored, value, read))),
            // An unknown member may be this one under a new name. A default beside it would be a duplicate.
            None if replaced.is_empty() && !unknown.is_empty() => {}
            None => members.push((name.as_str(), (*value).to_owned())),
        }
    }
    old.rewritten(&members, &unknown)
}
