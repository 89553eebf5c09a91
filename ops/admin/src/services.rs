//! Describes and configures services.

use abide_api::openapi::{self, ReadKind};
use abide_api::{Handlers, Service, ServiceChange, Services};
use abide_engine::delay;
use abide_engine::engine::{Engine, is_watchable_turn};
use abide_model::command::{Access, Form};
use abide_model::table::{ServiceOverrides, TurnHandlers};
use abide_sdk::service::{Payload, ServiceDescriptor};
use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;

use super::answer::{self, AdminError};
use super::metadata::{self, ClientKind, ServiceDefaults};
use super::request;

#[derive(Clone)]
struct ServicesState {
    engine: Engine,
    defaults: ServiceDefaults,
    ingress_url: String,
}

impl ServicesState {
    fn metadata(&self, service: &ServiceDescriptor, client: ClientKind) -> Service {
        metadata::service(service, &self.defaults, client, |deployment| self.engine.deployed().revision_of(deployment))
    }
}

pub(super) fn router(engine: Engine, defaults: ServiceDefaults, ingress_url: String) -> Router {
    Router::new()
        .route("/services", get(services))
        .route("/services/{name}", get(service).patch(configure))
        .route("/services/{name}/openapi", get(service_openapi))
        .route("/services/{name}/handlers", get(handlers))
        .route("/services/{name}/handlers/{handler}", get(handler))
        .with_state(ServicesState { engine, defaults, ingress_url })
}

async fn services(client: ClientKind, State(admin): State<ServicesState>) -> Response {
    let services =
        admin.engine.registry().services().map(|service| admin.metadata(service.descriptor(), client)).collect();
    answer::json(&Services { services })
}

async fn service(
    client: ClientKind,
    State(admin): State<ServicesState>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    Ok(answer::json(&admin.metadata(&request::service(&admin.engine, &name)?, client)))
}

async fn configure(
    client: ClientKind,
    State(admin): State<ServicesState>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<Response, AdminError> {
    admin.engine.deployed().configure(overrides(name.clone(), &body)?).await?;
    Ok(answer::json(&admin.metadata(&request::service(&admin.engine, &name)?, client)))
}

async fn service_openapi(State(admin): State<ServicesState>, Path(name): Path<String>) -> Result<Response, AdminError> {
    let descriptor = request::service(&admin.engine, &name)?;
    let service = admin.metadata(&descriptor, ClientKind::Other);
    let is_native = admin.engine.registry().get(&name).is_some_and(|code| code.remote().is_none());
    let read_kind =
        |handler: &str| if is_native { read_kind(&descriptor, handler) } else { turn_kind(&descriptor, handler) };
    let document = openapi::service(&service, &admin.ingress_url, read_kind);
    Ok(answer::json(&openapi::with_indexes(document, &admin.engine.indexes().public(&name).await?)))
}

/// Classifies a read handler. Returns `None` for all other handlers.
fn read_kind(service: &ServiceDescriptor, name: &str) -> Option<ReadKind> {
    let handler = &service.handlers[service.handler_index(name)?];
    let is_read = service.kind.is_keyed() && handler.access == Access::Shared && handler.form == Form::Turn;
    if !is_read {
        return None;
    }

    Some(match &handler.options.presence {
        Some(presence) => ReadKind::Presence { value: value_schema(&presence.value) },
        None if handler.options.stream => ReadKind::Stream,
        None => ReadKind::Value,
    })
}

/// Returns the schema of a member's value. A member always has one, so `()` is `null` here.
fn value_schema(value: &Payload) -> serde_json::Value {
    match value {
        Payload::Nothing => serde_json::json!({ "type": "null" }),
        other => other.schema().cloned().unwrap_or_else(|| serde_json::json!({})),
    }
}

/// Like [`read_kind`], for a handler of a deployment.
fn turn_kind(service: &ServiceDescriptor, name: &str) -> Option<ReadKind> {
    is_watchable_turn(service, &service.handlers[service.handler_index(name)?]).then_some(ReadKind::Value)
}

async fn handlers(
    client: ClientKind,
    State(admin): State<ServicesState>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    let service = request::service(&admin.engine, &name)?;
    Ok(answer::json(&Handlers { handlers: admin.metadata(&service, client).handlers }))
}

async fn handler(
    client: ClientKind,
    State(admin): State<ServicesState>,
    Path((name, handler)): Path<(String, String)>,
) -> Result<Response, AdminError> {
    let service = request::service(&admin.engine, &name)?;
    let found = service.handler_index(&handler).ok_or_else(|| {
        AdminError::not_found(format!("The requested handler '{handler}' of service '{name}' does not exist"))
    })?;
    Ok(answer::json(&metadata::handler(&service, found, &admin.defaults, client)))
}

/// Parses an operator's overrides for a service.
fn overrides(service: String, body: &[u8]) -> Result<ServiceOverrides, AdminError> {
    let body: ServiceChange = request::json(body)?;
    let ms = |text: Option<String>| text.map(|text| delay::parse_with_unit(&text).map(delay::ms)).transpose();
    let ms = |text| ms(text).map_err(|error| AdminError::invalid(error.to_string()));
    Ok(ServiceOverrides {
        service,
        public: body.public,
        idempotency_retention: ms(body.idempotency_retention)?,
        workflow_completion_retention: ms(body.workflow_completion_retention)?,
        journal_retention: ms(body.journal_retention)?,
        inactivity_timeout: ms(body.inactivity_timeout)?,
        abort_timeout: ms(body.abort_timeout)?,
        turns: body.turns.map(|names| TurnHandlers { names }),
    })
}
