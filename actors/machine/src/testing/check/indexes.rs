//! The rows and counts of indexes equal those that the objects give.

use std::collections::BTreeMap;

use abide_model::index::{IndexPhase, key};
use abide_model::table::{self, Expiries, Expiry, IndexCounts, IndexDefinitions, IndexRows, Objects, Table as _};
use abide_model::testing::MemoryView;

pub(super) fn structure(rows: &MemoryView) {
    let mut expected_rows = BTreeMap::new();
    let mut expected_counts = BTreeMap::new();
    let mut dropping = Vec::new();
    for (id, index) in rows.all::<IndexDefinitions>() {
        let chunks = rows.all::<Expiries>().iter().filter(|(key, _)| key.what == Expiry::Index(id)).count();
        assert_eq!(chunks, usize::from(index.phase() != IndexPhase::Ready), "the chunks of {index:?}");
        if index.phase() == IndexPhase::Dropping {
            dropping.push(id);
            continue;
        }
        let definition = &index.definition;
        for (object, row) in rows.all::<Objects>() {
            let fields = table::fields(rows, &object, &row).unwrap();
            let is_reached = index.phase() == IndexPhase::Ready || *Objects::encode_key(&object) < *index.cursor;
            if object.service != definition.service || fields.is_empty() || !is_reached {
                continue;
            }
            let stored = definition.fields.iter().map(|field| fields.get(&field.name).map(|json| &json[..]));
            let (row_key, row) = key::row(id, definition, &object.key, stored);
            if definition.is_counted {
                *expected_counts.entry(IndexCounts::decode_key(&key::count_key(&row_key)).unwrap()).or_insert(0) += 1;
            }
            expected_rows.insert(IndexRows::decode_key(&row_key).unwrap(), row);
        }
    }
    let stored = rows.all::<IndexRows>().into_iter().filter(|((id, _), _)| !dropping.contains(id));
    assert_eq!(BTreeMap::from_iter(stored), expected_rows);
    let counts = rows.all::<IndexCounts>().into_iter().filter(|((id, _), _)| !dropping.contains(id));
    assert_eq!(BTreeMap::from_iter(counts.map(|(key, row)| (key, row.count))), expected_counts);
}
