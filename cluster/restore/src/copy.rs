//! Creates snapshots from the data folder of a stopped node.

use std::path::PathBuf;
use std::sync::Arc;

use abide_model::erasure::Erasure;
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{Applied, Cluster};
use abide_model::view::{ReadError, View as _};
use abide_partition::{Input, Output, Partition, PartitionError, PartitionSettings};
use abide_snapshot::{Created, ErasureBatch, ObjectStore, Repository, SnapshotId, SnapshotKind, SnapshotMeta};
use abide_storage::{
    DataDir, Expected, Export, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, Identity, LogStore as _,
    Overlay, RecoveredLog, paged_rows,
};
use bytes::Bytes;

use crate::candidates::Candidates;
use crate::{RestoreError, applied, error};

/// Bytes of rows that are read at once.
const PAGE_BYTES: usize = 1 << 20;
/// The feature level from which snapshots name the founding time of their cluster.
const FOUNDED_AT_LEVEL: u32 = 14;

/// The parameters of a copy.
#[derive(Clone, Debug)]
pub struct CopyOptions {
    /// The folder of the node, which must not run.
    pub data: PathBuf,
    /// Whether the tables are copied alone if the log cannot be applied.
    pub allow_incomplete: bool,
    pub now: Millis,
}

#[derive(Clone, Debug)]
pub struct Copied {
    pub created: Created,
    /// Number of log entries that the snapshot lacks.
    pub missing: u64,
    /// Copies of a deposed leader's log that were deleted in favour of this snapshot.
    pub replaced: Vec<SnapshotId>,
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
    /// The highest index that the node knew to be committed.
    committed: u64,
    /// The erasures that began in the applied entries.
    erasures: Vec<Erasure>,
}

/// Makes a snapshot of every partition that the folder of a stopped node holds, under the id of its cluster.
///
/// The snapshots include the whole log, which is applied in memory. Its last entries may not be known to be committed.
/// They count too, because a lost leader may have acknowledged them.
///
/// # Errors
/// [`RestoreError`]; snapshots that were made by then stay.
pub async fn copy(store: Arc<dyn ObjectStore>, options: &CopyOptions) -> Result<CopiedFolder, RestoreError> {
    let identity =
        DataDir::peek_identity(&options.data)?.ok_or_else(|| RestoreError::NoNode { path: options.data.clone() })?;
    let folder = DataDir::open_or_create(&options.data, &expected(&identity))?;
    let mut log = FjallLog::open(&folder.log_dir(), FjallLogSettings::default())?;
    let state = Arc::new(FjallState::open(&folder.state_dir(), FjallStateSettings::default())?);
    let meta_tables = Overlay::open(PartitionId::META.0, log.recover(PartitionId::META.0)?.generation, state.clone());
    let features = data_level(&identity, &meta_tables)?;
    let mut found = Vec::new();
    for partition in (0..identity.partitions).map(PartitionId).chain([PartitionId::META]) {
        let recovered = log.recover(partition.0)?;
        if !recovered.owner.is_some_and(|owner| owner.removed) {
            found.extend(read_replica(partition, recovered, &state, &identity, features, options)?);
        }
    }
    // Only meta has the row of the cluster.
    let founded_at = found.iter().map(|replica| replica.meta.founded_at).max().unwrap_or_default();
    let repository = Repository::open_or_create(store, &identity.cluster_id, identity.partitions).await?;
    record_erasures(&repository, options, &found, founded_at).await?;
    let mut copied = CopiedFolder::default();
    for ReplicaState { meta, rows, missing, committed, .. } in found {
        let meta = SnapshotMeta { founded_at, ..meta };
        let replaced = deposed_copies(&repository, &meta).await?;
        let stored = newest_except(&repository, meta.partition, &replaced).await?;
        if stored.is_some_and(|stored| supersedes(&stored, &meta, committed)) {
            copied.superseded.push(meta.partition);
            continue;
        }
        let rows = paged_rows(move |after| rows.page(after, PAGE_BYTES));
        let created = repository.create_replacing(meta, rows, &replaced).await?;
        copied.snapshots.push(Copied { created, missing, replaced });
    }
    Ok(copied)
}

/// Uploads the records of erasures that the node may not have saved. They name the keys, so only a store with earlier
/// snapshots gets them. Earlier releases would never remove them.
async fn record_erasures(
    repository: &Repository,
    options: &CopyOptions,
    replicas: &[ReplicaState],
    founded_at: u64,
) -> Result<(), RestoreError> {
    let mut erasures = Vec::from_iter(replicas.iter().flat_map(|replica| replica.erasures.iter().cloned()));
    if let Some(stored) = DataDir::unsaved_erasures(&options.data)? {
        match ErasureBatch::from_stored("ERASED", stored.into()) {
            Ok(unsaved) => erasures.extend(unsaved.erasures),
            Err(_) if options.allow_incomplete => {}
            Err(error) => return Err(RestoreError::UnsavedErasures(error)),
        }
    }
    erasures.sort_by(|a, b| a.id.cmp(&b.id));
    erasures.dedup_by(|a, b| a.id == b.id);
    if founded_at == 0 || erasures.is_empty() || repository.cuts().await?.oldest_of_all().is_none() {
        return Ok(());
    }
    let batch = ErasureBatch { founded_at, erasures, ..ErasureBatch::default() };
    Ok(repository.put_erasures(&batch, options.now, 0).await?)
}

/// Returns the feature level of the folder's data, so that the release that wrote it can restore the copy.
fn data_level(identity: &Identity, meta: &Overlay) -> Result<u32, RestoreError> {
    if let Some(level) = identity.level() {
        return Ok(level);
    }
    let cluster = meta.get::<Cluster>(&()).map_err(error::rows(PartitionId::META))?;
    Ok(cluster.map_or(identity.format, |cluster| cluster.features))
}

/// Returns [`SnapshotMeta::founded_at`] as a node that runs at `level` would save it.
fn founded_at(tables: &Overlay, level: u32) -> Result<u64, ReadError> {
    let cluster = tables.get::<Cluster>(&())?.filter(|_| level >= FOUNDED_AT_LEVEL);
    Ok(cluster.map_or(0, |cluster| cluster.created_at))
}

/// Returns `None` if the node has no data of the partition.
fn read_replica(
    partition: PartitionId,
    log: RecoveredLog,
    state: &Arc<FjallState>,
    identity: &Identity,
    features: u32,
    options: &CopyOptions,
) -> Result<Option<ReplicaState>, RestoreError> {
    let mut tables = Overlay::open(partition.0, log.generation, state.clone());
    let stored = tables.get::<Applied>(&()).map_err(error::rows(partition))?;
    let stored_index = stored.as_ref().map_or(0, |applied| applied.index);
    let missing = log.last().index.saturating_sub(stored_index);
    let committed = log.hard_state.commit.max(stored_index);
    let template = SnapshotMeta {
        kind: if partition == PartitionId::META { SnapshotKind::Meta } else { SnapshotKind::Partition },
        partition,
        index: 0,
        term: 0,
        log_time: Millis(0),
        state_hash: 0,
        node_id: identity.node_id,
        features,
        created_at: options.now,
        // An offline copy belongs to no cut.
        cut: 0,
        founded_at: founded_at(&tables, features).map_err(error::rows(partition))?,
    };
    if missing > 0 {
        match apply_log(log, tables.stored(), identity.partitions, &template, committed) {
            Ok(replayed) => return Ok(Some(replayed)),
            Err(_) if options.allow_incomplete => {}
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
    Ok(tables.export()?.map(|rows| ReplicaState { meta, rows, missing, committed, erasures: Vec::new() }))
}

/// Applies all entries as a follower without peers. Nothing is written to the folder.
fn apply_log(
    mut log: RecoveredLog,
    tables: Overlay,
    partitions: u32,
    template: &SnapshotMeta,
    committed: u64,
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
    let mut erasures = Vec::new();
    while let Some(output) = replica.poll_output()? {
        match output {
            Output::Persist { .. } => replica.handle(Input::Persisted, template.created_at)?,
            Output::ErasureBegan(erasure) => erasures.push(Erasure { started_by: Bytes::new(), ..*erasure }),
            _ => {}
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
        // The founding may be among the entries.
        founded_at: founded_at(replica.view(), template.features).unwrap_or(template.founded_at),
        ..template.clone()
    };
    Ok(ReplicaState { meta, rows: exported.rows, missing: 0, committed, erasures })
}

/// Returns the offline copies that would hide `copy` from a restore, although their last entry is from an earlier term.
///
/// Such a copy ends with entries of a deposed leader, which were never committed.
async fn deposed_copies(repository: &Repository, copy: &SnapshotMeta) -> Result<Vec<SnapshotId>, RestoreError> {
    let mut candidates = Candidates::of(repository, copy.partition, None).await?;
    let mut deposed = Vec::new();
    while let Some((id, manifest)) = candidates.next().await? {
        if id.index < copy.index {
            break;
        }
        if manifest.meta.cut == 0 && manifest.meta.term < copy.term {
            deposed.push(id);
        }
    }
    Ok(deposed)
}

/// Returns the newest restorable snapshot that is not in `ignored`.
async fn newest_except(
    repository: &Repository,
    partition: PartitionId,
    ignored: &[SnapshotId],
) -> Result<Option<SnapshotMeta>, RestoreError> {
    let mut found = repository.latest(partition).await;
    loop {
        match found {
            Ok(Some(latest)) if ignored.contains(&latest.id) => found = repository.latest_before(latest.id).await,
            Ok(latest) => return Ok(latest.map(|latest| latest.manifest.meta)),
            Err(error) if error.is_about_snapshot() => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns whether `stored` is a later state than `copy`, whose node knew the entries up to `committed` to be
/// committed.
fn supersedes(stored: &SnapshotMeta, copy: &SnapshotMeta, committed: u64) -> bool {
    // Terms can fall when a restore keeps the cluster id, so committed entries count before them.
    let continues_stored = committed >= stored.index && copy.index > stored.index;
    // A restore reuses indexes, so they cannot order two foundings.
    let is_replaced = copy.founded_at > 0 && stored.founded_at > copy.founded_at;
    // As in an election, a later term wins against the longer log of a deposed leader.
    is_replaced || stored.index > copy.index || (stored.term > copy.term && !continues_stored)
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
