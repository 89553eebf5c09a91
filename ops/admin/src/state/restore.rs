//! Makes the whole state of an object equal to an earlier one.

use abide_api::{LogEpoch, PortionStaged, RawEntry, RestorePortion, RestoredCollection, StateDigest, StateRestore};
use abide_engine::engine::Engine;
use abide_engine::{clock, random};
use abide_model::collection::{CollectionHead, CollectionId, EntryChange};
use abide_model::command::{FieldChange, StateEdit};
use abide_model::image::{CollectionLoad, RestoreStep};
use abide_model::table::LogRestore;
use axum::body::Bytes as Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::StatePath;
use crate::answer::{self, AdminError};
use crate::request::{self, Parameters};

/// The version of an absent object is this prefix and the time of the read.
const ABSENT: &str = "absent.";

pub(super) async fn digest(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let key = parameters.get("key").unwrap_or_default().into_owned();
    let named = StatePath { name, key }.checked(&engine)?;
    let object = super::stored_object(&engine, named.service, named.key).await?;
    let read_at = clock::now();
    let Some((image, digest)) = engine.inspection().digest(object).await? else {
        return Err(AdminError::conflict(
            "the key is being erased, or its state changed during the read; read it again",
        ));
    };
    let exists = image.exists();
    let version = if exists { super::version_text(image.version) } else { format!("{ABSENT}{}", read_at.0) };
    Ok(answer::json(&StateDigest { version, digest, exists }))
}

pub(super) async fn stage(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let RestorePortion { key, version, collection, staged, entries } = request::json(&body)?;
    let named = StatePath { name, key }.checked(&engine)?;
    let load = load(collection_id(&collection)?, staged.as_deref(), &entries)?;
    let staged = load.id.to_string();
    let (edit, step) = condition(&version)?;
    let step = RestoreStep { is_chunk: true, collections: vec![load], ..step };
    let (id, pending) = engine.restore_state(super::object(&engine, named.service, named.key)?, &edit, step)?;
    let applied = super::is_applied(pending).await?;
    let status = if applied { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(answer::json_with(status, &PortionStaged { staged, invocation_id: id.to_string(), applied }))
}

pub(super) async fn switch(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let StateRestore { key, version, fields, collections, life, occupied, as_of: _ } = request::json(&body)?;
    let named = StatePath { name, key }.checked(&engine)?;
    let (mut edit, mut step) = condition(&version)?;
    step.life = life;
    for (field, value) in fields {
        edit.changes.push(FieldChange { field, value: Some(decode(&value)?) });
    }
    for collection in &collections {
        step.collections.push(bind(collection, &mut edit.changes)?);
    }
    refuse_omitted_collections(&edit.changes, &step.collections)?;

    let object = super::object(&engine, named.service, named.key)?;
    step.departures = engine.presence().departures(&object, &occupied);
    let (id, pending) = engine.restore_state(object, &edit, step)?;
    super::wait_for_edit(id, pending, StatusCode::OK).await
}

/// Returns an empty step that expects `version`.
fn condition(version: &str) -> Result<(StateEdit, RestoreStep), AdminError> {
    let mut edit = StateEdit::default();
    let mut step = RestoreStep::default();
    match version.strip_prefix(ABSENT).and_then(|time| time.parse().ok()) {
        Some(time) => step.absent_at = time,
        None => edit.expected = super::expected(Some(version))?,
    }
    Ok((edit, step))
}

/// Makes the fields refer to the new id of `collection`.
fn bind(collection: &RestoredCollection, changes: &mut [FieldChange]) -> Result<CollectionLoad, AdminError> {
    let RestoredCollection { is_log, length, first, closed, rows, .. } = *collection;
    let earlier = collection_id(&collection.collection)?;
    let load = load(earlier, collection.staged.as_deref(), &collection.entries)?;
    let values = changes.iter_mut().filter_map(|change| change.value.as_mut());
    let mut is_bound = false;
    for value in values.filter(|value| CollectionId::referred_by(value) == Some(earlier)) {
        *value = load.id.replacing(value);
        is_bound = true;
    }
    if !is_bound {
        return Err(AdminError::invalid(format!("no field refers to the collection {earlier}")));
    }
    let head = CollectionHead { is_log, len: length, first, closed, ..CollectionHead::default() };
    let restores = collection.epochs.iter().map(|&LogEpoch { from, epoch }| LogRestore { end: from, epoch }).collect();
    Ok(CollectionLoad { rows, head, restores, ..load })
}

/// A restore drops all earlier collections, so a reference to an omitted one would lose its entries.
fn refuse_omitted_collections(changes: &[FieldChange], loads: &[CollectionLoad]) -> Result<(), AdminError> {
    for FieldChange { field, value } in changes {
        if let Some(id) = value.as_deref().and_then(CollectionId::referred_by)
            && !loads.iter().any(|load| load.id == id)
        {
            let text = format!("field `{field}` refers to the collection {id}, which `collections` omits");
            return Err(AdminError::invalid(text));
        }
    }
    Ok(())
}

fn load(earlier: CollectionId, staged: Option<&str>, entries: &[RawEntry]) -> Result<CollectionLoad, AdminError> {
    let fresh = || earlier.restored(u64::try_from(random::u128() >> 64).unwrap_or_default());
    let id = staged.map(collection_id).transpose()?.unwrap_or_else(fresh);
    if id.created_at != earlier.created_at {
        return Err(AdminError::invalid(format!("the staged entries {id} belong to another collection")));
    }
    let entry = |entry: &RawEntry| Ok(EntryChange { key: decode(&entry.key)?, value: Some(decode(&entry.value)?) });
    let entries = entries.iter().map(entry).collect::<Result<_, AdminError>>()?;
    Ok(CollectionLoad { id, is_staged: staged.is_some(), entries, ..CollectionLoad::default() })
}

fn collection_id(text: &str) -> Result<CollectionId, AdminError> {
    CollectionId::parse(text).ok_or_else(|| AdminError::invalid("the id of a collection has 32 hexadecimal digits"))
}

fn decode(text: &str) -> Result<Bytes, AdminError> {
    STANDARD.decode(text).map(Bytes::from).map_err(|_| AdminError::invalid("keys and values must be in base64"))
}
