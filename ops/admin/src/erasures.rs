//! The routes of erasures, and the compaction that removes erased bytes from the data folders.
//!
//! Keys arrive only in the body, because paths reach the audit log and the logs of nodes and proxies.

pub(crate) mod audit;
mod free_text;

use std::time::Duration;

use abide_access::Authenticator;
use abide_api::{Compacted, ErasedCounts, Erasure, ErasureBody, Keys, NodeFailure, Refused, Time};
use abide_engine::engine::{CompactionReport, Engine, ErasureProgress};
use abide_model::erasure::{ErasureId, KeySelection};
use abide_model::error;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::answer::{self, AdminError};
use super::request;
use super::state::stored_object;

/// The number of keys that a preview names.
const SAMPLE_KEYS: usize = 10;
/// Time that a request waits for its erasure.
const ERASURE_WAIT: Duration = Duration::from_secs(5);
/// Time that a compaction waits for the erasures that were running at its start.
const UNFINISHED_WAIT: Duration = Duration::from_secs(30);
/// Time in which other nodes store the audit entries that they have queued.
const AUDIT_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct ErasureControl {
    engine: Engine,
    access: Authenticator,
}

/// The error response of a compaction, which also lists the nodes.
#[derive(Serialize)]
struct PartlyCompacted {
    #[serde(flatten)]
    error: Refused,
    #[serde(flatten)]
    nodes: Compacted,
}

pub(super) fn router(engine: Engine, access: Authenticator) -> Router {
    Router::new()
        .route("/erasures", post(start))
        .route("/erasures/preview", post(preview))
        .route("/erasures/{id}", get(describe))
        .route("/cluster/compact", post(compact))
        .with_state(ErasureControl { engine, access })
}

/// Returns the keys that a request selects, and the name under which their type is stored.
async fn selection(engine: &Engine, body: &Bytes) -> Result<(KeySelection, String), AdminError> {
    let ErasureBody { service, key, prefix } = request::json(body)?;
    // A misspelt name would otherwise erase nothing and succeed.
    let object = stored_object(engine, service.clone(), String::new()).await?;
    match (key, prefix) {
        (Some(key), None) => Ok((KeySelection::key(service, key), object.service)),
        (None, Some(prefix)) => Ok((KeySelection::prefix(service, prefix), object.service)),
        _ => Err(AdminError::invalid("pass exactly one of `key` and `prefix`")),
    }
}

async fn preview(State(control): State<ErasureControl>, body: Bytes) -> Result<Response, AdminError> {
    let (selected, service) = selection(&control.engine, &body).await?;
    let inspection = control.engine.inspection();
    let mut keys = inspection.sorted_keys(&service, &selected.key, SAMPLE_KEYS, None).await?.items;
    if !selected.is_prefix {
        keys.retain(|key| *key == selected.key);
        return Ok(answer::json(&Keys { total: Some(keys.len() as u64), total_cut: false, keys, next: None }));
    }
    let count = inspection.count_keys(&service, &selected.key).await?;
    Ok(answer::json(&Keys { total: Some(count.keys), total_cut: count.is_lower_bound, keys, next: None }))
}

async fn start(State(control): State<ErasureControl>, body: Bytes) -> Result<Response, AdminError> {
    let ErasureControl { engine, access } = control;
    let (keys, _) = selection(&engine, &body).await?;
    let id = engine.erasures().start(keys.clone()).await?;
    access.flush_audit().await;
    audit::redact_selection(&engine, &keys).await?;
    let finish = async {
        engine.erasures().wait(id).await?;
        engine.erasures().clear_holds().await
    };
    // The progress below reports a late or failed wait, and the nodes also clear holds on their own.
    let _ = timeout(ERASURE_WAIT, finish).await;
    let erasure = erasure(&engine, id).await?;
    let status = if erasure.finished_at.is_some() { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(answer::json_with(status, &erasure))
}

async fn describe(State(control): State<ErasureControl>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let id = id.parse().map_err(|_| AdminError::invalid("invalid id; the id of an erasure begins with `era_1`"))?;
    Ok(answer::json(&erasure(&control.engine, id).await?))
}

async fn erasure(engine: &Engine, id: ErasureId) -> Result<Erasure, AdminError> {
    let progress = engine.erasures().progress(id).await?;
    let ErasureProgress { service, started_at, finished_at, partitions_left, removed, .. } =
        progress.ok_or_else(|| AdminError::not_found(format!("there is no erasure `{id}`")))?;
    let warning = if finished_at.is_some() { engine.projections().erasure_warning(&service).await? } else { None };
    Ok(Erasure {
        warning,
        id: id.to_string(),
        service,
        started_at: Time(started_at),
        finished_at: finished_at.map(Time),
        partitions_left,
        removed: ErasedCounts {
            objects: removed.objects,
            invocations: removed.invocations,
            results: removed.results,
            dead_letters: removed.letters,
            schedules: removed.schedules,
        },
    })
}

async fn compact(State(control): State<ErasureControl>) -> Result<Response, AdminError> {
    let prepared = match prepare_compaction(&control).await {
        Err(error) if error.status == StatusCode::CONFLICT => return Err(error),
        // Other errors usually mean that nodes are missing, and the report names them.
        prepared => prepared,
    };
    let CompactionReport { compacted, failed } = control.engine.compactor().run().await;
    let nodes = Compacted {
        compacted: compacted.iter().map(ToString::to_string).collect(),
        failed: failed.into_iter().map(|(node, error)| NodeFailure { node: node.to_string(), error }).collect(),
    };
    if nodes.failed.is_empty() {
        return prepared.map(|()| answer::json(&nodes));
    }
    let reasons: Vec<_> = nodes.failed.iter().map(|failure| format!("{}: {}", failure.node, failure.error)).collect();
    let error = Refused {
        message: format!("some nodes may still hold erased bytes. {}", reasons.join(". ")),
        restate_code: None,
        abide_code: Some(error::NOT_COMPACTED.to_string()),
    };
    Ok(answer::json_with(StatusCode::SERVICE_UNAVAILABLE, &PartlyCompacted { error, nodes }))
}

/// Waits until no table holds erased data or an erased key.
async fn prepare_compaction(ErasureControl { engine, access }: &ErasureControl) -> Result<(), AdminError> {
    let late =
        |_| AdminError::conflict("an erasure is still running, or messages are undelivered; repeat the request later");
    timeout(UNFINISHED_WAIT, engine.erasures().settle()).await.map_err(late)??;
    if !engine.cluster().is_alone() {
        sleep(AUDIT_DELAY).await;
    }
    access.flush_audit().await;
    Ok(audit::redact_vanished(engine).await?)
}
