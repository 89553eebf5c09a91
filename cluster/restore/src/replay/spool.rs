//! Downloads the log of a cut into a temporary file, and links the runs of each partition.
//!
//! The download precedes the replay for two reasons. The replay must know how far all partitions reach. And a node that
//! lost the store for an hour uploads that hour later than the others, whose entries would meanwhile wait in memory.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{LOG_SKEW_MS, LogRun, Repository};
use futures_util::{StreamExt as _, stream};

use super::base::LoadedCut;
use super::{ReplayObserver, ReplayOrder, ReplayProgress, ReplayStage};
use crate::{RestoreError, error};

/// Segments in flight. Each has about 16 MiB at most.
const DOWNLOADS_MAX: usize = 8;

/// A part of the log that is missing or damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogHole {
    pub partition: PartitionId,
    /// The time through which the partition's log is complete.
    pub after: Millis,
    /// The error of a damaged segment that may have held the entries.
    pub damage: Option<String>,
}

impl fmt::Display for LogHole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the log of {} lacks entries after {}", self.partition, self.after)?;
        self.damage.as_ref().map_or(Ok(()), |damage| write!(f, " ({damage})"))
    }
}

pub(super) struct LogSpool {
    folder: PathBuf,
    /// The file has no name, so it disappears even after a crash.
    file: File,
    file_bytes: u64,
    chains: BTreeMap<PartitionId, RunChain>,
    /// The latest damaged segment.
    damage: Option<DamagedSegment>,
    hole: Option<LogHole>,
}

struct DamagedSegment {
    uploaded_at: Millis,
    error: String,
}

/// The runs that continue one snapshot.
struct RunChain {
    /// The index of the snapshot.
    start: u64,
    /// The last index without a missing one before it.
    end: u64,
    complete_at: Millis,
    /// The time of the latest upload that has linked.
    uploaded_at: Millis,
    linked: VecDeque<SpooledRun>,
    /// Runs that begin after `end`, sorted by their start. The missing ones may follow, because nodes upload
    /// independently.
    unlinked: Vec<SpooledRun>,
}

#[derive(Clone, Copy)]
struct SpooledRun {
    after: u64,
    last: u64,
    complete_at: Millis,
    uploaded_at: Millis,
    offset: u64,
    bytes: usize,
}

impl RunChain {
    fn new(index: u64, complete_at: Millis) -> Self {
        Self {
            start: index,
            end: index,
            complete_at,
            uploaded_at: complete_at,
            linked: VecDeque::new(),
            unlinked: Vec::new(),
        }
    }

    fn add(&mut self, run: SpooledRun) {
        let place = self.unlinked.partition_point(|other| other.after <= run.after);
        self.unlinked.insert(place, run);
        let mut count = 0;
        while let Some(run) = self.unlinked.get(count).filter(|run| run.after <= self.end) {
            self.complete_at = self.complete_at.max(run.complete_at);
            self.uploaded_at = self.uploaded_at.max(run.uploaded_at);
            if run.last > self.end {
                self.end = run.last;
                self.linked.push_back(*run);
            }
            count += 1;
        }
        self.unlinked.drain(..count);
    }

    /// Returns whether the missing runs would have been uploaded by `now`.
    fn is_broken(&self, now: Millis) -> bool {
        self.unlinked.first().is_some_and(|run| run.uploaded_at.plus(LOG_SKEW_MS) < now)
    }
}

impl LogSpool {
    pub(super) async fn download(
        repository: &Repository,
        base: &LoadedCut,
        order: ReplayOrder<'_>,
        observer: &mut dyn ReplayObserver,
    ) -> Result<Self, RestoreError> {
        let folder = order.folder.to_owned();
        let file = tempfile::tempfile_in(&folder).map_err(|source| error::temporary_file(&folder, source))?;
        let mut spool = Self { folder, file, file_bytes: 0, chains: BTreeMap::new(), damage: None, hole: None };
        let founded_at = base.cut.founded_at;
        if !base.cut.is_logged(&repository.gaps(founded_at).await?) {
            return Ok(spool);
        }
        let snapshots = base.groups.values().map(|group| &group.base.meta).filter(|meta| meta.founded_at == founded_at);
        spool.chains = snapshots.map(|meta| (meta.partition, RunChain::new(meta.index, meta.created_at))).collect();
        let oldest = spool.chains.values().map(|chain| chain.complete_at).min().unwrap_or(order.until);
        let since = Millis(oldest.0.saturating_sub(LOG_SKEW_MS));
        let mut progress = ReplayProgress { stage: ReplayStage::Downloading, done: 0, total: 0 };
        'download: for hour in repository.log_hours(founded_at, since).await? {
            let mut names = repository.segments(founded_at, hour).await?;
            names.retain(|name| name.time >= since);
            progress.total += names.iter().filter(|name| name.time <= order.until).count() as u64;
            let reads = stream::iter(names).map(|name| async move {
                let segment = repository.segment(founded_at, &name).await;
                (name.time, segment)
            });
            let mut reads = reads.buffered(DOWNLOADS_MAX);
            while let Some((time, segment)) = reads.next().await {
                match segment {
                    Ok(segment) => segment.runs.iter().try_for_each(|run| spool.add(run, time, order.until))?,
                    Err(error) if error.is_about_snapshot() => {
                        spool.damage = Some(DamagedSegment { uploaded_at: time, error: error.to_string() });
                    }
                    Err(error) => return Err(error.into()),
                }
                progress.done = progress.total.min(progress.done + 1);
                observer.progress(progress);
                if spool.chains.values().all(|chain| chain.complete_at > order.until || chain.is_broken(time)) {
                    break 'download;
                }
            }
        }
        spool.hole = spool.find_hole(order.until);
        Ok(spool)
    }

    fn add(&mut self, run: &LogRun, uploaded_at: Millis, until: Millis) -> Result<(), RestoreError> {
        let is_open = |chain: &&mut RunChain| chain.complete_at <= until && !chain.is_broken(uploaded_at);
        let Some(chain) = self.chains.get_mut(&PartitionId(run.partition)).filter(is_open) else { return Ok(()) };
        let stored = if run.last > chain.end.max(run.after) { run.to_stored() } else { Vec::new() };
        let offset = self.file_bytes;
        self.file.write_all_at(&stored, offset).map_err(|source| error::temporary_file(&self.folder, source))?;
        self.file_bytes += stored.len() as u64;
        let complete_at = Millis(run.complete_at);
        chain.add(SpooledRun {
            after: run.after,
            last: run.last,
            complete_at,
            uploaded_at,
            offset,
            bytes: stored.len(),
        });
        Ok(())
    }

    /// Returns the chains that limit the reach. The meta group counts only if it is alone, because no message ties the
    /// partitions to it.
    fn limiting(&self) -> impl Iterator<Item = (&PartitionId, &RunChain)> {
        self.chains.iter().filter(|(partition, _)| **partition != PartitionId::META || self.chains.len() == 1)
    }

    fn find_hole(&self, until: Millis) -> Option<LogHole> {
        let damage_after = |chain: &RunChain| self.damage.as_ref().filter(|it| it.uploaded_at >= chain.uploaded_at);
        // A damaged segment at the end of the log leaves no unlinked run.
        let has_hole = |chain: &RunChain| !chain.unlinked.is_empty() || damage_after(chain).is_some();
        let broken = self.limiting().filter(|(_, chain)| chain.complete_at < until && has_hole(chain));
        let (partition, chain) = broken.min_by_key(|(_, chain)| chain.complete_at)?;
        let damage = damage_after(chain).map(|damage| damage.error.clone());
        Some(LogHole { partition: *partition, after: chain.complete_at, damage })
    }

    pub(super) fn hole(&self) -> Option<&LogHole> {
        self.hole.as_ref()
    }

    /// Returns `None` if the cut has no log.
    pub(super) fn reach(&self) -> Option<Millis> {
        self.limiting().map(|(_, chain)| chain.complete_at).min()
    }

    pub(super) fn reach_of(&self, partition: PartitionId) -> Option<Millis> {
        self.chains.get(&partition).map(|chain| chain.complete_at)
    }

    pub(super) fn entries(&self) -> u64 {
        self.chains.values().map(|chain| chain.end - chain.start).sum()
    }

    /// Reads the partition's next run. It ends after the previous one, and begins no later than that one's end.
    pub(super) fn take(&mut self, partition: PartitionId) -> Result<Option<LogRun>, RestoreError> {
        let Some(run) = self.chains.get_mut(&partition).and_then(|chain| chain.linked.pop_front()) else {
            return Ok(None);
        };
        let mut stored = vec![0; run.bytes];
        let read = self.file.read_exact_at(&mut stored, run.offset);
        let run = read.and_then(|()| LogRun::from_stored(stored.into()).ok_or(std::io::ErrorKind::InvalidData.into()));
        Ok(Some(run.map_err(|source| error::temporary_file(&self.folder, source))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(after: u64, last: u64) -> SpooledRun {
        SpooledRun { after, last, complete_at: Millis(last), uploaded_at: Millis(last), offset: 0, bytes: 0 }
    }

    #[test]
    fn chain_with_late_and_overlapping_runs_links_each_entry() {
        let mut chain = RunChain::new(10, Millis(0));
        [run(2, 8), run(30, 40), run(20, 32), run(8, 15)].into_iter().for_each(|run| chain.add(run));
        assert_eq!((chain.end, chain.complete_at), (15, Millis(15)));
        assert!(!chain.is_broken(Millis(32 + LOG_SKEW_MS)) && chain.is_broken(Millis(33 + LOG_SKEW_MS)));
        chain.add(run(12, 20));
        assert_eq!(Vec::from_iter(chain.linked.iter().map(|run| run.last)), [15, 20, 32, 40]);
        assert!(chain.unlinked.is_empty() && chain.complete_at == Millis(40));
    }
}
