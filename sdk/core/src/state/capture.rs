//! Finds the collections of an object, and the fields that would not be read back as they were written.
//!
//! [`Entity::save`] returns only bytes, and users may implement it. The findings of the encoder therefore pass through
//! a thread-local report.

use std::cell::RefCell;
use std::collections::BTreeMap;

use abide_model::collection::{CollectionChange, CollectionId};
use abide_model::error::STATE_MISMATCH;
use abide_model::protocol::Failure;
use serde::Serialize;

use super::StateError;
use super::layout::Reload;
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::collection::source::EntrySource;
use crate::json::{Scan, Sets, equivalent};
use crate::service::{Executable, Fields, Instance};
use crate::{Entity, observer};

thread_local! {
    static REPORT: RefCell<Option<StateReport>> = const { RefCell::new(None) };
}

/// The findings in the state of one object.
#[derive(Default)]
pub(crate) struct StateReport {
    scans: BTreeMap<String, Scan>,
    /// The hash sets, if requested.
    pub(crate) sets: Option<Sets>,
    /// A failed round trip.
    unreadable: Option<String>,
    /// The maps and logs, in the order of their fields.
    pub(crate) collections: Vec<CollectionHandle>,
    /// The number of `collections` whose field is known.
    placed: usize,
}

impl StateReport {
    /// Assigns the collection that was just serialized to `field`, whose value is `json`.
    fn place_collection(&mut self, field: &str, json: &str) -> Result<(), String> {
        let placed = std::mem::replace(&mut self.placed, self.collections.len());
        match &self.collections[placed..] {
            [collection] if collection.lock().json() == json => {
                collection.lock().field = Some(field.to_owned());
                Ok(())
            }
            _ => Err("a `Map` or `Log` cannot be nested in a field; make it a field of the object".to_owned()),
        }
    }

    /// Returns the number of NaNs and infinities in `field`.
    pub(crate) fn non_finite(&self, field: &str) -> usize {
        self.scans.get(field).map_or(0, |scan| scan.non_finite.count)
    }

    /// Returns the failure for state that must not be written. `allowed` returns how many NaNs a field has stored
    /// already: earlier releases accepted them, and those objects have to stay usable.
    pub(crate) fn refusal(&self, allowed: impl Fn(&str) -> usize) -> Option<Failure> {
        let number = self.scans.iter().find_map(|(field, scan)| {
            let reason = scan.lost_number().filter(|_| scan.non_finite.count > allowed(field))?;
            Some(format!("field `{field}`: {reason}"))
        });
        let reason = number.or_else(|| self.unreadable.clone())?;
        Some(Failure::coded(500, STATE_MISMATCH, format!("the state was not stored: {reason}")))
    }
}

/// Restores the outer report, also when user code panics.
struct ReportGuard(Option<StateReport>);

impl Drop for ReportGuard {
    fn drop(&mut self) {
        REPORT.set(self.0.take());
    }
}

/// Runs `save` and returns the findings with the fields. The caller decides whether to refuse them.
pub(crate) fn capture(
    with_sets: bool,
    save: impl FnOnce() -> Result<Fields, StateError>,
) -> Result<(Fields, StateReport), StateError> {
    let report = StateReport { sets: with_sets.then(Sets::default), ..StateReport::default() };
    let _outer = ReportGuard(REPORT.replace(Some(report)));
    Ok((save()?, REPORT.take().unwrap_or_default()))
}

/// Returns whether this thread is inside [`capture`].
pub(crate) fn is_active() -> bool {
    REPORT.with_borrow(Option::is_some)
}

/// Adds a collection to the report. Returns `false` outside [`capture`].
pub(crate) fn found_collection(collection: &CollectionHandle) -> bool {
    REPORT.with_borrow_mut(|report| {
        let Some(report) = report else { return false };
        // A scan serializes a field a second time.
        if !report.collections.last().is_some_and(|last| last.is(collection)) {
            report.collections.push(collection.clone());
        }
        true
    })
}

/// Adds an encoded field to the report. Outside [`capture`], a lost number is an error.
pub(super) fn record<T: Serialize + ?Sized>(field: &str, value: &T, json: &str) -> Result<(), String> {
    let with_sets = REPORT.with_borrow_mut(|report| match report {
        Some(report) if report.placed < report.collections.len() => {
            report.place_collection(field, json).map(|()| report.sets.is_some())
        }
        report => Ok(report.as_ref().is_some_and(|report| report.sets.is_some())),
    })?;
    let Some(mut scan) = Scan::of(value, json, with_sets) else { return Ok(()) };
    REPORT.with_borrow_mut(|report| {
        let Some(report) = report else { return scan.lost_number().map_or(Ok(()), Err) };
        if let Some(sets) = &mut report.sets {
            sets.extend(scan.sets.take());
        }
        if scan.non_finite.count > 0 || observer::is_installed() {
            report.scans.insert(field.to_owned(), scan);
        }
        Ok(())
    })
}

/// Saves `entity`. In a test world, also reads the fields back and reports the first difference. Elsewhere, only an
/// object with a new collection is read back.
pub(crate) fn save<T: Entity>(entity: &T) -> Result<Fields, StateError> {
    let fields = entity.save()?;
    if T::KIND.is_keyed() {
        read_back(&fields, |fields| T::load(fields).err(), |fields| T::load(fields)?.save());
    }
    Ok(fields)
}

/// Loads an object from its fields, and returns only the error.
type LoadCheck = fn(&Fields) -> Option<StateError>;

/// Performs the checks of [`save`]. It is not generic, so that all object types share its code.
fn read_back(fields: &Fields, load: LoadCheck, reload: Reload) {
    let is_new = |collection: &CollectionHandle| !collection.lock().is_loadable;
    let has_new_collection = || REPORT.with_borrow(|report| report.iter().any(|it| it.collections.iter().any(is_new)));
    if (observer::is_installed() || has_new_collection())
        && let Some(mut report) = REPORT.take()
    {
        report.unreadable = report.collections.iter().any(is_new).then(|| check_loads(fields, &report, load)).flatten();
        if report.unreadable.is_none() && observer::is_installed() {
            report.unreadable = round_trip(fields, &report, reload);
        }
        REPORT.set(Some(report));
    }
}

/// A collection cannot load where serde buffers its value, so storing it there would make the object unusable.
fn check_loads(fields: &Fields, report: &StateReport, load: LoadCheck) -> Option<String> {
    if let Some(error) = load(fields) {
        return Some(format!("it cannot be read back: {error}; a `Map` or `Log` cannot be inside `#[serde(flatten)]`"));
    }
    report.collections.iter().for_each(|collection| collection.lock().is_loadable = true);
    None
}

fn round_trip(fields: &Fields, report: &StateReport, reload: Reload) -> Option<String> {
    let (again, kept) = match capture(false, || reload(fields)) {
        Ok(decoded) => decoded,
        Err(error) => return Some(format!("it cannot be read back: {error}")),
    };
    fields.keys().chain(again.keys()).find_map(|field| {
        let reason = match (fields.get(field), again.get(field)) {
            (Some(written), Some(read)) if equivalent(written, read, &Sets::ALL) => {
                report.scans.get(field)?.lost_some(kept.scans.get(field))?
            }
            _ => "another value is read back".to_owned(),
        };
        Some(format!("field `{field}`: {reason}"))
    })
}

/// Returns the fields of an object that has no stored state.
///
/// # Errors
/// [`StateError`] when a field does not serialize.
pub fn default_fields(service: &dyn Executable) -> Result<Fields, StateError> {
    let (fields, report) = capture(false, || service.instantiate(&Fields::new())?.fields())?;
    Ok(fields.into_iter().filter(|(field, _)| report.non_finite(field) == 0).collect())
}

/// The state of an object after a turn.
pub struct SavedState {
    /// All fields.
    pub fields: Fields,
    /// The changes of its collections. The caller applies them to their source once they are proposed.
    pub collections: Vec<CollectionChange>,
}

/// Returns the state of `instance` after a turn that began with `before`, or the failure that refuses it. A new
/// collection gets its id from `create`, and reads from `source`, which is created if needed.
///
/// # Errors
/// [`StateError`] when a field does not serialize.
#[inline]
pub fn state_after_turn(
    service: &dyn Executable,
    instance: &dyn Instance,
    before: &Fields,
    source: &mut Option<EntrySource>,
    create: impl FnMut() -> CollectionId,
) -> Result<Result<SavedState, Failure>, StateError> {
    let (mut fields, report) = capture(false, || instance.fields())?;
    if report.refusal(|_| 0).is_some() {
        let (_, stored) = capture(false, || service.instantiate(before)?.fields())?;
        let allowed = |field: &str| if before.contains_key(field) { stored.non_finite(field) } else { 0 };
        if let Some(failure) = report.refusal(allowed) {
            return Ok(Err(failure));
        }
    }
    if report.collections.is_empty() {
        return Ok(Ok(SavedState { fields, collections: Vec::new() }));
    }
    Ok(take_changes(&report.collections, &mut fields, source, create)
        .map(|collections| SavedState { fields, collections }))
}
