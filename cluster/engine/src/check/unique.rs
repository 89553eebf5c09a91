//! Finds the objects that share a value of a field that the new build makes unique, or of a unique field that it
//! migrates.

use std::collections::BTreeMap;

use abide_model::index::IndexDefinition;
use abide_model::index::claim::UniqueValue;
use abide_sdk::service::Fields;
use parking_lot::Mutex;

use super::FindingKind::{Duplicated, Unchecked};
use super::tally::{Item, Place, Tally};

/// Memory for the values of all fields, in bytes.
const SEEN_BYTES_MAX: usize = 256 << 20;
/// Estimated memory of one value without its object's key, in bytes.
const VALUE_BYTES: usize = 96;

/// All workers share it, because the objects of a value can be in any partitions.
#[derive(Default)]
pub(super) struct UniqueCheck(Mutex<SeenValues>);

#[derive(Default)]
struct SeenValues {
    holders: BTreeMap<UniqueValue, FirstHolder>,
    bytes: usize,
}

/// The first object with a value.
struct FirstHolder {
    /// `None` once the object is reported.
    key: Option<String>,
    /// Whether the deploy adds any claim to the value. Other duplicates exist without the deploy too.
    has_new_claim: bool,
}

/// An object as the new build loads it.
#[derive(Clone, Copy)]
pub(super) struct UniqueCandidate<'a> {
    pub(super) key: &'a str,
    pub(super) loaded: &'a Fields,
    /// Whether the object has yet to claim its value.
    pub(super) is_new: bool,
}

impl UniqueCheck {
    pub(super) fn check_object(&self, index: &IndexDefinition, object: UniqueCandidate<'_>, tally: &mut Tally) {
        let Some(field) = index.unique_field() else { return };
        let json = object.loaded.get(field).map(|json| &json[..]);
        let Some(value) = UniqueValue::of(index.id(), index, object.key, json) else { return };
        let place = Place { service: &index.service, subject: field };
        let mut seen = self.0.lock();
        if let Some(first) = seen.holders.get_mut(&value) {
            first.has_new_claim |= object.is_new;
            if !first.has_new_claim {
                return;
            }
            let message = "the field is unique in the new build, but these objects share their values with others";
            let remedy = "change or clear the values first; or accept this finding, and the duplicates stay";
            for key in first.key.take().as_deref().into_iter().chain([object.key]) {
                tally.add(Duplicated, place, Item { unit: "object", name: key }, message, remedy);
            }
        } else if seen.bytes < SEEN_BYTES_MAX {
            seen.bytes += VALUE_BYTES + object.key.len();
            seen.holders.insert(value, FirstHolder { key: Some(object.key.to_owned()), has_new_claim: object.is_new });
        } else {
            let message = "the unique field has more values than the check can compare";
            let remedy = "accept this finding; `abide status` reports duplicates after the deploy";
            tally.add(Unchecked, place, Item { unit: "object", name: object.key }, message, remedy);
        }
    }
}
