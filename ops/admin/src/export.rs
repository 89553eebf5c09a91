//! The `/export` routes, which a new build reads with `--check`.

use abide_engine::check::{export_index, export_page};
use abide_engine::engine::Engine;
use abide_model::error;
use abide_model::hold::CodeSite;
use abide_model::id::PartitionId;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::answer::{self, AdminError};
use super::invoke::{Operator, may_read_secrets};
use super::request::Parameters;

/// The service that reports name while the types of all services are described. A hold on it stops no handler.
const EXPORT_SERVICE: &str = "abide.export";

pub(super) fn routes() -> Router<Engine> {
    Router::new().route("/export", get(index)).route("/export/{partition}", get(page))
}

async fn index(State(engine): State<Engine>) -> Result<Response, AdminError> {
    let site = CodeSite { service: EXPORT_SERVICE, ..CodeSite::default() };
    let described = engine.clone();
    let index = engine.validator().run_user_code(site, move || export_index(&described)).await?;
    let index = index.ok_or_else(|| AdminError::conflict("the `Deserialize` of a bound type panicked"))?;
    Ok(answer::json(&index))
}

async fn page(
    State(engine): State<Engine>,
    Path(partition): Path<String>,
    operator: Operator,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let number = partition.parse().ok().filter(|number| *number < engine.partitions());
    let number = number.ok_or_else(|| AdminError::not_found(format!("there is no partition `{partition}`")))?;
    let from = parameters.parse("from", |text| URL_SAFE_NO_PAD.decode(text).map_err(|error| error.to_string()))?;
    let page = export_page(&engine, PartitionId(number), from.unwrap_or_default().into()).await;
    let mut page =
        page.map_err(|cause| AdminError::new(StatusCode::SERVICE_UNAVAILABLE, error::NO_LEADER, cause.to_string()))?;
    if !may_read_secrets(&operator) {
        page.withhold_secrets();
    }
    Ok(([(header::CONTENT_TYPE, "application/x-protobuf")], page.to_bytes()).into_response())
}
