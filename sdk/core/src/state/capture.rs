//! Finds the collections of an object, and the fields that would not load.
//!
//! [`Entity::save`] returns only bytes, and users may implement it. The findings of the encoder therefore pass through
//! a thread-local report.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use abide_model::collection::{CollectionChange, CollectionId};
use abide_model::error::STATE_MISMATCH;
use abide_model::protocol::Failure;
use bytes::Bytes;

use super::non_finite::NonFiniteFields;
use super::read_back::{ReadBack, RefusedField};
use super::reuse::REUSED_BYTES_MIN;
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::collection::source::EntrySource;
use crate::entity::Entity;
use crate::executable::{Executable, Instance};
use crate::fields::{Fields, StateError};
use crate::json::{Composition, ErasedValue, Scan, Sets, Structure};
use crate::proof::TypeProof;

thread_local! {
    static REPORT: RefCell<Option<StateReport>> = const { RefCell::new(None) };
}

/// The findings in the state of one object.
#[derive(Default)]
pub(crate) struct StateReport {
    /// Whether the fields are about to be stored, so that they must be read back.
    pub(super) is_write: bool,
    /// Whether the caller reads them back itself.
    is_turn: bool,
    /// Whether the next save could reuse the JSON of a field.
    pub(crate) has_large_field: bool,
    /// The proof of the struct in a write, if the macros generated its code.
    pub(super) proof: Option<Rc<TypeProof>>,
    /// The sum over all fields. It is complete only with sets, or for a plain type.
    pub(super) composition: Composition,
    /// The fields with a `null` that stands for a number.
    pub(super) scans: BTreeMap<String, Scan>,
    /// The fields that are stored although `skip_serializing_if` omits them.
    pub(crate) omitted: Vec<&'static str>,
    /// The new values of omitted fields, if the replayed journal lacks their writes.
    pub(crate) unrecorded: Fields,
    /// The hash sets, if requested.
    pub(crate) sets: Option<Sets>,
    /// The structure of one field, if requested.
    pub(super) examined: Option<Box<ExaminedField>>,
    pub(super) refused: Vec<RefusedField>,
    /// The JSON in which indexed fields load, where it differs from their encoding. It is stored in its place.
    pub(crate) normal_forms: Fields,
    /// The fields that would be refused if an earlier release had not stored them.
    tolerated: Vec<RefusedField>,
    /// The maps and logs, in the order of their fields.
    pub(crate) collections: Vec<CollectionHandle>,
    /// The number of `collections` whose field is known.
    placed: usize,
}

pub(super) struct ExaminedField {
    pub(super) name: String,
    pub(super) structure: Structure,
}

impl StateReport {
    /// Assigns the collection that was just serialized to `field`, whose value is `json`.
    fn place_collection(&mut self, field: &str, json: &[u8]) -> Result<(), String> {
        let placed = std::mem::replace(&mut self.placed, self.collections.len());
        match &self.collections[placed..] {
            [collection] if collection.lock().json().as_bytes() == json => {
                collection.lock().field = Some(field.to_owned());
                Ok(())
            }
            _ => Err("a `Map` or `Log` cannot be nested in a field; make it a field of the object".to_owned()),
        }
    }

    #[inline]
    pub(super) fn is_proved(&self) -> bool {
        self.proof.as_ref().is_some_and(|proof| !proof.has_migration && proof.covers(&self.composition))
    }

    /// Like [`StateReport::is_proved`], but ignores `migrate`.
    pub(super) fn is_plain(&self) -> bool {
        self.proof.as_ref().is_some_and(|proof| proof.covers(&self.composition))
    }

    /// Returns the number of NaNs and infinities in `field`.
    pub(crate) fn non_finite(&self, field: &str) -> usize {
        self.scans.get(field).map_or(0, |scan| scan.non_finite.count)
    }

    pub(crate) fn non_finite_fields(&self) -> NonFiniteFields {
        self.scans.iter().map(|(field, scan)| (field.clone(), scan.non_finite_kinds)).collect()
    }

    pub(crate) fn refuse(&mut self, field: &str, reason: &str) {
        self.refused.push(RefusedField::new(field, reason));
    }

    /// Accepts a changed meaning in the fields that are not written.
    pub(crate) fn tolerate_unwritten(&mut self, is_unwritten: impl Fn(&str) -> bool) {
        self.refused.retain(|field| !field.would_load || !field.name.as_deref().is_some_and(&is_unwritten));
    }

    /// Accepts the unchanged fields that were refused in `earlier`, the report of a state that is stored already.
    pub(crate) fn tolerate_stored(&mut self, earlier: &Self, is_unchanged: impl Fn(&str) -> bool) {
        let is_stored = |field: &mut RefusedField| {
            let mut known = earlier.refused.iter().chain(&earlier.tolerated);
            known.any(|known| known.name == field.name) && field.name.as_deref().is_some_and(&is_unchanged)
        };
        self.tolerated.extend(self.refused.extract_if(.., is_stored));
    }

    /// Returns the error of a field that is missing in `fields` because it does not serialize.
    pub(crate) fn unencoded(&self, fields: &Fields) -> Option<&str> {
        let is_missing = |name: &String| !fields.contains_key(name);
        let mut unreadable = self.refused.iter().filter(|field| !field.would_load);
        unreadable.find(|field| field.name.as_ref().is_some_and(is_missing)).map(|field| field.reason.as_str())
    }

    /// Returns the failure for state that must not be written. `allowed` returns how many NaNs a field has stored
    /// already: earlier releases accepted them, and those objects have to stay usable.
    pub(crate) fn refusal(&self, allowed: impl Fn(&str) -> usize) -> Option<Failure> {
        let number = self.scans.iter().find_map(|(field, scan)| {
            let reason = scan.lost_number().filter(|_| scan.non_finite.count > allowed(field))?;
            Some(format!("field `{field}`: {reason}"))
        });
        let reason = number.or_else(|| Some(self.refused.first()?.reason.clone()))?;
        Some(refused_write(&reason))
    }
}

pub(crate) fn refused_write(reason: &str) -> Failure {
    Failure::coded(500, STATE_MISMATCH, format!("the state was not stored: {reason}"))
}

/// Restores the outer report, also when user code panics.
struct ReportGuard(Option<Box<StateReport>>);

impl Drop for ReportGuard {
    fn drop(&mut self) {
        REPORT.with_borrow_mut(|report| match self.0.take() {
            Some(outer) => *report = Some(*outer),
            None => *report = None,
        });
    }
}

/// Runs `save` and returns the findings with the fields. The caller decides whether to refuse them.
pub(crate) fn capture(
    with_sets: bool,
    save: impl FnOnce() -> Result<Fields, StateError>,
) -> Result<(Fields, StateReport), StateError> {
    let _outer = begin(Purpose::Read, with_sets);
    finish(save())
}

/// Like [`capture`], and checks that the fields load.
pub(crate) fn capture_write(
    with_sets: bool,
    save: impl FnOnce() -> Result<Fields, StateError>,
) -> Result<(Fields, StateReport), StateError> {
    let _outer = begin(Purpose::Write, with_sets);
    finish(save())
}

/// Like [`capture_write`], but leaves the read-back to [`Instance::settle`].
pub(super) fn capture_turn(instance: &dyn Instance) -> Result<(Fields, StateReport), StateError> {
    let _outer = begin(Purpose::Turn, false);
    finish(instance.fields())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Read,
    Write,
    Turn,
}

fn begin(purpose: Purpose, with_sets: bool) -> ReportGuard {
    REPORT.with_borrow_mut(|report| {
        let outer = report.as_mut().map(|outer| Box::new(std::mem::take(outer)));
        // A report is large, so it is built in its place.
        *report = Some(StateReport {
            is_write: purpose != Purpose::Read,
            is_turn: purpose == Purpose::Turn,
            sets: with_sets.then(Sets::default),
            ..StateReport::default()
        });
        ReportGuard(outer)
    })
}

#[inline]
fn finish(fields: Result<Fields, StateError>) -> Result<(Fields, StateReport), StateError> {
    Ok((fields?, REPORT.take().unwrap_or_default()))
}

/// Returns `None` outside [`capture`]. `change` must not run user code.
#[inline]
pub(super) fn with_report<T>(change: impl FnOnce(&mut StateReport) -> T) -> Option<T> {
    REPORT.with_borrow_mut(|report| report.as_mut().map(change))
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

/// Adds an encoded field to the report, and returns its JSON with marks. Outside [`capture`], a lost number is an error.
pub(super) fn record(
    field: &str,
    value: &dyn ErasedValue,
    structure: &dyn Fn() -> Structure,
    json: Bytes,
) -> Result<Bytes, String> {
    if json.len() >= REUSED_BYTES_MIN {
        with_report(|report| report.has_large_field = true);
    }
    let with_sets = REPORT.with_borrow_mut(|report| match report {
        Some(report) if report.placed < report.collections.len() => {
            report.place_collection(field, &json).map(|()| report.sets.is_some())
        }
        report => Ok(report.as_ref().is_some_and(|report| report.sets.is_some())),
    })?;
    examine(field, structure);
    if !with_sets && !needs_scan(&json) {
        return Ok(json);
    }
    let mut scan = Scan::of(value, with_sets);
    let json = if scan.null_somes > 0 { with_marks(json, &scan, &|| value.json().ok()) } else { json };
    add_scan(field, &mut scan).map(|()| json)
}

#[cold]
fn with_marks(json: Bytes, scan: &Scan, encode: &dyn Fn() -> Option<String>) -> Bytes {
    let marked = str::from_utf8(&json).ok().and_then(|plain| scan.marks.apply(plain, false, encode));
    marked.map_or(json, Bytes::from)
}

/// A scan finds the values behind a `null`, and the composition, which only the proof of a plain type reads.
fn needs_scan(json: &[u8]) -> bool {
    let has_plain_type = with_report(|report| report.proof.as_ref().is_some_and(|proof| proof.is_plain));
    has_plain_type == Some(true) || memchr::memmem::find(json, b"null").is_some()
}

fn examine(field: &str, structure: &dyn Fn() -> Structure) {
    if let Some(mut examined) = with_report(|report| report.examined.take_if(|it| it.name == field)).flatten() {
        examined.structure = structure();
        with_report(|report| report.examined = Some(examined));
    }
}

fn add_scan(field: &str, scan: &mut Scan) -> Result<(), String> {
    REPORT.with_borrow_mut(|report| {
        let Some(report) = report else { return scan.lost_number().map_or(Ok(()), Err) };
        report.composition.extend(&scan.composition);
        if let Some(sets) = &mut report.sets {
            sets.extend(scan.sets.take());
        }
        if scan.non_finite.count > 0 {
            report.scans.insert(field.to_owned(), std::mem::take(scan));
        }
        Ok(())
    })
}

/// Saves `entity`. A write also reads the fields back, unless the type proves that unnecessary.
pub(crate) fn save<T: Entity>(entity: &T) -> Result<Fields, StateError> {
    let fields = entity.save()?;
    if T::KIND.is_keyed() {
        read_back_if_due(&fields, &|read_back| drop(read_back.decode(entity)));
    }
    Ok(fields)
}

fn read_back_if_due(fields: &Fields, decode: &dyn Fn(&mut ReadBack<'_>)) {
    let is_due = |it: &mut StateReport| it.is_write && !it.is_turn && it.refused.is_empty() && !it.is_proved();
    if with_report(is_due) == Some(true)
        && let Some(mut report) = REPORT.take()
    {
        decode(&mut ReadBack { fields, report: &mut report, is_unchanged: &|_| false, stored: &Fields::new() });
        REPORT.set(Some(report));
    }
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

/// Returns the state to store after a turn from `before` to `fields`, or the failure that refuses it. A new
/// collection gets its id from `create`, and reads from `source`, which is created if needed.
///
/// # Errors
/// [`StateError`] when a field does not serialize.
#[inline]
pub(super) fn admit_turn(
    service: &dyn Executable,
    mut fields: Fields,
    report: &StateReport,
    before: &Fields,
    source: &mut Option<EntrySource>,
    create: impl FnMut() -> CollectionId,
) -> Result<Result<SavedState, Failure>, StateError> {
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
