//! Finds the changes between two schemas that break programs written for the older one.

use std::collections::BTreeSet;

use serde_json::Value;

use super::schema::Schema;

/// The side that reads a body.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// The new node reads the request of an old client.
    Node,
    /// An old client reads the response of the new node.
    Client,
}

#[derive(Default)]
pub(super) struct Comparison {
    pub(super) faults: Vec<String>,
    /// The pairs of schemas that were compared, by address. Schemas can be recursive, and many routes share them.
    visited: BTreeSet<(*const Value, *const Value, Reader)>,
}

impl Comparison {
    pub(super) fn compare(&mut self, old: Schema<'_>, new: Schema<'_>, reader: Reader, place: &str) {
        let (written, read) = if reader == Reader::Client { (new, old) } else { (old, new) };
        if !read.types().is_empty() && !written.types().is_subset(&read.types()) {
            self.faults.push(format!("{place} changed from {:?} to {:?}", old.types(), new.types()));
        }
        self.compare_parts(old, new, reader, place);
    }

    fn compare_parts(&mut self, old: Schema<'_>, new: Schema<'_>, reader: Reader, place: &str) {
        if !old.node.is_object() || !self.visited.insert((old.node, new.node, reader)) {
            return;
        }
        let (written, read) = if reader == Reader::Client { (new, old) } else { (old, new) };
        for name in read.required().difference(&written.required()) {
            self.faults.push(format!("{place}.{name} is required by its reader, but optional for its writer"));
        }
        let properties = new.properties();
        for (name, before) in old.properties() {
            match properties.get(name) {
                Some(after) => self.compare(before, *after, reader, &format!("{place}.{name}")),
                None => self.faults.push(format!("{place}.{name} is gone")),
            }
        }
        for keyword in ["items", "additionalProperties"] {
            self.compare(old.part(keyword), new.part(keyword), reader, &format!("{place}[]"));
        }
        for value in old.node["enum"].as_array().into_iter().flatten().filter(|it| !new.constants().contains(it)) {
            self.faults.push(format!("{place}: the value {value} is gone"));
        }
        // An option may have become its plain type.
        let candidates = [new.variants(), vec![new]].concat();
        for before in old.variants().into_iter().filter(|variant| variant.types() != ["null"].into()) {
            if before.node.get("const").is_some_and(|constant| new.constants().contains(&constant)) {
                continue;
            }
            let is_same =
                |after: &&Schema<'_>| after.tags() == before.tags() && !after.types().is_disjoint(&before.types());
            // Untagged variants differ only in their fields.
            let missing = |after: &&Schema<'_>| {
                before.properties().keys().filter(|name| !after.properties().contains_key(*name)).count()
            };
            match candidates.iter().filter(is_same).min_by_key(missing) {
                Some(after) => self.compare_parts(before, *after, reader, place),
                None => self.faults.push(format!("{place}: the variant {:?} is gone", before.tags())),
            }
        }
    }
}
