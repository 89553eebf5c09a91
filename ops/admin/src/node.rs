//! The health, version, metrics and activity of the responding node.

use std::sync::Arc;
use std::time::Duration;

use abide_api::{Now, Version, VersionFeatures};
use abide_engine::clock;
use abide_engine::engine::Engine;
use abide_engine::health::{Health, Phase};
use abide_engine::metrics::render;
use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::answer::{self, AdminError};

/// The time for which the `/now` response is cached.
const NOW_TIME: Duration = Duration::from_secs(1);

struct LocalNode {
    engine: Engine,
    ingress_url: String,
    metrics: PrometheusHandle,
    health: Health,
    /// The cached `/now` response and its time.
    now: Mutex<Option<(Instant, Now)>>,
}

pub(super) fn router(engine: Engine, ingress_url: String, metrics: PrometheusHandle, health: Health) -> Router {
    Router::new()
        .route("/health", get(self::health))
        .route("/metrics", get(self::metrics))
        .route("/version", get(version))
        .route("/openapi", get(openapi))
        .route("/now", get(now))
        .with_state(Arc::new(LocalNode { engine, ingress_url, metrics, health, now: Mutex::default() }))
}

async fn health(State(node): State<Arc<LocalNode>>) -> Response {
    match node.health.phase() {
        Phase::Ready => answer::json(&abide_api::Health { clock_off_ms: clock::off(), logs_ahead_ms: clock::ahead() }),
        phase @ (Phase::Starting | Phase::Removed | Phase::Stopping) => AdminError::not_ready(phase).into_response(),
    }
}

async fn metrics(State(node): State<Arc<LocalNode>>) -> Response {
    let content_type = [(axum::http::header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (content_type, render(&node.metrics)).into_response()
}

async fn version(State(node): State<Arc<LocalNode>>) -> Response {
    answer::json(&Version {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        min_admin_api_version: 2,
        max_admin_api_version: 5,
        ingress_endpoint: node.ingress_url.clone(),
        features: VersionFeatures { protocol_v7: abide_remote::PROTOCOL_MAX >= 7, ..VersionFeatures::default() },
    })
}

async fn openapi() -> Response {
    answer::json(&abide_api::openapi::admin(env!("CARGO_PKG_VERSION")))
}

/// Returns counts that are less than a second old. Concurrent requests share one computation.
async fn now(State(node): State<Arc<LocalNode>>) -> Response {
    let mut last = node.now.lock().await;
    if let Some((counted, now)) = &*last
        && counted.elapsed() < NOW_TIME
    {
        return answer::json(now);
    }
    let now = node.engine.now().await;
    let response = answer::json(&now);
    *last = Some((Instant::now(), now));
    response
}
