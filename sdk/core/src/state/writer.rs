//! Computes the stored fields after a handler has changed its struct.
//!
//! Builds with different structs share one state during a deploy. A write therefore changes only the fields that the
//! handler changed, and the fields that the struct renames, migrates or removes explicitly.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::StateError;
use super::capture::{StateReport, capture};
use super::layout::{MOVES, StateLayout};
use super::merge::StoredValue;
use crate::json::{Sets, equivalent};
use crate::observer::{self, DeployRule};
use crate::service::{Executable, Fields, Instance};

/// Most unknown members of one field that are tested one by one. Each test decodes the state.
const MEMBER_TESTS_MAX: usize = 32;

/// The rules for stored fields that all nodes of the cluster follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateRules {
    /// The rules of an attempt that no node has configured. A rename or migration replaces the whole state, as programs
    /// that call `Attempt::start` expect.
    #[default]
    Standalone,
    /// Some nodes may not know the record of renames, so none is created.
    BeforeLevel13,
    /// Renames are recorded.
    Level13,
}

/// The form of the handler that writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriterForm {
    /// A turn also stores the defaults of missing fields.
    Turn,
    /// A flow stores defaults only with a migration, to keep its journal short.
    Flow,
}

/// The difference between the stored fields and the encoding of a loaded struct.
pub(crate) struct StateWriter {
    layout: StateLayout,
    /// The encoding of the struct after the load or the last write.
    seen: Fields,
    /// The stored fields after renames, migration and removals, until the first write.
    upgraded: Option<Fields>,
    /// See [`super::layout::StateView::redirects`].
    redirects: BTreeMap<String, String>,
    /// The stored fields that the struct neither names nor writes.
    unknown: Vec<String>,
}

impl StateWriter {
    /// Creates the writer of a struct that was loaded from `stored` and encodes as `seen`.
    pub(crate) fn new(
        service: &dyn Executable,
        layout: StateLayout,
        stored: &Fields,
        seen: Fields,
        form: WriterForm,
        rules: StateRules,
    ) -> Result<Self, StateError> {
        let view = layout.view(stored, &|| layout.load_and_save(service, &Fields::new()))?;
        let is_unknown = |name: &&String| !seen.contains_key(*name) && layout.field(name).is_none();
        let mut unknown: Vec<_> = view.fields.keys().filter(is_unknown).cloned().collect();
        let moves =
            layout.moves_after_write(&view).filter(|_| rules == StateRules::Level13 || stored.contains_key(MOVES));
        let is_migrated = !view.migrated.is_empty() || view.removed.iter().any(|it| !layout.removed.contains(&&**it));
        let is_outdated = is_migrated || !view.renamed.is_empty();
        let mut upgraded = view.fields;
        if is_outdated && rules == StateRules::Standalone {
            for name in unknown.drain(..) {
                upgraded.remove(&name);
            }
        }
        let stores_defaults = form == WriterForm::Turn || is_outdated;
        if stores_defaults && seen.keys().any(|name| !upgraded.contains_key(name)) {
            // An unknown field may be a later form of a missing one. The later build would take a stored default for
            // old data and migrate it again. A random default must be stored anyway, or it would change with every
            // load.
            let again = if unknown.is_empty() { Fields::new() } else { layout.load_and_save(service, stored)? };
            for (name, default) in seen.iter().filter(|(name, default)| again.get(*name) != Some(default)) {
                upgraded.entry(name.clone()).or_insert_with(|| default.clone());
            }
        }
        for (name, stored_name) in &view.redirects {
            if let Some(value) = upgraded.remove(name) {
                upgraded.insert(stored_name.clone(), value);
            }
        }
        upgraded.extend(moves.map(|moves| (MOVES.to_owned(), moves.into())));
        Ok(Self { layout, seen, upgraded: Some(upgraded), redirects: view.redirects, unknown })
    }

    /// Returns the fields to store in place of `stored`, now that the struct encodes as `after`.
    pub(crate) fn write(&mut self, service: &dyn Executable, stored: &Fields, after: Fields) -> Fields {
        let mut next = self.upgraded.take().unwrap_or_else(|| stored.clone());
        for name in self.seen.keys().filter(|name| !after.contains_key(*name)) {
            next.remove(self.stored_name(name));
        }
        for (name, value) in after.iter().filter(|(name, value)| self.seen.get(*name) != Some(value)) {
            let merged = self.merged(service, name, next.get(self.stored_name(name)), &after);
            next.insert(self.stored_name(name).to_owned(), merged.unwrap_or_else(|| value.clone()));
        }
        self.unknown.retain(|name| !after.contains_key(name));
        if !self.unknown.is_empty() && self.layout.may_read_others() {
            self.drop_superseded(service, &mut next, &after);
        }
        self.seen = after;
        next
    }

    fn stored_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.redirects.get(name).map_or(name, String::as_str)
    }

    /// Returns the new value of a field with the members of `stored` that the struct does not know, if there are any.
    fn merged(&self, service: &dyn Executable, name: &str, stored: Option<&Bytes>, after: &Fields) -> Option<Bytes> {
        let layout = self.layout;
        let mut value = StoredValue { stored: text(stored)?, loaded: text(self.seen.get(name))?, default: None };
        if value.dropped_members(1).is_empty() {
            return None;
        }
        let defaults = layout.load_and_save(service, &Fields::new()).ok()?;
        value.default = text(defaults.get(name));
        let changed = text(after.get(name))?;
        let expected = layout.load_and_save(service, after).ok()?.remove(name)?;
        // A member that seems unknown may be an alias, and the elements of a set have another order after a load.
        let is_faithful = |merged: &Bytes| {
            let mut fields = after.clone();
            fields.insert(name.to_owned(), merged.clone());
            let read = layout.load_and_save(service, &fields).ok().and_then(|mut read| read.remove(name));
            read.is_some_and(|read| equivalent(&read, &expected, &Sets::ALL))
        };
        let mut count = 0;
        let whole = Bytes::from(value.merge(changed, &mut || {
            count += 1;
            true
        }));
        if is_faithful(&whole) {
            return Some(whole);
        }
        let merge_with = |kept: &[usize]| {
            let mut numbers = 0..;
            Bytes::from(value.merge(changed, &mut || numbers.next().is_some_and(|number| kept.contains(&number))))
        };
        let harmless = (0..count.min(MEMBER_TESTS_MAX)).filter(|number| is_faithful(&merge_with(&[*number])));
        Some(merge_with(&harmless.collect::<Vec<_>>())).filter(is_faithful)
    }

    /// Removes the unknown fields that would override `after` at the next load: aliases in flattened structs, and the
    /// inputs that a migration reads without removing them.
    fn drop_superseded(&mut self, service: &dyn Executable, next: &mut Fields, after: &Fields) {
        let layout = self.layout;
        let Ok(expected) = layout.load_and_save(service, after) else { return };
        let is_ignored = |names: &[String]| {
            let mut fields = after.clone();
            fields.extend(names.iter().filter_map(|name| Some((name.clone(), next.get(name)?.clone()))));
            layout.load_and_save(service, &fields).is_ok_and(|read| is_same_state(&read, &expected))
        };
        if is_ignored(&self.unknown) {
            return;
        }
        let superseded: Vec<_> = self.unknown.extract_if(.., |name| !is_ignored(std::slice::from_ref(name))).collect();
        for name in &superseded {
            next.remove(name);
        }
        // The fields that were read from them may not be stored yet.
        let read = layout.load_and_save(service, next).unwrap_or_default();
        for (name, value) in after {
            if !read.get(name).is_some_and(|read| equivalent(read, value, &Sets::ALL)) {
                next.insert(self.stored_name(name).to_owned(), value.clone());
            }
        }
    }
}

/// The record of a loaded object that its turns need to keep the data of other builds.
#[derive(Default)]
pub struct Baseline {
    is_taken: bool,
    /// `None` in the usual case that the stored fields are exactly those of the struct.
    writer: Option<Box<StateWriter>>,
}

impl Baseline {
    /// Compares `instance` with the fields from which it was loaded. Call it before each turn; only the first call
    /// works.
    ///
    /// # Errors
    /// [`StateError`] when a field does not serialize.
    #[inline]
    pub fn take(
        &mut self,
        service: &dyn Executable,
        instance: &dyn Instance,
        stored: &Fields,
        rules: StateRules,
    ) -> Result<(), StateError> {
        if std::mem::replace(&mut self.is_taken, true) {
            return Ok(());
        }
        let layout = instance.layout();
        if stored.is_empty() && !layout.has_aliases() {
            return Ok(());
        }
        let (seen, _) = capture(false, || instance.fields())?;
        if seen != *stored || layout.has_aliases() {
            self.writer = Some(Box::new(StateWriter::new(service, layout, stored, seen, WriterForm::Turn, rules)?));
        }
        Ok(())
    }

    /// Returns the fields to store in place of `stored`, after a turn left the struct encoding as `after`.
    #[inline]
    pub fn write(&mut self, service: &dyn Executable, stored: &Fields, after: Fields) -> Fields {
        let writer = self.writer.as_mut().filter(|_| observer::keeps(DeployRule::KeepsUnknownFields));
        let Some(writer) = writer else { return after };
        let next = writer.write(service, stored, after);
        if next == writer.seen && writer.redirects.is_empty() {
            self.writer = None;
        }
        next
    }

    /// Returns an upper bound for its memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.writer.iter().flat_map(|writer| &writer.seen).map(|(name, value)| name.len() + value.len()).sum()
    }
}

pub(super) fn text(value: Option<&Bytes>) -> Option<&str> {
    str::from_utf8(value?).ok()
}

/// Returns whether two encodings have the same fields with the same values, whatever the order of their lists.
pub(super) fn is_same_state(one: &Fields, other: &Fields) -> bool {
    one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(a, b)| equivalent(a, b, &Sets::ALL))
}

/// Returns `fields` as the struct of `service` encodes them.
pub(crate) fn load_and_save(service: &dyn Executable, fields: &Fields) -> Result<Fields, StateError> {
    reload(service, fields).map(|(fields, _)| fields)
}

impl StateLayout {
    /// Like [`load_and_save`], but prefers [`StateLayout::reload`].
    pub(crate) fn load_and_save(&self, service: &dyn Executable, fields: &Fields) -> Result<Fields, StateError> {
        self.load_and_report(service, fields).map(|(fields, _)| fields)
    }

    pub(crate) fn load_and_report(
        &self,
        service: &dyn Executable,
        fields: &Fields,
    ) -> Result<(Fields, StateReport), StateError> {
        match self.reload {
            Some(reload) => guarded(service, || reload(fields)),
            None => reload(service, fields),
        }
    }
}

/// Decodes `fields` and encodes them again. A panic of user code is an error.
pub(super) fn reload(service: &dyn Executable, fields: &Fields) -> Result<(Fields, StateReport), StateError> {
    guarded(service, || service.instantiate(fields)?.fields())
}

pub(super) fn guarded(
    service: &dyn Executable,
    save: impl FnOnce() -> Result<Fields, StateError>,
) -> Result<(Fields, StateReport), StateError> {
    catch_unwind(AssertUnwindSafe(|| capture(false, save))).unwrap_or_else(|_| {
        let reason = "the code that reads it panicked".to_owned();
        Err(StateError { object: service.descriptor().name.clone(), field: None, found: None, reason })
    })
}
