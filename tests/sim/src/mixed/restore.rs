//! Restores a random moment of a mixed run onto a new node, and checks that node against the clients' history.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use abide::testing::cluster::hooks::ClusterHooks;
use abide::testing::cluster::{CLUSTER_ID, ClusterPlan, SimulatedCluster, now};
use abide_model::id::Millis;
use abide_restore::{FillOptions, Report, fill};
use abide_snapshot::{LogRange, MemoryStore, Repository, SnapshotError};
use abide_storage::{LogBatch, LogStore as _, MemLog, MemState, StateStore as _};
use promises::history::{BinderAction, ClientOperation};
use promises::{RestoredMoment, RoundPlan};

use super::{MixedRun, registry};
use crate::backup::fill_options;
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, Violation, check, stopped};

/// The error of a time in ms on equal clocks, from rounding.
const CLOCK_ERROR_MS: u64 = 2;
/// The error in ms of a canary's restore.
const WRONG_TIME_MS: u64 = 1_500;
/// The time in ms by which the entries of one partition may be backdated.
const BACKDATING_MS: u64 = 1_000;

/// The contents of the store at one time.
pub(super) struct SavedLog {
    memory: MemoryStore,
    repository: Repository,
    ranges: Vec<LogRange>,
    /// The time of the last snapshot of the newest whole cut.
    last_cut_at: Millis,
}

impl SavedLog {
    /// Returns `None` if the store has no restorable range.
    pub(super) async fn read(memory: MemoryStore) -> Check<Option<Self>> {
        if !memory.keys().iter().any(|key| key.contains("/log/")) {
            return Ok(None);
        }
        let broken = |error: SnapshotError| Invariant::I23Bucket.violation(error);
        let repository =
            Repository::open(Arc::new(memory.clone()), CLUSTER_ID).await.map_err(broken)?.on_calling_thread();
        let cuts = repository.cuts().await.map_err(broken)?;
        let ranges = repository.log_ranges(&cuts).await.map_err(broken)?;
        let last_cut_at = cuts.whole().map(|cut| cut.ended_at).filter(|_| !ranges.is_empty());
        Ok(last_cut_at.map(|last_cut_at| Self { memory, repository, ranges, last_cut_at }))
    }

    /// Lets the entries of `partition` seem older, as if its leader's clock had been behind. Only the replay's rules
    /// for messages then keep it from running ahead of the others.
    async fn backdate(&self, partition: u32) -> Result<(), SnapshotError> {
        let founded_at = self.ranges[0].founded_at;
        let mut segments = Vec::new();
        for hour in self.repository.log_hours(founded_at, Millis(0)).await? {
            for name in self.repository.segments(founded_at, hour).await? {
                segments.push((name.time, self.repository.segment(founded_at, &name).await?));
            }
        }
        for key in self.memory.keys().iter().filter(|key| key.contains("/log/") && !key.contains("/gaps/")) {
            self.memory.remove(key);
        }
        for (unique, (time, mut segment)) in (0..).zip(segments) {
            for run in segment.runs.iter_mut().filter(|run| run.partition == partition) {
                run.lead_ms += BACKDATING_MS;
            }
            self.repository.put_segment(&segment, time, unique).await?;
        }
        Ok(())
    }

    /// Returns the time through which the uploads have every change, or 0 if no range is open.
    pub(super) fn horizon(&self) -> Millis {
        let open = self.ranges.last().filter(|range| range.is_open && range.until > range.from);
        open.map_or(Millis(0), |range| range.until)
    }
}

/// A round whose history has passed the checker, and its backup.
pub(super) struct FinishedRound {
    pub(super) plan: RoundPlan,
    pub(super) history: Vec<ClientOperation>,
    pub(super) began_at: Millis,
    pub(super) calm_at: Millis,
    pub(super) ended_at: Millis,
    pub(super) log: SavedLog,
}

/// Keeps the disks of the last crash.
#[derive(Default)]
struct DiskHooks(Mutex<(MemLog, MemState)>);

impl ClusterHooks for DiskHooks {
    fn crash(&self, _: usize, log: &mut MemLog, state: &MemState) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = (log.clone(), state.clone());
    }
}

impl FinishedRound {
    /// `folder` holds the temporary files of the restore.
    pub(super) fn check_restore(&self, scenario: Scenario, monitor: &Monitor, folder: &Path) -> Check {
        let mut rng = Rng::stream(scenario.seed, "moment");
        let partitions = scenario.partition_count * rng.pick(&[1, 1, 1, 2, 3]);
        let mut options = FillOptions {
            as_of: (!rng.chance(1_500)).then(|| self.pick_moment(&mut rng)),
            partition_count: Some(partitions),
            spool_folder: folder.to_owned(),
            ..fill_options("restored")
        };
        // Later erasures excuse most losses on their keys, so half of the restores undo them.
        options.replay.undone_erasures.all = rng.chance(5_000);
        // Erasures are rare, so a random moment seldom has data that one of them removes.
        if (rng.chance(2_000) || scenario.has(Canary::LoseErasures))
            && let Some(time) = self.pick_moment_before_erasure(&mut rng)
        {
            options.as_of = Some(time);
            options.replay.undone_erasures.all = false;
        }
        // One node often leads all partitions, so the nodes' own clocks rarely test the rules for messages.
        let is_backdated = scenario.partition_count > 1 && rng.chance(4_000);
        let hooks = Arc::new(DiskHooks::default());
        let mut plan = ClusterPlan::new(registry(self.plan.mix), !scenario.seed);
        plan.partitions = partitions;
        plan.hooks = hooks.clone();
        plan.restored_level = Some(abide_model::codec::features());
        let verdict = SimulatedCluster::run(plan, async |cluster| {
            if is_backdated {
                monitor.count("backdated logs");
                self.log.backdate(rng.below(scenario.partition_count.into()) as u32).await.map_err(wrong_restore)?;
            }
            let restored_at = self.ended_at.plus(scenario.skew_ms);
            let place = cluster.add(Duration::from_millis(restored_at.0 - now().0));
            // The process has not run yet, so the hook receives empty disks.
            cluster.kill(place);
            let (mut log, state) = std::mem::take(&mut *hooks.0.lock().unwrap_or_else(PoisonError::into_inner));
            let state = Arc::new(state);
            let filled = fill(&self.log.repository, &options, state.clone()).await.map_err(wrong_restore)?;
            state.sync().map_err(stopped)?;
            log.commit(&LogBatch { writes: filled.log, sync: true }).map_err(stopped)?;
            cluster.start(place);
            let until = self.check_report(&options, &filled.report, monitor)?;
            let mut moment = self.moment(scenario, &options, until, restored_at);
            if is_backdated {
                moment.empty_after += Duration::from_millis(BACKDATING_MS);
            }
            tracing::info!(?moment, report = ?filled.report, "restored");
            let restored = MixedRun { scenario, cluster: &cluster, monitor };
            super::check_history(&self.plan.audit_restore(&restored, &self.history, moment).await)
        });
        let time = options.as_of.map_or("the end".into(), |time| format!("{} ms", self.in_round(time).as_millis()));
        verdict.map_err(|found| wrong_restore(format!("{time}, in {partitions} partitions: {}", found.text)))
    }

    /// Prefers the storm, because the clients are idle afterwards.
    fn pick_moment(&self, rng: &mut Rng) -> Millis {
        let stormy = Vec::from_iter(self.log.ranges.iter().filter(|range| range.from < self.calm_at));
        if stormy.is_empty() {
            let range = rng.pick(&self.log.ranges);
            return Millis(rng.range(range.from.0, range.until.0));
        }
        let range = rng.pick(&stormy);
        let until = range.until.min(self.calm_at);
        // Many rounds reach their limit of operations early.
        let trips = self.history.iter().flat_map(|operation| &operation.trips);
        let starts = trips.map(|trip| self.began_at.plus(Millis::of(trip.start) + rng.below(30)));
        let busy = Vec::from_iter(starts.filter(|time| (range.from..=until).contains(time)));
        if busy.is_empty() || rng.chance(2_500) { Millis(rng.range(range.from.0, until.0)) } else { rng.pick(&busy) }
    }

    fn pick_moment_before_erasure(&self, rng: &mut Rng) -> Option<Millis> {
        let erasures = self.history.iter().filter(|operation| {
            matches!(operation.parts[0].action, BinderAction::EraseKey(_) | BinderAction::ErasePrefix(_))
        });
        let starts = erasures.flat_map(|operation| &operation.trips).map(|trip| Millis::of(trip.start));
        let times = starts.map(|start| self.began_at.plus(start.saturating_sub(rng.below(100))));
        let is_listed = |time: &Millis| self.log.ranges.iter().any(|range| (range.from..=range.until).contains(time));
        let times = Vec::from_iter(times.filter(is_listed));
        (!times.is_empty()).then(|| rng.pick(&times))
    }

    /// Returns the time through which the restore claims to have every change.
    fn check_report(&self, options: &FillOptions, report: &Report, monitor: &Monitor) -> Check<Millis> {
        let expect =
            |is_true: bool, text: &str| check(is_true, Invariant::I24Restored, || format!("{text}: {report:?}"));
        expect(report.gaps.is_empty(), "the partitions disagree on messages")?;
        let until = report.span().0;
        // A range whose log has not reached its cut yet consists of that cut alone.
        let listed = options
            .as_of
            .filter(|time| self.log.ranges.iter().all(|range| range.until != *time || range.from != *time));
        expect(until >= listed.unwrap_or_default(), "the restore ends before a listed moment")?;
        expect(options.as_of.is_some() || until >= self.log.horizon(), "the restore ends before the horizon")?;
        let counts = &mut monitor.lock().counts;
        counts.count("restored moments");
        counts.add("restored moments of storms", (until < self.calm_at).into());
        counts.add("restored ends", options.as_of.is_none().into());
        counts.add("divided moments", (report.partition_count as usize > report.partitions.len()).into());
        counts.add("replayed entries", report.replayed.as_ref().map_or(0, |replayed| replayed.entries));
        counts.add("repeated erasures", report.erasures.repeated.len() as u64);
        counts.add("gaps between ranges", self.log.ranges.len() as u64 - 1);
        Ok(until)
    }

    fn moment(&self, scenario: Scenario, options: &FillOptions, until: Millis, restored_at: Millis) -> RestoredMoment {
        let error_ms = scenario.skew_ms + CLOCK_ERROR_MS;
        let before = |time: Millis| self.in_round(Millis(time.0.saturating_sub(error_ms)));
        let latest = options.as_of.unwrap_or(until.max(self.log.last_cut_at));
        let mut moment = RestoredMoment {
            complete_until: before(until),
            empty_after: self.in_round(latest.plus(error_ms)),
            erasures_until: (!options.replay.undone_erasures.all).then(|| before(self.log.horizon())),
            restored_at: self.in_round(restored_at),
        };
        let wrong = Duration::from_millis(WRONG_TIME_MS);
        if scenario.has(Canary::RestoreEarly) {
            moment.complete_until += wrong;
            moment.empty_after += wrong;
        } else if scenario.has(Canary::RestoreLate) {
            moment.complete_until = moment.complete_until.saturating_sub(wrong);
            moment.empty_after = moment.empty_after.saturating_sub(wrong);
        }
        moment
    }

    fn in_round(&self, time: Millis) -> Duration {
        Duration::from_millis(time.0.saturating_sub(self.began_at.0))
    }
}

fn wrong_restore(cause: impl std::fmt::Display) -> Violation {
    Invariant::I24Restored.violation(cause.to_string())
}
