//! Replays the restorable ranges of one cluster, and reports the periods between them.

use std::fmt;

use abide_api::{Time, UploadedLog};
use abide_model::erasure::KeySelection;
use abide_model::id::{Millis, PartitionId};
use abide_model::image::StateImage;
use abide_restore::replay::{AppliedCommand, LogReplayOptions, Replay, ReplayObserver, ReplayProgress};
use abide_restore::{ErasureScope, RestoreError, SavedErasures, UndoneErasures};
use abide_snapshot::{LOG_SEARCH_DEPTH, LogRange, Repository};
use serde::Serialize;

use super::{ObjectSelection, PastTables, digest};
use crate::error::CliError;
use crate::store::now;
use crate::text::{clean, date};

/// The uploads of a running cluster, as one of its nodes reports them.
pub(crate) struct UploadReport {
    /// The nodes have uploaded every change up to this time.
    pub(crate) until: Millis,
    /// The time of the report, by the node's clock.
    pub(crate) cluster_time: Millis,
    /// By partition.
    pub(crate) ends: Vec<UploadedLog>,
}

/// A period whose changes are unknown.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct UnknownPeriod {
    pub(crate) from: Time,
    pub(crate) until: Time,
    pub(crate) reason: String,
    /// Whether the backup should have the period. Otherwise, it lies before the window or after the last upload.
    pub(crate) is_fault: bool,
}

impl fmt::Display for UnknownPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Changes from {} to {} are unknown, because {}.", date(self.from), date(self.until), self.reason)
    }
}

/// Receives the commands and the unknown periods of a walk, in order.
pub(crate) trait PastObserver: Send {
    fn command(&mut self, time: Millis, applied: &AppliedCommand<'_>) -> Result<(), CliError>;
    fn unknown(&mut self, period: UnknownPeriod) -> Result<(), CliError>;

    /// Receives an object that has changed in a gap, and the end of that gap.
    fn changed_in_gap(&mut self, _time: Millis, _key: &str) -> Result<(), CliError> {
        Ok(())
    }
}

pub(crate) type ProgressSink<'a> = &'a (dyn Fn(ReplayProgress) + Sync);

/// Adapts a [`PastObserver`] to a replay, and keeps its first error.
struct ReplayRelay<'a> {
    progress: ProgressSink<'a>,
    observer: Option<&'a mut dyn PastObserver>,
    result: Result<(), CliError>,
}

impl<'a> ReplayRelay<'a> {
    fn new(progress: ProgressSink<'a>, observer: Option<&'a mut dyn PastObserver>) -> Self {
        Self { progress, observer, result: Ok(()) }
    }
}

impl ReplayObserver for ReplayRelay<'_> {
    fn progress(&mut self, progress: ReplayProgress) {
        (self.progress)(progress);
    }

    fn wants_commands(&self) -> bool {
        self.observer.is_some() && self.result.is_ok()
    }

    fn command(&mut self, _partition: PartitionId, time: Millis, applied: AppliedCommand<'_>) {
        if let Some(observer) = self.observer.as_mut().filter(|_| self.result.is_ok()) {
            self.result = observer.command(time, &applied);
        }
    }
}

/// The continuous backup of one cluster, as of one listing.
pub(crate) struct ContinuousLog {
    repository: Repository,
    undone: UndoneErasures,
    /// Oldest first, and never empty.
    ranges: Vec<LogRange>,
    cut_times: Vec<Millis>,
    /// The running cluster had uploaded every change up to this time. An idle cluster uploads nothing, so the store
    /// alone cannot show that.
    uploaded_until: Option<Millis>,
    /// The cluster from which this one was restored, if the store has it.
    parent: Option<String>,
}

impl ContinuousLog {
    /// `clusters` are the ids in the store.
    pub(crate) async fn list(
        repository: Repository,
        undone: UndoneErasures,
        clusters: &[String],
    ) -> Result<Self, CliError> {
        let cuts = repository.cuts().await?;
        let ranges = repository.seen_at(now()).log_ranges(&cuts).await?;
        if ranges.is_empty() {
            let message = "the store has no continuous backup of this cluster; set `snapshot.window`, and let no rule \
                           expire its objects";
            return Err(CliError::Offline { message: message.to_owned(), code: "RS002" });
        }
        let cut_times = cuts.all_whole().iter().map(|cut| cut.ended_at).collect();
        // The parent serves only as advice, so a damaged record does not matter here.
        let parent =
            repository.timeline().await.ok().flatten().map(|head| head.parent).filter(|id| clusters.contains(id));
        Ok(Self { repository, undone, ranges, cut_times, uploaded_until: None, parent })
    }

    /// Counts the log as complete through the time of `report`.
    ///
    /// # Errors
    /// Fails if this store lacks a reported upload, as a copy of the nodes' store may.
    pub(crate) async fn extend_to(&mut self, report: &UploadReport) -> Result<(), CliError> {
        // This machine's clock may lag behind the cluster's.
        let repository = self.repository.seen_at(report.cluster_time.max(now()));
        let range = &self.ranges[self.ranges.len() - 1];
        let partitions = Vec::from_iter((0..self.partition_count()).map(PartitionId));
        let stored = repository.log_ends(range.founded_at, &partitions, LOG_SEARCH_DEPTH).await?;
        let is_stored = |(partition, uploaded): (&PartitionId, &UploadedLog)| match stored.get(partition) {
            // A restored cluster reuses the indexes of its earlier log, so the time counts too.
            Some(end) => end.index >= uploaded.index && end.complete_at >= uploaded.complete_at.0,
            None => uploaded.complete_at.0 <= range.from,
        };
        if report.ends.len() != partitions.len() || !partitions.iter().zip(&report.ends).all(is_stored) {
            let message = "the store lacks changes and erasures that the nodes have uploaded, so it is an outdated copy \
                           or damaged; use the nodes' own store, or add `--cluster` to read this one as it is";
            return Err(CliError::Offline { message: message.to_owned(), code: "RS012" });
        }
        self.uploaded_until = Some(report.until);
        Ok(())
    }

    pub(crate) fn uploaded_until(&self) -> Option<Millis> {
        self.uploaded_until
    }

    /// Returns the oldest restorable moment.
    pub(crate) fn start(&self) -> Millis {
        self.ranges[0].from
    }

    pub(crate) fn partition_count(&self) -> u32 {
        self.repository.cluster().partitions
    }

    /// Reads the erasures that the states from `since` on may lack.
    pub(crate) async fn erasures(
        &self,
        since: Millis,
        is_wanted: impl Fn(&KeySelection) -> bool,
    ) -> Result<SavedErasures, CliError> {
        let founded_at = self.ranges.iter().rfind(|range| range.from <= since).unwrap_or(&self.ranges[0]).founded_at;
        let scope = if self.uploaded_until.is_some() { ErasureScope::Own } else { ErasureScope::WithRelatives };
        Ok(SavedErasures::read_selected(&self.repository, scope, founded_at, since, &self.undone, is_wanted).await?)
    }

    /// As [`Self::erasures`], for one key, with the erasures that its partition has not finished at the end of the log.
    pub(crate) async fn erasures_of(
        &self,
        selection: &ObjectSelection,
        since: Millis,
        progress: ProgressSink<'_>,
    ) -> Result<SavedErasures, CliError> {
        let mut erasures = self.erasures(since, |keys| keys.contains(&selection.service, &selection.key)).await?;
        let end = self.ranges.last().map_or(since, |range| range.until);
        self.open(selection, end, end, progress).await?.add_logged_erasures(selection, &mut erasures)?;
        erasures.check_undone()?;
        Ok(erasures)
    }

    /// Returns the selection's partitions at `time`.
    ///
    /// # Errors
    /// Names the nearest ranges if `time` is not restorable.
    pub(crate) async fn at(
        &self,
        selection: &ObjectSelection,
        time: Millis,
        progress: ProgressSink<'_>,
    ) -> Result<PastTables, CliError> {
        let range = self.ranges.iter().find(|range| range.from <= time && (time <= range.until || self.grows(range)));
        let Some(range) = range else { return Err(self.refusal(time)) };
        let tables = self.open(selection, time, time, progress).await?;
        if let Some(hole) = tables.replay.hole() {
            let next = self.cut_after(time).map(|next| format!(" and from {}", date(Time(next)))).unwrap_or_default();
            let (time, after) = (date(Time(time)), date(Time(hole.after)));
            let message = format!("{time} is not restorable, because {hole}; use a time up to {after}{next}");
            return Err(CliError::Offline { message, code: "RS012" });
        }
        if self.known_until(range, &tables.replay) < time { Err(self.refusal(time)) } else { Ok(tables) }
    }

    /// Passes the commands after `since` and through `until` to `observer`. Returns the last tables that it reached.
    ///
    /// A gap without damage counts only if a selected object differs across it, because each restore at startup leaves a short one.
    pub(crate) async fn walk(
        &self,
        selection: &ObjectSelection,
        since: Millis,
        until: Millis,
        observer: &mut dyn PastObserver,
        progress: ProgressSink<'_>,
    ) -> Result<Option<PastTables>, CliError> {
        let mut last = None::<PastTables>;
        let mut position = since;
        let mut fault = None;
        let mut resume_at = Some(since);
        while let Some(earliest) = resume_at
            && let is_first = last.is_none()
            && let Some(range) = self
                .ranges
                .iter()
                .find(|range| range.until > earliest || (is_first && range.until == earliest) || self.grows(range))
            && let start = earliest.max(range.from)
            && start <= until
        {
            let end = if self.grows(range) { until } else { until.min(range.until) };
            let mut tables = self.open(selection, start, end, progress).await?;
            let is_known = match last.take() {
                Some(before) => compare_across_gap(selection, &before, &tables, start, observer)?,
                None => position >= start,
            };
            if !is_known || fault.is_some() {
                observer.unknown(self.unknown(position, start, fault.take()))?;
            }
            let mut relay = ReplayRelay::new(progress, Some(&mut *observer));
            tables.replay.advance(end, &mut relay)?;
            relay.result?;
            fault = tables.replay.hole().map(ToString::to_string);
            position = self.known_until(range, &tables.replay).clamp(start, end);
            resume_at = match position < end {
                true => self.cut_after(position),
                false => Some(end).filter(|end| *end < until),
            };
            last = Some(tables);
        }
        if position < until {
            observer.unknown(self.unknown(position, until, fault))?;
        }
        Ok(last)
    }

    /// Returns the tables at `from`, with the log through `until`.
    async fn open(
        &self,
        selection: &ObjectSelection,
        from: Millis,
        until: Millis,
        progress: ProgressSink<'_>,
    ) -> Result<PastTables, RestoreError> {
        let partition_count = self.partition_count();
        let partitions = selection.partitions(partition_count);
        let folder = std::env::temp_dir();
        let options = LogReplayOptions { partitions: &partitions, from, until, folder: &folder };
        let mut relay = ReplayRelay::new(progress, None);
        let mut replay = Replay::open(&self.repository, options, &mut relay).await?;
        replay.advance(from, &mut relay)?;
        Ok(PastTables { replay, partition_count })
    }

    fn grows(&self, range: &LogRange) -> bool {
        range.is_open && self.ranges.last() == Some(range)
    }

    fn known_until(&self, range: &LogRange, replay: &Replay) -> Millis {
        let reach = replay.reach().max(replay.cut().ended_at);
        let is_idle = self.grows(range) && replay.hole().is_none() && reach >= range.until;
        if is_idle { reach.max(self.uploaded_until.unwrap_or_default()) } else { reach }
    }

    fn cut_after(&self, time: Millis) -> Option<Millis> {
        self.cut_times.iter().copied().filter(|cut| *cut > time).min()
    }

    fn unknown(&self, from: Millis, until: Millis, fault: Option<String>) -> UnknownPeriod {
        let is_early = until <= self.start();
        let is_late = self.ranges.last().is_some_and(|last| last.is_open && from >= last.until);
        let is_fault = fault.is_some() || !(is_early || is_late);
        let reason = if is_early {
            "the backup begins later"
        } else if is_late {
            "the backup ends there: the cluster was idle or down, or has not uploaded them"
        } else {
            "the log has a gap, or the cluster was restored"
        };
        let reason = fault.unwrap_or_else(|| format!("{reason}{}", self.advice(from)));
        UnknownPeriod { from: Time(from), until: Time(until), reason, is_fault }
    }

    /// Names the cluster that may have a time before this log.
    fn advice(&self, time: Millis) -> String {
        let parent = self.parent.as_ref().filter(|_| time < self.start());
        parent.map(|id| format!("; `--cluster {}` reads the time before the restore", clean(id))).unwrap_or_default()
    }

    pub(crate) fn refusal(&self, time: Millis) -> CliError {
        let earlier = self.ranges.iter().rfind(|range| range.from <= time);
        let later = self.ranges.iter().find(|range| range.from > time);
        let describe = |range: &LogRange| {
            let until = range.until.max(self.uploaded_until.filter(|_| self.grows(range)).unwrap_or_default());
            format!("from {} to {}", date(Time(range.from)), date(Time(until)))
        };
        let nearest = Vec::from_iter(earlier.into_iter().chain(later).map(describe)).join(", and ");
        let message =
            format!("{} is not restorable; the nearest moments are {nearest}{}", date(Time(time)), self.advice(time));
        CliError::Offline { message, code: "RS002" }
    }
}

/// Passes the objects that differ across a gap to `observer`. Returns whether there were none.
fn compare_across_gap(
    selection: &ObjectSelection,
    before: &PastTables,
    after: &PastTables,
    time: Millis,
    observer: &mut dyn PastObserver,
) -> Result<bool, CliError> {
    let mut is_equal = true;
    selection.visit_keys(before, after, |keys| {
        for key in keys {
            let object = selection.object(&key);
            // A version reveals changes that cancel out, but it can repeat after a restore of the cluster.
            let version = |tables: &PastTables| StateImage::read(tables.of(&key), &object).map(|image| image.version);
            if version(before)? != version(after)?
                || digest(before.of(&key), &object)? != digest(after.of(&key), &object)?
            {
                is_equal = false;
                observer.changed_in_gap(time, &key)?;
            }
        }
        Ok(())
    })?;
    Ok(is_equal)
}
