//! Replays the continuous log on a cut, in a temporary store.
//!
//! Each partition applies its entries up to a time. An entry also waits until the senders of its messages have sent
//! them, and until the receivers of its acknowledged messages have taken them. The partitions therefore agree on every
//! message, whatever the clocks were. The waits cannot form a cycle, because the real order of commits satisfies them.

mod base;
mod group;
mod scratch;
mod spool;

use std::collections::BTreeMap;
use std::path::Path;

use abide_model::command::{Body, Entry};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{Direction, Sequences};
use abide_model::view::View as _;
pub use abide_partition::AppliedCommand;
use abide_snapshot::{Repository, WholeCut};
use abide_storage::Overlay;

use crate::{PassedOver, RestoreError, error};
pub(crate) use group::ReplayedGroup;
use scratch::ScratchStore;
pub use scratch::remove_scratch_folders;
pub(crate) use spool::DOWNLOADS_MAX;
pub use spool::LogHole;
use spool::LogSpool;

/// Bytes of writes that all partitions together keep in memory.
const OVERLAY_BYTES_SOFT_MAX: usize = 32 << 20;
/// Entries between two reports of progress.
const ENTRIES_PER_REPORT: u64 = 256;

/// The partitions and the period of a replay.
#[derive(Clone, Copy, Debug)]
pub struct LogReplayOptions<'a> {
    /// It may include the meta group. Messages from other partitions are applied without waiting.
    pub partitions: &'a [PartitionId],
    /// The replay begins at the newest sound cut that was taken by this time.
    pub from: Millis,
    /// The log is downloaded through this time.
    pub until: Millis,
    /// Holds the temporary files: the partitions' rows and their compressed entries.
    pub folder: &'a Path,
}

/// The state of a running replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayProgress {
    pub stage: ReplayStage,
    pub done: u64,
    pub total: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayStage {
    /// Loads the cut; counts rows.
    Loading,
    /// Downloads the log; counts segments. The total grows with each hour.
    Downloading,
    /// Applies the log; counts entries.
    Applying,
}

/// Follows a replay.
pub trait ReplayObserver: Send {
    fn progress(&mut self, _progress: ReplayProgress) {}

    /// Returns whether [`Self::command`] is needed. It costs a copy of each command.
    fn wants_commands(&self) -> bool {
        false
    }

    /// Receives the commands of each partition in order, with their time of day.
    fn command(&mut self, _partition: PartitionId, _time: Millis, _applied: AppliedCommand<'_>) {}
}

impl ReplayObserver for () {}

/// Partitions at a past moment, which can move forward.
pub struct Replay {
    groups: BTreeMap<PartitionId, ReplayedGroup>,
    spool: LogSpool,
    cut: WholeCut,
    passed: Vec<PassedOver>,
    applied_entries: u64,
    /// Dropped last, because the groups keep the store open.
    _scratch: ScratchStore,
}

impl Replay {
    /// Loads a cut and downloads its log. A cut without a log is its own only moment.
    ///
    /// # Errors
    /// [`RestoreError::NoCut`] if no sound cut is old enough, or any error of the store or the folder.
    pub async fn open(
        repository: &Repository,
        options: LogReplayOptions<'_>,
        observer: &mut dyn ReplayObserver,
    ) -> Result<Self, RestoreError> {
        let base = base::load(repository, options, observer).await?;
        let spool = LogSpool::download(repository, &base, options, observer).await?;
        let base::LoadedCut { cut, groups, passed, scratch } = base;
        Ok(Self { groups, spool, cut, passed, applied_entries: 0, _scratch: scratch })
    }

    #[must_use]
    pub fn cut(&self) -> &WholeCut {
        &self.cut
    }

    /// Returns the damaged snapshots of newer cuts.
    #[must_use]
    pub fn passed(&self) -> &[PassedOver] {
        &self.passed
    }

    /// Returns the time through which the download has every acknowledged change of the partitions. It is earlier than
    /// [`LogReplayOptions::until`] if the log ends before, or has a [hole](Self::hole).
    #[must_use]
    pub fn reach(&self) -> Millis {
        self.spool.reach().unwrap_or(self.cut.created_at)
    }

    /// Returns the missing or damaged part of the log that ends the [reach](Self::reach), if there is one.
    #[must_use]
    pub fn hole(&self) -> Option<&LogHole> {
        self.spool.hole()
    }

    /// Returns the tables of a partition of the order.
    #[must_use]
    pub fn tables(&self, partition: PartitionId) -> Option<&Overlay> {
        self.groups.get(&partition).map(|group| group.replayer.tables())
    }

    /// Applies the downloaded entries up to `time`.
    ///
    /// # Errors
    /// [`RestoreError::Diverged`] if the result differs from the cluster's own.
    pub fn advance(&mut self, time: Millis, observer: &mut dyn ReplayObserver) -> Result<(), RestoreError> {
        let partitions = Vec::from_iter(self.groups.keys().copied());
        let mut applied_before = None;
        while applied_before.replace(self.applied_entries) != Some(self.applied_entries) {
            for partition in &partitions {
                while self.step(*partition, time, observer)? {}
            }
        }
        Ok(())
    }

    /// Applies the next entry of `partition`, unless it is later than `time` or lacks a cause.
    fn step(
        &mut self,
        partition: PartitionId,
        time: Millis,
        observer: &mut dyn ReplayObserver,
    ) -> Result<bool, RestoreError> {
        let overlay_bytes = OVERLAY_BYTES_SOFT_MAX / self.groups.len();
        self.groups.get_mut(&partition).expect("the partition is replayed").read_next(&mut self.spool)?;
        let Some(next) = self.groups[&partition].next.as_ref().filter(|next| next.time <= time) else {
            return Ok(false);
        };
        if !self.has_causes(partition, &next.entry)? {
            return Ok(false);
        }
        self.groups.get_mut(&partition).expect("the partition is replayed").apply_next(overlay_bytes, observer)?;
        self.applied_entries += 1;
        if self.applied_entries.is_multiple_of(ENTRIES_PER_REPORT) {
            let total = self.spool.entries();
            observer.progress(ReplayProgress { stage: ReplayStage::Applying, done: self.applied_entries, total });
        }
        Ok(true)
    }

    fn has_causes(&self, own: PartitionId, entry: &Entry) -> Result<bool, RestoreError> {
        for command in &entry.commands {
            let (other, direction, needed) = match &command.body {
                Some(Body::Deliver(delivery)) => {
                    let end = delivery.first.saturating_add(delivery.messages.len() as u64);
                    (delivery.from_partition(), Direction::Sent, end.saturating_sub(1))
                }
                Some(Body::OutboxAck(ack)) => (PartitionId(ack.by), Direction::Taken, ack.up_to),
                _ => continue,
            };
            let Some(tables) = self.tables(other).filter(|_| other != own) else { continue };
            if tables.get::<Sequences>(&(direction, own)).map_err(error::rows(other))?.unwrap_or_default().last < needed
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the downloaded log has dates from a clock that had stepped back or lagged behind another.
    pub(crate) fn has_repeated_dates(&self) -> bool {
        self.spool.has_repeated_dates()
    }

    /// Returns whether the download has every entry before `cut`.
    pub(crate) fn leads_to(&self, cut: &WholeCut) -> bool {
        cut.snapshots.values().all(|id| self.spool.end_of(id.partition).is_none_or(|end| end >= id.index))
    }

    pub(crate) fn applied_entries(&self) -> u64 {
        self.applied_entries
    }

    /// Returns the number of downloaded entries that are not applied.
    pub(crate) fn remaining_entries(&self) -> u64 {
        self.spool.entries() - self.applied_entries
    }

    /// Returns the missing or damaged part of the log of `partition`, even if that does not end the reach.
    pub(crate) fn hole_of(&self, partition: PartitionId) -> Option<&LogHole> {
        self.spool.hole_of(partition)
    }

    /// Returns the time through which the download has `partition`.
    pub(crate) fn reach_of(&self, partition: PartitionId) -> Option<Millis> {
        self.spool.reach_of(partition)
    }

    pub(crate) fn groups(&mut self) -> &mut BTreeMap<PartitionId, ReplayedGroup> {
        &mut self.groups
    }
}
