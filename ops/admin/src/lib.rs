//! The admin API: invocations, state, schedules, services, the cluster, health and metrics. See `ops/admin-api.md`.
//!
//! [`router`] does not authenticate requests. The listener that serves it must control access.

mod answer;
mod backend;
mod bulk;
mod cluster;
mod deployments;
mod invocations;
mod invoke;
mod letters;
mod orders;
mod query;
mod request;
mod schedules;
mod services;
mod snapshots;
mod state;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use abide_api::{Handlers, Now, Service, Services, Version, VersionFeatures};
use abide_engine::clock;
use abide_engine::config::Config;
use abide_engine::engine::Engine;
use abide_engine::health::{Health, Phase};
use abide_engine::metrics::render;
use abide_engine::transport::Transport;
use abide_model::limits;
use abide_sdk::service::ServiceDescriptor;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::Method;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, patch, post};
use bytes::Bytes;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use self::answer::AdminError;
use self::backend::Backend;
pub use self::cluster::problems::serious;
use self::services::{Defaults, Reader};

/// Largest request body, in bytes: the largest input or state field with the JSON around it.
pub const BODY_BYTES_MAX: usize = limits::BODY_BYTES_MAX + (1 << 20);

/// The time for which the `/now` response is cached.
const NOW_TIME: Duration = Duration::from_secs(1);

/// Returns the router of the admin API and the web UI. `/version` reports the address `ingress`.
pub fn router(
    engine: &Engine,
    transport: Transport,
    config: &Config,
    ingress: SocketAddr,
    metrics: PrometheusHandle,
    health: Health,
) -> Router {
    let registry = engine.registry().clone();
    let services = move || registry.services().map(|service| service.descriptor().clone()).collect();
    let beside = schedules::router(engine.clone())
        .merge(deployments::router(engine.clone(), Defaults::from(config)))
        .merge(cluster::router(cluster::NodeControl { engine: engine.clone(), transport }))
        .merge(query::router(engine.clone()))
        .merge(snapshots::router(engine.clone()));
    AdminState { beside, ..AdminState::new(engine.clone(), services, config, ingress, metrics, health) }.router()
}

/// Everything a request needs.
struct AdminState<E> {
    engine: E,
    /// Returns the currently registered services.
    services: Box<dyn Fn() -> Vec<ServiceDescriptor> + Send + Sync>,
    defaults: Defaults,
    ingress: SocketAddr,
    metrics: PrometheusHandle,
    health: Health,
    /// The cached `/now` response and its time.
    now: Mutex<Option<(Instant, Now)>>,
    /// Routes that have their own state.
    beside: Router,
}

type Shared<E> = State<Arc<AdminState<E>>>;

impl<E: Backend> AdminState<E> {
    fn new(
        engine: E,
        services: impl Fn() -> Vec<ServiceDescriptor> + Send + Sync + 'static,
        config: &Config,
        ingress: SocketAddr,
        metrics: PrometheusHandle,
        health: Health,
    ) -> Self {
        let defaults = Defaults::from(config);
        let (services, beside) = (Box::new(services), Router::new());
        Self { engine, services, defaults, ingress, metrics, health, now: Mutex::default(), beside }
    }

    /// Builds the router of the API and the UI.
    fn router(mut self) -> Router {
        let beside = std::mem::take(&mut self.beside);
        let api = routes(Arc::new(self), beside);
        api.clone().merge(abide_ui::router(api))
    }

    fn metadata(&self, service: &ServiceDescriptor, reader: Reader) -> Service {
        services::metadata(service, &self.defaults, reader, |deployment| self.engine.revision(deployment))
    }

    fn find(&self, name: &str) -> Result<ServiceDescriptor, AdminError> {
        let found = (self.services)().into_iter().find(|service| service.name == name);
        found.ok_or_else(|| AdminError::not_found(format!("The requested service '{name}' does not exist")))
    }
}

fn routes<E: Backend>(admin: Arc<AdminState<E>>, beside: Router) -> Router {
    let api = Router::new()
        .route("/health", get(health::<E>))
        .route("/metrics", get(metrics::<E>))
        .route("/version", get(version::<E>))
        .route("/openapi", get(openapi))
        .route("/now", get(now::<E>))
        .route("/services", get(services::<E>))
        .route("/services/{name}", get(service::<E>).merge(patch(configure::<E>)))
        .route("/services/{name}/openapi", get(service_openapi::<E>))
        .route("/services/{name}/handlers", get(handlers::<E>))
        .route("/services/{name}/handlers/{handler}", get(handler::<E>))
        // Restate's tools list both. Abide has no Kafka integration, so there are none.
        .route("/subscriptions", get(async || answer::json(&serde_json::json!({ "subscriptions": [] }))))
        .route("/kafka-clusters", get(async || answer::json(&serde_json::json!({ "clusters": [] }))))
        .route("/invocations", get(invocations::list::<E>))
        .route("/invocations/{id}", get(invocations::describe::<E>).merge(delete(orders::end::<E>)))
        .route("/invocations/{id}/journal", get(invocations::journal::<E>))
        .route("/invocations/{id}/recording", get(invocations::record::<E>))
        .route("/invocations/{id}/{verb}", patch(orders::control::<E>))
        .route("/invocations/{id}/awakeables/{number}", post(invoke::complete::<E>))
        .route("/invocations/{id}/signals/{name}", post(invoke::send::<E>))
        .route("/services/{name}/handlers/{handler}/invoke", post(invoke::invoke::<E>))
        .route("/internal/invocations_batch_operations/{verb}", post(bulk::run::<E>))
        .route("/services/{name}/keys", get(state::keys::<E>))
        .route("/services/{name}/state", post(state::replace::<E>))
        .route(
            "/services/{name}/state/{key}",
            get(state::read::<E>).merge(patch(state::change::<E>)).merge(delete(state::clear::<E>)),
        )
        .route("/deadletters", get(letters::list::<E>))
        .route("/deadletters/{service}/redrive", post(letters::redrive_all::<E>))
        .route(
            "/deadletters/{service}/{partition}/{seq}",
            get(letters::describe::<E>).merge(delete(letters::drop::<E>)),
        )
        .route("/deadletters/{service}/{partition}/{seq}/redrive", post(letters::redrive::<E>))
        .merge(beside.with_state(()))
        .layer(middleware::map_request(|request: Request| async { request::check_spelling(request) }))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    let removed = || async { AdminError::invalid("version 1 of the admin API is not served; use /v2 to /v5") };
    Router::new()
        .merge(api.clone())
        .nest("/v2", api.clone())
        .nest("/v3", api.clone())
        .nest("/v4", api.clone())
        .nest("/v5", api)
        .route("/v1/{*rest}", axum::routing::any(removed))
        .fallback(|| async { AdminError::not_found("there is no such route; `GET /openapi` lists them") })
        .method_not_allowed_fallback(|| async { AdminError::method() })
        .layer(middleware::from_fn(log_orders))
        .with_state(admin)
}

/// Logs orders. This layer wraps only the API, because the UI sends its orders through the API.
async fn log_orders(request: Request, next: Next) -> Response {
    let order = (request.method() != Method::GET).then(|| (request.method().clone(), request.uri().path().to_owned()));
    let response = next.run(request).await;
    if let Some((method, path)) = order {
        tracing::info!(%method, path, status = response.status().as_u16(), "an operator's order");
    }
    response
}

async fn health<E: Backend>(State(admin): Shared<E>) -> Response {
    match admin.health.phase() {
        Phase::Ready => answer::json(&abide_api::Health { clock_off_ms: clock::off(), logs_ahead_ms: clock::ahead() }),
        phase @ (Phase::Starting | Phase::Removed | Phase::Stopping) => AdminError::not_ready(phase).into_response(),
    }
}

async fn metrics<E: Backend>(State(admin): Shared<E>) -> Response {
    let content_type = [(axum::http::header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (content_type, render(&admin.metrics)).into_response()
}

async fn version<E: Backend>(State(admin): Shared<E>) -> Response {
    answer::json(&Version {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        min_admin_api_version: 2,
        max_admin_api_version: 5,
        ingress_endpoint: ingress(&admin),
        features: VersionFeatures { protocol_v7: abide_remote::PROTOCOL_MAX >= 7, ..VersionFeatures::default() },
    })
}

fn ingress<E>(admin: &AdminState<E>) -> String {
    format!("http://{}/", admin.ingress)
}

async fn openapi() -> Response {
    answer::json(&abide_api::openapi::admin(env!("CARGO_PKG_VERSION")))
}

async fn configure<E: Backend>(
    reader: Reader,
    State(admin): Shared<E>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<Response, AdminError> {
    admin.engine.configure(deployments::wish(name.clone(), &body)?).await?;
    Ok(answer::json(&admin.metadata(&admin.find(&name)?, reader)))
}

async fn service_openapi<E: Backend>(
    State(admin): Shared<E>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    let service = admin.metadata(&admin.find(&name)?, Reader::Other);
    Ok(answer::json(&abide_api::openapi::service(&service, &ingress(&admin))))
}

/// Returns counts that are less than a second old. Concurrent requests share one computation.
async fn now<E: Backend>(State(admin): Shared<E>) -> Response {
    let mut last = admin.now.lock().await;
    if let Some((counted, now)) = &*last
        && counted.elapsed() < NOW_TIME
    {
        return answer::json(now);
    }
    let now = admin.engine.now().await;
    let response = answer::json(&now);
    *last = Some((Instant::now(), now));
    response
}

async fn services<E: Backend>(reader: Reader, State(admin): Shared<E>) -> Response {
    let services = (admin.services)().iter().map(|service| admin.metadata(service, reader)).collect();
    answer::json(&Services { services })
}

async fn service<E: Backend>(
    reader: Reader,
    State(admin): Shared<E>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    Ok(answer::json(&admin.metadata(&admin.find(&name)?, reader)))
}

async fn handlers<E: Backend>(
    reader: Reader,
    State(admin): Shared<E>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    let service = admin.find(&name)?;
    let numbers = 0..service.handlers.len();
    let handlers = numbers.map(|number| services::handler(&service, number, &admin.defaults, reader)).collect();
    Ok(answer::json(&Handlers { handlers }))
}

async fn handler<E: Backend>(
    reader: Reader,
    State(admin): Shared<E>,
    Path((name, handler)): Path<(String, String)>,
) -> Result<Response, AdminError> {
    let service = admin.find(&name)?;
    let found = service.handlers.iter().position(|known| known.name == handler).ok_or_else(|| {
        AdminError::not_found(format!("The requested handler '{handler}' of service '{name}' does not exist"))
    })?;
    Ok(answer::json(&services::handler(&service, found, &admin.defaults, reader)))
}

#[cfg(test)]
mod tests;
