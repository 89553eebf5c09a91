//! Groups the snapshots in the store by cut. Only a cut that every partition has can be restored without losing or
//! repeating messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use abide_model::id::{Millis, PartitionId};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{LOG_SKEW_MS, LogGap, REQUESTS_MAX, Repository};
use crate::{SnapshotError, SnapshotId};

/// The moment that stands for the newest state.
pub const LATEST: Millis = Millis(u64::MAX);
/// Most incomplete cuts that are kept for a slow partition: 21 hours at the default interval.
const PENDING_CUTS_MAX: usize = 128;
/// Most snapshots of a partition that are kept for their age alone. A day at the default interval has 144.
const RECENT_SNAPSHOTS_MAX: usize = 200;
/// Equal periods of the retention, each of which also keeps its first whole cut.
const RETENTION_PERIODS: u64 = 24;

/// The entries of the last index. Manifests are immutable, so each is read once.
pub(super) type CutCache = Arc<Mutex<BTreeMap<SnapshotId, CutEntry>>>;

/// The cut and time of one snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CutEntry {
    cut: u64,
    created_at: Millis,
    /// The earlier of the node's and the store's time, so that a wrong clock cannot keep erased data.
    pub(super) since_ms: u64,
    pub(super) features: u32,
    founded_at: u64,
}

/// A cut that every partition has.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct WholeCut {
    /// The number of the cut.
    pub number: u64,
    /// The time of its oldest snapshot.
    pub created_at: Millis,
    /// The time of its newest snapshot.
    pub ended_at: Millis,
    /// The latest time of the earlier whole cuts of its founding. It exceeds its own if a clock has stepped back.
    pub(super) latest_date_before: Millis,
    /// See [`crate::SnapshotMeta::founded_at`].
    pub founded_at: u64,
    /// Its snapshot of each partition.
    pub snapshots: BTreeMap<PartitionId, SnapshotId>,
}

/// The cuts in the store, as of one listing. A cut can be whole without the meta group.
#[derive(Clone, Debug)]
pub struct CutIndex {
    partitions: u32,
    /// Oldest first.
    whole: Vec<WholeCut>,
    /// Listed snapshots that belong neither to the newest whole cut nor to a cut that may still become whole.
    unneeded: BTreeSet<SnapshotId>,
    /// The readable snapshots, including those of the meta group.
    entries: BTreeMap<SnapshotId, CutEntry>,
    /// The last snapshot of each whole cut, by the cut's number.
    ends: BTreeMap<u64, CutEntry>,
    /// The cuts on which a restorable range begins. Empty if there are too few snapshots to thin them out.
    range_starts: BTreeSet<u64>,
    /// The recorded steps of clocks. Empty while the times of the cuts ascend.
    clock_steps: Vec<LogGap>,
    /// The date of the newest segment. It is read only together with the steps.
    last_upload_date: Option<Millis>,
}

impl CutIndex {
    fn new(partitions: u32, listed: &BTreeMap<SnapshotId, Option<CutEntry>>) -> Self {
        let mut cuts: BTreeMap<u64, WholeCut> = BTreeMap::new();
        let mut newest: BTreeMap<PartitionId, u64> = BTreeMap::new();
        for (id, entry) in listed.iter().filter(|(id, _)| id.partition != PartitionId::META) {
            let Some(CutEntry { cut: number @ 1.., created_at, founded_at, .. }) = *entry else { continue };
            let cut = cuts.entry(number).or_insert(WholeCut { number, created_at, founded_at, ..WholeCut::default() });
            cut.created_at = cut.created_at.min(created_at);
            cut.ended_at = cut.ended_at.max(created_at);
            cut.founded_at = cut.founded_at.min(founded_at);
            cut.snapshots.insert(id.partition, *id);
            newest.entry(id.partition).and_modify(|newest| *newest = number.max(*newest)).or_insert(number);
        }
        let is_whole = |cut: &WholeCut| cut.snapshots.len() == partitions as usize;
        let mut whole = Vec::from_iter(cuts.values().filter(|cut| is_whole(cut)).cloned());
        let mut latest_dates: BTreeMap<u64, Millis> = BTreeMap::new();
        for cut in &mut whole {
            let latest = latest_dates.entry(cut.founded_at).or_default();
            cut.latest_date_before = *latest;
            *latest = cut.ended_at.max(*latest);
        }
        let whole_number = whole.last().map_or(0, |cut| cut.number);
        // Another node may complete such a cut at any time, and then removes its part of `whole`.
        let may_become_whole = |cut: &&WholeCut| {
            cut.number > whole_number
                && newest
                    .iter()
                    .all(|(partition, newest)| *newest < cut.number || cut.snapshots.contains_key(partition))
        };
        let pending = cuts.values().rev().filter(may_become_whole).take(PENDING_CUTS_MAX);
        let needed: BTreeSet<_> = pending.chain(whole.last()).flat_map(|cut| cut.snapshots.values()).collect();
        let unneeded = listed.keys().filter(|id| !needed.contains(id)).copied().collect();
        let entries: BTreeMap<_, _> = listed.iter().filter_map(|(id, entry)| Some((*id, (*entry)?))).collect();
        let mut ends: Vec<_> = entries.values().filter(|entry| cuts.get(&entry.cut).is_some_and(is_whole)).collect();
        ends.sort_by_key(|entry| entry.created_at);
        let ends = ends.into_iter().map(|entry| (entry.cut, *entry)).collect();
        Self {
            partitions,
            whole,
            unneeded,
            entries,
            ends,
            range_starts: BTreeSet::new(),
            clock_steps: Vec::new(),
            last_upload_date: None,
        }
    }

    /// Returns the time by which each whole cut was taken, oldest first.
    pub fn times(&self) -> impl Iterator<Item = Millis> {
        self.times_from(0)
    }

    /// Returns [`Self::times`] from the cut with the number `first` on.
    pub fn times_from(&self, first: u64) -> impl Iterator<Item = Millis> {
        self.ends.range(first..).map(|(_, end)| end.created_at)
    }

    /// Returns the time of the oldest readable snapshot of `partition`.
    #[must_use]
    pub fn oldest_time(&self, partition: PartitionId) -> Option<Millis> {
        self.entries.iter().filter(|(id, _)| id.partition == partition).map(|(_, entry)| entry.created_at).min()
    }

    /// Returns the whole cuts that were taken by `moment`, the closest first. After a wrong clock, the times of cuts have
    /// another order than their numbers. Only [`LATEST`] goes by the numbers. If a recorded step lets `moment` occur twice,
    /// the cuts of its last occurrence come first.
    pub fn taken_by(&self, moment: Millis) -> impl Iterator<Item = &WholeCut> {
        let mut cuts = Vec::from_iter(self.whole.iter().filter(|cut| cut.ended_at <= moment));
        if moment != LATEST {
            let reaching = self.reaching(moment);
            cuts.sort_by_cached_key(|cut| {
                let earlier_steps = self.clock_steps.iter().filter(|step| step.precedes(cut)).count();
                let is_hidden = cut.step_over(moment, &self.clock_steps).is_some();
                (reaching.contains(&cut.number).then_some(earlier_steps), !is_hidden, cut.ended_at)
            });
        }
        cuts.into_iter().rev()
    }

    /// Returns the numbers of the cuts whose clock ran on until `moment` without a step, if any clock has stepped.
    fn reaching(&self, moment: Millis) -> BTreeSet<u64> {
        let steps = &self.clock_steps;
        if steps.is_empty() {
            return BTreeSet::new();
        }
        let cuts = Vec::from_iter(&self.whole);
        let (backdated, sound): (Vec<&WholeCut>, Vec<_>) = cuts.iter().partition(|cut| cut.is_backdated(&cuts, steps));
        let awaits_mark = backdated.iter().any(|cut| cut.range_end(&cuts, steps).is_none());
        // The newest clock may not have returned to the moment yet.
        let open_end = self.last_upload_date.filter(|_| !awaits_mark).map(|date| date.plus(LOG_SKEW_MS));

        let reaches = |cut: &&WholeCut| cut.range_end(&cuts, steps).or(open_end).is_some_and(|end| moment <= end);
        sound.into_iter().filter(reaches).map(|cut| cut.number).collect()
    }

    /// Returns the time of the first whole cut after `moment`.
    #[must_use]
    pub fn next_time(&self, moment: Millis) -> Option<Millis> {
        self.whole.iter().map(|cut| cut.ended_at).filter(|time| *time > moment).min()
    }

    /// Returns the time up to which snapshots of the meta group count for a restore of `moment`. That group saves its
    /// share of a cut independently, so its only snapshot may be later than those of the partitions.
    #[must_use]
    pub fn meta_time(&self, moment: Millis) -> Millis {
        let cut = self.taken_by(moment).next();
        let end = cut.and_then(|cut| self.ends.get(&cut.number)).map(|end| end.created_at);
        moment.max(end.max(self.oldest_time(PartitionId::META)).unwrap_or_default())
    }

    /// Returns the snapshots of `partition` that stay because they are younger than `age`. The periods are aligned to
    /// the epoch, so all nodes keep the same cuts.
    pub(super) fn retained(
        &self,
        partition: PartitionId,
        age: Duration,
        now_ms: u64,
    ) -> BTreeMap<SnapshotId, CutEntry> {
        let age_ms = Millis::of(age);
        let period_ms = (age_ms / RETENTION_PERIODS).max(1);
        let mut periods = BTreeSet::new();
        let firsts = self.ends.values().filter(|end| periods.insert(end.since_ms / period_ms));
        let firsts: BTreeSet<_> = firsts.map(|end| end.cut).chain(self.range_starts.iter().copied()).collect();
        let newest_first = self.entries.iter().rev().filter(|(id, _)| id.partition == partition);
        newest_first
            .filter(|(_, entry)| now_ms.saturating_sub(entry.since_ms) < age_ms)
            .enumerate()
            .filter(|(newer, (_, entry))| *newer < RECENT_SNAPSHOTS_MAX || firsts.contains(&entry.cut))
            .map(|(_, (id, entry))| (*id, *entry))
            .collect()
    }

    /// Returns the newest cut that every partition has, however old it is.
    #[must_use]
    pub fn whole(&self) -> Option<&WholeCut> {
        self.whole.last()
    }

    /// Returns the cuts that every partition has, oldest first.
    #[must_use]
    pub fn all_whole(&self) -> &[WholeCut] {
        &self.whole
    }

    /// Returns the latest time up to `now` that the store's clock has confirmed. Retention counts from there, so that a
    /// node whose clock is ahead removes nothing early.
    #[must_use]
    pub fn confirmed_time(&self, now: Millis) -> Millis {
        now.min(Millis(self.entries.values().map(|entry| entry.since_ms).max().unwrap_or_default()))
    }

    /// Returns the time of the oldest readable snapshot of any partition.
    #[must_use]
    pub fn oldest_of_all(&self) -> Option<Millis> {
        self.entries.values().map(|entry| entry.created_at).min()
    }

    /// Returns whether retention must keep `id`. Snapshots made after the listing are kept too.
    pub(super) fn needs(&self, id: SnapshotId) -> bool {
        id.partition.0 < self.partitions && !self.unneeded.contains(&id)
    }
}

impl Repository {
    /// Lists the snapshots of all partitions and groups them by cut.
    ///
    /// # Errors
    /// Any failure of the store. A snapshot with a damaged manifest belongs to no cut.
    pub async fn cuts(&self) -> Result<CutIndex, SnapshotError> {
        let groups = (0..self.cluster.partitions).map(PartitionId).chain([PartitionId::META]);
        let lists = stream::iter(groups).map(|partition| self.cut_entries(partition));
        let listed = BTreeMap::from_iter(lists.buffered(REQUESTS_MAX).try_concat().await?);
        let mut index = CutIndex::new(self.cluster.partitions, &listed);
        if listed.len() > RECENT_SNAPSHOTS_MAX {
            index.range_starts = self.range_starts(&index.whole).await?;
        }
        if index.whole.iter().any(|cut| cut.ended_at < cut.latest_date_before) {
            for founded_at in self.logs().await? {
                index.clock_steps.extend(self.gaps(founded_at).await?.into_iter().filter(|gap| gap.is_clock_step));
                index.last_upload_date = self.last_segment(founded_at).await?.map(|time| time.date);
            }
        }
        self.cut_cache.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&index.entries);
        Ok(index)
    }

    async fn cut_entries(&self, partition: PartitionId) -> Result<Vec<(SnapshotId, Option<CutEntry>)>, SnapshotError> {
        let mut entries = Vec::new();
        for listed in self.list(partition).await? {
            let mut entry = self.cut_cache.lock().unwrap_or_else(PoisonError::into_inner).get(&listed.id).copied();
            if entry.is_none() {
                entry = match self.manifest(listed.id).await {
                    Ok(manifest) => Some(CutEntry {
                        cut: manifest.meta.cut,
                        created_at: manifest.meta.created_at,
                        since_ms: listed.modified_ms.min(manifest.meta.created_at.0),
                        features: manifest.meta.features,
                        founded_at: manifest.meta.founded_at,
                    }),
                    Err(error) if error.is_about_snapshot() => None,
                    Err(error) => return Err(error),
                };
            }
            entries.push((listed.id, entry));
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the cuts of the first partition that retention must keep.
    fn needed(first: &[u64], second: &[u64]) -> Vec<u64> {
        let id = |partition, index| SnapshotId { partition: PartitionId(partition), index, tag: 0 };
        let ids = first.iter().map(|cut| id(0, *cut)).chain(second.iter().map(|cut| id(1, *cut)));
        let listed = ids.map(|id| (id, Some(CutEntry { cut: id.index, ..CutEntry::default() }))).collect();
        let index = CutIndex::new(2, &listed);
        first.iter().copied().filter(|cut| index.needs(id(0, *cut))).collect()
    }

    #[test]
    fn cut_whole_or_still_possible_is_needed() {
        assert_eq!(needed(&[1, 2, 3], &[1, 2, 3]), [3]);
        assert_eq!(needed(&[1, 2, 3, 4], &[1, 2]), [2, 3, 4]);
        assert_eq!(needed(&[1, 2, 3, 5], &[1, 4]), [1, 5], "the second partition has skipped 2 and 3");
        assert!(needed(&[0], &[0]).is_empty(), "0 is no cut");
    }

    #[test]
    fn retention_with_a_cut_each_minute_keeps_the_newest_and_one_whole_cut_per_hour() {
        let mut listed = BTreeMap::new();
        for partition in [PartitionId(0), PartitionId(1), PartitionId::META] {
            // The second partition misses the first cut of each hour.
            for cut in (1..=2880).filter(|cut| partition.0 != 1 || cut % 60 != 0) {
                let entry = CutEntry { cut, since_ms: cut * 60_000, ..CutEntry::default() };
                listed.insert(SnapshotId { partition, index: cut, tag: 0 }, Some(entry));
            }
        }
        let index = CutIndex::new(2, &listed);
        for partition in [PartitionId(0), PartitionId::META] {
            let kept = index.retained(partition, Duration::from_hours(24), 2880 * 60_000);
            let expected = Vec::from_iter((1441..2681).step_by(60).chain(2681..=2880));
            assert_eq!(Vec::from_iter(kept.keys().map(|id| id.index)), expected);
        }
    }

    #[test]
    fn pending_cuts_partition_never_saves_again_are_bounded() {
        let kept = needed(&Vec::from_iter(1..1000), &[1]);
        assert_eq!((kept[0], kept.len()), (1, 1 + PENDING_CUTS_MAX));
    }
}
