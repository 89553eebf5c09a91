//! Decodes the fields that are about to be stored. After a turn, the copies take their places in the struct.
//!
//! An object with `bind_prepared` loads again instead.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::State;
use super::capture::{StateReport, capture, capture_write};
use super::reuse::{JsonOffer, REUSED_BYTES_MIN};
use crate::changed_values::equality::FieldVisitor;
use crate::entity::Entity;
use crate::fields::{Fields, Reload, StateError, StateLayout};
use crate::index::declaration::IndexDeclarations;
use crate::json::dropped::FOREIGN_VALUES;
use crate::json::members::{Members, member_text, object_text};
use crate::json::{Encoding, Scan, is_same};
use crate::proof::TypeProof;
use crate::shape::derived_shape;
use crate::{panics, polling};

/// The check of one write. Its findings go to `report`.
pub struct ReadBack<'a> {
    pub(super) fields: &'a Fields,
    pub(super) report: &'a mut StateReport,
    /// Returns whether a field is stored, and has had the same JSON before the handler.
    pub(super) is_unchanged: &'a dyn Fn(&str) -> bool,
    /// The stored fields before a turn.
    pub(super) stored: &'a Fields,
}

/// The effect of a read-back on the struct.
pub enum Settlement {
    /// It still has the written encoding, or the write is refused.
    Kept,
    /// It has taken fields of its copy, and now has this encoding.
    Replaced(Fields),
    /// Only a load can give it the stored values.
    NeedsReload,
}

/// The code that has built a struct.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Origin {
    Decoded,
    /// The program's function, as in `bind_prepared`. It may fill parts of any field, and expects a new struct.
    Prepared,
}

pub(super) struct DecodedCopy<T> {
    entity: T,
    /// The fields that may differ from the original. It is `None` if one of them may hold a collection.
    stale: Option<Vec<&'static str>>,
    has_same_json: bool,
}

/// The comparison of the written fields with the encoding of their copy.
struct Recoding {
    /// The fields that differ in more than their order.
    differing: BTreeSet<String>,
    /// The encodings of the numbers, strings and other scalars that load with other JSON.
    scalars: Fields,
    /// Whether each decoded field has exactly the written bytes.
    has_same_json: bool,
}

impl ReadBack<'_> {
    pub(crate) fn settle<T: Entity>(mut self, entity: &mut T, origin: Origin) -> Settlement {
        let Some(mut copy) = self.decode(entity) else { return Settlement::Kept };
        // An infinity comes from a default or a conversion, and the copy has NaN in its place.
        let can_swap = T::__CAN_SWAP && self.report.non_finite_fields().is_empty();
        let (Some(stale), true) = (copy.stale, can_swap) else { return Settlement::NeedsReload };
        if stale.is_empty() {
            return Settlement::Kept;
        }
        if origin == Origin::Prepared {
            return Settlement::NeedsReload;
        }
        entity.__swap(&mut copy.entity, &stale);
        if copy.has_same_json && T::__LAYOUT.has_separate_fields {
            return Settlement::Kept;
        }
        self.save_again(&|| entity.save())
    }

    fn save_again(&self, save: &dyn Fn() -> Result<Fields, StateError>) -> Settlement {
        let _offer = JsonOffer::new(self.fields);
        capture(false, save).map_or(Settlement::NeedsReload, |(fields, _)| Settlement::Replaced(fields))
    }

    /// Returns `None` after a refusal. The callees are not generic, so that all object types share their code.
    pub(super) fn decode<T: Entity>(&mut self, entity: &T) -> Option<DecodedCopy<T>> {
        let mut copy = None;
        let Recoding { mut differing, scalars, has_same_json } =
            self.recode(&T::__LAYOUT, &mut |fields| copy.insert(T::load(fields)?).save())?;
        let copy = copy?;
        if !scalars.is_empty() {
            self.normalize(scalars, T::__indexes, &|fields| T::load(fields)?.save());
            differing.extend(self.report.normal_forms.keys().cloned());
        }
        let stale = self.compare(&T::__LAYOUT, &differing, &|visit| entity.__compare(&copy, visit));
        self.report.refused.is_empty().then_some(DecodedCopy { entity: copy, stale, has_same_json })
    }

    fn is_changed(&self, field: &str) -> bool {
        !(self.is_unchanged)(field)
    }

    /// Returns whether `field` is decoded although it has its stored JSON, as after a change from `Euros(5)` to
    /// `Cents(5)`. A large field would slow every turn.
    fn may_hide_change(&self, field: &str) -> bool {
        self.report.proof.as_ref().is_some_and(|proof| proof.untagged_fields.contains(&field))
            && self
                .stored
                .get(field)
                .is_some_and(|it| it.len() < REUSED_BYTES_MIN && self.fields.get(field) == Some(it))
    }

    /// Gives the indexed fields among `scalars` the JSON of their copies. Indexes read the stored JSON, so a decoder that
    /// writes an address in lower case would otherwise give two objects one unique value.
    #[cold]
    fn normalize(
        &mut self,
        mut scalars: Fields,
        indexes: fn() -> IndexDeclarations,
        load_and_save: &dyn Fn(&Fields) -> Result<Fields, StateError>,
    ) {
        let indexes = polling::outside(indexes).unwrap_or_default();
        let indexed = || indexes.iter().flat_map(|index| &index.definition.fields);
        scalars.retain(|name, _| indexed().any(|field| field.name == *name));
        for (name, json) in scalars {
            let recode = |json: Bytes| {
                let mut fields = self.fields.clone();
                fields.insert(name.clone(), json);
                let load = || polling::outside(|| capture(false, || load_and_save(&fields)));
                catch_unwind(AssertUnwindSafe(load)).ok()?.ok()?.0.remove(&name)
            };
            // A field with `skip_deserializing` is computed for its readers, and its copy has only the default.
            if panics::can_be_caught()
                && FOREIGN_VALUES.iter().all(|other| recode((*other).into()) == Some(json.clone()))
            {
                continue;
            }
            if recode(json.clone()).is_some_and(|again| again == json) {
                self.report.normal_forms.insert(name, json);
            } else {
                let reason = "it is indexed, and each load changes it; let its decoder keep the values that it returns";
                self.report.refused.push(RefusedField::changed(&name, reason));
            }
        }
    }

    fn recode(
        &mut self,
        layout: &StateLayout,
        load_and_save: &mut dyn FnMut(&Fields) -> Result<Fields, StateError>,
    ) -> Option<Recoding> {
        let is_decoded = |name: &String| !layout.has_separate_fields || self.is_changed(name);
        let mut written = self.fields.clone();
        written.retain(|name, _| is_decoded(name) || self.may_hide_change(name));
        let _offer = JsonOffer::new(&written);
        let (read, mut findings) = match polling::outside(|| capture_write(false, || load_and_save(&written))) {
            Ok(loaded) => loaded,
            Err(error) => {
                self.report.refused.push(unreadable(error, self.report));
                return None;
            }
        };
        written.retain(|name, _| is_decoded(name));
        let differs = |name: &&String| !is_reordered(&written, &read, name);
        let added = read.keys().filter(|name| !self.fields.contains_key(*name));
        let differing: BTreeSet<_> = written.keys().filter(differs).chain(added).cloned().collect();
        let mut scalars = Fields::new();
        for (name, json) in written.iter().filter(|(name, _)| self.is_changed(name)) {
            let other = read.get(name).filter(|other| *other != json && !matches!(other.first(), Some(b'[' | b'{')));
            scalars.extend(other.map(|other| (name.clone(), other.clone())));
        }
        findings.refused.retain(|field| field.name.as_ref().is_none_or(is_decoded));
        self.report.refused = findings.refused;
        let has_same_json = differing.is_empty() && written.iter().all(|(name, json)| read.get(name) == Some(json));
        self.report.refused.is_empty().then_some(Recoding { differing, scalars, has_same_json })
    }

    /// Refuses the fields whose meaning changes, and returns [`DecodedCopy::stale`].
    fn compare(
        &mut self,
        layout: &StateLayout,
        differing: &BTreeSet<String>,
        visit_fields: &dyn Fn(FieldVisitor<'_>),
    ) -> Option<Vec<&'static str>> {
        let mut stale = Vec::new();
        let mut collections = 0;
        let is_unlisted = |name: &str| layout.field(name).is_none();
        visit_fields(&mut |name, are_equal, values| {
            // The copy of a collection lacks the unsaved entries.
            if self.report.collections.iter().any(|it| it.lock().field.as_deref() == Some(name)) {
                collections += 1;
                return;
            }
            let differs = differing.iter().any(|other| other == name || is_unlisted(name) && is_unlisted(other));
            let is_changed = !self.report.is_plain() && (is_unlisted(name) || self.is_changed(name));
            if !differs && !is_changed && !self.may_hide_change(name) {
                return;
            }
            // User code may panic on the copy, which lacks its `skip` members, and the write must stand.
            let compare = || catch_unwind(AssertUnwindSafe(are_equal)).ok()?;
            let are_equal = if differs { Some(false) } else { panics::can_be_caught().then(compare).flatten() };
            if are_equal == Some(true) {
                return;
            }
            stale.extend((differs || is_changed).then_some(name));
            // A field that is decoded only with its neighbours is not written.
            let is_written = is_unlisted(name) || self.is_changed(name) || self.may_hide_change(name);
            if let Some(reason) = values.filter(|_| is_written).and_then(|values| values.change(are_equal.is_some())) {
                self.report.refused.push(RefusedField::changed(name, &reason));
            }
        });
        (collections == self.report.collections.len()).then_some(stale)
    }
}

/// Returns whether both encodings of a field seem to have the same bytes in any order, as those of a hash map do.
/// An exact answer would cost several times the turn. A wrong one keeps the value that was written.
fn is_reordered(written: &Fields, read: &Fields, name: &str) -> bool {
    let sum = |json: &[u8]| json.iter().fold(0_u32, |sum, byte| sum.wrapping_add(u32::from(*byte) * u32::from(*byte)));
    written.get(name).zip(read.get(name)).is_some_and(|(one, other)| one == other || sum(one) == sum(other))
}

/// A field that would not load, or would load with another meaning.
pub(super) struct RefusedField {
    /// `None` if serde does not name it.
    pub(super) name: Option<String>,
    pub(super) reason: String,
    pub(super) would_load: bool,
}

impl RefusedField {
    pub(super) fn new(name: &str, reason: &str) -> Self {
        Self { name: Some(name.to_owned()), reason: format!("field `{name}`: {reason}"), would_load: false }
    }

    fn changed(name: &str, reason: &str) -> Self {
        Self { would_load: true, ..Self::new(name, reason) }
    }
}

pub(super) fn prove<T: Entity + State>() -> TypeProof {
    // `migrate` runs at each load and may change any value, so it receives no samples.
    let reload: Reload = |fields| super::encode_fields(&super::decode_fields::<T>(fields)?);
    let mut proof = TypeProof::new(&derived_shape::<T>(), &|sample| round_trip(sample, reload));
    proof.is_plain &= T::__LAYOUT.is_complete;
    proof.has_migration = T::__LAYOUT.migrate.is_some();
    if !proof.is_plain {
        proof.untagged_fields = untagged_fields(&|visit| {
            let entity = T::default();
            entity.__compare(&entity, visit);
        });
    }
    proof
}

/// Returns the fields of a default state that hold an untagged enum. A `Default` may panic.
fn untagged_fields(visit_fields: &dyn Fn(FieldVisitor<'_>)) -> Vec<&'static str> {
    let mut names = Vec::new();
    _ = catch_unwind(AssertUnwindSafe(|| {
        visit_fields(&mut |name, _, values| {
            names.extend(values.is_some_and(|values| values.has_untagged_enum()).then_some(name));
        });
    }));
    names
}

fn round_trip(sample: &str, reload: Reload) -> Option<Encoding> {
    let members = Members::parse(sample)?.ordered.into_iter();
    let fields = members.map(|(name, json)| (name, json.to_owned().into())).collect();
    let (read, report) = capture(true, || reload(&fields)).ok()?;
    let members: Vec<_> = read.iter().map(|(name, json)| member_text(name, &String::from_utf8_lossy(json))).collect();
    let mut scan = Scan::default();
    scan.composition = report.composition;
    Some(Encoding { json: object_text(&members), scan })
}

fn unreadable(StateError { field, reason, .. }: StateError, report: &StateReport) -> RefusedField {
    let reason = match field {
        Some(field) => return RefusedField::new(&field, &format!("it cannot be read back: {reason}")),
        None if report.collections.is_empty() => format!("it cannot be read back: {reason}"),
        None => format!("it cannot be read back: {reason}; a `Map` or `Log` cannot be inside `#[serde(flatten)]`"),
    };
    RefusedField { name: None, reason, would_load: false }
}

/// Returns whether two encodings have the same fields with the same values, whatever the order of their lists.
pub(crate) fn is_same_state(one: &Fields, other: &Fields) -> bool {
    one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(one, other)| is_same(one, other))
}
