//! Loads the fields that are about to be stored, and compares the result with the struct.

use serde::de::IgnoredAny;

use super::capture::{StateReport, capture};
use super::equality::UnequalFields;
use super::layout::Reload;
use super::{State, StateError};
use crate::Entity;
use crate::attempt::scope;
use crate::json::members::{Members, member_text, object_text};
use crate::json::proof::TypeProof;
use crate::json::{Encoding, Scan, is_same};
use crate::outline::derived_shape;
use crate::service::Fields;

/// Loads a struct, compares it with the written one, and encodes it.
pub(super) type ComparingReload<'a> = &'a dyn Fn(&Fields, &mut UnequalFields) -> Result<Fields, StateError>;

/// A field that would not load as it is written.
pub(super) struct RefusedField {
    /// `None` if serde does not name it.
    pub(super) name: Option<String>,
    pub(super) reason: String,
    /// Whether it loads, but with other JSON.
    pub(super) has_other_json: bool,
}

impl RefusedField {
    pub(super) fn new(name: &str, reason: &str) -> Self {
        Self { name: Some(name.to_owned()), reason: format!("field `{name}`: {reason}"), has_other_json: false }
    }
}

pub(super) fn prove<T: Entity + State>() -> TypeProof {
    // `migrate` runs at each load and may change any value, so it receives no samples.
    let reload: Reload = |fields| super::encode_fields(&super::decode_fields::<T>(fields)?);
    let mut proof = TypeProof::new(&derived_shape::<T>(), &|sample| round_trip(sample, reload));
    proof.is_plain &= T::__LAYOUT.is_complete;
    proof.has_migration = T::__LAYOUT.migrate.is_some();
    proof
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

/// Returns the `fields` that would not load as in the struct that `save` encodes.
pub(super) fn read_back(
    fields: &Fields,
    report: &mut StateReport,
    save: &dyn Fn() -> Result<Fields, StateError>,
    reload: ComparingReload<'_>,
    unequal: &mut UnequalFields,
) -> Option<Vec<RefusedField>> {
    let load = |with_sets, unequal: &mut _| scope::outside(|| capture(with_sets, || reload(fields, unequal)));
    let (read, findings) = match load(false, unequal) {
        Ok(loaded) => loaded,
        Err(error) => return Some(vec![unreadable(error, report)]),
    };
    // Another order may be that of a set, so it is no reason to refuse.
    report.composition.is_irregular |= report.proof.is_none() || *fields != read;
    if findings.composition.digest == report.composition.digest && is_same_state(fields, &read) {
        return None;
    }
    // Only a report with sets has the findings of each field.
    let (written, mut written_report) = capture(true, save).ok()?;
    let (read, mut read_report) = load(true, &mut UnequalFields::default()).ok()?;
    let added = read.keys().filter(|field| !written.contains_key(*field));
    let refused = written.keys().chain(added).filter_map(|field| {
        // Neither an encoding with a random part nor another format than JSON can be compared.
        let is_comparable = fields.get(field).zip(written.get(field)).is_none_or(|(first, second)| {
            is_same(first, second) && serde_json::from_slice::<IgnoredAny>(first).is_ok()
        });
        let read = take_encoding(field, &read, &mut read_report);
        let written = take_encoding(field, &written, &mut written_report);
        let refused = RefusedField::new(field, &written.difference(&read)?);
        is_comparable.then(|| RefusedField { has_other_json: !is_same(&written.json, &read.json), ..refused })
    });
    Some(refused.collect())
}

fn take_encoding(field: &str, fields: &Fields, report: &mut StateReport) -> Encoding {
    let json = fields.get(field).map(|json| String::from_utf8_lossy(json).into_owned());
    Encoding { json: json.unwrap_or_default(), scan: report.scans.remove(field).unwrap_or_default() }
}

fn unreadable(StateError { field, reason, .. }: StateError, report: &StateReport) -> RefusedField {
    let reason = match field {
        Some(field) => return RefusedField::new(&field, &format!("it cannot be read back: {reason}")),
        None if report.collections.is_empty() => format!("it cannot be read back: {reason}"),
        None => format!("it cannot be read back: {reason}; a `Map` or `Log` cannot be inside `#[serde(flatten)]`"),
    };
    RefusedField { name: None, reason, has_other_json: false }
}

/// Returns whether two encodings have the same fields with the same values, whatever the order of their lists.
pub(crate) fn is_same_state(one: &Fields, other: &Fields) -> bool {
    one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(one, other)| is_same(one, other))
}
