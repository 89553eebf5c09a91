//! The health, version, metrics and activity of the responding node.

use std::cmp::Reverse;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use abide_api::{Now, Time, Version, VersionFeatures};
use abide_engine::clock;
use abide_engine::cluster::{ReadyScope, observe_cluster};
use abide_engine::engine::{Engine, Overview};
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
use super::onsets::Onsets;
use super::request::Parameters;
use super::subscriptions;

/// The time for which the `/now` response is cached.
const NOW_TIME: Duration = Duration::from_secs(1);
/// The time for which a scrape waits for a new list of problems. After it, the scrape gets the previous list.
const SCRAPE_WAIT: Duration = Duration::from_millis(500);
/// Scrapes reuse a list for this many times the duration of its search, so that they take little of a busy cluster.
const SCRAPE_PAUSE_FACTOR: u32 = 10;
/// A longer pause would delay an alert beyond ten minutes.
const SCRAPE_PAUSE_MAX: Duration = Duration::from_mins(2);

/// The result of a search for problems, without those that the node knows from memory.
struct Survey {
    now: Now,
    ended: Instant,
    took: Duration,
}

struct LocalNode {
    engine: Engine,
    ingress_url: String,
    metrics: PrometheusHandle,
    health: Health,
    survey: Arc<Mutex<Option<Survey>>>,
    onsets: std::sync::Mutex<Onsets>,
}

impl LocalNode {
    /// Completes a survey with the current problems of the cluster, holds and slow calls, and with the onsets.
    fn report(&self, mut now: Now) -> Now {
        now.problems.splice(..0, problems::rows(self.engine.cluster()));
        self.engine.overview().add_faulty_code(&mut now);
        let mut onsets = self.onsets.lock().unwrap_or_else(PoisonError::into_inner);
        onsets.follow_leaders(self.engine.overview().leaders(), self.engine.overview().patience());
        onsets.update(&mut now);
        Overview::hide_repeats(&mut now);
        now.problems.sort_by_key(|row| (row.severity, row.kind, Reverse(row.count)));
        now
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
        .with_state(Arc::new(LocalNode {
            engine,
            ingress_url,
            metrics,
            health,
            survey: Arc::default(),
            onsets: Default::default(),
        }))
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
    // A search in progress updates the list when it ends.
    if let Ok(last) = Arc::clone(&node.survey).try_lock_owned() {
        let pause = |last: &Survey| (last.took * SCRAPE_PAUSE_FACTOR).clamp(NOW_TIME, SCRAPE_PAUSE_MAX);
        if let Some(recent) = last.as_ref().filter(|last| last.ended.elapsed() < pause(last)) {
            node.report(Now { at: Time(clock::now()), ..recent.now.clone() });
        } else {
            let _ = tokio::time::timeout(SCRAPE_WAIT, tokio::spawn(refresh(Arc::clone(&node), last))).await;
        }
    }
    let problems = node.onsets.lock().unwrap_or_else(PoisonError::into_inner).render(Time(clock::now()));
    let content_type = [(axum::http::header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (content_type, render(&node.metrics) + &problems).into_response()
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
    let last = Arc::clone(&node.survey).lock_owned().await;
    if let Some(Survey { now, ended, .. }) = &*last
        && ended.elapsed() < NOW_TIME
        && now.not_ready == node.not_ready(ReadyScope::All)
    {
        return answer::json(&node.report(now.clone()));
    }
    // The task fills the cache even if this client stops waiting, so that its next request need not start again.
    match tokio::spawn(refresh(node, last)).await {
        Ok(now) => answer::json(&now),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn refresh(node: Arc<LocalNode>, mut last: OwnedMutexGuard<Option<Survey>>) -> Now {
    let begun = Instant::now();
    let (mut now, unread) = tokio::join!(node.engine.overview().stored_work(), subscriptions::problems(&node.engine));
    now.problems.extend(unread);
    now.not_ready = node.not_ready(ReadyScope::All);
    now.rollout = rollout::current(node.engine.cluster());
    *last = Some(Survey { now: now.clone(), ended: Instant::now(), took: begun.elapsed() });
    node.report(now)
}
