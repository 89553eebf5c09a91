//! Sets and removes single entries of a map or log.

use abide_api::{EntriesChange, EntryValue};
use abide_engine::engine::Engine;
use abide_model::collection::{EntryChange, EntryEdit, entry_excess};
use abide_model::limits::ENTRY_CHANGES_MAX;
use abide_sdk::__private::entry_key_from_json;
use axum::body::Bytes as Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use serde_json::value::RawValue;

use crate::answer::AdminError;
use crate::request;

pub(super) async fn change(
    State(engine): State<Engine>,
    Path((service, key, field)): Path<(String, String, String)>,
    body: Body,
) -> Result<Response, AdminError> {
    let EntriesChange { version, set, remove } = request::json(&body)?;
    if !(1..=ENTRY_CHANGES_MAX).contains(&(set.len() + remove.len())) {
        return Err(AdminError::invalid(format!("name 1 to {ENTRY_CHANGES_MAX} entries in `set` and `remove`")));
    }
    let set = set.iter().map(|EntryValue { key, value }| change_of(key, Some(value)));
    let entries = set.chain(remove.iter().map(|key| change_of(key, None))).collect::<Result<_, _>>()?;
    let object = super::object(&engine, service, key)?;
    let expected = super::expected(version.as_deref())?;
    let (id, pending) = engine.edit_entries(object, expected, EntryEdit { field, entries }).await?;
    super::wait_for_edit(id, pending, StatusCode::OK).await
}

fn change_of(key: &RawValue, value: Option<&RawValue>) -> Result<EntryChange, AdminError> {
    let key = entry_key_from_json(key.get()).map_err(|error| AdminError::invalid(error.to_string()))?;
    let value = value.map(|value| Bytes::copy_from_slice(value.get().as_bytes()));
    match entry_excess(&key, value.as_ref()) {
        Some(failure) => Err(AdminError::refused(&failure)),
        None => Ok(EntryChange { key, value }),
    }
}
