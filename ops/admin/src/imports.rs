//! The routes of `abide import`. Their bodies are protobuf, because they carry binary payloads.

use abide_engine::engine::Engine;
use abide_model::import::ImportCommand;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use prost::Message as _;

use super::answer::AdminError;
use super::request::Parameters;

pub(super) fn routes() -> Router<Engine> {
    Router::new().route("/imports", get(list).post(apply))
}

async fn list(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let page = engine.imports().list(parameters.get("after").as_deref()).await?;
    Ok(([(header::CONTENT_TYPE, "application/x-protobuf")], page.encode_to_vec()).into_response())
}

async fn apply(State(engine): State<Engine>, body: Bytes) -> Result<StatusCode, AdminError> {
    let command = ImportCommand::decode(body).map_err(|error| AdminError::invalid(error.to_string()))?;
    engine.imports().apply(command).await?;
    Ok(StatusCode::NO_CONTENT)
}
