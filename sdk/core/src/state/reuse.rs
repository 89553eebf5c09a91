//! Reuses the earlier JSON of a large field that has not changed.
//!
//! Each save still compares the whole value, because a handler can change it through a `Cell` or a `Mutex`.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use serde::Serialize;

use super::capture::StateReport;
use crate::executable::Executable;
use crate::fields::Fields;
use crate::json::encodes_as;
use crate::warned::WarnedSubjects;

/// Smallest field for which a comparison pays, in bytes.
pub(super) const REUSED_BYTES_MIN: usize = 1 << 10;
/// Bytes by which a field can grow before its buffer must.
const SPARE_BYTES: usize = 128;
/// Size of a plain field at which the log warns, in bytes.
const FIELD_BYTES_WARNED: usize = 64 << 10;

thread_local! {
    static OFFERED: RefCell<Fields> = const { RefCell::new(Fields::new()) };
    /// Spares small objects the access to `OFFERED`.
    static IS_OFFERED: Cell<bool> = const { Cell::new(false) };
}

/// Offers earlier JSON to the saves of this thread until it is dropped. An offer of the wrong JSON costs only time.
pub(crate) struct JsonOffer(());

impl JsonOffer {
    /// Returns `None` if all fields are small.
    pub(crate) fn new(earlier: &Fields) -> Option<Self> {
        for (name, json) in large_fields(earlier) {
            OFFERED.with_borrow_mut(|offered| offered.insert(name.clone(), json.clone()));
            IS_OFFERED.set(true);
        }
        if IS_OFFERED.get() { Some(Self(())) } else { None }
    }
}

impl Drop for JsonOffer {
    fn drop(&mut self) {
        IS_OFFERED.set(false);
        OFFERED.take();
    }
}

pub(super) fn large_fields(fields: &Fields) -> impl Iterator<Item = (&String, &Bytes)> {
    fields.iter().filter(|(_, json)| json.len() >= REUSED_BYTES_MIN)
}

fn offered(field: &str) -> Option<Bytes> {
    OFFERED.with_borrow(|offered| offered.get(field).cloned())
}

/// Returns the JSON of a field.
#[inline]
pub(super) fn encode<T: Serialize + ?Sized>(field: &str, value: &T) -> serde_json::Result<Bytes> {
    let mut earlier_len = 0;
    if IS_OFFERED.get()
        && let Some(earlier) = offered(field)
    {
        if encodes_as(value, &earlier) {
            return Ok(earlier);
        }
        earlier_len = earlier.len();
    }
    let mut json = Vec::with_capacity(earlier_len + SPARE_BYTES);
    serde_json::to_writer(&mut json, value)?;
    // The host counts the memory of a field by its length.
    if json.len() < earlier_len / 2 {
        json.shrink_to_fit();
    }
    Ok(json.into())
}

/// Warns of each saved field that should be a collection, once per process.
pub(crate) fn warn_of_size(service: &dyn Executable, saved: &Fields, report: &StateReport) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();
    let service = service.descriptor().name.as_str();
    for (field, json) in saved.iter().filter(|(_, json)| json.len() >= FIELD_BYTES_WARNED) {
        let is_collection = report.collections.iter().any(|it| it.lock().field.as_ref() == Some(field));
        if !is_collection && WARNED.insert([service, field]) {
            tracing::warn!(
                service,
                field,
                bytes = json.len(),
                "a large field slows every handler of its object, and each change writes it whole; use a `Map` or `Log`"
            );
        }
    }
}
