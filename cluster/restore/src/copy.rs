//! Creates snapshots from the data folder of a stopped node.

use std::path::PathBuf;
use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_model::table::Applied;
use abide_model::view::View;
use abide_partition::{Input, Output, Partition, PartitionError, PartitionSettings};
use abide_snapshot::{Created, ObjectStore, Repository, SnapshotKind, SnapshotMeta};
use abide_storage::{
    DataDir, Expected, Export, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, Identity, LogStore as _,
    Overlay, RecoveredLog, paged_rows,
};

use crate::{RestoreError, applied, error};

/// Bytes of rows that are read at once.
const PAGE_BYTES: usize = 1 << 20;

/// The parameters of a copy.
#[derive(Clone, Debug)]
pub struct CopyOrder {
    /// The folder of the node, which must not run.
    pub data: PathBuf,
    /// Whether the tables are copied alone if the log cannot be applied.
    pub allow_incomplete: bool,
    pub now: Millis,
    /// The feature level that a reader needs.
    pub features: u32,
}

#[derive(Clone, Debug)]
pub struct Copied {
    pub created: Created,
    /// Number of log entries that the snapshot lacks.
    pub missing: u64,
}

/// The result of a copy.
#[derive(Clone, Debug, Default)]
pub struct CopiedFolder {
    pub snapshots: Vec<Copied>,
    /// The partitions of which the store already has a later state.
    pub superseded: Vec<PartitionId>,
}

/// The state of one replica.
struct ReplicaState {
    meta: SnapshotMeta,
    rows: Export,
    /// Number of log entries that the rows lack.
    missing: u64,
}

/// Makes a snapshot of every partition that the folder of a stopped node holds, under the id of its cluster.
///
/// The snapshots include the whole log, which is applied in memory. Its last entries may not be known to be committed.
/// They count too, because a lost leader may have acknowledged them.
///
/// # Errors
/// [`RestoreError`]; snapshots that were made by then stay.
pub async fn copy(store: Arc<dyn ObjectStore>, order: &CopyOrder) -> Result<CopiedFolder, RestoreError> {
    let identity =
        DataDir::peek_identity(&order.data)?.ok_or_else(|| RestoreError::NoNode { path: order.data.clone() })?;
    let folder = DataDir::open_or_create(&order.data, &expected(&identity))?;
    let mut log = FjallLog::open(&folder.log_dir(), FjallLogSettings::default())?;
    let state = Arc::new(FjallState::open(&folder.state_dir(), FjallStateSettings::default())?);
    let mut found = Vec::new();
    for partition in (0..identity.partitions).map(PartitionId).chain([PartitionId::META]) {
        let recovered = log.recover(partition.0)?;
        if !recovered.owner.is_some_and(|owner| owner.removed) {
            found.extend(read_replica(partition, recovered, &state, &identity, order)?);
        }
    }
    let repository = Repository::open_or_create(store, &identity.cluster_id, identity.partitions).await?;
    let mut copied = CopiedFolder::default();
    for ReplicaState { meta, rows, missing } in found {
        if is_superseded(&repository, &meta).await? {
            copied.superseded.push(meta.partition);
            continue;
        }
        let created = repository.create(meta, paged_rows(move |after| rows.page(after, PAGE_BYTES))).await?;
        copied.snapshots.push(Copied { created, missing });
    }
    Ok(copied)
}

/// Returns `None` if the node has no data of the partition.
fn read_replica(
    partition: PartitionId,
    log: RecoveredLog,
    state: &Arc<FjallState>,
    identity: &Identity,
    order: &CopyOrder,
) -> Result<Option<ReplicaState>, RestoreError> {
    let mut tables = Overlay::open(partition.0, log.generation, Arc::clone(state));
    let stored = tables.get::<Applied>(&()).map_err(error::rows(partition))?;
    let stored_index = stored.as_ref().map_or(0, |applied| applied.index);
    let missing = log.last().index.saturating_sub(stored_index);
    let template = SnapshotMeta {
        kind: if partition == PartitionId::META { SnapshotKind::Meta } else { SnapshotKind::Partition },
        partition,
        index: 0,
        term: 0,
        log_time: Millis(0),
        state_hash: 0,
        node_id: identity.node_id,
        features: order.features,
        created_at: order.now,
        // An offline copy belongs to no cut.
        cut: 0,
    };
    if missing > 0 {
        match apply_log(log, tables.stored(), identity.partitions, &template) {
            Ok(replayed) => return Ok(Some(replayed)),
            Err(_) if order.allow_incomplete => {}
            Err(error) => return Err(RestoreError::Incomplete { partition, entries: missing, source: error.into() }),
        }
    }
    let Some(applied) = stored else { return Ok(None) };
    let meta = SnapshotMeta {
        index: applied.index,
        term: applied.term,
        log_time: Millis(applied.log_time),
        state_hash: applied.state_hash,
        ..template
    };
    // The overlay is empty, so the export is always available.
    Ok(tables.export()?.map(|rows| ReplicaState { meta, rows, missing }))
}

/// Applies all entries as a follower without peers. Nothing is written to the folder.
fn apply_log(
    mut log: RecoveredLog,
    tables: Overlay<FjallState>,
    partitions: u32,
    template: &SnapshotMeta,
) -> Result<ReplicaState, PartitionError> {
    let partition = template.partition;
    let last = log.last().index;
    log.hard_state.commit = last;
    let settings = PartitionSettings {
        replica: log.owner.map_or(applied::founder(), |owner| owner.replica),
        bootstrap_voters: vec![applied::founder()],
        ..PartitionSettings::single(partition, partitions)
    };
    let mut replica = Partition::open(settings, log, tables)?;
    while let Some(output) = replica.poll_output()? {
        if matches!(output, Output::Persist { .. }) {
            replica.handle(Input::Persisted, template.created_at)?;
        }
    }
    let Some(exported) = replica.export()?.filter(|exported| exported.point.index == last) else {
        let reason = format!("the replica stopped at entry {} of {last}", replica.applied_index());
        return Err(PartitionError::Consensus { partition, reason });
    };
    let meta = SnapshotMeta {
        index: last,
        term: exported.point.term,
        log_time: exported.log_time,
        state_hash: exported.state_hash,
        ..template.clone()
    };
    Ok(ReplicaState { meta, rows: exported.rows, missing: 0 })
}

/// Returns whether the store has a later state. As in an election, the term decides before the index, because a deposed
/// leader may have a longer log.
async fn is_superseded(repository: &Repository, copy: &SnapshotMeta) -> Result<bool, RestoreError> {
    match repository.latest(copy.partition).await {
        Ok(None) => Ok(false),
        Ok(Some(latest)) => Ok((latest.manifest.meta.term, latest.manifest.meta.index) > (copy.term, copy.index)),
        Err(error) if error.is_about_snapshot() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn expected(identity: &Identity) -> Expected {
    Expected {
        cluster: Some(identity.cluster_id.clone()),
        node: Some(identity.node_id),
        partitions: identity.partitions,
        cluster_id_if_new: identity.cluster_id.clone(),
        node_id_if_new: identity.node_id,
        store_uuid_if_new: identity.store_uuid.clone(),
    }
}
