//! Computes the stored fields after a handler has changed its struct.
//!
//! Builds with different structs share one state during a deploy. Beyond the [`StateUpgrade`], a write therefore
//! changes only the fields that the handler changed.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::computed::{VaryingValue, stored_name};
use super::merge::StoredValue;
use super::observed::observe;
use super::owner::{Owner, TypeFacts};
use super::read_back::is_same_state;
use super::readers::{READERS, ReaderRecord};
use super::upgrade::{LoadedStruct, StateUpgrade, text};
use crate::executable::Executable;
use crate::fields::{Fields, StateLayout};
use crate::json::dropped::{count_dropped_values, dropped_members, without_conflicts};
use crate::json::is_same;
use crate::json::members::replace_parts;
use crate::panics;
use crate::shape::Shape;
use crate::warned::WarnedSubjects;

/// The difference between the stored fields and the encoding of a loaded struct.
#[derive(Clone)]
pub(crate) struct StateWriter {
    layout: StateLayout,
    /// The encoding of the struct after the load or the last write.
    pub(super) seen: Fields,
    /// The upgraded fields, until the first write.
    upgraded: Option<Fields>,
    /// The fields whose values come from `migrate` or an alias, until a handler changes them.
    converted: Vec<String>,
    /// See [`super::layout::StateView::redirects`].
    redirects: BTreeMap<String, String>,
    /// The stored fields that the struct neither reads nor writes.
    unknown: Vec<String>,
    /// The fields in which a write has found unknown members, with their shapes once those are traced.
    shapes: BTreeMap<String, Option<Shape>>,
}

impl StateWriter {
    pub(crate) fn new(layout: StateLayout, seen: Fields, upgrade: StateUpgrade) -> Self {
        let StateUpgrade { fields, converted, redirects, unknown, .. } = upgrade;
        Self { layout, seen, upgraded: Some(fields), converted, redirects, unknown, shapes: BTreeMap::new() }
    }

    /// Returns the fields to store in place of `stored`, now that the struct encodes as `after`.
    pub(crate) fn write(&mut self, service: &dyn Executable, stored: &Fields, after: Fields) -> Fields {
        // A separate field keeps its form until it changes, and the merge then checks it.
        let may_have_stale_forms = self.upgraded.is_some() || !self.layout.has_separate_fields;
        let mut next = self.upgraded.take().unwrap_or_else(|| stored.clone());
        for name in self.seen.keys().filter(|name| !after.contains_key(*name)) {
            next.remove(self.stored_name(name));
        }
        for (name, value) in &after {
            if self.seen.get(name) != Some(value) {
                let before = next.get(self.stored_name(name)).zip(self.seen.get(name).cloned());
                let merged = before.and_then(|(old, loaded)| self.merged(service, name, old, &loaded, &after));
                next.insert(self.stored_name(name).to_owned(), merged.unwrap_or_else(|| value.clone()));
            }
        }
        self.converted.retain(|name| self.seen.get(name) == after.get(name));
        self.unknown.retain(|name| !after.contains_key(name));
        let object = LoadedStruct { service, layout: self.layout, stored, seen: &after };
        if !self.unknown.is_empty() && self.layout.may_read_others() {
            self.drop_superseded(object, &mut next);
        }
        if may_have_stale_forms {
            self.replace_stale(service, &mut next, &after);
        }
        object.store_computed(&mut next, &self.redirects, VaryingValue::Skip);
        if next.len() == 1 {
            // A struct that omits everything has no state to protect.
            next.remove(READERS);
        }
        self.seen = after;
        next
    }

    /// Returns whether the value of a field comes from the upgrade, and not from a handler.
    pub(crate) fn is_converted(&self, field: &str) -> bool {
        self.converted.iter().any(|name| name == field)
    }

    /// Returns whether later writes can store the struct's encoding as it is.
    pub(super) fn is_spent(&self, stored: &Fields) -> bool {
        self.redirects.is_empty() && self.converted.is_empty() && *stored == self.seen
    }

    pub(crate) fn stored_name<'a>(&'a self, name: &'a str) -> &'a str {
        stored_name(name, &self.redirects)
    }

    /// Returns the new value of a field with the members of `stored` that the struct does not know, if there are any.
    fn merged(
        &mut self,
        service: &dyn Executable,
        name: &str,
        stored: &Bytes,
        loaded: &Bytes,
        after: &Fields,
    ) -> Option<Bytes> {
        let loaded = text(Some(loaded).filter(|loaded| *loaded != stored)?)?;
        let stored = text(stored)?;
        if !self.shapes.contains_key(name) && dropped_members(stored, loaded).is_empty() {
            return None;
        }
        let changed = text(after.get(name)?)?;
        let layout = self.layout;
        let is_free_text = &|part: &str| {
            let probe = replace_parts(loaded, &[part], r#""?""#);
            layout.recode_field(service, after, name, &probe).is_some_and(|read| is_same(read, &probe))
        };
        let traced = self.shapes.entry(name.to_owned()).or_default();
        let shape = || {
            if panics::can_be_caught() {
                traced.get_or_insert_with(|| layout.shape_of_field(service, name)).clone()
            } else {
                observe(|| _ = layout.recode_field(service, after, name, loaded)).shape_of_field(name)
            }
        };
        let default = || text(layout.load_and_save(service, &Fields::new()).ok()?.get(name)?).map(str::to_owned);
        let facts = TypeFacts {
            shape: &LazyCell::new(shape),
            loaded: &LazyCell::new(|| layout.structure_of_field(service, after, name, loaded)),
            changed: &LazyCell::new(|| layout.structure_of_field(service, after, name, changed)),
            default: &LazyCell::new(default),
            is_free_text,
        };
        let merged = StoredValue { stored, loaded }.merge(changed, Owner { facts, path: &[], is_fixed: true });
        let merged = without_conflicts(merged, changed, &|json| layout.recode_field(service, after, name, json));
        let kept = StoredValue { stored: merged.as_deref().unwrap_or(changed), loaded: changed };
        warn_of_dropped_members(&service.descriptor().name, name, StoredValue { stored, loaded }, kept);
        merged.map(Bytes::from)
    }

    /// Replaces the old forms of fields if `next` would load differently from `after`. A conversion may have moved a value
    /// into a field that the handler then changed, and would move it again.
    fn replace_stale(&mut self, service: &dyn Executable, next: &mut Fields, after: &Fields) {
        let old_form = |(name, value): (&String, &Bytes)| {
            let stored = next.get(self.stored_name(name)).filter(|stored| !is_same(stored, value))?;
            Some((name.clone(), stored.clone()))
        };
        let old_forms: Fields = after.iter().filter_map(old_form).collect();
        if old_forms.is_empty() || !self.loads_differently(service, next, after) {
            return;
        }
        next.extend(old_forms.keys().map(|name| (self.stored_name(name).to_owned(), after[name].clone())));
        // An old form may have members of another build, so each field keeps as much of it as does no harm.
        for (name, stored) in old_forms {
            let loaded = text(&stored).and_then(|json| self.layout.recode_field(service, after, &name, json));
            let merged = loaded.and_then(|loaded| self.merged(service, &name, &stored, &loaded.into(), after));
            for form in [Some(stored), merged, after.get(&name).cloned()].into_iter().flatten() {
                next.insert(self.stored_name(&name).to_owned(), form);
                if !self.loads_differently(service, next, after) {
                    break;
                }
            }
        }
    }

    /// Ignores missing fields, and those that no stored form would restore, such as an encoding with a random part.
    fn loads_differently(&self, service: &dyn Executable, next: &Fields, after: &Fields) -> bool {
        let read = self.layout.load_and_save(service, next).unwrap_or_default();
        let is_restored = |read: &Fields, name: &String| read.get(name).is_some_and(|read| is_same(read, &after[name]));
        let stored = after.keys().filter(|name| next.contains_key(self.stored_name(name)));
        let wrong: Vec<_> = stored.filter(|name| !is_restored(&read, name)).collect();
        let is_better = |own: Fields| wrong.iter().any(|name| is_restored(&own, name));
        !wrong.is_empty() && self.layout.load_and_save(service, after).is_ok_and(is_better)
    }

    /// Removes the unknown fields that would override `after` at the next load, such as the inputs that a migration
    /// reads without removing them.
    fn drop_superseded(&mut self, object: LoadedStruct<'_>, next: &mut Fields) {
        let LoadedStruct { service, layout, seen: after, .. } = object;
        let Ok(expected) = layout.load_and_save(service, after) else { return };
        let is_ignored = |names: &[String]| {
            let mut fields = after.clone();
            fields.extend(names.iter().filter_map(|name| Some((name.clone(), next.get(name)?.clone()))));
            layout.load_and_save(service, &fields).is_ok_and(|read| is_same_state(&read, &expected))
        };
        // An encoding with a random part differs without any unknown field.
        if is_ignored(&self.unknown) || !is_ignored(&[]) {
            return;
        }
        // A conversion may need several fields, none of which has an effect alone.
        let mut superseded = Vec::new();
        for name in std::mem::take(&mut self.unknown) {
            self.unknown.push(name);
            if !is_ignored(&self.unknown) {
                superseded.extend(self.unknown.pop());
            }
        }
        next.retain(|name, _| !superseded.contains(name));
        ReaderRecord::retire(next, superseded);
        // The fields that were read from them may not be stored yet, and may depend on the time of that load.
        object.store_computed(next, &self.redirects, VaryingValue::Store);
    }
}

fn warn_of_dropped_members(service: &str, field: &str, before: StoredValue<'_>, after: StoredValue<'_>) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();
    // Counting costs many times the turn, so the lengths decide first.
    let has_same_surplus = before.stored.len() + after.loaded.len() == after.stored.len() + before.loaded.len();
    let count = |value: StoredValue<'_>| count_dropped_values(value.stored, value.loaded);
    let subject = [service, field];
    if !has_same_surplus && !WARNED.contains(subject) && count(after) < count(before) && WARNED.insert(subject) {
        tracing::warn!(
            service,
            field,
            "a write drops nested members that this build does not know, because their value was changed or removed"
        );
    }
}
