//! Downloads the log of a cut into a temporary file, and links the runs of each partition.
//!
//! The download precedes the replay for two reasons. The replay must know how far all partitions reach. And a node that
//! lost the store for an hour uploads that hour later than the others, whose entries would meanwhile wait in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{LOG_SKEW_MS, LogRun, Repository};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::base::{LoadedCut, shares_log};
use super::{LogReplayOptions, ReplayObserver, ReplayProgress, ReplayStage};
use crate::{RestoreError, error};

/// Segments in flight. Each has about 16 MiB at most.
pub(crate) const DOWNLOADS_MAX: usize = 8;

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
    file: RunFile,
    chains: BTreeMap<PartitionId, RunChain>,
    holes: BTreeMap<PartitionId, LogHole>,
}

/// Linked lists of runs. Each record has the offset of its successor, its own length and its run, so memory does not
/// grow with the log.
struct RunFile {
    /// The file has no name, so it disappears even after a crash.
    file: File,
    bytes: u64,
}

impl RunFile {
    const NUMBER_BYTES: u64 = 8;

    /// Returns the offset of the new record.
    fn append(&mut self, stored: &[u8]) -> io::Result<u64> {
        let offset = self.bytes;
        let record = [&0_u64.to_le_bytes()[..], &(stored.len() as u64).to_le_bytes(), stored].concat();
        self.file.write_all_at(&record, offset)?;
        self.bytes += record.len() as u64;
        Ok(offset)
    }

    fn link(&self, offset: u64, successor: u64) -> io::Result<()> {
        self.file.write_all_at(&successor.to_le_bytes(), offset)
    }

    /// Moves `offset` to the next record of its list, and returns that one's run.
    fn read_successor(&self, offset: &mut u64) -> io::Result<Bytes> {
        *offset = self.number_at(*offset)?;
        let mut stored = vec![0; self.number_at(*offset + Self::NUMBER_BYTES)? as usize];
        self.file.read_exact_at(&mut stored, *offset + 2 * Self::NUMBER_BYTES)?;
        Ok(stored.into())
    }

    fn number_at(&self, offset: u64) -> io::Result<u64> {
        let mut number = [0; Self::NUMBER_BYTES as usize];
        self.file.read_exact_at(&mut number, offset)?;
        Ok(u64::from_le_bytes(number))
    }
}

/// The runs that continue one snapshot.
struct RunChain {
    /// The index of the snapshot.
    start: u64,
    /// The last index without a missing one before it.
    end: u64,
    /// The time at which `end` was saved. A run without that entry claims a later time only if its clock was ahead.
    end_saved_at: Millis,
    complete_at: Millis,
    /// The offsets of two records in the chain's list, which begins with an empty one.
    last_taken: u64,
    last_linked: u64,
    /// Runs that begin after `end`, sorted by their start. The missing ones may follow, because nodes upload
    /// independently. The list grows for [`LOG_SKEW_MS`] at most.
    unlinked: Vec<SpooledRun>,
    /// The error of the first damaged segment since the chain was last whole.
    damage: Option<String>,
}

#[derive(Clone, Copy)]
struct SpooledRun {
    after: u64,
    last: u64,
    complete_at: Millis,
    uploaded_at: Millis,
    offset: u64,
}

impl RunChain {
    fn new(index: u64, complete_at: Millis, file: &mut RunFile) -> io::Result<Self> {
        let head = file.append(&[])?;
        Ok(Self {
            start: index,
            end: index,
            end_saved_at: complete_at,
            complete_at,
            last_taken: head,
            last_linked: head,
            unlinked: Vec::new(),
            damage: None,
        })
    }

    fn add(&mut self, run: &LogRun, uploaded_at: Millis, file: &mut RunFile) -> io::Result<()> {
        // A run without new entries is never linked, so it needs no record.
        let has_news = run.last > self.end.max(run.after);
        let offset = if has_news { file.append(&run.to_stored())? } else { 0 };
        let complete_at = Millis(run.complete_at);
        let place = self.unlinked.partition_point(|other| other.after <= run.after);
        self.unlinked.insert(place, SpooledRun { after: run.after, last: run.last, complete_at, uploaded_at, offset });
        let mut count = 0;
        while let Some(run) = self.unlinked.get(count).filter(|run| run.after <= self.end) {
            let complete_at =
                if run.last < self.end { run.complete_at.min(self.end_saved_at) } else { run.complete_at };
            self.complete_at = self.complete_at.max(complete_at);
            if run.last > self.end {
                self.end = run.last;
                self.end_saved_at = run.uploaded_at;
                file.link(self.last_linked, run.offset)?;
                self.last_linked = run.offset;
            }
            count += 1;
        }
        self.unlinked.drain(..count);
        if self.unlinked.is_empty() {
            self.damage = None;
        }
        Ok(())
    }

    fn take(&mut self, file: &RunFile) -> io::Result<Option<LogRun>> {
        if self.last_taken == self.last_linked {
            return Ok(None);
        }
        let run = LogRun::from_stored(file.read_successor(&mut self.last_taken)?);
        Ok(Some(run.ok_or(io::ErrorKind::InvalidData)?))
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
        options: LogReplayOptions<'_>,
        observer: &mut dyn ReplayObserver,
    ) -> Result<Self, RestoreError> {
        let unusable = |source| error::temporary_file(options.folder, source);
        let file = RunFile { file: tempfile::tempfile_in(options.folder).map_err(unusable)?, bytes: 0 };
        let mut spool =
            Self { folder: options.folder.to_owned(), file, chains: BTreeMap::new(), holes: BTreeMap::new() };
        let founded_at = base.cut.founded_at;
        if !base.cut.is_logged(&repository.gaps(founded_at).await?) {
            return Ok(spool);
        }
        for meta in base.groups.values().map(|group| &group.base.meta).filter(|meta| shares_log(meta, &base.cut)) {
            let chain = RunChain::new(meta.index, meta.created_at, &mut spool.file).map_err(unusable)?;
            spool.chains.insert(meta.partition, chain);
        }
        let oldest = spool.chains.values().map(|chain| chain.complete_at).min().unwrap_or(options.until);
        let since = Millis(oldest.0.saturating_sub(LOG_SKEW_MS));
        let mut progress = ReplayProgress { stage: ReplayStage::Downloading, done: 0, total: 0 };
        'download: for hour in repository.log_hours(founded_at, since).await? {
            let mut names = repository.segments(founded_at, hour).await?;
            names.retain(|name| name.time >= since);
            progress.total += names.iter().filter(|name| name.time <= options.until).count() as u64;
            let reads = stream::iter(names).map(|name| async move {
                let segment = repository.segment(founded_at, &name).await;
                (name.time, segment)
            });
            let mut reads = reads.buffered(DOWNLOADS_MAX);
            while let Some((time, segment)) = reads.next().await {
                match segment {
                    Ok(segment) => segment.runs.iter().try_for_each(|run| spool.add(run, time, options.until))?,
                    Err(error) if error.is_about_snapshot() => {
                        for chain in spool.chains.values_mut().filter(|chain| chain.complete_at <= time) {
                            chain.damage.get_or_insert_with(|| error.to_string());
                        }
                    }
                    Err(error) => return Err(error.into()),
                }
                progress.done = progress.total.min(progress.done + 1);
                observer.progress(progress);
                if spool.chains.values().all(|chain| chain.complete_at > options.until || chain.is_broken(time)) {
                    break 'download;
                }
            }
        }
        for (partition, chain) in &spool.chains {
            // A damaged segment at the end of the log leaves no unlinked run.
            if chain.complete_at < options.until && (!chain.unlinked.is_empty() || chain.damage.is_some()) {
                let hole = LogHole { partition: *partition, after: chain.complete_at, damage: chain.damage.clone() };
                spool.holes.insert(*partition, hole);
            }
        }
        Ok(spool)
    }

    fn add(&mut self, run: &LogRun, uploaded_at: Millis, until: Millis) -> Result<(), RestoreError> {
        let is_open = |chain: &&mut RunChain| chain.complete_at <= until && !chain.is_broken(uploaded_at);
        let Some(chain) = self.chains.get_mut(&PartitionId(run.partition)).filter(is_open) else { return Ok(()) };
        chain.add(run, uploaded_at, &mut self.file).map_err(|source| error::temporary_file(&self.folder, source).into())
    }

    /// Returns the chains that limit the reach. The meta group counts only if it is alone, because no message ties the
    /// partitions to it.
    fn limiting(&self) -> impl Iterator<Item = (&PartitionId, &RunChain)> {
        self.chains.iter().filter(|(partition, _)| **partition != PartitionId::META || self.chains.len() == 1)
    }

    pub(super) fn hole(&self) -> Option<&LogHole> {
        self.limiting().filter_map(|(partition, _)| self.hole_of(*partition)).min_by_key(|hole| hole.after)
    }

    pub(super) fn hole_of(&self, partition: PartitionId) -> Option<&LogHole> {
        self.holes.get(&partition)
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
        let Some(chain) = self.chains.get_mut(&partition) else { return Ok(None) };
        chain.take(&self.file).map_err(|source| error::temporary_file(&self.folder, source).into())
    }
}

#[cfg(test)]
mod tests {
    use abide_snapshot::SavedEntry;

    use super::*;

    fn add(chain: &mut RunChain, after: u64, last: u64, file: &mut RunFile) {
        let mut run = LogRun::new(PartitionId(0), after, vec![SavedEntry::default(); (last - after) as usize]);
        run.complete_at = last;
        chain.add(&run, Millis(last), file).unwrap();
    }

    #[test]
    fn chain_with_late_and_overlapping_runs_links_each_entry_in_the_file() {
        let mut file = RunFile { file: tempfile::tempfile().unwrap(), bytes: 0 };
        let mut chain = RunChain::new(10, Millis(0), &mut file).unwrap();
        for (after, last) in [(2, 8), (30, 40), (20, 32), (32, 32), (8, 15)] {
            add(&mut chain, after, last, &mut file);
        }
        assert_eq!((chain.end, chain.complete_at), (15, Millis(15)));
        assert!(!chain.is_broken(Millis(32 + LOG_SKEW_MS)) && chain.is_broken(Millis(33 + LOG_SKEW_MS)));
        add(&mut chain, 12, 20, &mut file);
        assert!(chain.unlinked.is_empty() && chain.complete_at == Millis(40));
        let runs = std::iter::from_fn(|| chain.take(&file).unwrap());
        assert_eq!(Vec::from_iter(runs.map(|run| run.last)), [15, 20, 32, 40]);
    }
}
