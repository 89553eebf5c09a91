//! Downloads the log of a cut into a temporary file, and links the runs of each partition.
//!
//! The download precedes the replay for two reasons. The replay must know how far all partitions reach. And a node that
//! lost the store for an hour uploads that hour later than the others, whose entries would meanwhile wait in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use abide_model::codec;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{CLOCK_STEP_MS_MIN, LATEST, LOG_SKEW_MS, LogRun, Repository, SegmentTime, SnapshotMeta};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::base::{LoadedCut, shares_log};
use super::{LogReplayOptions, ReplayObserver, ReplayProgress, ReplayStage};
use crate::{RestoreError, error};

/// Segments in flight. Each has about 16 MiB at most.
pub(crate) const DOWNLOADS_MAX: usize = 8;
/// Distance in ms within which missing runs are searched, unless a gap or damage explains them. Releases before 0.1.17
/// named segments by a clock that could step back. After a larger step, they took a new cut.
const MISPLACED_MS_MAX: u64 = 4 * 60 * 60 * 1_000;
/// Time in ms before a cut of those releases from which a restore of the newest state reads. Their last segments may be
/// misplaced there, and no later one would reveal that. It equals their default interval of cuts.
const MISPLACED_END_MS_MAX: u64 = 10 * 60 * 1_000;
const CLOCK_STEPPED: &str = "a clock has stepped, so the times of the next entries are unreliable";

/// A part of the log that is missing or damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogHole {
    pub partition: PartitionId,
    /// The time through which the partition's log is complete.
    pub after: Millis,
    /// The cause, if it is known, such as the error of a damaged segment that may have held the entries.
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

/// The segments that one download reads.
#[derive(Clone, Copy)]
struct DownloadSpan {
    /// The lowest [`SegmentTime::order`].
    since: Millis,
    /// The date through which the chains should be complete.
    until: Millis,
    /// Whether the store records lost entries after the cut.
    has_gap: bool,
    /// See [`abide_snapshot::WholeCut::order_limit`].
    order_limit: Option<Millis>,
}

impl DownloadSpan {
    fn includes(self, order: Millis) -> bool {
        self.since <= order && self.order_limit.is_none_or(|limit| order < limit)
    }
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
    /// The latest time that a run has stated.
    complete_at: Millis,
    /// The time that the last run has stated. It is earlier than `complete_at` if a clock has stepped back.
    last_stated: Option<Millis>,
    has_repeated_dates: bool,
    /// Whether the chain ends before a run whose clock has jumped over the wanted time, and has returned later.
    ends_at_step: bool,
    /// The offsets of two records in the chain's list, which begins with an empty one.
    last_taken: u64,
    last_linked: u64,
    /// Runs that begin after `end`, sorted by their start. The missing ones may follow, because nodes upload
    /// independently. The list grows until the chain [is broken](Self::is_broken).
    unlinked: Vec<SpooledRun>,
    /// The error of the first damaged segment since the chain was last whole.
    damage: Option<String>,
}

#[derive(Clone, Copy)]
struct SpooledRun {
    after: u64,
    last: u64,
    complete_at: Millis,
    uploaded_at: SegmentTime,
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
            last_stated: None,
            has_repeated_dates: false,
            ends_at_step: false,
            last_taken: head,
            last_linked: head,
            unlinked: Vec::new(),
            damage: None,
        })
    }

    fn add(&mut self, run: &LogRun, uploaded_at: SegmentTime, until: Millis, file: &mut RunFile) -> io::Result<()> {
        // A run without new entries is never linked, so it needs no record.
        let has_news = run.last > self.end.max(run.after);
        let offset = if has_news { file.append(&run.to_stored())? } else { 0 };
        let complete_at = Millis(run.complete_at);
        let place = self.unlinked.partition_point(|other| other.after <= run.after);
        self.unlinked.insert(place, SpooledRun { after: run.after, last: run.last, complete_at, uploaded_at, offset });
        let mut count = 0;
        while let Some(run) = self.unlinked.get(count).copied().filter(|run| run.after <= self.end) {
            if self.jumps_over(until, &run, &self.unlinked[count + 1..]) {
                self.ends_at_step = true;
                break;
            }
            let complete_at =
                if run.last < self.end { run.complete_at.min(self.end_saved_at) } else { run.complete_at };
            self.complete_at = self.complete_at.max(complete_at);
            if run.last >= self.end && run.complete_at.0 > 0 {
                self.last_stated = Some(run.complete_at);
            }
            if run.last > self.end {
                let date = run.uploaded_at.date;
                let has_stepped_back = self.end > self.start && date.plus(CLOCK_STEP_MS_MIN) < self.end_saved_at;
                self.has_repeated_dates |= has_stepped_back || run.uploaded_at.is_repeated();
                self.end = run.last;
                self.end_saved_at = date;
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

    /// Returns whether the clock of `run` has skipped `moment`, although a `later` run is from before that moment. Only
    /// releases before 0.1.17 left such steps without a mark.
    fn jumps_over(&self, moment: Millis, run: &SpooledRun, later: &[SpooledRun]) -> bool {
        let is_in_skipped_period = |other: &SpooledRun| {
            let is_earlier = other.complete_at <= moment && other.complete_at.plus(CLOCK_STEP_MS_MIN) < run.complete_at;
            is_earlier && other.complete_at > self.complete_at.plus(CLOCK_STEP_MS_MIN)
        };
        self.complete_at <= moment && moment < run.complete_at && later.iter().any(is_in_skipped_period)
    }

    fn take(&mut self, file: &RunFile) -> io::Result<Option<LogRun>> {
        if self.last_taken == self.last_linked {
            return Ok(None);
        }
        let run = LogRun::from_stored(file.read_successor(&mut self.last_taken)?);
        Ok(Some(run.ok_or(io::ErrorKind::InvalidData)?))
    }

    /// Returns whether runs are missing without a known cause, so that they may have other names than expected.
    fn may_have_misplaced_runs(&self, span: DownloadSpan) -> bool {
        !self.unlinked.is_empty() && !span.has_gap && self.damage.is_none() && !self.ends_at_step
    }

    /// Returns whether the missing runs would have been named before `order`.
    fn is_broken(&self, order: Millis, span: DownloadSpan) -> bool {
        let patience_ms = if self.may_have_misplaced_runs(span) { MISPLACED_MS_MAX } else { LOG_SKEW_MS };
        self.ends_at_step || self.unlinked.first().is_some_and(|run| run.uploaded_at.order.plus(patience_ms) < order)
    }

    /// Returns whether the chain still takes the runs of the segment at `order`.
    fn is_open(&self, order: Millis, span: DownloadSpan) -> bool {
        self.complete_at <= span.until && !self.is_broken(order, span)
    }
}

impl LogSpool {
    pub(super) async fn download(
        repository: &Repository,
        base: &LoadedCut,
        options: LogReplayOptions<'_>,
        observer: &mut dyn ReplayObserver,
    ) -> Result<Self, RestoreError> {
        let cut = &base.cut;
        let gaps = repository.gaps(cut.founded_at).await?;
        let mut snapshots = Vec::from_iter(base.groups.values().map(|group| &group.base.meta));
        snapshots.retain(|meta| cut.is_logged(&gaps) && shares_log(meta, cut));
        let mut spool = Self::new(options.folder, &snapshots)?;
        let Some(oldest) = snapshots.iter().map(|meta| meta.created_at).min() else { return Ok(spool) };

        let step_at = cut.step_over(options.until, &gaps);
        let is_of_earlier_release = snapshots.iter().any(|meta| meta.features < u32::from(codec::LEVEL_17));
        let margin_ms =
            if is_of_earlier_release && options.until == LATEST { MISPLACED_END_MS_MAX } else { LOG_SKEW_MS };
        let mut span = DownloadSpan {
            since: Millis(oldest.0.saturating_sub(margin_ms)),
            until: step_at.unwrap_or(options.until),
            order_limit: cut.order_limit(options.until, &gaps).filter(|_| step_at.is_none()),
            has_gap: gaps.iter().any(|gap| !gap.is_clock_step && !gap.precedes(cut)),
        };
        spool.read(repository, cut.founded_at, span, observer).await?;
        if spool.chains.values().any(|chain| chain.complete_at < span.until && chain.may_have_misplaced_runs(span)) {
            span.since = Millis(oldest.0.saturating_sub(MISPLACED_MS_MAX));
            spool = Self::new(options.folder, &snapshots)?;
            spool.read(repository, cut.founded_at, span, observer).await?;
        }
        if span.order_limit.is_some() {
            spool.complete_whole_chains(options.until);
        }
        spool.finish(options.until, step_at);
        Ok(spool)
    }

    /// Returns a spool with an empty chain for each snapshot.
    fn new(folder: &Path, snapshots: &[&SnapshotMeta]) -> Result<Self, RestoreError> {
        let unusable = |source| error::temporary_file(folder, source);
        let mut file = RunFile { file: tempfile::tempfile_in(folder).map_err(unusable)?, bytes: 0 };
        let mut chains = BTreeMap::new();
        for meta in snapshots {
            chains.insert(meta.partition, RunChain::new(meta.index, meta.created_at, &mut file).map_err(unusable)?);
        }
        Ok(Self { folder: folder.to_owned(), file, chains, holes: BTreeMap::new() })
    }

    /// Reads segments until no chain is open.
    async fn read(
        &mut self,
        repository: &Repository,
        founded_at: u64,
        span: DownloadSpan,
        observer: &mut dyn ReplayObserver,
    ) -> Result<(), RestoreError> {
        let mut progress = ReplayProgress { stage: ReplayStage::Downloading, done: 0, total: 0 };
        for hour in repository.log_hours(founded_at, span.since).await? {
            let mut names = repository.segments(founded_at, hour).await?;
            names.retain(|name| span.includes(name.time.order));
            progress.total += names.iter().filter(|name| name.time.date <= span.until).count() as u64;
            let reads = stream::iter(names).map(|name| async move {
                let segment = repository.segment(founded_at, &name).await;
                (name.time, segment)
            });
            let mut reads = reads.buffered(DOWNLOADS_MAX);
            while let Some((time, segment)) = reads.next().await {
                match segment {
                    Ok(segment) => segment.runs.iter().try_for_each(|run| self.add(run, time, span))?,
                    Err(error) if error.is_about_snapshot() => {
                        for chain in self.chains.values_mut().filter(|chain| chain.complete_at <= time.order) {
                            chain.damage.get_or_insert_with(|| error.to_string());
                        }
                    }
                    Err(error) => return Err(error.into()),
                }
                progress.done = progress.total.min(progress.done + 1);
                observer.progress(progress);
                if !self.chains.values().any(|chain| chain.is_open(time.order, span)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, run: &LogRun, uploaded_at: SegmentTime, span: DownloadSpan) -> Result<(), RestoreError> {
        let chain = self.chains.get_mut(&PartitionId(run.partition));
        let Some(chain) = chain.filter(|chain| chain.is_open(uploaded_at.order, span)) else { return Ok(()) };
        // The entry that begins a cut follows its snapshot. A run without it is older, but its clock may have been ahead.
        if run.last <= chain.start {
            return Ok(());
        }
        let added = chain.add(run, uploaded_at, span.until, &mut self.file);
        added.map_err(|source| error::temporary_file(&self.folder, source).into())
    }

    /// Lets each chain without a missing run reach `until`, because the mark of a step vouches for that time.
    fn complete_whole_chains(&mut self, until: Millis) {
        let is_whole = |chain: &&mut RunChain| chain.unlinked.is_empty() && chain.damage.is_none();
        for chain in self.chains.values_mut().filter(is_whole) {
            chain.complete_at = chain.complete_at.max(until);
        }
    }

    /// Settles the reach of each chain, and notes its hole. `step_at` is the time of a clock's step over `until`.
    fn finish(&mut self, until: Millis, step_at: Option<Millis>) {
        let ends_with_last_run = until == LATEST && self.has_repeated_dates();
        for (partition, chain) in &mut self.chains {
            if ends_with_last_run {
                chain.complete_at = chain.last_stated.unwrap_or(chain.complete_at);
            }
            if let Some(step_at) = step_at.filter(|time| *time <= chain.complete_at || chain.unlinked.is_empty()) {
                chain.complete_at = chain.complete_at.min(step_at);
                chain.ends_at_step = true;
            }
            let cause = chain.ends_at_step.then(|| CLOCK_STEPPED.to_owned()).or_else(|| chain.damage.clone());
            // A damaged segment at the end of the log leaves no unlinked run.
            if chain.complete_at < until && (!chain.unlinked.is_empty() || cause.is_some()) {
                self.holes
                    .insert(*partition, LogHole { partition: *partition, after: chain.complete_at, damage: cause });
            }
        }
    }

    pub(super) fn has_repeated_dates(&self) -> bool {
        self.chains.values().any(|chain| chain.has_repeated_dates)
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

    /// Returns the index of the partition's last downloaded entry.
    pub(super) fn end_of(&self, partition: PartitionId) -> Option<u64> {
        self.chains.get(&partition).map(|chain| chain.end)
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
        chain.add(&run, Millis(last).into(), LATEST, file).unwrap();
    }

    #[test]
    fn chain_with_late_and_overlapping_runs_links_each_entry_in_the_file() {
        let mut file = RunFile { file: tempfile::tempfile().unwrap(), bytes: 0 };
        let mut chain = RunChain::new(10, Millis(0), &mut file).unwrap();
        for (after, last) in [(2, 8), (30, 40), (20, 32), (32, 32), (8, 15)] {
            add(&mut chain, after, last, &mut file);
        }
        assert_eq!((chain.end, chain.complete_at), (15, Millis(15)));
        let span = DownloadSpan { since: Millis(0), until: LATEST, has_gap: true, order_limit: None };
        assert!(!chain.is_broken(Millis(32 + LOG_SKEW_MS), span) && chain.is_broken(Millis(33 + LOG_SKEW_MS), span));
        add(&mut chain, 12, 20, &mut file);
        assert!(chain.unlinked.is_empty() && chain.complete_at == Millis(40));
        let runs = std::iter::from_fn(|| chain.take(&file).unwrap());
        assert_eq!(Vec::from_iter(runs.map(|run| run.last)), [15, 20, 32, 40]);
    }
}
