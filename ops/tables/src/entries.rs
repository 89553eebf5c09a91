//! The table `entries`, with the entries of maps and logs.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_inspect::{entry_range, unconverted_entries};
use abide_model::collection::{CollectionRow, row_key};
use abide_model::id::{ObjectId, PartitionKey};
use abide_model::table::{Entries, Objects, States, Table as _};
use abide_sdk::__private::{decode_entry_key, entry_key_from_json, entry_key_json};
use abide_sql::ColumnType::{Text, U64};
use abide_sql::{Scan, Table};
use bytes::Bytes;

use super::source::{
    ColumnSpec, KeyRange, ScanResult, TableSource, push, rows, scope_cell, services, unavailable, utf8_cell,
};

struct EntryRecord {
    object: ObjectId,
    field: String,
    is_log: bool,
    key: Bytes,
    value: Bytes,
}

const COLUMNS: &[ColumnSpec<EntryRecord>] = &[
    ("partition_key", U64, |it| PartitionKey::of(&it.object.key).0.into()),
    ("scope", Text, |it| scope_cell(&it.object.key)),
    ("service_name", Text, |it| (&it.object.service).into()),
    ("service_key", Text, |it| (&it.object.key).into()),
    ("field", Text, |it| (&it.field).into()),
    ("entry_key", Text, |it| entry_key_json(&it.key).into()),
    ("entry_index", U64, |it| it.is_log.then(|| decode_entry_key(&it.key)?.as_u64()).flatten().into()),
    ("value_utf8", Text, |it| utf8_cell(&it.value)),
    ("value_length", U64, |it| it.value.len().into()),
];

pub(super) fn table(source: &Arc<TableSource>) -> Table {
    source.table("entries", COLUMNS, &["field", "entry_key", "entry_index", "value_utf8", "value_length"], read)
}

/// Starts at the objects, because only their rows show which stored entries are visible.
fn read(source: &TableSource, scan: &mut Scan) -> ScanResult {
    let objects = source.object_ranges(scan, Objects::TAG, services(scan, "service_name"));
    let object_keys = scan.domain("service_key");
    let fields = scan.domain("field");
    let encode = |json: &String| entry_key_from_json(json).ok();
    let keys = scan.domain("entry_key").values().map(|texts| texts.iter().filter_map(encode).collect());
    source.read::<Objects>(scan, &[Objects::TAG, States::TAG, Entries::TAG], objects, |scan, view, object, row| {
        for collection in row.collections.iter().filter(|_| object_keys.allows(&object.key)) {
            let Some(field) = collection.field.as_ref().filter(|field| fields.allows(field)) else { continue };
            let is_log = collection.head.is_log;
            for range in ranges(&object, collection, keys.as_ref()) {
                rows::<Entries>(scan, view, &range, |scan, (object, _, key), entry| {
                    push(scan, COLUMNS, &EntryRecord { object, field: field.clone(), is_log, key, value: entry.value })
                })?;
            }
            for (key, value) in unconverted_entries(view, &object, &row, collection).map_err(unavailable)? {
                push(scan, COLUMNS, &EntryRecord { object: object.clone(), field: field.clone(), is_log, key, value })?;
            }
        }
        Ok(())
    })
}

/// Returns the ranges of a collection's visible entries, or of those among `keys`.
fn ranges(object: &ObjectId, collection: &CollectionRow, keys: Option<&BTreeSet<Bytes>>) -> Vec<KeyRange> {
    let visible = entry_range(object, collection);
    let Some(keys) = keys else { return vec![visible] };
    let at = |key: &[u8]| row_key(object, collection.id, key);
    keys.iter().map(|key| (at(key), at(&[key, &[0][..]].concat()))).filter(|(from, _)| *from >= visible.0).collect()
}
