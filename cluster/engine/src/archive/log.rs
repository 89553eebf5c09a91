//! Uploads the committed entries of the groups that this node leads, and the records of erasures.
//!
//! Each round first lets a quorum confirm the leaders. The entries up to their applied indexes then include every change
//! that was acknowledged before the round began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::codec;
use abide_model::command::{Body, Entry, MetaAction};
use abide_model::id::{Millis, PartitionId};
use abide_model::view::RawView;
use abide_partition::{count_commands, decode_entry};
use abide_snapshot::{LogGap, LogRun, Repository, SavedEntry, Segment, SegmentTime, SnapshotError, UploadsBeforeStep};
use abide_storage::{EntryKind, LogEntry};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Archive;
use super::clock_steps::ClockReading;
use crate::clock;
use crate::cluster::Route;
use crate::cluster::wire::{CutUploads, LogMark};
use crate::driver::{LogPage, Query};
use crate::random;
use crate::shutdown::Stop;

/// Time between two rounds. With one upload, it is the work that the loss of all disks costs.
const INTERVAL: Duration = Duration::from_secs(2);
/// Bytes of entries at which a segment is uploaded early.
const SEGMENT_BYTES_SOFT_MAX: usize = 16 << 20;
/// Average bytes per command from which an entry is worth compressing. For a small turn, zstd would add 5 % to the
/// node's work.
const COMPRESSED_COMMAND_BYTES_MIN: usize = 256;
/// Lag after which the followers of a group upload it too.
const OVERDUE_AFTER: Duration = Duration::from_secs(6);
/// Time that a round waits for a quorum or a driver. It then continues with the other groups.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a driver is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Time for the last round of a stopping node. The next start uploads the rest.
pub const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a log without a cut requests another one. It doubles, because a large cut takes long.
const CUT_PAUSE: Duration = Duration::from_secs(10);
/// Most steps of the clock that wait for the store. Further ones count as a single step.
const UNSENT_STEPS_MAX: usize = 16;

struct LogUploader<'a> {
    archive: &'a Archive,
    /// The sum of the applied indexes of all groups.
    activity: Option<UnchangedIndex>,
    /// A segment whose upload has failed.
    unsent: Option<Segment>,
    /// The last reading of the clock, while this node uploads a group.
    reading: Option<ClockReading>,
    /// Steps of the clock that the store does not know yet, oldest first.
    unsent_steps: Vec<LogGap>,
    /// The groups whose end this node has searched in the store.
    searched: BTreeSet<PartitionId>,
    /// The last uploaded index of each group whose next entries this node lacks.
    missing: BTreeMap<PartitionId, UnchangedIndex>,
    cut_pause: Duration,
    cut_due: Instant,
    is_failing: bool,
}

#[derive(Clone, Copy)]
struct UnchangedIndex {
    index: u64,
    since: Instant,
}

impl UnchangedIndex {
    fn new(index: u64) -> Self {
        Self { index, since: Instant::now() }
    }
}

/// The segment that a round fills.
#[derive(Default)]
struct Round {
    segment: Segment,
    bytes: usize,
    /// The time of day before the quorums were asked.
    began_at: Millis,
    /// The groups whose replica a quorum has confirmed as current.
    confirmed: BTreeSet<PartitionId>,
    /// Whether the round has the first run of a group.
    starts_log: bool,
    /// The earliest time after which a group's entries were trimmed before their upload.
    lost_after: Option<Millis>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Backlog {
    Empty,
    Remaining,
}

impl Archive {
    /// Runs until `stop`, and then uploads once more.
    #[boxed]
    pub async fn upload_log(self, stop: Stop) {
        let mut uploader = LogUploader {
            archive: &self,
            activity: None,
            unsent: None,
            reading: None,
            unsent_steps: Vec::new(),
            searched: BTreeSet::new(),
            missing: BTreeMap::new(),
            cut_pause: CUT_PAUSE,
            cut_due: Instant::now() + CUT_PAUSE,
            is_failing: false,
        };
        let rounds = async {
            loop {
                let next = Instant::now() + INTERVAL;
                if uploader.round().await == Backlog::Empty {
                    let _ = timeout_at(next, self.0.log_wanted.notified()).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.requested() => {}
            () = rounds => {}
        }
        let last_rounds = async { while uploader.round().await == Backlog::Remaining {} };
        let _ = timeout(LAST_UPLOAD_TIMEOUT, last_rounds).await;
    }

    /// Returns the time through which the store has all groups, as far as that is known. The leader of another group may be
    /// unable to store its own mark of a step.
    fn uploaded_until(&self) -> Option<Millis> {
        let marks = self.groups().filter_map(|id| self.0.cluster.log_mark(id));
        marks.map(|mark| mark.current_at).filter(|time| *time > 0).min().map(Millis)
    }

    /// Returns whether a quorum has confirmed that this node's replica is current.
    async fn confirm(&self, partition: PartitionId) -> bool {
        let (responder, confirmed) = oneshot::channel();
        let caller = Arc::new(());
        let inspection = Box::new(move |tables: Result<&dyn RawView, Refusal>| {
            let _ = responder.send(tables.is_ok());
            Ok(())
        });
        let query = Query::Inspect { partition, inspection, caller: Arc::downgrade(&caller) };
        self.0.driver.query(query).is_ok() && matches!(timeout(REQUEST_TIMEOUT, confirmed).await, Ok(Ok(true)))
    }

    /// Returns [`LogPage::Later`] if the driver stays busy.
    async fn read_log(&self, partition: PartitionId, after: u64) -> LogPage {
        let read = async {
            loop {
                if let Ok(response) = self.0.driver.read_log(partition, after) {
                    match response.await {
                        Ok(LogPage::Later) => {}
                        page => return page.unwrap_or(LogPage::Absent),
                    }
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        timeout(REQUEST_TIMEOUT, read).await.unwrap_or(LogPage::Later)
    }
}

impl LogUploader<'_> {
    async fn round(&mut self) -> Backlog {
        let result = self.upload().await;
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        result.unwrap_or_else(|error| {
            if !was_failing {
                tracing::warn!(code = error.code(), %error, "cannot upload the log; it waits on this node");
            }
            self.archive.0.metrics.failed();
            // The other replicas had no chance to upload either.
            self.missing.clear();
            Backlog::Empty
        })
    }

    async fn upload(&mut self) -> Result<Backlog, SnapshotError> {
        let cluster = &self.archive.0.cluster;
        if !cluster.uploads_log() {
            cluster.backup().log_marks.clear();
            self.unsent = None;
            self.reading = None;
            self.searched.clear();
            return self.archive.upload_erasures().await.map(|()| Backlog::Empty);
        }
        let repository = self.archive.repository().await?;
        let founded_at = cluster.log_name().unwrap_or_default();
        let mut groups = self.archive.led();
        self.search_ends(repository, founded_at, &groups).await?;
        // A follower needs a reading too. After a step forward, all groups look overdue to it, and its segment would
        // hide that step from the next leader.
        groups.extend(self.overdue(&groups));
        if !groups.is_empty() && self.reading.is_none() {
            self.continue_last_segment(repository, founded_at).await?;
        }
        self.send(repository, founded_at).await?;
        // A node that no longer uploads has now read its clock once more.
        if groups.is_empty() {
            self.reading = None;
        }
        self.missing.retain(|id, saved| cluster.log_mark(*id).is_some_and(|mark| mark.index == saved.index));
        // During a backlog, the group that lags most goes first.
        groups.sort_by_key(|id| cluster.log_mark(*id).unwrap_or_default().current_at);
        let is_active = self.is_active();
        let mut round = Round { segment: Segment::new(founded_at), began_at: clock::wall(), ..Round::default() };
        let confirmed = join_all(groups.iter().map(|id| self.archive.confirm(*id))).await;
        round
            .confirmed
            .extend(groups.iter().zip(confirmed).filter_map(|(id, is_confirmed)| is_confirmed.then_some(*id)));
        for partition in &groups {
            self.read(*partition, &mut round).await?;
        }
        let needs_cut = round.starts_log || round.lost_after.is_some();
        if needs_cut {
            self.record_gaps(repository, &round).await?;
        }
        let has_news = round.bytes > 0 || needs_cut || is_active;
        if has_news && !round.segment.runs.is_empty() {
            self.unsent = Some(round.segment);
        } else {
            cluster.note_log_marks(&marks(&round.segment, |run| LogMark { complete_at: 0, ..mark(run) }));
        }
        self.send(repository, founded_at).await?;
        self.request_cut(repository, founded_at).await?;
        Ok(if round.bytes < SEGMENT_BYTES_SOFT_MAX { Backlog::Empty } else { Backlog::Remaining })
    }

    /// Takes over the clock of the previous leader or process, to which this node's own may be a step.
    async fn continue_last_segment(&mut self, repository: &Repository, founded_at: u64) -> Result<(), SnapshotError> {
        let cluster = &self.archive.0.cluster;
        let time = repository.last_segment(founded_at).await?.unwrap_or_else(|| cluster.segment_time());
        let gaps = repository.gaps(founded_at).await?;
        cluster.raise_segment_order(time.order.plus(1));
        self.reading = Some(ClockReading::stored(time, &gaps));
        Ok(())
    }

    /// Returns the time for the next segment, after recording the steps that have led the clock there.
    async fn record_steps(&mut self, repository: &Repository, founded_at: u64) -> Result<SegmentTime, SnapshotError> {
        let cluster = &self.archive.0.cluster;
        loop {
            let time = cluster.segment_time();
            if let Some(reading) = self.reading.as_mut().filter(|_| self.unsent_steps.len() < UNSENT_STEPS_MAX) {
                let now = Instant::now();
                let uploaded_until = self.archive.uploaded_until();
                if let Some(step) = reading.step_to(time, now) {
                    // The entries that await their upload have lost their dates too.
                    let from = uploaded_until.map_or(step.from, |time| time.min(step.from));
                    let mut reached = reading.uploaded_until;
                    if reading.read_at.is_none() {
                        // The last segment of another process may lack some partitions, and it follows its own round.
                        reached = reached.min(repository.uploaded_until(founded_at).await?);
                    }
                    let before_step = Some(UploadsBeforeStep { reached: reached.max(from), next_order: time.order });
                    self.unsent_steps.push(cluster.note_gap(LogGap { from, before_step, ..step }));
                    // A segment that follows the mark must state no time of the earlier clock.
                    for run in self.unsent.iter_mut().flat_map(|segment| &mut segment.runs) {
                        run.complete_at = 0;
                    }
                }
                let uploaded_until = uploaded_until.map_or(time.date, |date| date.min(time.date));
                *reading = ClockReading { time, read_at: Some(now), uploaded_until };
            }
            let Some(step) = self.unsent_steps.first().copied() else { return Ok(time) };
            repository.put_gap(founded_at, step).await?;
            self.unsent_steps.remove(0);
            tracing::info!(from = %step.from, until = %step.until, "the clock has stepped; beginning a new restorable range");
            self.archive.begin_cut(cluster.cut() + 1);
        }
    }

    /// Uploads the erasures first, so that no moment after one is restorable without its record.
    async fn send(&mut self, repository: &Repository, founded_at: u64) -> Result<(), SnapshotError> {
        self.archive.upload_erasures().await?;
        let time = self.record_steps(repository, founded_at).await?;
        let Some(segment) = &self.unsent else { return Ok(()) };
        self.archive.0.cluster.raise_segment_order(time.order.plus(1));
        let bytes = repository.put_segment(segment, time, random::u64()).await?;
        self.archive.0.metrics.log_uploaded(bytes);
        let cut = self.archive.0.cluster.cut();
        self.archive.0.cluster.note_uploads(CutUploads { cut, log_bytes: bytes, ..CutUploads::default() });
        self.archive.0.cluster.note_log_marks(&marks(segment, mark));
        self.unsent = None;
        Ok(())
    }

    /// Returns whether any group has advanced lately. A restore reaches only as far as the least recent group, so idle
    /// leaders must then upload too. They continue until their clocks have surely passed the time of the last entry.
    fn is_active(&mut self) -> bool {
        let applied = self.archive.groups().map(|id| self.archive.0.cluster.applied(id)).fold(0, u64::wrapping_add);
        self.activity.take_if(|known| known.index != applied);
        let since = self.activity.get_or_insert(UnchangedIndex::new(applied)).since;
        since.elapsed() < Duration::from_millis(clock::TOLERANCE_MS) + INTERVAL
    }

    /// Asks the store for the ends that no node has reported, as after a restart of the whole cluster.
    async fn search_ends(
        &mut self,
        repository: &Repository,
        founded_at: u64,
        led: &[PartitionId],
    ) -> Result<(), SnapshotError> {
        let cluster = &self.archive.0.cluster;
        let is_unknown = |id: &PartitionId| cluster.log_mark(*id).is_none() && !self.searched.contains(id);
        let unknown = Vec::from_iter(led.iter().copied().filter(is_unknown));
        if unknown.is_empty() {
            return Ok(());
        }
        let ends = repository.seen_at(clock::wall()).log_ends(founded_at, &unknown, Duration::MAX).await?;
        let ends = ends.into_iter().map(|(id, end)| {
            (id.0, LogMark { index: end.index, complete_at: end.complete_at.0, current_at: end.complete_at.0 })
        });
        cluster.note_log_marks(&ends.collect());
        self.searched.extend(unknown);
        Ok(())
    }

    /// Returns the groups whose upload is overdue, and of which this node has a replica. Their leader may be cut off from
    /// the store, or may have been built from a snapshot and lack the entries.
    fn overdue(&self, led: &[PartitionId]) -> Vec<PartitionId> {
        let cluster = &self.archive.0.cluster;
        let is_overdue = |mark: LogMark| Millis(mark.current_at) + OVERDUE_AFTER < clock::wall();
        let followed = self.archive.groups().filter(|id| cluster.hosts(*id) && !led.contains(id));
        followed.filter(|id| cluster.log_mark(*id).is_some_and(is_overdue)).collect()
    }

    /// Returns whether the entries after the index `saved` count as lost, because no other replica has uploaded them.
    fn is_lost(&mut self, partition: PartitionId, saved: u64) -> bool {
        let cluster = &self.archive.0.cluster;
        let since = self.missing.entry(partition).or_insert(UnchangedIndex::new(saved)).since;
        cluster.route(partition) == Route::Here && (cluster.is_alone() || since.elapsed() > 2 * OVERDUE_AFTER)
    }

    /// Adds the group's next entries to the round, until the segment is full.
    async fn read(&mut self, partition: PartitionId, round: &mut Round) -> Result<(), SnapshotError> {
        let known = self.archive.0.cluster.log_mark(partition);
        // A new log begins now, because no cut precedes it.
        let first = known.map_or_else(|| self.archive.0.cluster.applied(partition), |mark| mark.index);
        let mut after = first;
        let mut is_continuous = true;
        while round.bytes < SEGMENT_BYTES_SOFT_MAX {
            let (entries, state_hash) = match self.archive.read_log(partition, after).await {
                LogPage::Entries { entries, state_hash } => (entries, state_hash),
                // A gap within the round waits for the next one, which knows the time of the last uploaded entry.
                LogPage::Trimmed { start } if after == first && (known.is_none() || self.is_lost(partition, first)) => {
                    after = start;
                    is_continuous = false;
                    continue;
                }
                LogPage::Trimmed { .. } | LogPage::Later | LogPage::Absent => return Ok(()),
            };
            round.starts_log |= known.is_none();
            if let Some(mark) = known.filter(|_| !is_continuous) {
                let from = Millis(mark.complete_at);
                round.lost_after = Some(round.lost_after.map_or(from, |earlier| earlier.min(from)));
            }
            let is_last = state_hash.is_some() || entries.is_empty();
            let last_proposal = entries.last().filter(|_| !is_last).and_then(decoded);
            round.bytes += entries.iter().map(|entry| entry.data.len() + size_of::<SavedEntry>()).sum::<usize>();
            let entries = Vec::from_iter(entries.into_iter().map(|entry| saved(partition, entry)));
            let compresses = self.archive.0.options.compresses_all || is_worth_compressing(&entries);
            let run = LogRun::new(partition, after, entries);
            let mut run = if compresses { run.compress()? } else { run };
            run.read_at = clock::wall().0;
            run.lead_ms = clock::ahead();
            // The replay of meta lacks the session key, so its writes differ.
            run.state_hash = state_hash.filter(|_| partition != PartitionId::META);
            run.complete_at = if state_hash.is_some() && round.confirmed.contains(&partition) {
                round.began_at.0
            } else {
                last_proposal.map_or(0, |entry| run.time_of(&entry).0.saturating_sub(1))
            };
            after = run.last;
            round.segment.runs.push(run);
            if is_last {
                break;
            }
        }
        Ok(())
    }

    /// Records that the log begins now, or begins again, and gives it a cut to start from.
    async fn record_gaps(&self, repository: &Repository, round: &Round) -> Result<(), SnapshotError> {
        let founded_at = round.segment.founded_at;
        let cluster = &self.archive.0.cluster;
        if round.starts_log {
            repository.put_gap(founded_at, cluster.note_gap(LogGap::start(clock::wall()))).await?;
        }
        if let Some(from) = round.lost_after {
            repository.put_gap(founded_at, cluster.note_gap(LogGap::lost(from, clock::wall()))).await?;
            tracing::error!(%from, "the continuous backup has a gap, because entries were trimmed before their upload");
            self.archive.0.metrics.log_gap();
            cluster.observe(crate::cluster::Symptom::BackupGap);
        }
        self.archive.begin_cut(cluster.cut() + 1);
        Ok(())
    }

    /// Lets the leader of meta repeat the cut after a gap, if that did not become whole.
    async fn request_cut(&mut self, repository: &Repository, founded_at: u64) -> Result<(), SnapshotError> {
        let cluster = &self.archive.0.cluster;
        let has_cut = cluster.backup().log_ranges.last().is_some_and(|range| range.is_open);
        if has_cut || cluster.route(PartitionId::META) != Route::Here {
            self.cut_pause = CUT_PAUSE;
        } else if Instant::now() >= self.cut_due {
            // The store may be new or emptied, while the nodes continue from the marks of the earlier one.
            let gaps = repository.gaps(founded_at).await?;
            if gaps.is_empty() {
                repository.put_gap(founded_at, LogGap::start(clock::wall()).after_cut(cluster.cut())).await?;
            }
            // No cut would follow the mark of an earlier release until the clock has returned to its date.
            for gap in gaps.into_iter().filter(|gap| gap.cut.is_none() && !clock::has_passed(gap.until)) {
                repository.put_gap(founded_at, gap.after_cut(cluster.cut())).await?;
            }
            self.archive.begin_cut(cluster.cut() + 1);
            self.cut_pause = (self.cut_pause * 2).min(cluster.cut_interval());
        } else {
            return Ok(());
        }
        self.cut_due = Instant::now() + self.cut_pause;
        Ok(())
    }
}

/// Returns whether most bytes are in entries of larger commands that their leader has not compressed.
fn is_worth_compressing(entries: &[SavedEntry]) -> bool {
    let data = || entries.iter().map(|entry| &entry.data);
    let has_large_commands =
        |data: &&Bytes| count_commands(data).is_some_and(|count| data.len() >= count * COMPRESSED_COMMAND_BYTES_MIN);
    let large_bytes: usize = data().filter(has_large_commands).map(Bytes::len).sum();
    large_bytes > data().map(Bytes::len).sum::<usize>() / 2
}

fn mark(run: &LogRun) -> LogMark {
    LogMark { index: run.last, complete_at: run.complete_at, current_at: run.complete_at }
}

fn marks(segment: &Segment, mark: impl Fn(&LogRun) -> LogMark) -> BTreeMap<u32, LogMark> {
    let mut marks: BTreeMap<u32, LogMark> = BTreeMap::new();
    for run in &segment.runs {
        marks.entry(run.partition).or_default().merge(mark(run));
    }
    marks
}

fn decoded(entry: &LogEntry) -> Option<Entry> {
    decode_entry(&entry.data).ok().filter(|_| entry.kind == EntryKind::Normal)
}

fn saved(partition: PartitionId, entry: LogEntry) -> SavedEntry {
    let data = match entry.kind {
        EntryKind::Normal if partition == PartitionId::META => without_session_key(entry.data),
        EntryKind::Normal => entry.data,
        EntryKind::ConfChange | EntryKind::ConfChangeV2 => Bytes::new(),
    };
    SavedEntry { term: entry.term, data }
}

/// A backup must not open the cluster that it came from.
fn without_session_key(data: Bytes) -> Bytes {
    let Ok(mut entry) = decode_entry(&data) else { return data };
    let mut had_key = false;
    for command in &mut entry.commands {
        if let Some(Body::Meta(meta)) = &mut command.body
            && let Some(MetaAction::Access(access)) = &mut meta.action
        {
            had_key |= access.remove_session_key();
        }
    }
    if had_key { codec::encode_as(data[0], &entry) } else { data }
}

#[cfg(test)]
mod tests {
    use abide_model::access::{AccessAction, AccessCommand, InstallToken, SessionKeyRotation};
    use abide_model::command::{Command, Invoke, MetaCommand};

    use super::*;

    #[test]
    fn run_mostly_of_small_commands_or_compressed_entries_stays_plain() {
        let entry = |input_bytes: usize, count: usize| {
            let invoke = Box::new(Invoke { input: vec![b'x'; input_bytes].into(), ..Invoke::default() });
            let commands = vec![Command::new(Body::Invoke(invoke)); count];
            let data = codec::encode_as(codec::FLOOR, &Entry { commands, proposed_at: 1, ..Entry::default() });
            SavedEntry { term: 1, data }
        };
        let compressed = SavedEntry { term: 1, data: [&[codec::FLOOR][..], &[0; 5_000]].concat().into() };
        assert!(is_worth_compressing(&[entry(300, 1)]));
        assert!(is_worth_compressing(&[entry(300, 64), entry(100, 64), SavedEntry::default(), compressed.clone()]));
        assert!(!is_worth_compressing(&[entry(150, 64), entry(300, 2)]));
        assert!(!is_worth_compressing(&[compressed, entry(300, 2)]));
    }

    #[test]
    fn saved_entry_of_meta_lacks_the_session_keys() {
        let key = b"the session key".to_vec();
        let actions = [
            AccessAction::Install(InstallToken { session_key: key.clone(), ..InstallToken::default() }),
            AccessAction::RotateKey(SessionKeyRotation { replaces: 1, key: key.clone() }),
        ];
        let meta = |action| MetaCommand::new(MetaAction::Access(AccessCommand { action: Some(action) }));
        let commands = actions.map(|action| Command::new(Body::Meta(meta(action)))).into();
        let data = codec::encode_as(codec::FLOOR, &Entry { commands, ..Entry::default() });
        let has_key = |data: &[u8]| data.windows(key.len()).any(|window| window == key);
        assert!(has_key(&data));
        let saved = saved(PartitionId::META, LogEntry { index: 1, term: 1, kind: EntryKind::Normal, data });
        assert!(!has_key(&saved.data));
        assert_eq!(decode_entry(&saved.data).unwrap().commands.len(), 2);
    }
}
