//! Finds the objects that share a value of a field that the new build makes unique.

use std::collections::BTreeMap;

use abide_model::index::IndexDefinition;
use abide_model::index::claim::UniqueValue;
use parking_lot::Mutex;

use super::FindingKind::{Duplicated, Unchecked};
use super::export::ExportedObject;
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
    /// The key of each value's first object, until that object is reported.
    first_keys: BTreeMap<UniqueValue, Option<String>>,
    bytes: usize,
}

impl UniqueCheck {
    pub(super) fn check_object(&self, index: &IndexDefinition, object: &ExportedObject, tally: &mut Tally) {
        let Some(field) = index.unique_field() else { return };
        let stored = object.fields.get(field).map(|json| &json[..]);
        let Some(value) = UniqueValue::of(index.id(), index, &object.key, stored) else { return };
        let place = Place { service: &object.service, subject: field };
        let mut seen = self.0.lock();
        if let Some(first) = seen.first_keys.get_mut(&value) {
            let message = "the field is unique in the new build, but these objects share their values with others";
            let remedy = "change or clear the values first; or accept this finding, and the duplicates stay";
            for key in first.take().iter().chain([&object.key]) {
                tally.add(Duplicated, place, Item { unit: "object", name: key }, message, remedy);
            }
        } else if seen.bytes < SEEN_BYTES_MAX {
            seen.bytes += VALUE_BYTES + object.key.len();
            seen.first_keys.insert(value, Some(object.key.clone()));
        } else {
            let message = "the unique field has more values than the check can compare";
            let remedy = "accept this finding; `abide status` reports duplicates after the deploy";
            tally.add(Unchecked, place, Item { unit: "object", name: &object.key }, message, remedy);
        }
    }
}
