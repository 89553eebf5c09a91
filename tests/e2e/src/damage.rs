//! Corrupts a replica's state while keeping checksums valid, as a memory fault or bug would.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use abide_model::table::{Applied, FieldsPlace, Objects, Table};
use abide_model::view::{View as _, Write, WriteOp};
use abide_storage::{
    FjallLog, FjallLogSettings, FjallState, FjallStateSettings, LogStore as _, Overlay, StateStore as _,
};

/// Sets `field` to `value` in every object of `service` in one replica, and changes the replica's write hash. Returns
/// the number of changed objects. The node must be stopped.
#[must_use]
pub fn diverge(data: &Path, partition: u32, service: &str, field: &str, value: &str) -> usize {
    let mut log = FjallLog::open(&data.join("log"), FjallLogSettings::default()).unwrap();
    let generation = log.recover(partition).unwrap().generation;
    drop(log);
    let store = Arc::new(FjallState::open(&data.join("state"), FjallStateSettings::default()).unwrap());
    let mut tables = Overlay::open(partition, generation, store.clone());
    let mut applied = tables.get::<Applied>(&()).unwrap().expect("the replica is there");
    applied.state_hash ^= 1;
    let mut writes = vec![put::<Applied>(&(), &applied)];
    let (from, to) = Objects::whole();
    tables
        .scan_bytes::<Objects>(&from, &to, &mut |object, mut row| {
            let mut fields = row.fields_here().unwrap().unwrap_or_default();
            if object.service == service && fields.insert(field.to_owned(), value.to_owned().into()).is_some() {
                row.fields = FieldsPlace::here(&fields);
                writes.push(put::<Objects>(&object, &row));
            }
            ControlFlow::Continue(())
        })
        .unwrap();
    let struck = writes.len() - 1;
    tables.apply(writes);
    store.write(tables.freeze().unwrap().writes()).unwrap();
    store.sync().unwrap();
    struck
}

fn put<T: Table>(key: &T::Key, value: &T::Value) -> Write {
    Write { key: T::encode_key(key), op: WriteOp::Put(T::encode_value(value)) }
}
