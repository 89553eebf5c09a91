//! Checks that the store can still restore the cluster: finds the newest whole cut, and reads snapshots back.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_macros::boxed;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{LogRange, SnapshotError, SnapshotId, WholeCut};
use tokio::time::{Instant, sleep};

use super::Archive;
use super::ages::{INTERVAL, age};
use super::backoff::StoreBackoff;
use crate::clock;
use crate::cluster::wire::RangeStatus;
use crate::cluster::{Saved, Symptom};

/// Snapshot intervals between two full checks of a partition: six hours by default.
const INTERVALS_PER_CHECK: u64 = 36;
/// Longest time between two full checks. It also applies when snapshots are only made on demand.
const CHECK_PERIOD_MAX: Duration = Duration::from_hours(24);
/// Periods without a passed check after which that is a problem.
const OVERDUE_PERIODS: u64 = 2;
/// The pause after listing the store, as a multiple of the listing's duration. Limits the cost with many partitions.
const LISTING_PAUSE_FACTOR: u32 = 10;
/// Time between two checks for the marks of the continuous log. Each costs one request.
const MARK_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum restorable periods in a status report. `abide snapshot ranges` lists all.
const REPORTED_RANGES_MAX: usize = 16;

#[derive(Default)]
struct Findings {
    whole: Option<WholeCut>,
    /// The partitions that this node leads.
    checks: BTreeMap<PartitionId, CheckState>,
}

#[derive(Clone, Copy)]
struct CheckState {
    /// The time of the last check that found no damage.
    passed_at: Option<Millis>,
    /// The newest snapshot when `passed_at` was read from the store.
    read_on: Saved,
    /// The newest snapshot and the whole cut at the last check, if it found damage. It is repeated when either changes.
    failed_on: Option<(Saved, Option<u64>)>,
}

struct Checker<'a> {
    archive: &'a Archive,
    findings: Mutex<Findings>,
}

impl Archive {
    /// Runs until it is dropped. The loops are concurrent, because one full check can take hours.
    pub(super) async fn check_store(&self) {
        let checker = Checker { archive: self, findings: Mutex::default() };
        tokio::join!(checker.track_whole_cut(), checker.check_led(), checker.report());
    }

    /// Counts the `faults` that an operator's verification found in a snapshot, and begins their repair.
    #[boxed]
    pub async fn report_damage(&self, id: SnapshotId, faults: &[SnapshotError]) {
        let Some(error) = faults.first() else { return };
        tracing::error!(snapshot = %id, faults = faults.len(), code = error.code(), %error, "a snapshot is damaged");
        self.0.metrics.damaged(faults.len());
        self.0.cluster.observe(Symptom::DamagedSnapshot);
        // Another node may lead the partition. It learns of the damage by checking the snapshot of the new cut.
        if let Some(repository) = self.0.repository.get() {
            repository.request_check(id.partition).await;
        }
        self.begin_cut(self.0.cluster.cut() + 1);
    }
}

impl Checker<'_> {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists the store whenever any node has saved a snapshot, or the log of the newest cut is broken.
    async fn track_whole_cut(&self) {
        let mut listed_for = Vec::new();
        let mut had_log = false;
        let mut marks_checked_at = Instant::now();
        let mut backoff = StoreBackoff::default();
        loop {
            if marks_checked_at.elapsed() >= MARK_CHECK_INTERVAL {
                if self.is_open_range_broken().await {
                    listed_for.clear();
                }
                marks_checked_at = Instant::now();
            }
            let begun = Instant::now();
            let saved: Vec<_> = self.archive.groups().map(|id| self.archive.0.cluster.saved(id)).collect();
            let mut pause = INTERVAL;
            let has_log = self.archive.0.cluster.uploads_log();
            let is_outdated = saved != listed_for || has_log != had_log;
            if is_outdated && saved.iter().any(Option::is_some) && backoff.is_over(begun) {
                match self.list().await {
                    Ok(()) => {
                        listed_for = saved;
                        had_log = has_log;
                        pause = pause.max(begun.elapsed() * LISTING_PAUSE_FACTOR);
                        backoff.succeeded();
                    }
                    Err(error) => self.fail(&error, &mut backoff),
                }
            }
            sleep(pause).await;
        }
    }

    /// Returns whether the range that this node reports as open has ended. The leader of meta repeats the cut after a
    /// gap only once it knows that.
    async fn is_open_range_broken(&self) -> bool {
        let cluster = &self.archive.0.cluster;
        let has_range = cluster.backup().log_ranges.last().is_some_and(|range| range.is_open);
        let Some(founded_at) = cluster.log_name().filter(|_| has_range) else { return false };
        let Some(repository) = self.archive.0.repository.get() else { return false };
        // The uploads report a store that fails.
        let Ok(gaps) = repository.gaps(founded_at).await else { return false };

        // A lifecycle rule removes the mark of the log's start first, and a restore then ignores the whole log.
        if gaps.is_empty() {
            tracing::error!("the continuous backup has lost its start; remove any rule that expires its objects");
        }
        !self.findings().whole.as_ref().is_some_and(|cut| cut.has_whole_log(&gaps))
    }

    async fn list(&self) -> Result<(), SnapshotError> {
        let repository = self.archive.repository().await?;
        let cuts = repository.cuts().await?;
        let repository = repository.seen_at(clock::wall());
        self.findings().whole = cuts.whole().cloned();
        let cluster = &self.archive.0.cluster;
        let ranges = if cluster.uploads_log() { repository.unexpired_ranges(&cuts).await? } else { Vec::new() };
        let status = |range: &LogRange| RangeStatus {
            from: range.from.0,
            until: range.until.0,
            is_open: range.is_open && cluster.log_name() == Some(range.founded_at),
        };
        let newest = ranges[ranges.len().saturating_sub(REPORTED_RANGES_MAX)..].iter().map(status).collect();
        let mut report = cluster.backup();
        report.log_ranges = newest;
        report.listed_cut = cuts.whole().map_or(0, |cut| cut.number);
        Ok(())
    }

    async fn check_led(&self) {
        let mut backoffs: BTreeMap<PartitionId, StoreBackoff> = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            for id in self.archive.led() {
                let backoff = backoffs.entry(id).or_default();
                if backoff.is_over(Instant::now()) {
                    match self.check_if_due(id).await {
                        Ok(()) => backoff.succeeded(),
                        Err(error) => self.fail(&error, backoff),
                    }
                }
            }
        }
    }

    fn fail(&self, error: &SnapshotError, backoff: &mut StoreBackoff) {
        tracing::warn!(code = error.code(), %error, "the snapshot store cannot be checked");
        self.archive.0.metrics.failed();
        backoff.failed(Instant::now());
    }

    /// Reads back the partition's newest snapshot and its snapshot of the whole cut. They are usually the same.
    async fn check_if_due(&self, partition: PartitionId) -> Result<(), SnapshotError> {
        let cluster = &self.archive.0.cluster;
        let Some(saved) = cluster.saved(partition) else { return Ok(()) };
        let repository = self.archive.repository().await?;
        let known = self.findings().checks.get(&partition).copied();
        let mut state = match known {
            Some(state) if state.read_on == saved || state.failed_on.is_some() => state,
            // A verification elsewhere may have requested a check since the last snapshot.
            _ => CheckState { passed_at: repository.checked_at(partition).await?, read_on: saved, failed_on: None },
        };
        self.findings().checks.insert(partition, state);
        let whole = self.findings().whole.as_ref().and_then(|cut| Some((cut.number, *cut.snapshots.get(&partition)?)));
        let subject = (saved, whole.map(|(number, _)| number));
        let now = clock::wall();
        let period_ms = check_period_ms(Millis::of(cluster.snapshot_interval()));
        let is_due = match state.failed_on {
            Some(failed_on) => failed_on != subject,
            None => state.passed_at.is_none_or(|at| now.0.abs_diff(at.0) >= period_ms),
        };
        if !is_due {
            return Ok(());
        }
        let Some(newest) = repository.pointed(partition).await? else { return Ok(()) };
        let mut ids = vec![newest];
        ids.extend(whole.map(|(_, id)| id).filter(|id| *id != newest));
        let faults = repository.check(partition, &ids, now).await?;
        if let Some(error) = faults.first() {
            tracing::error!(%partition, faults = faults.len(), code = error.code(), %error, "a snapshot is damaged");
            self.archive.0.metrics.damaged(faults.len());
            cluster.observe(Symptom::DamagedSnapshot);
            // Only the first failure begins a cut, or a store that damages every upload would cause endless cuts.
            if state.failed_on.replace(subject).is_none() {
                self.archive.begin_cut(cluster.cut() + 1);
            }
        } else {
            state = CheckState { passed_at: Some(now), read_on: saved, failed_on: None };
        }
        self.findings().checks.insert(partition, state);
        Ok(())
    }

    async fn report(&self) {
        let mut led_since = BTreeMap::new();
        loop {
            self.publish(&mut led_since);
            sleep(INTERVAL).await;
        }
    }

    /// Copies the findings to the gauges and the node's status.
    fn publish(&self, led_since: &mut BTreeMap<PartitionId, Millis>) {
        let led = self.archive.led();
        let mut findings = self.findings();
        findings.checks.retain(|id, _| led.contains(id));
        led_since.retain(|id, _| led.contains(id));
        let cluster = &self.archive.0.cluster;
        let age_ms_max = OVERDUE_PERIODS * check_period_ms(Millis::of(cluster.snapshot_interval()));
        for id in self.archive.groups() {
            let since = led.contains(&id).then(|| *led_since.entry(id).or_insert_with(clock::wall));
            let passed_at = findings.checks.get(&id).and_then(|state| state.passed_at);
            let check_age = passed_at.or(since).map_or(Duration::ZERO, age);
            self.archive.0.metrics.set_check_age(id, check_age);
            if Millis::of(check_age) > age_ms_max {
                cluster.observe(Symptom::UncheckedSnapshot);
            }
        }
        let mut status = cluster.backup();
        status.whole_cut_at = findings.whole.as_ref().map(|cut| cut.created_at.0);
        status.damaged =
            findings.checks.iter().filter(|(_, state)| state.failed_on.is_some()).map(|(id, _)| id.0).collect();
    }
}

fn check_period_ms(snapshot_interval_ms: u64) -> u64 {
    let max = Millis::of(CHECK_PERIOD_MAX);
    if snapshot_interval_ms == 0 { max } else { snapshot_interval_ms.saturating_mul(INTERVALS_PER_CHECK).min(max) }
}
