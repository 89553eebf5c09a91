//! Reads and edits object state. Edits queue like exclusive invocations.

mod content_version;
mod entries;
mod entry_edit;
mod migrate;
mod previews;
mod restore;

use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::{Edited, Keys, StateChange, StateReplacement, Time};
use abide_engine::engine::Engine;
use abide_host::port::Refusal;
use abide_inspect::ObjectState;
use abide_model::command::{FieldChange, OutcomeKind, StateEdit, StateVersion};
use abide_model::error;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::limits;
use abide_model::protocol::scope::Scope;
use axum::Router;
use axum::body::Bytes as Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::value::RawValue;
use tokio::time::timeout;

use self::content_version::ContentVersion;
use super::answer::{self, AdminError};
use super::request::{self, Parameters};
use abide_engine::request::{EngineError, Pending};

/// How long a request waits for its edit, which waits for the object's exclusive invocations.
const EDIT_WAIT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/services/{name}/digest", get(restore::digest))
        .route("/services/{name}/keys", get(keys))
        .route("/services/{name}/migrate", post(migrate::page))
        .route("/services/{name}/previews", post(previews::list))
        .route("/services/{name}/restore", post(restore::switch))
        .route("/services/{name}/restore/portions", post(restore::stage))
        .route("/services/{name}/state", post(replace))
        .route("/services/{name}/state/{key}", get(read).patch(change).delete(clear))
        .route("/services/{name}/state/", get(read).patch(change).delete(clear))
        .route("/services/{name}/state/{key}/entries/{field}", get(entries::list).patch(entry_edit::change))
}

#[derive(serde::Deserialize)]
struct StatePath {
    name: String,
    #[serde(default)]
    key: String,
}

impl StatePath {
    /// Native code has no empty key, so a script has probably left its key out.
    fn checked(self, engine: &Engine) -> Result<ObjectId, AdminError> {
        let Self { name: service, key } = self;
        if key.is_empty() && engine.registry().get(&service).is_some_and(|code| code.remote().is_none()) {
            return Err(AdminError::not_found(format!("`{service}` has no object with the empty key")));
        }
        Ok(ObjectId { service, key })
    }
}

async fn read(State(engine): State<Engine>, Path(path): Path<StatePath>) -> Result<Response, AdminError> {
    let ObjectId { service, key } = path.checked(&engine)?;
    let object = stored_object(&engine, service, key).await?;
    let state = engine.inspection().state(object.clone()).await?;
    Ok(answer::json(&state_document(object, state)))
}

/// Converts a stored state to its form in the API. The command uses it for the states in a backup.
#[must_use]
pub fn state_document(object: ObjectId, state: ObjectState) -> abide_api::State {
    let mut fields = BTreeMap::new();
    let mut binary = BTreeMap::new();
    for (name, value) in state.fields {
        match serde_json::from_slice::<Box<RawValue>>(&value) {
            Ok(json) => drop(fields.insert(name, json)),
            Err(_) => drop(binary.insert(name, STANDARD.encode(&value))),
        }
    }
    abide_api::State {
        service: object.service,
        key: object.key,
        version: version_text(state.version),
        fields,
        binary,
        collections: state.collections,
        expires_at: state.expires_at.map(Time),
        queued: state.queued,
    }
}

async fn keys(
    State(engine): State<Engine>,
    Path(service): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let object = stored_object(&engine, service, String::new()).await?;
    let prefix = parameters.get("prefix");
    let after = parameters.get("after");
    let limit = parameters.limit()?;
    let prefix = prefix.as_deref().unwrap_or_default();
    let is_true =
        |text: &str| text.to_ascii_lowercase().parse::<bool>().map_err(|_| "expected true or false".to_owned());
    let count = match parameters.parse("count", is_true)? {
        Some(true) => Some(engine.inspection().count_keys(&object.service, prefix).await?),
        Some(false) | None => None,
    };
    let total = count.map(|count| count.keys);
    let total_cut = count.is_some_and(|count| count.is_lower_bound);
    let page = engine.inspection().sorted_keys(&object.service, prefix, limit, after.as_deref()).await?;
    Ok(answer::json(&Keys { keys: page.items, next: page.next, total, total_cut }))
}

/// Replaces the whole state.
async fn replace(
    State(engine): State<Engine>,
    Path(service): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let StateReplacement { version, mut object_key, scope, new_state } = request::json(&body)?;
    if let Some(name) = scope {
        object_key = Scope::new(&name).map_err(|error| AdminError::invalid(error.to_string()))?.qualify(&object_key);
    }
    let changes = new_state.into_iter().map(|(field, value)| FieldChange { field, value: Some(value.into()) });
    let object = object(&engine, service, object_key)?;
    let expected = match version.as_deref().and_then(ContentVersion::parse) {
        Some(contents) => Some(contents.resolve(&engine, &object).await?),
        None => expected(version.as_deref())?,
    };
    let edit = StateEdit { expected, replace: true, changes: changes.collect() };
    apply(&engine, object, edit, StatusCode::ACCEPTED).await
}

/// Sets or clears some fields.
async fn change(State(engine): State<Engine>, Path(path): Path<StatePath>, body: Body) -> Result<Response, AdminError> {
    let ObjectId { service, key } = path.checked(&engine)?;
    let StateChange { version, set, clear } = request::json(&body)?;
    if set.is_empty() && clear.is_empty() {
        return Err(AdminError::invalid("nothing to change; name fields in `set` or `clear`"));
    }
    if let Some(field) = clear.iter().find(|field| set.contains_key(*field)) {
        return Err(AdminError::invalid(format!("`{field}` is both in `set` and in `clear`")));
    }
    let set = set.into_iter().map(|(field, value)| {
        let value = Bytes::copy_from_slice(value.get().as_bytes());
        FieldChange { field, value: Some(value) }
    });
    let changes = set.chain(clear.into_iter().map(|field| FieldChange { field, value: None })).collect();
    let edit = StateEdit { expected: expected(version.as_deref())?, replace: false, changes };
    apply(&engine, object(&engine, service, key)?, edit, StatusCode::OK).await
}

async fn clear(
    State(engine): State<Engine>,
    Path(path): Path<StatePath>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let ObjectId { service, key } = path.checked(&engine)?;
    let expected = expected(parameters.get("version").as_deref())?;
    let edit = StateEdit { expected, replace: true, changes: Vec::new() };
    apply(&engine, stored_object(&engine, service, key).await?, edit, StatusCode::OK).await
}

async fn apply(
    engine: &Engine,
    object: ObjectId,
    edit: StateEdit,
    applied: StatusCode,
) -> Result<Response, AdminError> {
    check(&edit)?;
    engine.validator().check_edit(&object, &edit).await?;
    let (id, pending) = engine.edit(object, &edit)?;
    wait_for_edit(id, pending, applied).await
}

/// Responds with `applied` if the edit takes effect in time, or with 202 if it is still queued.
pub(super) async fn wait_for_edit(
    id: InvocationId,
    pending: Pending,
    applied: StatusCode,
) -> Result<Response, AdminError> {
    let edited = Edited { invocation_id: id.to_string(), applied: is_applied(pending).await? };
    Ok(answer::json_with(if edited.applied { applied } else { StatusCode::ACCEPTED }, &edited))
}

/// Returns `false` if the edit is still queued after [`EDIT_WAIT`].
async fn is_applied(pending: Pending) -> Result<bool, AdminError> {
    let Ok(response) = timeout(EDIT_WAIT, pending).await else { return Ok(false) };
    match response.unwrap_or(Err(Refusal::OutcomeUnknown)).map_err(EngineError::from)?.outcome.kind {
        Some(OutcomeKind::Failure(failure)) => Err(AdminError::refused(&failure)),
        Some(OutcomeKind::Success(_)) | None => Ok(true),
    }
}

fn check(edit: &StateEdit) -> Result<(), AdminError> {
    let too_large = |text: String| AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, error::TOO_LARGE, text);
    for change in &edit.changes {
        let field = &change.field;
        if field.is_empty() || field.len() > limits::STATE_NAME_BYTES_MAX {
            return Err(AdminError::invalid(format!(
                "a field name must have 1 to {} bytes",
                limits::STATE_NAME_BYTES_MAX
            )));
        }
        if change.value.as_ref().is_some_and(|value| value.len() > limits::STATE_VALUE_BYTES_MAX) {
            return Err(too_large(format!("`{field}` is larger than {} bytes", limits::STATE_VALUE_BYTES_MAX)));
        }
    }
    Ok(())
}

fn object(engine: &Engine, service: String, key: String) -> Result<ObjectId, AdminError> {
    let descriptor = request::service(engine, &service)?;
    if !descriptor.kind.is_keyed() {
        return Err(AdminError::invalid(format!("'{service}' is a service without keys: it has no state")));
    }
    Ok(ObjectId { service: descriptor.name, key })
}

/// Like [`object`], but also accepts a type that this node lacks, as long as state of it is stored.
pub(super) async fn stored_object(engine: &Engine, service: String, key: String) -> Result<ObjectId, AdminError> {
    let error = match object(engine, service.clone(), key.clone()) {
        Ok(object) => return Ok(object),
        Err(error) => error,
    };
    let service = engine.registry().stored_name(&service).to_owned();
    let first = engine.inspection().sorted_keys(&service, "", 1, None).await?;
    if first.items.is_empty() && first.next.is_none() { Err(error) } else { Ok(ObjectId { service, key }) }
}

/// Formats a version as `<changes>.<writer>`, both in decimal.
fn version_text(version: StateVersion) -> String {
    format!("{}.{}", version.version, version.writer)
}

fn expected(text: Option<&str>) -> Result<Option<StateVersion>, AdminError> {
    let parse = |text: &str| {
        let (version, writer) = text.split_once('.')?;
        Some(StateVersion { version: version.parse().ok()?, writer: writer.parse().ok()? })
    };
    text.map(|text| {
        parse(text).ok_or_else(|| {
            AdminError::invalid("invalid `version`; pass the version that was read with the state, such as `4.3`")
        })
    })
    .transpose()
}
