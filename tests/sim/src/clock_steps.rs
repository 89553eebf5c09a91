//! Steps the clocks of a cluster that has a continuous backup, and restores the moments that its status claims.
//!
//! A client increments counters, so the value of a restored counter shows the real time of its state.

mod checks;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use abide::testing::cluster::{BackupPlan, ClusterPlan, SimulatedCluster, now};
use abide_engine::archive::LogCoverage;
use abide_engine::engine::Engine;
use tokio::time::{Instant, sleep, timeout};

use crate::app::bank::Counter;
use crate::mixed::MEMORY_FOLDER;
use crate::mixed::store::SharedStore;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::run::SeedReport;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, panicked};
use checks::{BackupClaim, ClockHistory, ClockPeriod, CounterWrite};

const PARTITIONS: u32 = 2;
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
/// A cut is due every minute with this window, and no segment expires.
const WINDOW: Duration = Duration::from_mins(20);
const STORM: Duration = Duration::from_secs(90);
/// The first offset of all clocks. Offsets are positive, so this leaves room for steps back.
const FIRST_OFFSET_MS: u64 = 24 * 60 * 60 * 1_000;
/// The upper bounds of a step. The lower one is half as large.
const STEPS_MS: [u64; 6] = [4_000, 15_000, 60_000, 120_000, 600_000, 7_200_000];
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after the storm by which the status must claim the last write.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time within which a status shows a change. Nodes report every 200 ms.
const REPORT_DELAY: Duration = Duration::from_millis(500);

/// Runs the steps of `seed`.
#[must_use]
pub fn run_clock_steps(seed: u64) -> SeedReport {
    let mut rng = Rng::stream(seed, "clock scenario");
    let node_count = rng.pick(&[1, 1, 1, 3, 3]);
    let has_own_clocks = node_count > 1 && rng.chance(4_000);
    let scenario = Scenario::draw_mixed(seed);
    let monitor = Arc::new(Monitor::new(scenario));
    let folder = tempfile::tempdir_in(MEMORY_FOLDER).or_else(|_| tempfile::tempdir());
    let folder = folder.expect("the machine has a temporary folder");
    let store = SharedStore::new(scenario, monitor.clone());
    let connected = store.clone();
    let connect = Arc::new(move |place| connected.connect(place));
    let mut plan = ClusterPlan::new(abide::Registry::builder().bind::<Counter>().build(), seed);
    plan.partitions = PARTITIONS;
    plan.backups = Some(BackupPlan { connect, window: WINDOW, folder: folder.path().to_owned() });
    let result = catch_unwind(AssertUnwindSafe(|| {
        let history = SimulatedCluster::run(plan, async |cluster| {
            let history = RefCell::new(ClockHistory { has_own_clocks, ..ClockHistory::default() });
            let run = ClockRun { seed, cluster, monitor: &monitor, store: &store, history };
            run.simulate(node_count).await.map(|()| run.history.take())
        })?;
        history.check(seed, &monitor, folder.path())
    }));
    let violation = result.unwrap_or_else(|panic| Err(panicked(&*panic))).err();
    let counts = monitor.lock().counts.clone();
    let scenario = format!("{node_count} nodes, own clocks: {has_own_clocks}");
    SeedReport { seed, violation, counts, trace_hash: 0, scenario }
}

struct ClockRun<'a> {
    seed: u64,
    cluster: SimulatedCluster,
    monitor: &'a Monitor,
    store: &'a SharedStore,
    history: RefCell<ClockHistory>,
}

impl ClockRun<'_> {
    async fn simulate(&self, node_count: usize) -> Check {
        self.history.borrow_mut().periods.push(ClockPeriod { since: now(), offset_ms: FIRST_OFFSET_MS });
        for _ in 0..node_count {
            self.cluster.add(Duration::from_millis(FIRST_OFFSET_MS));
            sleep(POLL_INTERVAL).await;
        }
        let until = Instant::now() + STORM;
        tokio::join!(biased; self.write(until), self.step_clocks(until), self.collect_claims(until));
        self.monitor.lock().is_calm = true;
        // Clocks that stay apart have no common present, so the status could not claim it.
        if self.history.borrow().has_own_clocks {
            self.set_clocks(self.offset_ms());
        }
        let late = |_| Invariant::L7Saved.violation("the status does not claim the present after the storm");
        let claim = timeout(RECOVERY_TIMEOUT, self.await_recovery()).await.map_err(late)?;
        self.history.borrow_mut().claims.push(claim);
        Ok(())
    }

    async fn write(&self, until: Instant) {
        let mut rng = Rng::stream(self.seed, "counters");
        while Instant::now() < until {
            let key = rng.pick(&KEYS);
            let start = now();
            let place = rng.index(self.cluster.len());
            let add = self.cluster.ask(place, |client| async move { client.object::<Counter>(key).add().await });
            if let Ok(Ok(Ok(value))) = timeout(WRITE_TIMEOUT, add).await {
                self.history.borrow_mut().writes.push(CounterWrite { key, start, end: now(), value });
            }
            // An idle cluster uploads no segments.
            let longest_ms = if rng.chance(100) { 25_000 } else { 600 };
            sleep(rng.millis(1, longest_ms)).await;
        }
    }

    fn offset_ms(&self) -> u64 {
        self.history.borrow().periods.last().map_or(FIRST_OFFSET_MS, |period| period.offset_ms)
    }

    fn set_clocks(&self, offset_ms: u64) {
        for place in 0..self.cluster.len() {
            self.cluster.set_clock(place, Duration::from_millis(offset_ms));
        }
    }

    async fn step_clocks(&self, until: Instant) {
        let mut rng = Rng::stream(self.seed, "clock steps");
        let places = 0..self.cluster.len();
        loop {
            sleep(rng.millis(1_000, 30_000)).await;
            if Instant::now() >= until {
                return;
            }
            let last_ms = self.offset_ms();
            let longest_ms = rng.pick(&STEPS_MS);
            let step_ms = rng.range(longest_ms / 2, longest_ms);
            let offset_ms = rng.pick(&[last_ms - step_ms, last_ms - step_ms, last_ms + step_ms, FIRST_OFFSET_MS]);
            self.monitor.count(if offset_ms < last_ms { "steps back" } else { "steps forward" });
            let place = rng.index(self.cluster.len());
            tracing::info!(place, step_ms = offset_ms.cast_signed() - last_ms.cast_signed(), "stepping");
            self.history.borrow_mut().periods.push(ClockPeriod { since: now(), offset_ms });
            if self.history.borrow().has_own_clocks {
                self.cluster.set_clock(place, Duration::from_millis(offset_ms));
            } else {
                self.set_clocks(offset_ms);
            }
            if rng.chance(3_000) {
                self.monitor.count("restarts with another clock");
                places.clone().for_each(|place| self.cluster.kill(place));
                sleep(rng.millis(1, 2_000)).await;
                places.clone().for_each(|place| self.cluster.start(place));
            } else if places.len() > 1 {
                self.monitor.count("handovers");
                places.clone().filter(|from| *from != place).for_each(|from| self.cluster.hand_over(from, place));
            }
        }
    }

    async fn collect_claims(&self, until: Instant) {
        let mut rng = Rng::stream(self.seed, "claims");
        while Instant::now() < until {
            sleep(rng.millis(5_000, 40_000).saturating_sub(REPORT_DELAY)).await;
            let reported_gaps = self.store.gap_keys();
            sleep(REPORT_DELAY).await;

            let claim = self.read_claim(rng.index(self.cluster.len())).await;
            // A new mark withdraws moments that a report in flight still claims.
            if self.store.gap_keys() == reported_gaps {
                self.history.borrow_mut().claims.extend(claim);
            }
        }
    }

    /// Returns the status of a node, with the store as it would remain if all disks were lost now.
    async fn read_claim(&self, place: usize) -> Option<BackupClaim> {
        let read = |engine: Engine| async move { LogCoverage::of(engine.cluster().statuses().values(), PARTITIONS) };
        let coverage = self.cluster.with_engine(place, read).await.ok()??;
        Some(BackupClaim { read_at: now(), coverage, store: self.store.copy(), is_last: false })
    }

    async fn await_recovery(&self) -> BackupClaim {
        // The status may show an earlier upload for a moment.
        sleep(checks::TOLERANCE).await;
        let calm_at = now().plus(self.offset_ms());
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(claim) = self.read_claim(0).await else { continue };
            let present = calm_at.0..=now().plus(self.offset_ms()).0;
            if claim.coverage.ranges.last().is_some_and(|range| range.is_open && present.contains(&range.until)) {
                return BackupClaim { is_last: true, ..claim };
            }
        }
    }
}
