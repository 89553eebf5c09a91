//! Pages through the entries of a map or log.

use abide_api::{CollectionEntry, CollectionPage};
use abide_engine::engine::Engine;
use abide_model::limits::ENTRY_KEY_BYTES_MAX;
use abide_sdk::__private::{decode_entry_key, encode_entry_key};
use axum::extract::{Path, State};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde_json::Value;

use crate::answer::{self, AdminError};
use crate::request::Parameters;

pub(super) async fn list(
    State(engine): State<Engine>,
    Path((service, key, field)): Path<(String, String, String)>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let object = super::stored_object(&engine, service, key).await?;
    let from = parameters.parse("from", first_key)?.max(parameters.parse("after", key_after)?).unwrap_or_default();
    let missing = format!("field `{field}` of {object} is not a stored map or log; the state shows its value");
    let page = engine.inspection().entries(object, field, from, parameters.limit()?).await?;
    let page = page.ok_or_else(|| AdminError::not_found(missing))?;
    let next = page.entries.last().filter(|_| page.more).map(|(key, _)| URL_SAFE_NO_PAD.encode(key));
    let entries = page.entries.iter().map(entry).collect::<Option<_>>();
    let entries = entries.ok_or_else(|| AdminError::conflict("the page has an entry that is not JSON"))?;
    Ok(answer::json(&CollectionPage { collection: page.collection, entries, next }))
}

fn entry((key, value): &(Bytes, Bytes)) -> Option<CollectionEntry> {
    Some(CollectionEntry { key: decode_entry_key(key)?, value: serde_json::from_slice(value).ok()? })
}

fn first_key(json: &str) -> Result<Vec<u8>, String> {
    let key = serde_json::from_str::<Value>(json).map_err(|_| r#"expected JSON, such as 7, "alice" or ["eu", 7]"#)?;
    let key = encode_entry_key(&key).map_err(|error| error.to_string())?;
    if key.len() > ENTRY_KEY_BYTES_MAX {
        return Err(format!("a key has at most {ENTRY_KEY_BYTES_MAX} bytes"));
    }
    Ok(key.into())
}

/// Returns the first encoded key after a cursor, which is the last key of the previous page.
fn key_after(cursor: &str) -> Result<Vec<u8>, String> {
    // The decoder recurses into arrays, so a longer key could overflow the stack.
    let is_key = |key: &Vec<u8>| key.len() <= ENTRY_KEY_BYTES_MAX && decode_entry_key(key).is_some();
    let key = URL_SAFE_NO_PAD.decode(cursor).ok().filter(is_key);
    let mut key = key.ok_or("not a valid cursor; pass `next` of the page before, unchanged")?;
    key.push(0);
    Ok(key)
}
