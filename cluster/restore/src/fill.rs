//! Loads snapshots into any state store.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::codec;
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{AppliedRow, SequenceRow, Sequences, Table};
use abide_snapshot::{LOG_SEARCH_DEPTH, Repository, SnapshotId, SnapshotMeta};
use abide_storage::{LogPosition, LogWrite, StateStore, load_rows};

use crate::candidates::Candidates;
use crate::cuts::StoredCuts;
use crate::erasures::{self, RepeatedErasures};
use crate::exchange::SequencePairs;
use crate::load::{LoadedPartition, SnapshotFilter, blocking, load};
use crate::moment::{Moment, Replayed};
use crate::offline::OfflineTables;
use crate::split::PartitionSplit;
use crate::split::messages::OutboxDrain;
use crate::transactions::{self, TransactionRisks};
use crate::{
    AccessRestriction, FillOptions, Gap, LogUse, PassedOver, RestoreError, SavedDeployment, applied, error, logs, meta,
    permits, schedules,
};

/// The result of filling a store.
#[derive(Clone, Debug)]
pub struct Filled {
    /// The log resets to write once the tables are durable.
    pub log: Vec<LogWrite>,
    /// The summary for the operator.
    pub report: Report,
    /// The highest feature level of the snapshots, and at least [`codec::FLOOR`].
    pub level: u32,
}

/// A summary of a restore.
#[derive(Clone, Debug)]
pub struct Report {
    /// The id of the source cluster.
    pub from: String,
    /// The cluster that was founded.
    pub cluster_id: String,
    /// The partitions of the source cluster.
    pub partitions: Vec<Restored>,
    /// The number of partitions of the new cluster.
    pub partition_count: u32,
    /// Partitions that start empty on request.
    pub left_out: Vec<PartitionId>,
    /// The cut that all restored snapshots share, if any.
    pub cut: Option<u64>,
    /// Whether a later cut than the one for `as_of` has an earlier date, so that one of their clocks was wrong.
    pub has_doubtful_date: bool,
    /// See [`crate::exchange`].
    pub gaps: Vec<Gap>,
    /// Present if there are gaps, or if partitions are left out.
    pub transactions: Option<TransactionRisks>,
    /// Settings of the cluster that were carried over.
    pub settings: usize,
    /// The deployments in the snapshot of the meta group.
    pub deployments: Vec<SavedDeployment>,
    /// The names of the restored tokens.
    pub tokens: Vec<String>,
    pub restrictions: Vec<AccessRestriction>,
    /// The damage that may hide changes of the meta group, such as a revocation.
    pub meta_damage: Option<String>,
    /// The time of the meta group's snapshot. Without one, the cluster has no settings, deployments or tokens.
    pub meta_created_at: Option<Millis>,
    /// Snapshots of the meta group that were passed over.
    pub passed: Vec<PassedOver>,
    /// Present if the continuous log was applied to the snapshots.
    pub replayed: Option<Replayed>,
    pub erasures: RepeatedErasures,
}

/// A partition that was restored.
#[derive(Clone, Debug)]
pub struct Restored {
    pub id: SnapshotId,
    /// The log time up to which data was restored.
    pub log_time: Millis,
    pub created_at: Millis,
    pub rows: u64,
    pub bytes: u64,
    /// Newer ones that were passed over.
    pub passed: Vec<PassedOver>,
    /// Whether the store has a later state outside of the restored cut, such as the copy of a surviving node.
    pub has_newer: bool,
    /// Whether the continuous log has later entries, although the options asked for the newest state.
    pub is_behind_log: bool,
    /// Whether the state is the copy of one of several replicas, so that it may lack changes from before the copy.
    pub may_lag: bool,
}

impl Report {
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.gaps.iter().map(|gap| gap.lost).sum()
    }

    #[must_use]
    pub fn unknown(&self) -> u64 {
        self.gaps.iter().map(|gap| gap.unknown).sum()
    }

    /// Returns the earliest and latest time through which a partition is complete. After a replay, both are its end.
    #[must_use]
    pub fn span(&self) -> (Millis, Millis) {
        if let Some(replayed) = &self.replayed {
            return (replayed.until, replayed.until);
        }
        // A cut is complete at its own time, whereas the log time of an idle partition is much older.
        let is_old_copy = |one: &Restored| one.may_lag || (one.is_behind_log && self.cut.is_none());
        let time = |one: &Restored| if is_old_copy(one) { one.log_time } else { one.created_at };
        let times = || self.partitions.iter().map(time);
        (times().min().unwrap_or_default(), times().max().unwrap_or_default())
    }
}

/// Fills an empty store with snapshots of all partitions, each with one replica on node 1. Uses the newest cut whose
/// snapshots are all sound. Without one, uses the newest sound snapshot of each partition and reports the mismatches.
/// It replays the continuous log of the cut, and repeats later erasures.
///
/// # Errors
/// Any error leaves the store unusable.
pub async fn fill(
    repository: &Repository,
    options: &FillOptions,
    store: Arc<dyn StateStore>,
) -> Result<Filled, RestoreError> {
    fill_from(repository, options, Moment::reach(repository, options).await?, store).await
}

pub(crate) async fn fill_from(
    repository: &Repository,
    options: &FillOptions,
    moment: Option<Moment>,
    store: Arc<dyn StateStore>,
) -> Result<Filled, RestoreError> {
    let store = &store;
    let split = PartitionSplit::of(repository, options)?;
    let cuts = StoredCuts::of(repository, options).await?;
    let newest_cut = cuts.newest;
    let has_doubtful_date = cuts.whole.first() != cuts.whole.iter().max();
    let mut replayed = None;
    let mut replayed_meta = None;
    let mut loaded = match moment {
        Some(mut moment) => {
            replayed = Some(moment.summary.clone());
            replayed_meta = Some(moment.meta()?);
            with_passed(moment.load(repository, options, split, store).await?, cuts.passed)
        }
        None => load_all(repository, options, cuts, split, store).await?,
    };
    // The log may have begun a cut that no partition has saved.
    let newest_cut = loaded.iter().map(|one| one.applied.cut).fold(newest_cut, u64::max);
    for partition in &mut loaded {
        if let Some(parent_rows) = partition.parent_rows.take() {
            split.complete(store, partition.id.partition, parent_rows)?;
        }
    }
    let gaps = settle(&loaded, split, store)?;
    let mut risks = (!gaps.is_empty() || !options.without.is_empty()).then(TransactionRisks::default);
    for partition in &loaded {
        let saved = split.parent_view(store, partition.id.partition);
        for child in split.children(partition.id.partition) {
            logs::mark_ends(store, child, &saved, options.nonce)?;
        }
        if let Some(risks) = &mut risks {
            let log_time = Millis(partition.applied.log_time);
            risks.prepared.extend(transactions::prepared_turns(store, partition.id.partition)?);
            risks.unique_fields.extend(transactions::reset_claims(store, partition.id.partition, log_time)?);
            schedules::forget_lost_runs(store, partition.id.partition, repository.cluster().partitions)?;
            permits::outdate_waiters(store, partition.id.partition, options.nonce)?;
        }
    }
    let keeps_id = options.cluster_id == repository.cluster().cluster_id;
    let carried = meta::carry_over(repository, options, replayed_meta, keeps_id, store).await?;
    let mut log = Vec::new();
    for partition in &loaded {
        for child in split.children(partition.id.partition) {
            log.push(found(&**store, partition, child, newest_cut, keeps_id, options.nonce)?);
        }
    }
    let log_time = loaded.iter().map(|one| one.applied.log_time).max().unwrap_or(0);
    for partition in options.without.iter().copied() {
        // The store refuses snapshots below the highest index that it has for the cluster id.
        let highest = if keeps_id { Candidates::of(repository, partition, None).await?.highest() } else { 0 };
        let row = AppliedRow { cut: newest_cut, log_time, ..AppliedRow::default() };
        let row = applied::skip_lost_versions(row, options.nonce);
        let start = LogPosition { index: highest.max(1), term: row.term };
        applied::write(&**store, partition, &applied::alone(row, start))?;
        log.push(applied::log(partition, start));
    }
    log.extend(carried.log);
    // An applied entry proves its level, even if the meta replica of the saving node lagged.
    let saved_levels = loaded.iter().map(|one| one.manifest.meta.features.max(one.applied.entry_version));
    let level = saved_levels.fold(codec::FLOOR.into(), u32::max);
    if split.divides() {
        // This comes last, because the messages must take effect in the new epoch and with the new state versions.
        OutboxDrain { store, split, level, log_time: Millis(log_time) }.run()?;
        split.drop_scratch(&**store)?;
    }
    let tables = OfflineTables::open(store, split.restored, level, Millis(log_time))?;
    let replayed_until = replayed.as_ref().map(|replayed| replayed.until);
    let erasures = erasures::repeat(repository, options, &loaded, replayed_until, &tables).await?;
    let cut = loaded.first().map(|one| one.manifest.meta.cut).filter(|cut| *cut > 0);
    let wants_log = replayed.is_none() && options.as_of.is_none() && options.replay.log != LogUse::Ignore;
    let founded_at = loaded.iter().map(|one| one.manifest.meta.founded_at).max().filter(|_| wants_log);
    let mut partitions = Vec::from_iter(loaded.iter().map(Restored::from));
    if let Some(founded_at) = founded_at {
        compare_with_log(repository, founded_at, &mut partitions).await?;
    }
    let report = Report {
        cut: cut.filter(|cut| loaded.iter().all(|one| one.manifest.meta.cut == *cut)),
        has_doubtful_date,
        from: repository.cluster().cluster_id.clone(),
        cluster_id: options.cluster_id.clone(),
        partitions,
        partition_count: split.restored,
        left_out: options.without.iter().copied().collect(),
        gaps,
        transactions: risks,
        settings: carried.settings,
        deployments: carried.deployments,
        tokens: carried.tokens,
        restrictions: carried.restrictions,
        meta_damage: carried.damage,
        meta_created_at: carried.created_at,
        passed: carried.passed,
        replayed,
        erasures,
    };
    Ok(Filled { log, report, level })
}

/// Sets [`Restored::is_behind_log`].
async fn compare_with_log(
    repository: &Repository,
    founded_at: u64,
    partitions: &mut [Restored],
) -> Result<(), RestoreError> {
    let ids = Vec::from_iter(partitions.iter().map(|restored| restored.id.partition));
    let ends = repository.log_ends(founded_at, &ids, LOG_SEARCH_DEPTH).await?;
    for restored in partitions {
        restored.is_behind_log = ends.get(&restored.id.partition).is_some_and(|end| end.index > restored.id.index);
    }
    Ok(())
}

/// Loads the newest snapshots that belong together.
async fn load_all(
    repository: &Repository,
    options: &FillOptions,
    cuts: StoredCuts,
    split: PartitionSplit,
    store: &Arc<dyn StateStore>,
) -> Result<Vec<LoadedPartition>, RestoreError> {
    let StoredCuts { whole, mut passed, .. } = cuts;
    let choice = SnapshotFilter { as_of: options.as_of, cut: None, features: options.features };
    let mut partitions = options.partitions(repository.cluster().partitions)?;
    for cut in whole.into_iter().filter(|_| !options.newest_of_each) {
        let of_cut = SnapshotFilter { cut: Some(cut), ..choice };
        match load_each(repository, options, &partitions, of_cut, split, store).await {
            Ok(loaded) => return Ok(with_passed(loaded, passed)),
            // The previous cut may be sound.
            Err(RestoreError::NothingSound { partition, passed: damaged, .. }) => {
                passed.entry(partition).or_default().extend(damaged);
                // Older snapshots may share the damaged part, so try this partition before loading the others again.
                partitions.sort_by_key(|id| *id != partition);
            }
            Err(error) => return Err(error),
        }
        for partition in split.parents() {
            let store = Arc::clone(store);
            blocking(move || split.unload(&*store, partition)).await?;
        }
    }
    Ok(with_passed(load_each(repository, options, &partitions, choice, split, store).await?, passed))
}

async fn load_each(
    repository: &Repository,
    options: &FillOptions,
    partitions: &[PartitionId],
    choice: SnapshotFilter,
    split: PartitionSplit,
    store: &Arc<dyn StateStore>,
) -> Result<Vec<LoadedPartition>, RestoreError> {
    let mut loaded = Vec::new();
    for partition in partitions.iter().copied() {
        loaded.push(load(repository, partition, choice, split, store, &options.spool_folder).await?);
    }
    loaded.sort_by_key(|one| one.id.partition);
    Ok(loaded)
}

fn with_passed(
    mut loaded: Vec<LoadedPartition>,
    mut passed: BTreeMap<PartitionId, Vec<PassedOver>>,
) -> Vec<LoadedPartition> {
    for one in &mut loaded {
        let mut before = passed.remove(&one.id.partition).unwrap_or_default();
        before.retain(|earlier| one.passed.iter().all(|known| known.id != earlier.id));
        one.passed.extend(before);
    }
    loaded
}

/// Reconciles the message numbers between partitions.
fn settle(
    loaded: &[LoadedPartition],
    split: PartitionSplit,
    store: &Arc<dyn StateStore>,
) -> Result<Vec<Gap>, RestoreError> {
    let mut exchange = SequencePairs::default();
    for partition in loaded.iter().map(|loaded| loaded.id.partition) {
        exchange.read(partition, &split.parent_view(store, partition)).map_err(error::rows(partition))?;
    }
    let (raises, gaps) = exchange.settle();
    if split.divides() && !gaps.is_empty() {
        return Err(RestoreError::InconsistentSplit { messages: gaps.iter().map(|gap| gap.lost + gap.unknown).sum() });
    }
    for raise in raises {
        let key = Sequences::encode_key(&raise.key).to_vec().into();
        let value = Sequences::encode_value(&SequenceRow { last: raise.last });
        load_rows(&**store, raise.partition.0, 0, [(key, value)])?;
    }
    Ok(gaps)
}

/// Gives a child of `loaded` one replica and returns its log reset. Later cuts exceed `cut`, so they never include
/// snapshots from before the restore.
fn found(
    store: &dyn StateStore,
    loaded: &LoadedPartition,
    partition: PartitionId,
    cut: u64,
    keeps_id: bool,
    nonce: u64,
) -> Result<LogWrite, RestoreError> {
    let row = applied::skip_lost_versions(AppliedRow { cut, ..loaded.applied.clone() }, nonce);
    // Future snapshots must be newer than all existing ones under this cluster id, including damaged ones.
    let index = if keeps_id { row.index.max(loaded.highest) } else { row.index };
    let start = LogPosition { index, term: row.term };
    applied::write(store, partition, &applied::alone(row, start))?;
    Ok(applied::log(partition, start))
}

impl From<&LoadedPartition> for Restored {
    fn from(loaded: &LoadedPartition) -> Self {
        let LoadedPartition { id, manifest, passed, of_other_cuts, .. } = loaded;
        let is_damaged = |other: &SnapshotId| passed.iter().any(|passed| passed.id == *other);
        let has_newer = of_other_cuts.iter().any(|other| other.index > manifest.meta.index && !is_damaged(other));
        let rows = manifest.rows();
        let bytes = manifest.raw_bytes();
        let SnapshotMeta { log_time, created_at, .. } = manifest.meta;
        let may_lag = applied::may_lag(&loaded.applied, manifest);
        let passed = passed.clone();
        Self { id: *id, log_time, created_at, rows, bytes, passed, has_newer, is_behind_log: false, may_lag }
    }
}
