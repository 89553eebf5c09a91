//! The tables `state` and `sys_promise`.

mod bound;
mod lookup;
mod objects;
mod typed;

use std::sync::Arc;

use abide_model::id::{ObjectId, PartitionKey};
use abide_model::protocol::PromiseResult;
use abide_model::table::{ObjectRow, Objects, Promises, States, Table as _, fields_apart};
use abide_model::view::RawView;
use abide_sql::ColumnType::{Binary, Bool, Text, U64};
use abide_sql::{Cell, Scan, Table};
use bytes::Bytes;

pub(super) use self::bound::BoundType;
use self::objects::{StateValueFilter, read_indexed};
use super::source::{
    ColumnSpec, ScanResult, TableSource, failure_cell, push, rows, scope_cell, services, unavailable, utf8_cell,
};

const STATE_TAGS: &[u8] = &[Objects::TAG, States::TAG];

/// A field or a promise of an object.
struct ObjectMember<T> {
    object: ObjectId,
    name: String,
    value: T,
}

const STATE: &[ColumnSpec<ObjectMember<Bytes>>] = &[
    ("partition_key", U64, |it| PartitionKey::of(&it.object.key).0.into()),
    ("scope", Text, |it| scope_cell(&it.object.key)),
    ("service_name", Text, |it| (&it.object.service).into()),
    ("service_key", Text, |it| (&it.object.key).into()),
    ("key", Text, |it| (&it.name).into()),
    ("key_length", U64, |it| it.name.len().into()),
    ("value_utf8", Text, |it| utf8_cell(&it.value)),
    ("value", Binary, |it| it.value[..].into()),
    ("value_length", U64, |it| it.value.len().into()),
];

const PROMISES: &[ColumnSpec<ObjectMember<Option<PromiseResult>>>] = &[
    ("partition_key", U64, |it| PartitionKey::of(&it.object.key).0.into()),
    ("scope", Text, |it| scope_cell(&it.object.key)),
    ("service_name", Text, |it| (&it.object.service).into()),
    ("service_key", Text, |it| (&it.object.key).into()),
    ("key", Text, |it| (&it.name).into()),
    ("completed", Bool, |it| it.value.is_some().into()),
    ("completion_success_value", Binary, |it| it.value.as_ref().and_then(success).into()),
    ("completion_success_value_utf8", Text, |it| it.value.as_ref().and_then(success).map(utf8_cell).into()),
    ("completion_failure", Text, |it| match &it.value {
        Some(PromiseResult::Failure(failure)) => failure_cell(Some(failure)),
        _ => Cell::Null,
    }),
];

pub(super) fn tables(source: &Arc<TableSource>) -> [Table; 2] {
    [
        // Field names can be data, and a length reveals a boolean.
        source.table("state", STATE, &["key", "key_length", "value_utf8", "value", "value_length"], read_state),
        source.table(
            "sys_promise",
            PROMISES,
            &["completion_success_value", "completion_success_value_utf8"],
            read_promises,
        ),
    ]
}

fn read_state(source: &TableSource, scan: &mut Scan) -> ScanResult {
    let names = scan.domain("key");
    let visit = |scan: &mut Scan, view: &dyn RawView, object: ObjectId, row: ObjectRow| {
        fields(scan, view, &object, &row, |scan, name, value| {
            if names.allows(&name) {
                push(scan, STATE, &ObjectMember { object: object.clone(), name, value })
            } else {
                Ok(())
            }
        })
    };
    if let Some(filter) = StateValueFilter::of(scan) {
        return read_indexed(source, scan, &filter.service, |view| filter.lookups(view), visit);
    }
    let ranges = source.object_ranges(scan, Objects::TAG, services(scan, "service_name"));
    source.read::<Objects>(scan, STATE_TAGS, ranges, visit)
}

fn read_promises(source: &TableSource, scan: &mut Scan) -> ScanResult {
    let ranges = source.object_ranges(scan, Promises::TAG, services(scan, "service_name"));
    source.read::<Promises>(scan, &[Promises::TAG], ranges, |scan, _, (object, name), row| {
        push(scan, PROMISES, &ObjectMember { object, name, value: row.result })
    })
}

/// Visits the fields of an object one by one, because together they may exceed the query's memory.
fn fields(
    scan: &mut Scan,
    view: &dyn RawView,
    object: &ObjectId,
    row: &ObjectRow,
    mut visit: impl FnMut(&mut Scan, String, Bytes) -> ScanResult,
) -> ScanResult {
    match row.fields_here().map_err(unavailable)? {
        Some(fields) => fields.into_iter().try_for_each(|(name, value)| visit(scan, name, value)),
        None if row.is_stateless() => Ok(()),
        None => rows::<States>(scan, view, &fields_apart(object), |scan, (_, name), row| visit(scan, name, row.value)),
    }
}

fn success(result: &PromiseResult) -> Option<&[u8]> {
    if let PromiseResult::Value(value) = result { Some(&value.content) } else { None }
}
