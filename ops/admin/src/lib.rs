//! The admin API: invocations, state, schedules, services, the cluster, health and metrics.
//! See `ops/manual/src/reference/admin-api.md`.
//!
//! Each module registers its own routes, and [`abide_api::ROUTES`] describes them.
//!
//! [`router`] checks tokens and roles. The listener that serves it must check origins and limit bodies.

// The macros in tests generate paths that start with `abide`.
#[cfg(test)]
extern crate abide_sdk as abide;

mod access;
mod answer;
mod bulk;
mod cluster;
mod cluster_limits;
mod deployments;
mod erasures;
mod export;
mod feeds;
mod history;
mod holds;
mod idempotency;
mod imports;
mod indexes;
mod invocations;
mod invoke;
mod letters;
mod metadata;
mod node;
mod onsets;
mod orders;
mod query;
mod request;
mod rules;
mod schedules;
mod search;
mod services;
mod session;
pub mod snapshot_report;
mod snapshots;
mod state;
mod subscriptions;
mod tokens;

use std::net::SocketAddr;

use abide_access::Authenticator;
use abide_engine::config::Config;
use abide_engine::engine::Engine;
use abide_engine::health::Health;
use abide_engine::transport::Transport;
use abide_model::limits;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware;
use metrics_exporter_prometheus::PrometheusHandle;

pub use self::answer::AdminError;
pub use self::cluster::problems::serious;
pub use self::erasures::audit::without_erased_key;
pub use self::query::install_sql;
pub use self::request::json as parse_json;
pub use self::state::state_document;

/// Largest request body, in bytes: the largest input or state field with the JSON around it.
pub const BODY_BYTES_MAX: usize = limits::BODY_BYTES_MAX + (1 << 20);

/// Returns the router of the admin API and the web UI. `/version` reports the address `ingress`.
pub fn router(
    engine: &Engine,
    transport: Transport,
    config: &Config,
    ingress: SocketAddr,
    metrics: PrometheusHandle,
    health: Health,
    access: &Authenticator,
) -> Router {
    let ingress_url = format!("{}://{ingress}/", if config.ingress.has_tls() { "https" } else { "http" });
    let api = Router::new()
        .merge(bulk::routes())
        .merge(export::routes())
        .merge(feeds::routes())
        .merge(history::routes())
        .merge(holds::routes())
        .merge(indexes::routes())
        .merge(invocations::routes())
        .merge(invoke::routes())
        .merge(letters::routes())
        .merge(cluster_limits::routes())
        .merge(rules::routes())
        .merge(imports::routes())
        .merge(orders::routes())
        .merge(schedules::routes())
        .merge(search::routes())
        .merge(snapshots::routes())
        .merge(state::routes())
        .merge(subscriptions::routes())
        .with_state(engine.clone())
        .merge(cluster::router(cluster::NodeControl { engine: engine.clone(), transport, health: health.clone() }))
        .merge(erasures::router(engine.clone(), access.clone()))
        .merge(tokens::router(access.clone()))
        .merge(deployments::router(engine.clone(), config.into()))
        .merge(services::router(engine.clone(), config.into(), ingress_url.clone()))
        .merge(node::router(engine.clone(), ingress_url, metrics, health));
    let api = query::extend(api, engine, config)
        .layer(middleware::map_request(|request: Request| async { request::check_spelling(request) }))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    // The UI sends its requests through the API, so this layer checks and records them too.
    let api = versioned(api).layer(middleware::from_fn_with_state(access.clone(), access::check));
    let ui = abide_ui::router(api.clone(), access::JobRecorder(access.clone()));
    api.merge(session::protect(ui, access.clone(), config.admin.has_tls()))
}

/// Serves `api` at the root and under each version prefix.
fn versioned(api: Router) -> Router {
    let removed = || async { AdminError::invalid("version 1 of the admin API is not served; use /v2 to /v5") };
    Router::new()
        .merge(api.clone())
        .nest("/v2", api.clone())
        .nest("/v3", api.clone())
        .nest("/v4", api.clone())
        .nest("/v5", api)
        .route("/v1/{*rest}", axum::routing::any(removed))
        .fallback(async || AdminError::not_found("there is no such route; `GET /openapi` lists them"))
        .method_not_allowed_fallback(async || AdminError::method())
}

#[cfg(test)]
mod tests;
