//! Serves the rates, errors and latency of handlers over time.

use std::time::Duration;

use abide_api::input;
use abide_engine::engine::Engine;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;

use super::answer::{self, AdminError};
use super::request::Parameters;

const RANGE_DEFAULT: Duration = Duration::from_secs(60 * 60);

pub(super) fn routes() -> Router<Engine> {
    Router::new().route("/history", get(history))
}

async fn history(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let range = parameters.parse("range", input::duration)?.unwrap_or(RANGE_DEFAULT);
    let until = parameters.parse("until", input::time_or_utc)?;
    let service = parameters.get("service");
    let handler = parameters.get("handler");
    Ok(answer::json(&engine.search().history(range, until, service.as_deref(), handler.as_deref()).await?))
}
