//! Records which code can read an object after `migrate` or `removed`, and keeps other code from loading it.
//!
//! Builds have no order, so the record names fields instead of versions (decision 0039).
//!
//! A message that waits for other code is retried by each new leader, and at growing intervals of up to a minute.

use std::collections::BTreeSet;

use abide_model::error::STATE_MISMATCH;
use serde::{Deserialize, Serialize};

use super::assumed::AssumedDefaults;
use super::layout::{Defaults, StateView};
use crate::fields::{Fields, StateError, StateLayout};
use crate::panics;

/// The stored field that holds the record, as a JSON object.
pub const READERS: &str = "$abide.readers";

type Names = BTreeSet<String>;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReaderRecord {
    /// The fields that `migrate` or `removed` has deleted. A reader must not use them.
    #[serde(skip_serializing_if = "Names::is_empty")]
    retired: Names,
    /// The fields that a migration has added, unless `retired` stops the old code. A reader must know them.
    #[serde(skip_serializing_if = "Names::is_empty")]
    needs: Names,
    /// The fields of the last writer with `migrate`. An object that this writer created never had the old fields, so a
    /// reader must not both lack one of these and miss one of its own.
    #[serde(skip_serializing_if = "Names::is_empty")]
    fields: Names,
    #[serde(skip_serializing_if = "AssumedDefaults::is_empty")]
    pub(super) assumed: AssumedDefaults,
}

/// Returns whether `error` means that the object needs the code of another build.
#[must_use]
pub fn needs_other_code(error: &StateError) -> bool {
    error.field.as_deref() == Some(READERS)
}

fn refusal(reason: String) -> StateError {
    StateError { object: String::new(), field: Some(READERS.to_owned()), found: None, reason }
}

fn unknown_field(name: &str, cause: &str) -> StateError {
    refusal(format!("this build lacks `{name}`, and {cause} (a newer build must list `{name}` in `removed`)"))
}

impl ReaderRecord {
    /// Removes the record from `fields`.
    pub(super) fn take(fields: &mut Fields) -> Result<Self, StateError> {
        let Some(json) = fields.remove(READERS) else { return Ok(Self::default()) };
        serde_json::from_slice(&json).map_err(|error| refusal(format!("this build cannot read the record: {error}")))
    }

    /// Adds the record to `fields`, unless it is empty.
    pub(super) fn store(&self, fields: &mut Fields) {
        if *self != Self::default() {
            fields.insert(READERS.to_owned(), serde_json::to_vec(self).expect("names are JSON").into());
        }
    }

    /// Fails if the struct of `layout` would see a default or an outdated value in `view`.
    pub(super) fn admit(
        &self,
        layout: &StateLayout,
        view: &StateView,
        defaults: Defaults<'_>,
    ) -> Result<(), StateError> {
        if *self == Self::default() {
            return Ok(());
        }
        let own = layout.names(defaults)?;
        let is_stored = |name: &String| view.fields.contains_key(name);
        let is_retired = |name: &String| {
            let mut aliases = layout.field(name).into_iter().flat_map(|field| field.aliases);
            self.retired.contains(name) || aliases.any(|it| self.retired.contains(*it))
        };
        if let Some(name) = own.iter().find(|name| !is_stored(name) && is_retired(name)) {
            return Err(refusal(format!("another build has migrated or removed `{name}`, which this build reads")));
        }
        let is_unknown = |name: &&String| is_stored(name) && !own.contains(*name) && !is_input(layout, view, name);
        if let Some(name) = self.needs.iter().find(is_unknown) {
            return Err(unknown_field(name, "another build has migrated the object to it"));
        }
        let is_missing = |name: &&String| !self.fields.contains(*name) && (!is_stored(name) || view.is_added(name));
        // A flattened map may hold a field of any name.
        let may_read = |name: &&String| {
            !layout.is_complete && layout.migrate.is_none() && !layout.removed.contains(&name.as_str())
        };
        let Some(missing) = own.iter().find(is_missing).or_else(|| self.retired.iter().find(may_read)) else {
            return Ok(());
        };
        self.fields.iter().find(is_unknown).map_or(Ok(()), |unknown| {
            Err(unknown_field(unknown, &format!("a build with `migrate` may have stored it in place of `{missing}`")))
        })
    }

    /// Attributes a field that does not decode to the migration that may have changed its type.
    pub(super) fn explain(&self, error: StateError) -> StateError {
        let Some(name) = error.field.as_ref().filter(|field| self.fields.contains(*field)) else { return error };
        let reason =
            format!("`{name}` does not fit its type ({STATE_MISMATCH}), and a build with `migrate` has stored it");
        StateError { found: error.found, ..refusal(reason) }
    }

    /// Returns the record after a write by the struct of `layout`, whose fields are `own`.
    pub(super) fn after_write(layout: &StateLayout, view: &StateView, own: Names) -> Self {
        let old = &view.readers;
        let earlier_names = view.moves.iter().filter(|(_, new)| view.removed.contains(new)).map(|(old, _)| old);
        let retired = old.retired.iter().chain(&view.removed).chain(earlier_names);
        let retired = retired.filter(|name| !own.contains(*name)).cloned().collect();
        let stored_name = |name: &String| view.redirects.get(name).unwrap_or(name).clone();
        let is_kept = |name: &&String| view.fields.contains_key(*name) || view.redirects.values().any(|it| it == *name);
        let mut needs: Names = old.needs.iter().filter(is_kept).cloned().collect();
        if layout.migrate.is_some() {
            // A new field with a default may mark a value that was converted in its place.
            let has_rewritten = view.migrated.iter().any(|name| !view.is_added(name));
            let is_new = |name: &&String| view.is_added(name) || has_rewritten && !view.fields.contains_key(*name);
            let is_needed = |name: &&String| has_rewritten || !replaces_retired(layout, view, &retired, name);
            needs.extend(own.iter().filter(is_new).filter(is_needed).map(stored_name));
            let fields: Names = own.iter().map(stored_name).collect();
            needs.retain(|name| fields.contains(name));
            return Self { retired, needs, fields, ..Self::default() };
        }
        if old.fields.iter().all(|name| own.contains(name) || !is_kept(&name)) {
            // This is a later build, which has deleted the function.
            return Self { retired, ..Self::default() };
        }
        Self { retired, needs, fields: old.fields.clone(), ..Self::default() }
    }

    /// Adds `names` to the retired fields of the record in `fields`, if there is one.
    pub(super) fn retire(fields: &mut Fields, names: Vec<String>) {
        if fields.contains_key(READERS)
            && let Ok(mut record) = Self::take(fields)
        {
            record.retired.extend(names);
            record.store(fields);
        }
    }
}

/// Returns whether `migrate` has converted the field `name` without removing it.
fn is_input(layout: &StateLayout, view: &StateView, name: &str) -> bool {
    let mut others = view.unmigrated.clone();
    others.remove(name);
    let differs = |fields: Fields| view.migrated.iter().any(|output| fields.get(output) != view.fields.get(output));
    !view.migrated.is_empty() && layout.try_migrate(others).is_none_or(differs)
}

/// Returns whether `migrate` adds the field `name` only in place of fields that it deletes.
fn replaces_retired(layout: &StateLayout, view: &StateView, retired: &Names, name: &str) -> bool {
    let mut kept = view.unmigrated.clone();
    kept.retain(|name, _| !retired.contains(name));
    panics::can_be_caught() && layout.try_migrate(kept).is_some_and(|fields| !fields.contains_key(name))
}
