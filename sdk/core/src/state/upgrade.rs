//! Brings stored fields into the form of the struct that has loaded them. No handler has a part in it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::layout::MOVES;
use super::non_finite::NonFiniteFields;
use super::read_back::is_same_state;
use super::readers::{READERS, ReaderRecord};
use crate::executable::Executable;
use crate::fields::{Fields, StateError, StateLayout};
use crate::json::dropped::{FOREIGN_VALUES, RecodedValue};
use crate::json::is_same;
use crate::panics;

/// A struct that was loaded from `stored` and encodes as `seen`.
#[derive(Clone, Copy)]
pub(crate) struct LoadedStruct<'a> {
    pub(crate) service: &'a dyn Executable,
    pub(crate) layout: StateLayout,
    pub(crate) stored: &'a Fields,
    pub(crate) seen: &'a Fields,
}

/// The kind of code that writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriterForm {
    Turn,
    Flow,
    /// Like a flow, but it must find all inputs of a conversion, so it invents values even in a build that aborts.
    Migration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UpgradeExtent {
    Full,
    /// Keeps the old forms of fields, and everything that a conversion may read.
    Defaults,
    /// A flow also adds no defaults, because a conversion may rely on the absence of a field.
    Minimal,
}

/// The stored fields after renames, `migrate` and `removed`, with all defaults and records.
#[derive(Default)]
pub(crate) struct StateUpgrade {
    pub(crate) fields: Fields,
    /// The earlier values of the fields from which it drops something that the struct reads but does not write.
    pub(crate) unwritten: Fields,
    /// Whether `migrate` or an alias has changed any field.
    pub(crate) has_conversions: bool,
    /// The fields that took their values from `migrate` or an alias.
    pub(super) converted: Vec<String>,
    /// See [`super::layout::StateView::redirects`].
    pub(super) redirects: BTreeMap<String, String>,
    /// The stored fields that the struct does not read.
    pub(super) unknown: Vec<String>,
}

impl LoadedStruct<'_> {
    /// Returns the largest upgrade after which the struct loads with its `non_finite` numbers, or else the minimal one.
    pub(crate) fn upgrade(self, form: WriterForm, non_finite: &NonFiniteFields) -> Result<StateUpgrade, StateError> {
        for extent in [UpgradeExtent::Full, UpgradeExtent::Defaults] {
            let upgrade = self.upgrade_to(extent, form, non_finite)?;
            if self.layout.lost_non_finite(self.service, self.stored, &upgrade.fields, non_finite).is_none() {
                return Ok(upgrade);
            }
        }
        self.upgrade_to(UpgradeExtent::Minimal, form, non_finite)
    }

    pub(super) fn upgrade_to(
        self,
        extent: UpgradeExtent,
        form: WriterForm,
        non_finite: &NonFiniteFields,
    ) -> Result<StateUpgrade, StateError> {
        let Self { service, layout, stored, seen } = self;
        if layout.reads_directly(stored) && stored == seen {
            return Ok(StateUpgrade { fields: stored.clone(), ..StateUpgrade::default() });
        }
        let defaults = || layout.load_and_save(service, &Fields::new());
        let view = layout.view(stored, &defaults)?;
        let mut upgrade = StateUpgrade::default();
        upgrade.converted.extend(view.migrated.iter().chain(view.renamed.iter().map(|(_, new)| new)).cloned());
        let is_outdated =
            !upgrade.converted.is_empty() || view.removed.iter().any(|it| !layout.removed.contains(&&**it));
        let mut unwritten = self.unwritten_fields(&view.fields, form);
        unwritten.retain(|name, _| extent == UpgradeExtent::Full || layout.field(name).is_some());
        for (name, value) in &view.fields {
            if seen.contains_key(name) {
                match extent {
                    UpgradeExtent::Full => self.renew_field(name, value, &mut upgrade),
                    UpgradeExtent::Defaults | UpgradeExtent::Minimal => {
                        _ = upgrade.fields.insert(name.clone(), value.clone())
                    }
                }
            } else if unwritten.contains_key(name) {
                upgrade.unwritten.insert(name.clone(), value.clone());
            } else {
                upgrade.fields.insert(name.clone(), value.clone());
                upgrade.unknown.push(name.clone());
            }
        }
        let mut assumed = Fields::new();
        if form == WriterForm::Turn || extent != UpgradeExtent::Minimal {
            assumed = self.add_defaults(&mut upgrade)?;
        }
        if form != WriterForm::Turn {
            // A turn must replace such a default, but a flow may leave it missing.
            upgrade.fields.retain(|name, _| view.fields.contains_key(name) || !non_finite.contains_key(name));
        }
        if !upgrade.unwritten.is_empty() {
            upgrade.fields.extend(self.lost_fields(&upgrade.fields));
        } else if !layout.is_complete && seen.keys().any(|name| !upgrade.fields.contains_key(name)) {
            // A conversion may compute a withheld field from the old form of another one, so that form must stay.
            upgrade.fields.extend(view.fields.clone().into_iter().filter(|(name, _)| seen.contains_key(name)));
        }
        for (name, stored_name) in &view.redirects {
            for fields in [&mut upgrade.fields, &mut upgrade.unwritten] {
                let moved = fields.remove(name);
                fields.extend(moved.map(|value| (stored_name.clone(), value)));
            }
        }
        upgrade.fields.extend(layout.moves_after_write(&view).map(|moves| (MOVES.to_owned(), moves.into())));
        let needs_record = layout.migrate.is_some() || !view.removed.is_empty() || !assumed.is_empty();
        if needs_record || stored.contains_key(READERS) {
            let mut record = ReaderRecord::after_write(&layout, &view, layout.names(&defaults)?);
            record.assumed = view.readers.assumed.after_write(&view.fields, &assumed, &upgrade.unknown);
            record.store(&mut upgrade.fields);
        }
        Ok(StateUpgrade { redirects: view.redirects, has_conversions: is_outdated, ..upgrade })
    }

    /// Adds the missing fields, and returns those that need a record (see [`super::assumed`]).
    fn add_defaults(self, upgrade: &mut StateUpgrade) -> Result<Fields, StateError> {
        let mut missing = self.seen.clone();
        missing.retain(|name, _| !upgrade.fields.contains_key(name));
        let mut assumed = Fields::new();
        if !missing.is_empty() && !upgrade.unknown.is_empty() {
            // A random default is data: no build can compute it again.
            let again = self.layout.load_and_save(self.service, self.stored)?;
            assumed.extend(missing.extract_if(.., |name, default| again.get(name) == Some(default)));
        }
        // A build that aborts can take the inputs of a conversion for unknown fields, and so its results for defaults.
        let may_be_converted = !panics::can_be_caught() && !self.layout.is_complete;
        if may_be_converted {
            assumed.clear();
        }
        upgrade.fields.extend(missing.into_iter().chain(assumed.clone()));
        Ok(assumed)
    }

    fn renew_field(self, name: &str, value: &Bytes, upgrade: &mut StateUpgrade) {
        let renewed = self.examine_field(name, value, |field| field.renew());
        if renewed.as_ref().is_some_and(|renewed| renewed.drops_members) {
            upgrade.unwritten.insert(name.to_owned(), value.clone());
        }
        upgrade.fields.insert(name.to_owned(), renewed.map_or_else(|| value.clone(), |renewed| renewed.json.into()));
    }

    /// Calls `examine` if the struct encodes the field `name` as other JSON than `value`.
    pub(super) fn examine_field<T>(self, name: &str, value: &Bytes, examine: fn(RecodedValue<'_>) -> T) -> Option<T> {
        let loaded = self.seen.get(name).filter(|loaded| !is_same(value, loaded))?;
        let recode = |json: &str| self.layout.recode_field(self.service, self.seen, name, json);
        Some(examine(RecodedValue { stored: text(value)?, loaded: text(loaded)?, recode: &recode }))
    }

    /// Returns whether the struct reads a stored field that it does not write.
    pub(super) fn reads(self, name: &str) -> bool {
        let has_effect = |foreign| self.is_affected_by(Fields::from([(name.to_owned(), Bytes::from_static(foreign))]));
        self.layout.field(name).is_some() || FOREIGN_VALUES.map(str::as_bytes).into_iter().any(has_effect)
    }

    /// Returns the fields of `view` that the struct reads but does not write. If the build aborts, a handler tries only
    /// their real values, so it misses a field without an effect.
    fn unwritten_fields(self, view: &Fields, form: WriterForm) -> Fields {
        let mut others = view.clone();
        others.retain(|name, _| !self.seen.contains_key(name));
        if panics::can_be_caught() || form == WriterForm::Migration {
            others.retain(|name, _| self.reads(name));
            return others;
        }
        let mut read: Fields = others.extract_if(.., |name, _| self.layout.field(name).is_some()).collect();
        // A conversion may rely on all of its inputs, so they are tried together first.
        if !others.is_empty() && self.is_affected_by(others.clone()) {
            read.extend(others.into_iter().filter(|field| self.is_affected_by(Fields::from([field.clone()]))));
        }
        read
    }

    /// Returns whether the struct loads differently beside `undeclared` fields.
    fn is_affected_by(self, undeclared: Fields) -> bool {
        if self.layout.is_complete {
            return false;
        }
        let load = |fields: &Fields| self.layout.load_and_save(self.service, fields);
        let Ok(expected) = load(self.seen) else { return false };
        let loads_alike = |fields: &Fields| load(fields).is_ok_and(|read| is_same_state(&read, &expected));
        let mut fields = self.seen.clone();
        fields.extend(undeclared);
        !loads_alike(&fields) && loads_alike(self.seen)
    }
}

pub(super) fn text(value: &Bytes) -> Option<&str> {
    str::from_utf8(value).ok()
}
