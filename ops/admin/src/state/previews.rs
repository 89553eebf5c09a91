//! The start of the state of several objects. One request leaves one audit entry, however long the list is.

use abide_api::{PreviewBody, StatePreviews};
use abide_engine::engine::Engine;
use abide_model::limits::KEY_BYTES_MAX;
use abide_model::protocol::scope::Scope;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;

use crate::answer::{self, AdminError};
use crate::request;

/// Maximum keys of a request.
const KEYS_MAX: usize = 100;
/// Longest accepted key, in bytes. It leaves room for a scope.
const QUALIFIED_KEY_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;

pub(super) async fn list(
    State(engine): State<Engine>,
    Path(service): Path<String>,
    body: Bytes,
) -> Result<Response, AdminError> {
    let PreviewBody { mut keys, scope } = request::json(&body)?;
    if keys.len() > KEYS_MAX || keys.iter().any(|key| key.len() > QUALIFIED_KEY_BYTES_MAX) {
        return Err(AdminError::invalid(format!("`keys` takes up to {KEYS_MAX} keys of {KEY_BYTES_MAX} bytes")));
    }
    if let Some(name) = scope {
        let scope = Scope::new(&name).map_err(|error| AdminError::invalid(error.to_string()))?;
        keys = keys.iter().map(|key| scope.qualify(key)).collect();
    }
    let service = super::stored_object(&engine, service, String::new()).await?.service;
    Ok(answer::json(&StatePreviews { previews: engine.inspection().previews(&service, &keys).await? }))
}
