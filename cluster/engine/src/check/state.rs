//! Checks the fields and the entries of stored objects.

use std::borrow::Cow;
use std::collections::BTreeSet;

use abide_model::collection::{CollectionChange, CollectionId, EntryChange};
use abide_sdk::__private::entry_key_json;
use abide_sdk::host::{
    CollectionField, EntryFit, EntrySource, Executable, LossKind, StateFit, collection_fields, compare_state,
    needs_other_code, random_state_paths,
};
use abide_sdk::service::{Fields, StateError};

use super::FindingKind::{Hidden, Lost, Migrated, Random, Removed, Unreadable};
use super::checker::guarded;
use super::export::{ExportedEntries, ExportedObject, ExportedWaits};
use super::indexes::IndexCheck;
use super::losses::add_state_loss;
use super::tally::{Item, Place, Tally};

const CONVERT_FIELD: &str = "keep a type that reads the stored value, for example with `#[serde(default)]` on a new \
    member; convert it with `#[object(migrate = …)]`, or edit the state";
const CONVERT_ENTRIES: &str = "keep types that read the stored entries, for example with `#[serde(alias = \"…\")]` or \
    `#[serde(default)]`; or convert them with `Map::migrate` or `Log::migrate`, and accept this finding";
const KEEP_FOR_FLOWS: &str = "if it was renamed or converted, keep its alias or `migrate` until these flows have ended; if \
    they do not use it, accept this finding";
const USE_READER: &str = "deploy a build that has the migrated fields, or convert them back with `migrate`; on this \
    build, calls of these objects fail with 503 and their stored work waits";
const RANDOM_DEFAULT: &str = "the stored value lacks this member, and its default differs at each load";
const STORE_FIELD: &str =
    "use an `Option` or a constant default; or accept this finding, and run `abide state migrate` after the deploy";
const STORE_ENTRIES: &str = "use an `Option` or a constant default; or accept this finding, and call `Map::migrate` or \
    `Log::migrate` in a turn after the deploy";

/// Checks an object against `code`, which is `None` if the new build lacks its type.
pub(super) fn check_object(
    code: Option<&dyn Executable>,
    object: &ExportedObject,
    indexes: Option<&IndexCheck<'_>>,
    same_fields: &[String],
    tally: &mut Tally,
) {
    tally.read.objects += 1;
    let service = object.service.as_str();
    let item = Item { unit: "object", name: &object.key };
    let whole = Place { service, subject: "" };
    let Some(code) = code.filter(|code| code.descriptor().kind.is_keyed()) else {
        let remedy = format!(
            "bind the type; if it was renamed, add `was = \"{service}\"` to its attribute; if it is obsolete, delete its \
             state or accept this finding"
        );
        return tally.add(Hidden, whole, item, "the new build has no object or workflow of this name", &remedy);
    };
    let unreadable = |error: &StateError| add_unreadable(error, service, item, tally);
    let heads = collection_heads(object);
    let compare = |fields: &Fields| EntrySource::attach(Some(&heads), || compare_state(code, fields));
    match guarded(|| without_unreadable(&object.fields, compare, unreadable)) {
        Ok(Some(comparison)) => {
            add_differences(&comparison.fit, service, item, tally);
            for loss in &comparison.losses {
                add_state_loss(loss, whole, item, same_fields, tally);
            }
            let find_random = || random_state_paths(code, &object.fields, &comparison.loaded);
            for path in guarded(|| EntrySource::attach(Some(&heads), find_random)).unwrap_or_default() {
                tally.add(Random, Place { service, subject: &path }, item, RANDOM_DEFAULT, STORE_FIELD);
            }
            if let Some(indexes) = indexes {
                indexes.check_object(object, &comparison, tally);
            }
            if comparison.has_collections {
                check_collections(code, object, same_fields, tally);
            }
        }
        Ok(None) => {}
        Err(panic) => tally.add(Unreadable, whole, item, &panic, CONVERT_FIELD),
    }
}

/// Checks the fields that each replay of a flow loads. The rehearsal of that flow reports a missing `code`.
pub(super) fn check_waits(
    code: Option<&dyn Executable>,
    waits: &ExportedWaits,
    same_fields: &[String],
    tally: &mut Tally,
) {
    let Some(code) = code.filter(|code| code.descriptor().kind.is_keyed()) else { return };
    let item = Item { unit: "flow", name: &waits.flow };
    let mut of_all_states = Tally::default();
    for state in &waits.states {
        check_journaled(code, &state.fields, item, same_fields, &mut of_all_states);
    }

    // The flow counts once.
    for found in of_all_states.into_findings() {
        let place = Place { service: &found.service, subject: &found.subject };
        tally.add(found.kind, place, item, &found.message, &found.remedy);
    }
}

/// A replay only reads these fields, so only a wrong read is a finding.
fn check_journaled(code: &dyn Executable, fields: &Fields, item: Item<'_>, same_fields: &[String], tally: &mut Tally) {
    let service = code.descriptor().name.as_str();
    let whole = Place { service, subject: "" };
    // The object may have dropped these collections since.
    let heads = EntrySource::default();
    for id in fields.values().filter_map(|value| CollectionId::referred_by(value)) {
        heads.apply(&[CollectionChange { id, ..CollectionChange::default() }]);
    }

    let compare = |fields: &Fields| EntrySource::attach(Some(&heads), || compare_state(code, fields));
    let unreadable = |error: &StateError| add_unreadable(error, service, item, tally);
    match guarded(|| without_unreadable(fields, compare, unreadable)) {
        Ok(Some(comparison)) => {
            for field in &comparison.fit.hidden {
                let message = "a flow has journaled this field in `cx.until`, and the new code does not read it";
                tally.add(Hidden, Place { service, subject: field }, item, message, KEEP_FOR_FLOWS);
            }
            for loss in comparison.losses.iter().filter(|loss| loss.kind != LossKind::Unwritten) {
                add_state_loss(loss, whole, item, same_fields, tally);
            }
        }
        Ok(None) => {}
        Err(panic) => tally.add(Unreadable, whole, item, &panic, CONVERT_FIELD),
    }
}

fn add_unreadable(error: &StateError, service: &str, item: Item<'_>, tally: &mut Tally) {
    if needs_other_code(error) {
        return tally.add(Unreadable, Place { service, subject: "" }, item, &error.reason, USE_READER);
    }
    let place = Place { service, subject: error.field.as_deref().unwrap_or_default() };
    tally.add(Unreadable, place, item, &error.with_value(), CONVERT_FIELD);
}

/// Returns the object's collections without their entries, so that a load can tell a reference from data.
pub(super) fn collection_heads(object: &ExportedObject) -> EntrySource {
    let source = EntrySource::default();
    for row in &object.collections {
        source.apply(&[CollectionChange { id: row.id, head: row.head, ..CollectionChange::default() }]);
    }
    source
}

/// Returns the result of `read` on the fields that decode, so that one unreadable field does not hide other findings.
pub(super) fn without_unreadable<T>(
    fields: &Fields,
    read: impl Fn(&Fields) -> Result<T, StateError>,
    mut unreadable: impl FnMut(&StateError),
) -> Option<T> {
    let mut fields = Cow::Borrowed(fields);
    loop {
        match read(&fields) {
            Ok(result) => return Some(result),
            Err(error) => {
                unreadable(&error);
                if needs_other_code(&error) && error.found.is_none() {
                    // Advice on single fields would undo the migration.
                    return None;
                }
                fields.to_mut().remove(&error.field?)?;
            }
        }
    }
}

pub(super) fn collections(code: &dyn Executable, object: &ExportedObject) -> Option<Vec<CollectionField>> {
    guarded(|| without_unreadable(&object.fields, |fields| collection_fields(code, fields), |_| {})).ok()?
}

fn add_differences(fit: &StateFit, service: &str, item: Item<'_>, tally: &mut Tally) {
    for field in &fit.hidden {
        let remedy = format!(
            "if it was renamed, add `#[serde(alias = \"{field}\")]` to the new field; to delete it, add \
             `removed = [\"{field}\"]` to the type's attribute"
        );
        let message = "the new code does not read this field; its value is kept";
        tally.add(Hidden, Place { service, subject: field }, item, message, &remedy);
    }
    for field in &fit.removed {
        let message = "the next change of each object deletes this field";
        tally.add(Removed, Place { service, subject: field }, item, message, "none, if its data is no longer needed");
    }
    for field in &fit.unstable {
        let message = "`migrate` changes its own result, so the value would change again at every load";
        let remedy = "make `migrate` leave current state unchanged, for example by moving the value to a new field";
        tally.add(Lost, Place { service, subject: field }, item, message, remedy);
    }
    for field in &fit.overwritten {
        let message = "`migrate` replaces a stored value; old code may have written the old field after a rollback";
        let remedy = "make `migrate` combine the two values, or edit the state of these objects";
        tally.add(Lost, Place { service, subject: field }, item, message, remedy);
    }
    for field in &fit.migrated {
        let remedy = "keep `migrate` until no object needs it";
        tally.add(Migrated, Place { service, subject: field }, item, "`migrate` rewrites this field", remedy);
    }
}

/// Checks the kinds of the collections, and the entries that have no rows.
fn check_collections(code: &dyn Executable, object: &ExportedObject, same_fields: &[String], tally: &mut Tally) {
    let Some(fields) = collections(code, object) else { return };
    for field in &fields {
        // A plain map or list counts as a part of its object.
        if field.id.is_some() {
            tally.read.entries += field.unconverted.len() as u64;
        }
        check_fit(object, field, &field.unconverted, same_fields, tally);
    }
    for row in &object.collections {
        let place = |subject| Place { service: &object.service, subject };
        let item = Item { unit: "object", name: &object.key };
        if let Some(field) = fields.iter().find(|field| field.id == Some(row.id) && field.is_log != row.head.is_log) {
            let remedy = "add a field of the new kind under another name, and copy the entries in a handler";
            tally.add(Unreadable, place(&field.name), item, "a field cannot change between `Map` and `Log`", remedy);
        }
    }
}

/// Checks entries against the field that refers to their collection. [`check_object`] reports the cases without such a
/// field.
pub(super) fn check_entries(
    code: Option<&dyn Executable>,
    batch: &ExportedEntries,
    same_fields: &[String],
    tally: &mut Tally,
) {
    tally.read.entries += batch.entries.len() as u64;
    let object = &batch.object;
    let Some(code) = code.filter(|_| !batch.entries.is_empty()) else { return };
    let Some(fields) = collections(code, object) else { return };
    let Some(field) = fields.iter().find(|field| field.id == Some(batch.id)) else { return };
    check_fit(object, field, &batch.entries, same_fields, tally);
}

fn check_fit(
    object: &ExportedObject,
    field: &CollectionField,
    entries: &[EntryChange],
    same_fields: &[String],
    tally: &mut Tally,
) {
    for entry in entries {
        let json = entry.value.as_deref().unwrap_or_default();
        let random_paths = field.random_paths(json);
        let compared = guarded(|| field.compare(&entry.key, json));
        let compared = compared.unwrap_or_else(|panic| Err(EntryFit::UnreadableValue(panic)));
        if compared.as_ref().is_ok_and(BTreeSet::is_empty) && random_paths.is_empty() {
            continue;
        }
        let name = format!("{}[{}]", object.key, entry_key_json(&entry.key).unwrap_or_default());
        let item = Item { unit: "entry", name: &name };
        let place = Place { service: &object.service, subject: &field.name };
        let mut add = |kind, message: &str| tally.add(kind, place, item, message, CONVERT_ENTRIES);
        match compared {
            Ok(losses) => {
                let value = Place { subject: &format!("{}[]", field.name), ..place };
                for loss in &losses {
                    add_state_loss(loss, value, item, same_fields, tally);
                }
                for path in &random_paths {
                    let member = Place { subject: &format!("{}{path}", value.subject), ..place };
                    tally.add(Random, member, item, RANDOM_DEFAULT, STORE_ENTRIES);
                }
            }
            Err(EntryFit::UnreadableKey(reason)) => add(Unreadable, &format!("the key does not decode: {reason}")),
            Err(EntryFit::UnreadableValue(reason)) => add(Unreadable, &format!("the value does not decode: {reason}")),
            Err(EntryFit::ChangedKey) => add(Hidden, "the new code encodes the key differently, so lookups miss it"),
            Err(EntryFit::Fits | EntryFit::DroppedMembers(_)) => unreachable!("a readable entry has losses instead"),
        }
    }
}
