//! Keeps the nested members that a build does not know when it changes a field.
//!
//! JSON does not show whether a handler changed a struct or replaced it with another one. An unknown member is
//! therefore kept only where it cannot end up in the wrong value: in parts that the handler left unchanged, and in
//! structs that every object has at that path. A changed element of a list, a map or an `Option` loses its unknown
//! members.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use serde::de::DeserializeOwned;

use super::nan::NullAsNan;
use super::observed::observe;
use super::owner::{Owner, TypeFacts};
use crate::json::Structure;
use crate::json::dropped::RecodedValue;
use crate::json::members::{Members, marked_elements};
use crate::shape::{Shape, shape_of};
use crate::{panics, polling};

/// One value in its stored form, and as the struct encodes it.
#[derive(Clone, Copy)]
pub(super) struct StoredValue<'a> {
    pub(super) stored: &'a str,
    /// The encoding of `stored` after the struct has read it.
    pub(super) loaded: &'a str,
}

pub(crate) fn entry_shape<V: DeserializeOwned>(json: &str) -> Shape {
    let decode = || _ = V::deserialize(NullAsNan(&mut serde_json::Deserializer::from_slice(json.as_bytes())));
    polling::outside(|| if panics::can_be_caught() { shape_of::<V>() } else { observe(decode).shape(json) })
}

/// Returns the `changed` value of a map's entry with the unknown members of its unchanged parts.
pub(crate) fn merge_entry(
    old: RecodedValue<'_>,
    changed: &str,
    shape: fn(&str) -> Shape,
    structure: fn(&str) -> Structure,
) -> String {
    let facts = TypeFacts {
        shape: &LazyCell::new(|| shape(old.loaded)),
        loaded: &LazyCell::new(|| structure(old.stored)),
        changed: &LazyCell::new(|| structure(changed)),
        default: &&None,
        is_free_text: &|_| false,
    };
    StoredValue { stored: &old.renew().json, loaded: old.loaded }
        .merge(changed, Owner { facts, path: &[], is_fixed: false })
}

impl StoredValue<'_> {
    /// Returns `changed` with the unknown members of `stored`.
    pub(super) fn merge(self, changed: &str, owner: Owner<'_>) -> String {
        if changed == self.loaded {
            return self.stored.to_owned();
        }
        let merge_parts = || self.merge_object(changed, owner).or_else(|| self.merge_list(changed));
        (self.stored != self.loaded).then(merge_parts).flatten().unwrap_or_else(|| changed.to_owned())
    }

    fn merge_list(self, changed: &str) -> Option<String> {
        let stored = marked_elements(self.stored)?;
        let loaded = marked_elements(self.loaded).filter(|loaded| loaded.len() == stored.len())?;
        let elements: Vec<_> = stored.into_iter().zip(loaded).map(|(stored, loaded)| Self { stored, loaded }).collect();
        Some(merge_elements(&elements, marked_elements(changed)?))
    }

    fn merge_object(self, changed: &str, owner: Owner<'_>) -> Option<String> {
        let stored = Members::parse_marked(self.stored)?;
        let loaded = Members::parse_marked(self.loaded)?;
        let changed = Members::parse_marked(changed)?;
        if owner.may_be_replaced(&loaded, &changed) {
            return None;
        }
        let keeps_unknown = owner.keeps_unknown_members(&loaded, &changed);
        let lasting = if keeps_unknown { stored.ordered.len() } else { owner.members_before_variant(&stored, &loaded) };
        let is_unknown = |name: &&str| loaded.get(name).is_none() && changed.get(name).is_none();
        let unknown: BTreeSet<_> = stored.names().take(lasting).filter(is_unknown).collect();
        let mut members = Vec::new();
        for (name, value) in &changed.ordered {
            match (stored.get(name), loaded.get(name)) {
                (Some(stored), Some(loaded)) => {
                    let path = &[owner.path, &[name.as_str()]].concat();
                    let needs_merge = stored != loaded && *value != loaded && value.starts_with('{');
                    let is_fixed = needs_merge
                        && (keeps_unknown || owner.outlasts_variants())
                        && owner.has_fixed_member(path, loaded);
                    let merged = Self { stored, loaded }.merge(value, Owner { facts: owner.facts, path, is_fixed });
                    members.push((name.as_str(), merged));
                }
                // An unknown member may be this one under a new name. A default beside it would be a duplicate.
                (None, default) if !unknown.is_empty() && default == Some(value) => {}
                _ => members.push((name.as_str(), (*value).to_owned())),
            }
        }
        Some(stored.rewritten(&members, &unknown))
    }
}

/// Keeps the stored form of the unchanged elements whose place is certain.
fn merge_elements<'a>(elements: &[StoredValue<'a>], mut changed: Vec<&'a str>) -> String {
    let is_same = |(element, changed): &(&StoredValue<'_>, &&str)| element.loaded == **changed;
    if elements.len() == changed.len() {
        for (element, changed) in elements.iter().zip(&mut changed).filter(|(old, new)| old.loaded == **new) {
            *changed = element.stored;
        }
        return format!("[{}]", changed.join(","));
    }
    let shorter = elements.len().min(changed.len());
    let mut prefix = elements.iter().zip(&changed).take_while(is_same).count();
    let mut suffix = elements.iter().rev().zip(changed.iter().rev()).take_while(is_same).count();
    let overlap = (prefix + suffix).saturating_sub(shorter);
    suffix -= overlap;
    // After a removal among equal elements, any of them may be the one that is gone.
    if changed.len() < elements.len() {
        prefix -= overlap;
    }
    for (element, changed) in elements.iter().zip(&mut changed).take(prefix) {
        *changed = element.stored;
    }
    for (element, changed) in elements.iter().rev().zip(changed.iter_mut().rev()).take(suffix) {
        *changed = element.stored;
    }
    format!("[{}]", changed.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_unknown_members_only_where_their_owner_is_certain() {
        // The case, then its shape and the stored, loaded, changed and merged values. The struct does not know `u`.
        let cases = [
            "a fixed struct changes | struct | {a:1,u:7} | {a:1} | {a:2} | {a:2,u:7}",
            "an optional struct changes | other | {a:1,u:7} | {a:1} | {a:2} | {a:2}",
            "a member is skipped | struct | {a:1,b:2,u:7} | {a:1,b:2} | {a:1} | {a:1,u:7}",
            "a default is not added | struct | {a:1,u:7} | {a:1,b:0} | {a:2,b:0} | {a:2,u:7}",
            "the variant changes | opaque | {a:'y',b:1,u:7} | {a:'y',b:1} | {a:'x'} | {a:'x'}",
            "only the tag changes | opaque | {a:'y',b:{u:7}} | {a:'y',b:{}} | {a:'x',b:{}} | {a:'x',b:{}}",
            "the variant stays | opaque | {a:'y',b:1,u:7} | {a:'y',b:1} | {a:'y',b:2} | {a:'y',b:2,u:7}",
            "a map keeps its order | other | {b:{a:1,u:7}} | {b:{a:1}} | {b:{a:1},a:{a:2}} | {b:{a:1,u:7},a:{a:2}}",
            "a push | other | [{a:1,u:7}] | [{a:1}] | [{a:1},{a:1}] | [{a:1,u:7},{a:1}]",
            "a removal | other | [{a:1,u:7},{a:2,u:8}] | [{a:1},{a:2}] | [{a:2}] | [{a:2,u:8}]",
            "a removal among equals | other | [{a:1,u:7},{a:1,u:8}] | [{a:1},{a:1}] | [{a:1}] | [{a:1}]",
            "all elements change | other | [{a:1,u:7},{a:2,u:8}] | [{a:1},{a:2}] | [{a:2},{a:3}] | [{a:2},{a:3}]",
            "one element changes | other | [{a:1,u:7},{a:2,u:8}] | [{a:1},{a:2}] | [{a:1},{a:3}] | [{a:1,u:7},{a:3}]",
        ];
        for case in cases {
            let json = case.replace('\'', "\"").replace("a:", "\"a\":").replace("b:", "\"b\":").replace("u:", "\"u\":");
            let [_, shape, stored, loaded, changed, merged] = json.split(" | ").collect::<Vec<_>>()[..] else {
                panic!("{case}")
            };
            let shape = &match shape {
                "struct" => Shape::Struct { members: Vec::new(), is_strict: false },
                "opaque" => Shape::Opaque,
                _ => Shape::Option(Box::new(Shape::Opaque)),
            };
            let hidden = &&Structure::default();
            let facts =
                TypeFacts { shape: &shape, loaded: hidden, changed: hidden, default: &&None, is_free_text: &|_| false };
            let owner = Owner { facts, path: &[], is_fixed: true };
            assert_eq!(StoredValue { stored, loaded }.merge(changed, owner), merged, "{case}");
        }
    }
}
