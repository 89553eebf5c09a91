//! Removes payloads from responses to the role `view`.
//!
//! Fields are removed by name at any depth, so a new route that reuses the types of the API is covered too.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;

/// The `metadata` of a failure holds the handler's error as JSON. An awakeable's id holds its token.
const REMOVED: &[&str] = &["value", "value_base64", "value_cut", "input_base64", "metadata", "awakeable_id"];

/// Applies `edit` to a response in JSON.
pub(super) async fn response(response: Response, edit: impl FnOnce(&mut Value)) -> Response {
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return response;
    }
    let (mut head, body) = response.into_parts();
    head.headers.remove(header::CONTENT_LENGTH);
    // The handler has built the whole body in memory.
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    if body.is_empty() {
        return Response::from_parts(head, body.into());
    }
    let Ok(mut document) = serde_json::from_slice(&body) else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    edit(&mut document);
    Response::from_parts(head, document.to_string().into())
}

pub(super) fn remove_payloads(document: &mut Value) {
    match document {
        Value::Array(items) => items.iter_mut().for_each(remove_payloads),
        Value::Object(fields) => fields.retain(|name, value| {
            // Clients require `input` and `headers`, so these are emptied.
            match (name.as_str(), value) {
                ("input", value) => *value = Value::Null,
                ("headers", Value::Object(headers)) => headers.clear(),
                ("headers", Value::Array(headers)) => headers.clear(),
                (_, value) => remove_payloads(value),
            }
            !REMOVED.contains(&name.as_str())
        }),
        _ => {}
    }
}
