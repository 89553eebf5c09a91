//! The health, version, metrics and activity of the responding node.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use abide_api::{Now, ProblemKind, ProblemRow, Version, VersionFeatures};
use abide_engine::clock;
use abide_engine::cluster::{ReadyScope, observe_cluster};
use abide_engine::engine::Engine;
use abide_engine::health::{Health, Phase};
use abide_engine::metrics::render;
use abide_model::error::NO_LEADER;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

use super::answer::{self, AdminError};
use super::cluster::{problems, rollout};
use super::request::Parameters;
use super::subscriptions;

/// The time for which the `/now` response is cached.
const NOW_TIME: Duration = Duration::from_secs(1);
/// The longest gap between two `/now` responses across which a problem counts as the same.
const CONTINUITY_MAX: Duration = Duration::from_secs(30);

struct LocalNode {
    engine: Engine,
    ingress_url: String,
    metrics: PrometheusHandle,
    health: Health,
    /// The cached `/now` response and its time.
    now: Arc<Mutex<Option<(Instant, Now)>>>,
}

impl LocalNode {
    /// Completes a cached report with the current holds and slow calls.
    fn report(&self, mut now: Now) -> Response {
        self.engine.overview().add_faulty_code(&mut now);
        now.problems.sort_by_key(|row| (row.severity, row.kind, Reverse(row.count)));
        answer::json(&now)
    }

    /// Returns the reason why requests to this node would fail.
    fn not_ready(&self, scope: ReadyScope) -> Option<String> {
        match self.health.phase() {
            Phase::Ready => self.engine.check_readiness(scope).err().map(|reason| reason.to_string()),
            phase => Some(format!("the node is {}", phase.word())),
        }
    }
}

pub(super) fn router(engine: Engine, ingress_url: String, metrics: PrometheusHandle, health: Health) -> Router {
    Router::new()
        .route("/health", get(self::health))
        .route("/live", get(StatusCode::OK))
        .route("/ready", get(ready))
        .route("/metrics", get(self::metrics))
        .route("/version", get(version))
        .route("/openapi", get(openapi))
        .route("/now", get(now))
        .with_state(Arc::new(LocalNode { engine, ingress_url, metrics, health, now: Arc::default() }))
}

async fn health(State(node): State<Arc<LocalNode>>) -> Response {
    match node.health.phase() {
        Phase::Ready => answer::json(&abide_api::Health { clock_off_ms: clock::off(), logs_ahead_ms: clock::ahead() }),
        phase => AdminError::not_ready(phase).into_response(),
    }
}

async fn ready(State(node): State<Arc<LocalNode>>, parameters: Parameters) -> Result<StatusCode, AdminError> {
    let scope = if parameters.flag("partial")? { ReadyScope::Partial } else { ReadyScope::All };
    match (node.not_ready(scope), node.health.phase()) {
        (None, _) => Ok(StatusCode::OK),
        (Some(reason), Phase::Ready) => Err(AdminError::new(StatusCode::SERVICE_UNAVAILABLE, NO_LEADER, reason)),
        (Some(_), phase) => Err(AdminError::not_ready(phase)),
    }
}

async fn metrics(State(node): State<Arc<LocalNode>>) -> Response {
    observe_cluster(node.engine.cluster(), node.engine.partitions(), node.not_ready(ReadyScope::All).is_none());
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
    let last = Arc::clone(&node.now).lock_owned().await;
    if let Some((counted, now)) = &*last
        && counted.elapsed() < NOW_TIME
        && now.not_ready == node.not_ready(ReadyScope::All)
    {
        return node.report(now.clone());
    }
    // The task fills the cache even if this client stops waiting, so that its next request need not start again.
    tokio::spawn(refresh(node, last)).await.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

async fn refresh(node: Arc<LocalNode>, mut last: OwnedMutexGuard<Option<(Instant, Now)>>) -> Response {
    let (mut now, unread) = tokio::join!(node.engine.overview().stored_work(), subscriptions::problems(&node.engine));
    now.problems.extend(unread);
    now.not_ready = node.not_ready(ReadyScope::All);
    now.problems.splice(..0, problems::rows(node.engine.cluster()));
    now.rollout = rollout::current(node.engine.cluster());
    if let Some((_, before)) = last.as_ref().filter(|(counted, _)| counted.elapsed() < CONTINUITY_MAX) {
        keep_since(&mut now.problems, &before.problems);
    }
    let response = node.report(now.clone());
    *last = Some((Instant::now(), now));
    response
}

/// Keeps the start of lasting problems. Failure rates come from a sliding window and retries from a sample, so their
/// start moves.
fn keep_since(rows: &mut [ProblemRow], before: &[ProblemRow]) {
    for row in rows.iter_mut().filter(|row| matches!(row.kind, ProblemKind::FailureRate | ProblemKind::Failing)) {
        if let Some(known) = before.iter().find(|known| known.kind == row.kind && known.filter == row.filter) {
            row.since = row.since.min(known.since);
        }
    }
}
