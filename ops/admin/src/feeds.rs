//! Manages and reads feeds, and reports and resets projections.

use abide_api::{FEED_START, input};
use abide_engine::engine::Engine;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};

use super::answer::{self, AdminError};
use super::indexes::refusal;
use super::request::Parameters;

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/feeds", get(list))
        .route("/feeds/{service}", get(read).put(create).delete(remove))
        .route("/projections", get(projections))
        .route("/projections/{service}/reset", post(reset))
}

async fn list(State(engine): State<Engine>) -> Result<Response, AdminError> {
    Ok(answer::json(&engine.feeds().list().await.map_err(refusal)?))
}

async fn read(
    State(engine): State<Engine>,
    Path(service): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let after = parameters.get("after").unwrap_or(FEED_START.into());
    let wait = parameters.parse("wait", input::duration)?.unwrap_or_default();
    let page = engine.feeds().read(&service, &after, parameters.limit()?, wait).await.map_err(refusal)?;
    Ok(answer::json(&page))
}

async fn create(State(engine): State<Engine>, Path(service): Path<String>) -> Result<StatusCode, AdminError> {
    engine.feeds().create(&service).await.map_err(refusal)?;
    Ok(StatusCode::ACCEPTED)
}

async fn remove(State(engine): State<Engine>, Path(service): Path<String>) -> Result<StatusCode, AdminError> {
    engine.feeds().remove(&service).await.map_err(refusal)?;
    Ok(StatusCode::ACCEPTED)
}

async fn projections(State(engine): State<Engine>) -> Response {
    answer::json(&engine.projections().list().await)
}

async fn reset(State(engine): State<Engine>, Path(service): Path<String>) -> Result<StatusCode, AdminError> {
    engine.projections().reset(&service).await.map_err(refusal)?;
    Ok(StatusCode::ACCEPTED)
}
