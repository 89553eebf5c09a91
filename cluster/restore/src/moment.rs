//! Replays the continuous log to the moment of a restore, and hands the tables to [`crate::fill`].

use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{LATEST, Repository, SnapshotMeta, WholeCut};
use abide_storage::{ExportedRows, StateStore, StorageError};
use futures_util::stream;

use crate::candidates::Candidates;
use crate::load::{LoadedPartition, load_rows_of};
use crate::meta::SavedMeta;
use crate::replay::{LogHole, LogReplayOptions, Replay, ReplayedGroup};
use crate::split::PartitionSplit;
use crate::{FillOptions, LogUse, RestoreError};

/// Bytes of rows that move to the new store at once.
const PAGE_BYTES: usize = 2 << 20;

/// The part of a restore that came from the continuous log.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// The restored cluster has every change that was acknowledged by this time.
    pub until: Millis,
    pub entries: u64,
    /// The missing part of the log that ended the replay early.
    pub hole: Option<LogHole>,
    /// The time that the log of the most advanced partition reaches, if [`LogUse::Everything`] would restore more.
    pub unused_until: Option<Millis>,
}

/// All partitions at the moment of a restore.
pub(crate) struct Moment {
    replay: Replay,
    until: Millis,
    pub(crate) summary: Replayed,
}

impl Moment {
    /// Returns `None` if no log follows the cut that the options select.
    pub(crate) async fn reach(repository: &Repository, options: &FillOptions) -> Result<Option<Self>, RestoreError> {
        if options.newest_of_each || options.replay.log == LogUse::Ignore {
            return Ok(None);
        }
        let mut groups = options.partitions(repository.cluster().partitions)?;
        groups.push(PartitionId::META);
        let wanted = options.as_of.unwrap_or(LATEST);
        let Some(mut replay) = open(repository, options, &groups, wanted).await? else { return Ok(None) };
        let hole = match replay.hole() {
            Some(hole) => Some(hole.clone()),
            None => missing_end(repository, &replay, groups[0], wanted).await?,
        };
        if let (Some(as_of), Some(hole)) = (options.as_of, &hole) {
            let next = repository.cuts().await?.next_time(as_of);
            return Err(RestoreError::Hole { as_of, hole: hole.clone(), next });
        }
        let complete_at = wanted.min(replay.reach());
        // Dates that occur twice name no common moment, and a horizon among them would drop uploaded entries.
        let lacks_horizon = wanted == LATEST && replay.has_repeated_dates();
        let until = if options.replay.log == LogUse::Everything || lacks_horizon { wanted } else { complete_at };
        replay.advance(until, &mut ())?;
        let furthest = groups.iter().filter_map(|partition| replay.reach_of(*partition)).max();
        let furthest = furthest.map(|time| time.min(wanted));
        // The uploads of a node without a quorum have entries, but no later time.
        let has_unused = until < wanted && replay.remaining_entries() > 0;
        let summary = Replayed {
            until: complete_at,
            entries: replay.applied_entries(),
            hole,
            unused_until: furthest.filter(|_| has_unused),
        };
        Ok(Some(Self { replay, until, summary }))
    }

    /// Returns the meta group at the end of the log, or `None` without a log.
    pub(crate) async fn newest_meta(
        repository: &Repository,
        options: &FillOptions,
    ) -> Result<Option<SavedMeta>, RestoreError> {
        let Some(mut replay) = open(repository, options, &[PartitionId::META], LATEST).await? else { return Ok(None) };
        replay.advance(LATEST, &mut ())?;
        Ok(Some(meta_of(&mut replay, LATEST)?))
    }

    pub(crate) fn meta(&mut self) -> Result<SavedMeta, RestoreError> {
        meta_of(&mut self.replay, self.until)
    }

    /// Copies the partitions into `store`, as if their snapshots had been taken at this moment. The copy also keeps
    /// the rows that the replay has deleted out of the new folder's files.
    pub(crate) async fn load(
        &mut self,
        repository: &Repository,
        options: &FillOptions,
        split: PartitionSplit,
        store: &Arc<dyn StateStore>,
    ) -> Result<Vec<LoadedPartition>, RestoreError> {
        let passed = self.replay.passed().to_vec();
        let mut loaded = Vec::new();
        for (partition, group) in self.replay.groups().iter_mut().filter(|(id, _)| **id != PartitionId::META) {
            let applied = group.replayer.applied();
            let mut manifest = group.base.clone();
            manifest.meta = SnapshotMeta {
                index: applied.index,
                term: applied.term,
                log_time: Millis(applied.log_time),
                state_hash: applied.state_hash,
                ..manifest.meta
            };
            store.set_level(manifest.meta.features);
            let pages = stream::iter(pages(group)?.map(|page| Ok(page?.into_iter())));
            let rows = load_rows_of(pages, &manifest, split, store, &options.spool_folder).await?;
            let mut candidates = Candidates::of(repository, *partition, options.as_of).await?;
            let highest = candidates.highest();
            let mut of_other_cuts = Vec::new();
            while let Some((id, later)) = candidates.next().await?.filter(|(id, _)| id.index > manifest.meta.index) {
                // An unfinished cut is at most seconds ahead of the log, but a saved folder may be far ahead.
                of_other_cuts.extend((later.meta.cut == 0).then_some(id));
            }
            loaded.push(LoadedPartition {
                id: group.base.id(),
                manifest,
                applied: rows.applied,
                parent_rows: rows.parent_rows,
                highest,
                passed: passed.iter().filter(|passed| passed.id.partition == *partition).cloned().collect(),
                of_other_cuts,
            });
        }
        Ok(loaded)
    }
}

/// Returns a hole if the log ends before `wanted`, although the store shows that the cluster was neither idle nor down.
async fn missing_end(
    repository: &Repository,
    replay: &Replay,
    partition: PartitionId,
    wanted: Millis,
) -> Result<Option<LogHole>, RestoreError> {
    let cut = replay.cut();
    let after = replay.reach().max(cut.ended_at);
    let hole = |damage| LogHole { partition, after, damage: Some(damage) };
    if let Some(founded_at) =
        repository.logs().await?.into_iter().find(|time| (cut.founded_at + 1..=wanted.0).contains(time))
    {
        return Ok(Some(hole(format!(
            "the cluster was restored at {}, and its first cut is missing or unusable",
            Millis(founded_at)
        ))));
    }
    let cuts = repository.cuts().await?;
    let is_later =
        |other: &&WholeCut| other.founded_at == cut.founded_at && other.number > cut.number && other.ended_at > wanted;
    // The next cut of an idle cluster may reach the store before the segment that proves the idle time.
    let later = cuts.all_whole().iter().find(is_later).filter(|later| after < wanted && !replay.leads_to(later));
    Ok(later.map(|later| hole(format!("the cluster still ran at {}", later.ended_at))))
}

/// Returns `None` if the cut has no log, or if no cut is sound. A restore from snapshots alone then has more choices.
async fn open(
    repository: &Repository,
    options: &FillOptions,
    partitions: &[PartitionId],
    time: Millis,
) -> Result<Option<Replay>, RestoreError> {
    let cuts = repository.cuts().await?;
    let Some(cut) = cuts.taken_by(time).next() else { return Ok(None) };
    if !cut.is_logged(&repository.gaps(cut.founded_at).await?) {
        return Ok(None);
    }
    let options = LogReplayOptions { partitions, from: time, until: time, folder: &options.spool_folder };
    match Replay::open(repository, options, &mut ()).await {
        Err(RestoreError::NoCut { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}

fn meta_of(replay: &mut Replay, until: Millis) -> Result<SavedMeta, RestoreError> {
    let passed = replay.passed().iter().filter(|passed| passed.id.partition == PartitionId::META).cloned().collect();
    let reach = replay.reach_of(PartitionId::META).map(|reach| reach.min(until));
    let hole = replay.hole_of(PartitionId::META).cloned();
    let mut meta = SavedMeta { passed, hole, founded_at: replay.cut().founded_at, ..SavedMeta::default() };
    if let Some(group) = replay.groups().get_mut(&PartitionId::META) {
        meta.index = group.replayer.applied().index;
        meta.created_at = reach.max(Some(group.base.meta.created_at));
        for page in pages(group)? {
            meta.add(page?.into_iter());
        }
    }
    Ok(meta)
}

fn pages(
    group: &mut ReplayedGroup,
) -> Result<impl Iterator<Item = Result<ExportedRows, StorageError>> + use<>, StorageError> {
    let export = group.replayer.tables_mut().export()?.expect("a replay exports its tables once");
    let mut after = None::<bytes::Bytes>;
    Ok(std::iter::from_fn(move || {
        let page = export.page(after.as_deref(), PAGE_BYTES);
        if let Ok(rows) = &page {
            after = Some(rows.last()?.0.clone());
        }
        Some(page)
    }))
}
