//! Visits the objects of one service, through an index where a partition has a suitable one.

use abide_model::id::ObjectId;
use abide_model::index::IndexOrigin;
use abide_model::table::{IndexDefinitions, IndexRows, ObjectRow, Objects, States, Table as _};
use abide_model::view::{RawView, View as _};
use abide_sql::Scan;

use super::lookup::IndexLookup;
use super::typed::KEY_COLUMN;
use crate::source::{ScanResult, TableSource, get, rows, services, unavailable};

const INDEXED_TAGS: &[u8] = &[Objects::TAG, States::TAG, IndexDefinitions::TAG, IndexRows::TAG];

/// Returns whether the filters restrict the key, which makes an index unnecessary.
pub(super) fn selects_keys(scan: &Scan) -> bool {
    let keys = scan.domain(KEY_COLUMN);
    keys.values().is_some() || !keys.prefix().is_empty()
}

/// Visits a superset of the matching objects. `plan` returns the lookups for a partition, the preferred one first.
pub(super) fn read_indexed<L: AsRef<[IndexLookup]>>(
    source: &TableSource,
    scan: &mut Scan,
    service: &str,
    plan: impl Fn(&dyn RawView) -> ScanResult<L>,
    mut visit: impl FnMut(&mut Scan, &dyn RawView, ObjectId, ObjectRow) -> ScanResult,
) -> ScanResult {
    for (partition, ranges) in source.object_ranges(scan, Objects::TAG, Some(vec![service.to_owned()])) {
        let tables = source.open(scan, partition, INDEXED_TAGS)?;
        let view = &*tables.view;
        // Reads through another node share no snapshot, so they could miss an object that moves within the index.
        let lookups = tables.is_local.then(|| plan(view)).transpose()?;
        let mut usable = lookups.iter().flat_map(L::as_ref);
        let Some(keys) = usable.find_map(|lookup| lookup.keys(scan, view).transpose()) else {
            for range in &ranges {
                rows::<Objects>(scan, view, range, |scan, object, row| visit(scan, view, object, row))?;
            }
            continue;
        };
        for key in keys? {
            scan.count_read()?;
            let object = ObjectId { service: service.to_owned(), key };
            let row = get::<Objects>(view, &object)?.unwrap_or_default();
            visit(scan, view, object, row)?;
        }
    }
    Ok(())
}

/// The filters of the table `state`, if they list the values of one field of one service.
pub(super) struct StateValueFilter {
    pub(super) service: String,
    field: String,
    /// The stored texts.
    values: Vec<String>,
}

impl StateValueFilter {
    pub(super) fn of(scan: &Scan) -> Option<Self> {
        let listed = |column| scan.domain(column).values().map(|values| Vec::from_iter(values.iter().cloned()));
        let [service] = <[String; 1]>::try_from(services(scan, "service_name")?).ok()?;
        let [field] = <[String; 1]>::try_from(listed("key")?).ok()?;
        let values = listed("value_utf8").filter(|_| !selects_keys(scan))?;
        Some(Self { service, field, values })
    }

    /// Returns a lookup for each index of an operator that starts with the field. The definitions come from the
    /// partition itself, because a stale read must not need a leader.
    pub(super) fn lookups(&self, view: &dyn RawView) -> ScanResult<Vec<IndexLookup>> {
        let mut lookups = Vec::new();
        for (_, row) in view.all::<IndexDefinitions>().map_err(unavailable)? {
            let is_of_operator = matches!(row.origin(), IndexOrigin::Operator | IndexOrigin::OperatorPublic);
            if is_of_operator && row.definition.service == self.service {
                lookups.extend(IndexLookup::of_stored(&row.definition, &self.field, &self.values));
            }
        }
        Ok(lookups)
    }
}
