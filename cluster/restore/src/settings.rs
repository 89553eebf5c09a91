//! Restores the cluster settings, the tokens and the audit log. The rest of the meta group is dropped, because its
//! nodes and placements are obsolete.

use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_model::table::{AccessPolicy, AccessTokens, AppliedRow, AuditBounds, AuditEntries, Settings, Table};
use abide_snapshot::Repository;
use abide_storage::{LogPosition, LogWrite, StateStore, load_rows};
use bytes::Bytes;
use futures_util::TryStreamExt as _;

use crate::candidates::Candidates;
use crate::load::blocking;
use crate::{PassedOver, RestoreError, applied};

/// The restored settings count as the first entry of the meta log.
const START: LogPosition = LogPosition { index: 1, term: 1 };

/// The tags of the restored tables. Without the access policy, a restore would open a protected cluster.
const TABLES: [u8; 5] = [Settings::TAG, AccessPolicy::TAG, AccessTokens::TAG, AuditEntries::TAG, AuditBounds::TAG];

/// The result of restoring the settings.
pub(crate) struct RestoredSettings {
    pub(crate) settings: usize,
    /// Beginning of the meta group's log, if it does not begin empty.
    pub(crate) log: Option<LogWrite>,
    pub(crate) passed: Vec<PassedOver>,
}

/// Restores the settings from the newest meta snapshot, if any. With `keeps_id`, the log starts above all saved
/// indexes, because the store refuses older snapshots.
pub(crate) async fn carry_over<S: StateStore>(
    repository: &Repository,
    as_of: Option<Millis>,
    keeps_id: bool,
    store: &Arc<S>,
) -> Result<RestoredSettings, RestoreError> {
    let mut candidates = Candidates::of(repository, PartitionId::META, as_of).await?;
    let highest = if keeps_id { candidates.highest() } else { 0 };
    let start = LogPosition { index: START.index.max(highest), ..START };
    let mut settings = Vec::new();
    while let Some((id, manifest)) = candidates.next().await? {
        match read(repository, &manifest).await {
            Ok(rows) => {
                settings = rows;
                break;
            }
            Err(RestoreError::Snapshot(error)) if error.is_about_snapshot() => candidates.pass(id, &error),
            Err(error) => return Err(error),
        }
    }
    let count = settings.iter().filter(|(key, _)| key.first() == Some(&Settings::TAG)).count();
    let mut carried = RestoredSettings { settings: count, log: None, passed: candidates.passed };
    if !settings.is_empty() || start != START {
        let store = Arc::clone(store);
        let store = blocking(move || load_rows(&*store, PartitionId::META.0, 0, settings).map(|()| store)).await?;
        applied::write(&*store, PartitionId::META, &applied::alone(AppliedRow::default(), start))?;
        carried.log = Some(applied::log(PartitionId::META, start));
    }
    Ok(carried)
}

async fn read(
    repository: &Repository,
    manifest: &abide_snapshot::Manifest,
) -> Result<Vec<(Bytes, Bytes)>, RestoreError> {
    let mut rows = Vec::new();
    let mut parts = std::pin::pin!(repository.read(manifest));
    while let Some(part) = parts.try_next().await? {
        rows.extend(part.filter(|(key, _)| key.first().is_some_and(|tag| TABLES.contains(tag))));
    }
    Ok(rows)
}
