//! Replays the restorable ranges of one cluster, and reports the periods between them.

use std::fmt;

use abide_api::Time;
use abide_model::id::{Millis, PartitionId};
use abide_restore::replay::{AppliedCommand, Replay, ReplayObserver, ReplayOrder, ReplayProgress};
use abide_restore::{RestoreError, SavedErasures, UndoneErasures};
use abide_snapshot::{LogRange, Repository};
use serde::Serialize;

use super::{ObjectSelection, PastTables};
use crate::error::CliError;
use crate::text::date;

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
    uploaded_until: Millis,
}

impl ContinuousLog {
    pub(crate) async fn list(
        repository: Repository,
        undone: UndoneErasures,
        uploaded_until: Option<Millis>,
    ) -> Result<Self, CliError> {
        let cuts = repository.cuts().await?;
        let ranges = repository.log_ranges(&cuts).await?;
        if ranges.is_empty() {
            let message = "the store has no continuous backup of this cluster; set `snapshot.window` to start one";
            return Err(CliError::Offline { message: message.to_owned(), code: "RS002" });
        }
        let cut_times = cuts.all_whole().iter().map(|cut| cut.ended_at).collect();
        Ok(Self { repository, undone, ranges, cut_times, uploaded_until: uploaded_until.unwrap_or_default() })
    }

    /// Returns the oldest restorable moment.
    pub(crate) fn start(&self) -> Millis {
        self.ranges[0].from
    }

    pub(crate) fn partition_count(&self) -> u32 {
        self.repository.cluster().partitions
    }

    /// Reads the erasures that the states from `since` on may lack.
    pub(crate) async fn erasures(&self, since: Millis) -> Result<SavedErasures, CliError> {
        let founded_at = self.ranges.iter().rfind(|range| range.from <= since).unwrap_or(&self.ranges[0]).founded_at;
        Ok(SavedErasures::read(&self.repository, founded_at, since, &self.undone).await?)
    }

    /// As [`Self::erasures`], with the erasures that the selection's partitions have not finished at the end of the log.
    pub(crate) async fn erasures_of(
        &self,
        selection: &ObjectSelection,
        since: Millis,
        progress: ProgressSink<'_>,
    ) -> Result<SavedErasures, CliError> {
        let mut erasures = self.erasures(since).await?;
        let end = self.ranges.last().map_or(since, |range| range.until);
        self.open(selection, end, end, progress).await?.add_active_erasures(selection, &mut erasures)?;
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
    pub(crate) async fn walk(
        &self,
        selection: &ObjectSelection,
        since: Millis,
        until: Millis,
        observer: &mut dyn PastObserver,
        progress: ProgressSink<'_>,
    ) -> Result<Option<PastTables>, CliError> {
        let mut last = None;
        let mut position = since;
        let mut fault = None;
        let mut resume_at = Some(since);
        while let Some(earliest) = resume_at
            && let Some(range) = self.ranges.iter().find(|range| range.until > earliest || self.grows(range))
            && let start = earliest.max(range.from)
            && start <= until
        {
            if position < start {
                observer.unknown(self.unknown(position, start, fault.take()))?;
            }
            let end = if self.grows(range) { until } else { until.min(range.until) };
            // Two replays at once would double the temporary files.
            drop(last.take());
            let mut tables = self.open(selection, start, end, progress).await?;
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
        let order = ReplayOrder { partitions: &partitions, from, until, folder: &folder };
        let mut relay = ReplayRelay::new(progress, None);
        let mut replay = Replay::open(&self.repository, order, &mut relay).await?;
        replay.advance(from, &mut relay)?;
        Ok(PastTables { replay, partition_count })
    }

    fn grows(&self, range: &LogRange) -> bool {
        range.is_open && self.ranges.last() == Some(range)
    }

    fn known_until(&self, range: &LogRange, replay: &Replay) -> Millis {
        let reach = replay.reach().max(replay.cut().ended_at);
        let is_idle = self.grows(range) && replay.hole().is_none() && reach >= range.until;
        if is_idle { reach.max(self.uploaded_until) } else { reach }
    }

    fn cut_after(&self, time: Millis) -> Option<Millis> {
        self.cut_times.iter().copied().find(|cut| *cut > time)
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
        UnknownPeriod { from: Time(from), until: Time(until), reason: fault.unwrap_or(reason.to_owned()), is_fault }
    }

    fn refusal(&self, time: Millis) -> CliError {
        let earlier = self.ranges.iter().rfind(|range| range.from <= time);
        let later = self.ranges.iter().find(|range| range.from > time);
        let describe = |range: &LogRange| {
            let until = if self.grows(range) { range.until.max(self.uploaded_until) } else { range.until };
            format!("from {} to {}", date(Time(range.from)), date(Time(until)))
        };
        let nearest = Vec::from_iter(earlier.into_iter().chain(later).map(describe)).join(", and ");
        let message = format!("{} is not restorable; the nearest moments are {nearest}", date(Time(time)));
        CliError::Offline { message, code: "RS002" }
    }
}
