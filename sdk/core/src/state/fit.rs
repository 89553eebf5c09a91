//! Describes how a struct reads and rewrites stored fields, for the check before a deploy.

use std::any::Any;
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::capture::capture;
use super::owner::is_struct;
use super::read_back::is_same_state;
use super::upgrade::{LoadedStruct, text};
use crate::executable::Executable;
use crate::fields::{Fields, StateError};
use crate::json::losses::{Loss, LossKind, losses};
use crate::json::{is_blank, is_same};
use crate::random_defaults::clocks::{DefaultsOwner, clock_paths};
use crate::random_defaults::{random_field_paths, suspected_field_paths};
use crate::shape::Shape;

/// The differences between the stored fields of one object and a struct that can read them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateFit {
    /// The stored fields that the struct does not read. They are kept.
    pub hidden: Vec<String>,
    /// The stored fields that `removed` or `migrate` deletes.
    pub removed: Vec<String>,
    /// The fields that `migrate` adds or changes.
    pub migrated: Vec<String>,
    /// The migrated fields whose stored value is replaced with one from removed fields, whatever it was.
    pub overwritten: Vec<String>,
    /// The fields that `migrate` changes again in its own result.
    pub unstable: Vec<String>,
    /// The old and new names of renamed fields. A build that knows only the old name follows the value.
    pub renamed: Vec<(String, String)>,
}

/// The result of [`compare_state`].
#[non_exhaustive]
pub struct StateComparison {
    /// The differences between whole fields.
    pub fit: StateFit,
    /// The differences within fields. Each path starts with the name of its field.
    pub losses: Vec<Loss>,
    /// The encoding of the loaded struct.
    pub loaded: Fields,
    /// Whether the struct has a `Map` or `Log`. The comparison omits their entries, even those that a field holds.
    pub has_collections: bool,
}

/// Compares `stored` with its encoding by `service`. Runs user code, but no handler.
///
/// # Errors
/// [`StateError`] when the struct cannot read the state.
pub fn compare_state(service: &dyn Executable, stored: &Fields) -> Result<StateComparison, StateError> {
    let instance = service.instantiate(stored)?;
    let (loaded, report) = capture(false, || instance.fields())?;
    let has_collections = !report.collections.is_empty();
    if loaded == *stored {
        return Ok(StateComparison { fit: StateFit::default(), losses: Vec::new(), loaded, has_collections });
    }
    let layout = instance.layout();
    // The function of `bind_prepared` may have changed fields.
    let loaded = layout.load_and_save(service, stored)?;
    let view = layout.view(stored, &|| layout.load_and_save(service, &Fields::new()))?;
    let mut fit =
        StateFit { removed: view.removed, migrated: view.migrated, renamed: view.renamed, ..StateFit::default() };
    if let Some(migrate) = layout.migrate.filter(|_| !fit.migrated.is_empty()) {
        examine_migration(&mut fit, migrate, &view.unmigrated, &view.fields);
    }
    let object = LoadedStruct { service, layout, stored, seen: &loaded };
    let mut losses = Vec::new();
    for (name, value) in &view.fields {
        if loaded.contains_key(name) {
            losses.extend(field_losses(object, name, value));
        } else if layout.may_read_others() && !is_dispensable(object, name) {
            losses.extend(fit.migrated.is_empty().then(|| Loss { path: name.clone(), kind: LossKind::Renamed }));
        } else if !object.reads(name) {
            fit.hidden.push(name.clone());
        } else if !text(value).is_some_and(is_blank) {
            losses.push(Loss { path: name.clone(), kind: LossKind::Unwritten });
        }
    }
    Ok(StateComparison { fit, losses, loaded, has_collections })
}

fn examine_migration(fit: &mut StateFit, migrate: fn(&mut Fields), stored: &Fields, migrated: &Fields) {
    // The function may rely on the fields that the tests below leave out.
    let run_without = |fields: &Fields, missing: &[String]| {
        let mut fields = fields.clone();
        fields.retain(|name, _| !missing.contains(name));
        catch_unwind(AssertUnwindSafe(|| migrate(&mut fields))).map(|()| fields).ok()
    };
    let agrees = |fields: &Option<Fields>, name: &String| {
        let value = fields.as_ref().and_then(|fields| fields.get(name));
        value.zip(migrated.get(name)).is_some_and(|(value, migrated)| is_same(value, migrated))
    };
    let again = run_without(migrated, &[]);
    fit.unstable
        .extend(fit.migrated.iter().filter(|name| migrated.contains_key(*name) && !agrees(&again, name)).cloned());
    let is_overwritten = |name: &&String| {
        stored.get(*name).and_then(text).is_some_and(|value| !is_blank(value))
            && !fit.removed.is_empty()
            && agrees(&run_without(stored, std::slice::from_ref(*name)), name)
            && !agrees(&run_without(stored, &fit.removed), name)
    };
    fit.overwritten = fit.migrated.iter().filter(is_overwritten).cloned().collect();
}

/// Returns whether the struct has the same encoding without the stored field `name`.
fn is_dispensable(object: LoadedStruct<'_>, name: &str) -> bool {
    let mut without = object.stored.clone();
    without.remove(name);
    object.layout.load_and_save(object.service, &without).is_ok_and(|read| is_same_state(&read, object.seen))
}

fn field_losses(object: LoadedStruct<'_>, field: &str, value: &Bytes) -> Vec<Loss> {
    let shape = LazyCell::new(|| object.layout.shape_of_field(object.service, field));
    let locate = |Loss { path, kind }| {
        let is_hidden = kind == LossKind::Unread && is_fixed(&shape, &path);
        Loss { path: format!("{field}{path}"), kind: if is_hidden { LossKind::Hidden } else { kind } }
    };
    object.examine_field(field, value, losses).into_iter().flatten().map(locate).collect()
}

/// Returns whether only structs lie on the way to the member at `path`.
fn is_fixed(shape: &Shape, path: &str) -> bool {
    let mut names = path.split('.').skip(1);
    names.try_fold(shape, |shape, name| is_struct(shape).then(|| shape.member(name))).is_some()
}

/// Returns the paths of the random defaults in an object, whose first load encodes as `loaded`. Runs user code, and may
/// block for a second.
#[must_use]
pub fn random_state_paths(service: &dyn Executable, stored: &Fields, loaded: &Fields) -> BTreeSet<String> {
    if stored == loaded {
        return BTreeSet::new();
    }
    let differences = |fields: &Fields| {
        let other = service.instantiate(fields).and_then(|instance| instance.layout().load_and_save(service, fields));
        random_field_paths(stored, loaded, &other.unwrap_or_default())
    };
    let mut paths = differences(stored);
    let suspects = &suspected_field_paths(stored, loaded) - &paths;
    let owner = DefaultsOwner::Object((service as &dyn Any).type_id());
    paths.extend(clock_paths(owner, suspects, || differences(stored)));
    if paths.is_empty() {
        return paths;
    }

    // A member that differs even after it was stored has a nonce in its encoding.
    &paths - &differences(loaded)
}
