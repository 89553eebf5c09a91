//! Describes how a struct reads and rewrites stored fields, for the check before a deploy.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::Value;

use super::StateError;
use super::capture::capture;
use super::merge::{DroppedMember, Segment, StoredValue};
use super::writer::{is_same_state, load_and_save, text};
use crate::json::{Sets, equivalent};
use crate::service::{Executable, Fields};

/// Most unknown members that are examined in one field.
const MEMBERS_MAX: usize = 64;
const EMPTY_VALUES: [&str; 4] = ["null", "[]", "{}", "\"\""];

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
    /// The paths of the values that the struct reads through an alias inside a nested or flattened struct. A build that
    /// knows only the old name does not find them after a write.
    pub renamed_members: Vec<String>,
    /// The members of nested values that the struct does not read.
    pub unknown_members: Vec<UnknownMember>,
}

/// A stored member that the struct does not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownMember {
    /// A path such as `lines[].note`.
    pub path: String,
    /// Whether the member survives a change of the struct that contains it.
    pub is_kept: bool,
}

/// Loads `stored` with `service` and describes the differences. Runs user code, but no handler.
///
/// # Errors
/// [`StateError`] when the struct cannot read the state.
pub fn state_fit(service: &dyn Executable, stored: &Fields) -> Result<StateFit, StateError> {
    let instance = service.instantiate(stored)?;
    let (loaded, _) = capture(false, || instance.fields())?;
    if loaded == *stored {
        return Ok(StateFit::default());
    }
    let layout = instance.layout();
    let view = layout.view(stored, &|| load_and_save(service, &Fields::new()))?;
    let mut fit =
        StateFit { removed: view.removed, migrated: view.migrated, renamed: view.renamed, ..StateFit::default() };
    if let Some(migrate) = layout.migrate.filter(|_| !fit.migrated.is_empty()) {
        examine_migration(&mut fit, migrate, stored, &view.fields);
    }
    for (name, value) in &view.fields {
        if let (Some(stored), Some(encoded)) = (text(Some(value)), text(loaded.get(name))) {
            let value = StoredValue { stored, loaded: encoded, default: None };
            add_members(&mut fit, service, &loaded, name, value);
        } else if layout.field(name).is_some() {
            // The struct reads the field, and `skip_serializing_if` omits it.
        } else if !layout.may_read_others() || is_ignored(service, stored, name) {
            fit.hidden.push(name.clone());
        } else if fit.migrated.is_empty() {
            fit.renamed_members.push(name.clone());
        }
    }
    Ok(fit)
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
        value.zip(migrated.get(name)).is_some_and(|(value, migrated)| equivalent(value, migrated, &Sets::ALL))
    };
    let again = run_without(migrated, &[]);
    fit.unstable
        .extend(fit.migrated.iter().filter(|name| migrated.contains_key(*name) && !agrees(&again, name)).cloned());
    let is_overwritten = |name: &&String| {
        text(stored.get(*name)).is_some_and(|value| value != "0" && !EMPTY_VALUES.contains(&value))
            && !fit.removed.is_empty()
            && agrees(&run_without(stored, std::slice::from_ref(*name)), name)
            && !agrees(&run_without(stored, &fit.removed), name)
    };
    fit.overwritten = fit.migrated.iter().filter(is_overwritten).cloned().collect();
}

fn is_ignored(service: &dyn Executable, stored: &Fields, name: &str) -> bool {
    let mut without = stored.clone();
    without.remove(name);
    match (load_and_save(service, stored), load_and_save(service, &without)) {
        (Ok(with), Ok(without)) => is_same_state(&with, &without),
        _ => false,
    }
}

fn add_members(fit: &mut StateFit, service: &dyn Executable, loaded: &Fields, field: &str, value: StoredValue<'_>) {
    if value.dropped_members(1).is_empty() {
        return;
    }
    let defaults = load_and_save(service, &Fields::new()).unwrap_or_default();
    let value = StoredValue { default: text(defaults.get(field)), ..value };
    for member in value.dropped_members(MEMBERS_MAX) {
        let mut path = field.to_owned();
        for segment in &member.path {
            match segment {
                Segment::Name(name) => path.extend([".", name]),
                Segment::Index(_) => path.push_str("[]"),
            }
        }
        let is_listed = fit.renamed_members.contains(&path) || fit.unknown_members.iter().any(|it| it.path == path);
        // An empty value holds no data, and `skip_serializing_if` may be the reason why it is missing.
        if is_listed || EMPTY_VALUES.contains(&member.value) {
            continue;
        }
        if is_alias(service, loaded, field, &member).unwrap_or(false) {
            fit.renamed_members.push(path);
        } else {
            fit.unknown_members.push(UnknownMember { path, is_kept: member.is_kept });
        }
    }
}

/// Returns whether the struct refuses `member` beside the members that it writes, as a duplicate.
fn is_alias(service: &dyn Executable, loaded: &Fields, field: &str, member: &DroppedMember<'_>) -> Option<bool> {
    let mut whole: Value = serde_json::from_slice(loaded.get(field)?).ok()?;
    let (Segment::Name(name), parents) = member.path.split_last()? else { return None };
    let parent = parents.iter().try_fold(&mut whole, |value, segment| match segment {
        Segment::Name(name) => value.get_mut(name),
        Segment::Index(index) => value.get_mut(index),
    })?;
    parent.as_object_mut()?.insert(name.clone(), serde_json::from_str(member.value).ok()?);
    let mut fields = loaded.clone();
    fields.insert(field.to_owned(), whole.to_string().into());
    Some(load_and_save(service, &fields).is_err_and(|error| error.reason.starts_with("duplicate field")))
}
