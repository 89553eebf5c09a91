//! The `/cluster/snapshots` routes.

use abide_api::{SnapshotBody, SnapshotFailed, SnapshotMade, SnapshotsMade, Time, VerifyBody};
use abide_model::error;
use abide_model::hold::is_copy_id;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{SnapshotError, SnapshotId};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};

use super::answer::{self, AdminError};
use super::request::{self, Parameters};
use super::snapshot_report;
use abide_engine::archive::Archive;
use abide_engine::cluster::wire::SavedPartition;
use abide_engine::engine::Engine;

/// The default number of snapshots listed per partition.
const LIMIT_DEFAULT: u32 = 10;

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/cluster/snapshots", get(list).merge(post(create)))
        .route("/cluster/snapshots/verify", post(verify))
}

/// Saves one partition or all, and responds when done. Each node saves the partitions that it leads.
async fn create(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let body: SnapshotBody = if body.is_empty() { SnapshotBody::default() } else { request::json(&body)? };
    let partitions = chosen(archive(&engine)?, body.partition.as_deref())?;
    let saved = engine.snapshots().save(&partitions).await;
    let (made, failed): (Vec<_>, Vec<_>) = saved.into_iter().partition(|saved| saved.failure.is_empty());
    let refused = |saved: SavedPartition| SnapshotFailed {
        partition: PartitionId(saved.partition).to_string(),
        error: saved.failure,
    };
    let snapshots = made.iter().map(render_saved).collect();
    let failed = failed.into_iter().map(refused).collect();
    Ok(answer::json(&SnapshotsMade { snapshots, failed }))
}

/// Lists the stored snapshots, newest first.
async fn list(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let limit = parameters.number("limit")?.unwrap_or(LIMIT_DEFAULT) as usize;
    let archive = archive(&engine)?;
    let partitions = chosen(archive, parameters.get("partition").as_deref())?;
    let repository = archive.repository().await.map_err(refuse)?;
    Ok(answer::json(&snapshot_report::list(repository, &partitions, limit).await.map_err(refuse)?))
}

/// Verifies a snapshot. Damage is reported in a successful response.
async fn verify(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let VerifyBody { id, deep } = request::json(&body)?;
    let id: SnapshotId = id.parse().map_err(|error| AdminError::invalid(format!("{error}")))?;
    let archive = archive(&engine)?;
    let repository = archive.repository().await.map_err(refuse)?;
    let (manifest, faults) = match repository.verify(id, deep).await {
        Ok(verified) => (Some(verified.manifest), verified.faults),
        Err(SnapshotError::Store(abide_snapshot::StoreError::NotFound { .. })) => {
            return Err(AdminError::not_found(format!("there is no snapshot `{id}`")));
        }
        Err(error) if error.is_about_snapshot() => (None, vec![error]),
        Err(error) => return Err(refuse(error)),
    };
    archive.report_damage(id, &faults).await;
    Ok(answer::json(&snapshot_report::verification(id, deep, manifest.as_ref(), &faults)))
}

fn archive(engine: &Engine) -> Result<&Archive, AdminError> {
    engine.snapshots().archive().ok_or_else(|| {
        let message = match is_copy_id(&engine.cluster().wanted().cluster.cluster_id) {
            true => "a copy for tests ignores `snapshot.to`, so it cannot create or read snapshots",
            false => "`snapshot.to` is not set on this node, so it cannot create or read snapshots",
        };
        AdminError::new(StatusCode::CONFLICT, error::CONFLICT, message)
    })
}

/// Returns the named partition, or all partitions.
fn chosen(archive: &Archive, named: Option<&str>) -> Result<Vec<PartitionId>, AdminError> {
    let Some(named) = named else { return Ok(archive.groups().collect()) };
    let id = named.parse().ok().filter(|id| archive.groups().any(|known| known == *id));
    id.map(|id| vec![id]).ok_or_else(|| AdminError::not_found(format!("there is no partition `{named}`")))
}

fn refuse(error: SnapshotError) -> AdminError {
    let status = if error.is_retryable() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::BAD_GATEWAY };
    AdminError::new(status, error::SNAPSHOT_STORE, format!("{error} ({})", error.code()))
}

fn render_saved(saved: &SavedPartition) -> SnapshotMade {
    SnapshotMade {
        id: saved.id.clone(),
        partition: PartitionId(saved.partition).to_string(),
        index: saved.index,
        created_at: Time(Millis(saved.created_at)),
        node: format!("n{}", saved.node),
        rows: saved.rows,
        parts: saved.uploaded_parts + saved.reused_parts,
        bytes: saved.bytes,
        uploaded_parts: saved.uploaded_parts,
        uploaded_bytes: saved.uploaded_bytes,
        reused_parts: saved.reused_parts,
    }
}
