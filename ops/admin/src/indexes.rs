//! Lists, creates, drops and queries indexes.

use abide_api::{IndexBody, IndexList, OperatorField, input};
use abide_engine::engine::{Engine, QueryCaller};
use abide_engine::request::{EngineError, Freshness};
use abide_host::Refusal;
use abide_model::index::{IndexAnswer, IndexDefinition, IndexOrigin, IndexQuery};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use serde::Deserialize;

use super::answer::{self, AdminError};
use super::request::{self, Parameters};

#[derive(Deserialize)]
struct IndexAddress {
    service: String,
    index: String,
}

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/indexes", get(list))
        .route("/indexes/{service}/{index}", get(find).put(create).delete(remove))
        .route("/indexes/{service}/{index}/count", get(count))
}

async fn list(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let mut indexes = engine.overview().indexes().await?;
    if let Some(service) = parameters.get("service") {
        indexes.retain(|index| index.service == engine.registry().stored_name(&service));
    }
    Ok(answer::json(&IndexList { indexes }))
}

async fn create(
    State(engine): State<Engine>,
    Path(IndexAddress { service, index }): Path<IndexAddress>,
    body: Bytes,
) -> Result<Response, AdminError> {
    let body: IndexBody = request::json(&body)?;
    let fields = body.fields.iter().map(|text| text.parse().map(|OperatorField(field)| field));
    let fields = fields.collect::<Result<_, _>>().map_err(|error| AdminError::invalid(error.to_string()))?;
    let definition = IndexDefinition {
        service: service.clone(),
        name: index.clone(),
        fields,
        is_counted: body.counted,
        is_unique: false,
    };
    let origin = if body.public { IndexOrigin::OperatorPublic } else { IndexOrigin::Operator };
    engine.indexes().create(definition, origin).await.map_err(refusal)?;
    // The index exists by now, so an error must not claim that nothing has changed.
    let all = engine.overview().indexes().await.map_err(|_| EngineError::from(Refusal::OutcomeUnknown))?;
    let created = all.iter().find(|it| it.service == service && it.name == index && it.current);
    created.map(answer::json).ok_or_else(|| AdminError::conflict("another request has dropped the index"))
}

async fn remove(State(engine): State<Engine>, Path(named): Path<IndexAddress>) -> Result<StatusCode, AdminError> {
    engine.indexes().remove(&named.service, &named.index).await.map_err(refusal)?;
    Ok(StatusCode::ACCEPTED)
}

async fn find(
    State(engine): State<Engine>,
    Path(named): Path<IndexAddress>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    run(&engine, IndexQuery::new(named.service, named.index), &parameters.0.unwrap_or_default()).await
}

async fn count(
    State(engine): State<Engine>,
    Path(named): Path<IndexAddress>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let mut query = IndexQuery::new(named.service, named.index);
    query.is_count = true;
    run(&engine, query, &parameters.0.unwrap_or_default()).await
}

async fn run(engine: &Engine, query: IndexQuery, parameters: &str) -> Result<Response, AdminError> {
    let query = input::index_query(query, parameters).map_err(|error| AdminError::invalid(error.to_string()))?;
    let find = |query| engine.indexes().find(query, QueryCaller::Trusted, Freshness::Linear);
    let other_kinds = query.other_kinds();
    let document = engine.indexes().find_document(query, QueryCaller::Trusted, Freshness::Linear).await;
    let mut json = String::from_utf8_lossy(&document.map_err(refusal)?).into_owned();
    if let Some(query) = other_kinds
        && let IndexAnswer::Count { count: count @ 1.., .. } = find(query).await.map_err(refusal)?
    {
        json.insert_str(json.len() - 1, &format!(r#","other_kinds":{count}"#));
    }
    Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
}

/// Keeps the status 503 of an index or a feed that is not ready. Other routes report such a refusal as a conflict.
pub(super) fn refusal(error: EngineError) -> AdminError {
    match &error {
        EngineError::Refused(Refusal::Invalid(failure)) if failure.code == 503 => {
            AdminError::new(StatusCode::SERVICE_UNAVAILABLE, error.code(), failure.message.clone())
        }
        _ => error.into(),
    }
}
