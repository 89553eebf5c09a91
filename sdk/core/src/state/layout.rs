//! The names under which a struct reads its fields, and the view of stored fields that follows from them.
//!
//! A build that renames a field with `#[serde(alias)]` moves the value, and records the move in the field [`MOVES`]. A
//! build that knows only the old name follows that record, so both builds read and write one value.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::readers::{READERS, ReaderRecord};
use crate::fields::{FieldNames, Fields, StateError, StateLayout};
use crate::json::{Sets, equivalent};

/// The stored field that maps the old names of renamed fields to their current names, as a JSON object.
pub const MOVES: &str = "$abide.moved";

/// Returns whether a stored field is a record of Abide, and no part of the struct.
#[must_use]
pub fn is_record(name: &str) -> bool {
    name == MOVES || name == READERS
}

/// Returns the fields of a new object.
pub(super) type Defaults<'a> = &'a dyn Fn() -> Result<Fields, StateError>;

impl FieldNames {
    fn all(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }
}

/// Stored fields under the names of one struct.
#[derive(Default)]
pub(crate) struct StateView {
    /// The fields after renames, `migrate` and `removed`. Unknown fields are included.
    pub(crate) fields: Fields,
    /// The stored names of the fields that a later build has renamed, by their names in this struct.
    pub(super) redirects: BTreeMap<String, String>,
    /// The aliases that held a value, with the names of their fields.
    pub(super) renamed: Vec<(String, String)>,
    /// The fields that `migrate` or `removed` deleted.
    pub(super) removed: Vec<String>,
    /// The fields that `migrate` added or changed.
    pub(super) migrated: Vec<String>,
    /// The content of [`MOVES`].
    pub(super) moves: BTreeMap<String, String>,
    /// The input of `migrate`.
    pub(super) unmigrated: Fields,
    pub(super) readers: ReaderRecord,
}

impl StateView {
    /// Returns whether `migrate` has added the field.
    pub(super) fn is_added(&self, name: &String) -> bool {
        self.migrated.contains(name) && !self.unmigrated.contains_key(name)
    }
}

impl StateLayout {
    pub(super) fn has_aliases(&self) -> bool {
        self.fields.iter().any(|field| !field.aliases.is_empty())
    }

    /// Returns whether the struct can decode `stored` without a [`StateView`].
    pub(crate) fn reads_directly(&self, stored: &Fields) -> bool {
        self.migrate.is_none()
            && self.removed.is_empty()
            && !self.has_aliases()
            && !stored.contains_key(MOVES)
            && !stored.contains_key(READERS)
    }

    /// Returns the names of the struct's fields. Only the defaults show those of flattened structs.
    pub(super) fn names(&self, defaults: Defaults<'_>) -> Result<BTreeSet<String>, StateError> {
        let hidden = if self.is_complete { Fields::new() } else { defaults()? };
        Ok(self.fields.iter().map(|field| field.name.to_owned()).chain(hidden.into_keys()).collect())
    }

    pub(super) fn field(&self, name: &str) -> Option<&FieldNames> {
        self.fields.iter().find(|field| field.all().any(|known| known == name))
    }

    /// Returns whether a field outside of `fields` may still affect the loaded struct.
    pub(super) fn may_read_others(&self) -> bool {
        !self.is_complete || self.migrate.is_some()
    }

    /// Returns the result of `migrate` for fields that no object may have. It is `None` after a panic, or without the option.
    pub(super) fn try_migrate(&self, mut fields: Fields) -> Option<Fields> {
        let migrate = self.migrate?;
        catch_unwind(AssertUnwindSafe(|| migrate(&mut fields))).ok()?;
        Some(fields)
    }

    /// Returns another name under which `stored` holds the field `name`, if it has one.
    pub(super) fn other_name(&self, stored: &Fields, name: &str) -> Option<String> {
        let field = self.field(name)?;
        let moved = || {
            let moves: BTreeMap<String, String> = serde_json::from_slice(stored.get(MOVES)?).ok()?;
            moves.get(name).filter(|new| self.field(new).is_none()).cloned()
        };
        field.all().map(str::to_owned).chain(moved()).find(|other| other != name && stored.contains_key(other))
    }

    /// Returns `stored` as the struct reads it.
    ///
    /// # Errors
    /// [`StateError`] when two names of one field hold different values.
    pub(crate) fn view(&self, stored: &Fields, defaults: Defaults<'_>) -> Result<StateView, StateError> {
        let mut view = StateView { fields: stored.clone(), ..StateView::default() };
        view.readers = ReaderRecord::take(&mut view.fields)?;
        if let Some(moves) = stored.get(MOVES).and_then(|json| serde_json::from_slice(json).ok()) {
            view.fields.remove(MOVES);
            view.moves = moves;
            self.follow_moves(&mut view);
        }
        view.readers.assumed.hide(self, &mut view.fields, defaults)?;
        if let Some(migrate) = self.migrate {
            let before = view.fields.clone();
            migrate(&mut view.fields);
            view.removed.extend(before.keys().filter(|name| !view.fields.contains_key(*name)).cloned());
            let is_same = |name: &String, value: &[u8]| {
                before.get(name).is_some_and(|old| equivalent(old, value, &Sets::default()))
            };
            let changed = view.fields.iter().filter(|(name, value)| !is_same(name, value));
            view.migrated.extend(changed.map(|(name, _)| name.clone()));
            view.unmigrated = before;
        }
        for name in self.removed {
            view.removed.extend(view.fields.remove(*name).map(|_| (*name).to_owned()));
        }
        for field in self.fields {
            for alias in field.aliases {
                resolve_alias(&mut view, field.name, alias, defaults)?;
            }
        }
        Ok(view)
    }

    /// Finds the fields of this struct that a later build has renamed.
    fn follow_moves(&self, view: &mut StateView) {
        for (old, new) in &view.moves {
            let Some(field) = self.field(old) else { continue };
            // A struct that knows both names uses the old one for another field.
            let knows_new_name = self.field(new).is_some() || self.removed.contains(&new.as_str());
            let has_own_value = field.all().any(|name| view.fields.contains_key(name));
            if knows_new_name || has_own_value || view.redirects.contains_key(field.name) {
                continue;
            }
            view.redirects.insert(field.name.to_owned(), new.clone());
            if let Some(value) = view.fields.remove(new) {
                view.fields.insert(field.name.to_owned(), value);
            }
        }
    }

    /// Returns the value of [`MOVES`] after a write by this struct, or `None` if no field has moved.
    pub(super) fn moves_after_write(&self, view: &StateView) -> Option<String> {
        let mut moves = view.moves.clone();
        for field in self.fields {
            let current = view.redirects.get(field.name).map_or(field.name, String::as_str);
            for target in moves.values_mut().filter(|target| field.aliases.contains(&target.as_str())) {
                current.clone_into(target);
            }
            moves.extend(field.aliases.iter().map(|alias| ((*alias).to_owned(), current.to_owned())));
            moves.remove(current);
        }
        moves.retain(|old, new| !self.removed.contains(&old.as_str()) && !self.removed.contains(&new.as_str()));
        (!moves.is_empty()).then(|| serde_json::Value::from_iter(moves).to_string())
    }
}

/// Moves the value of `alias` to `name`.
///
/// Both names hold a value if a build wrote one of them without knowing the other. It then usually wrote its default.
fn resolve_alias(view: &mut StateView, name: &str, alias: &str, defaults: Defaults<'_>) -> Result<(), StateError> {
    let Some(old) = view.fields.remove(alias) else { return Ok(()) };
    view.renamed.push((alias.to_owned(), name.to_owned()));
    if let Some(new) = view.fields.get(name) {
        let default = defaults()?.remove(name);
        let is_default = |value: &[u8]| default.as_ref().is_some_and(|default| default == value);
        if old == *new || is_default(&old) {
            return Ok(());
        }
        if !is_default(new) {
            let reason = format!("its old name `{alias}` holds another value; edit the state and remove one of them");
            return Err(StateError { object: String::new(), field: Some(name.to_owned()), found: None, reason });
        }
    }
    view.fields.insert(name.to_owned(), old);
    Ok(())
}
