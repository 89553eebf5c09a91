//! The phases of a run: storm, calm, audit and backup.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use abide::testing::cluster::{ClusterPlan, SimulatedCluster, now};
use promises::{FeatureMix, MixedFeature};
use tokio::time::{Instant, sleep};

use crate::app::basket::Build;
use crate::canary::Canary;
use crate::clients::Clients;
use crate::counts::EventCounts;
use crate::deploys::{self, Deploys};
use crate::lasting::LastingFailure;
use crate::monitor::{Monitor, Observations};
use crate::operator::SimulatedOperator;
use crate::pauses::PausingOperator;
use crate::pauses::checks::PauseChecks;
use crate::progress::{self, CalmProgress};
use crate::projections::ProjectionLoad;
use crate::queries::QueryClients;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::storm::Storm;
use crate::violation::{Check, Invariant, Violation, check, panicked};
use crate::watchers::Watchers;
use crate::workload::Workload;
use crate::{app, audit, backup, books, holders, membership, mixed, reruns, rooms, steps};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time by which timers and expiries may be overdue at the end of a run.
const LATE_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub struct SeedReport {
    pub seed: u64,
    /// The first violation.
    pub violation: Option<Violation>,
    pub counts: EventCounts,
    /// A hash of all committed entries, equal for equal seeds and builds.
    pub trace_hash: u64,
    pub scenario: String,
}

/// Runs the random scenario of `seed`.
#[must_use]
pub fn run(seed: u64) -> SeedReport {
    play(Scenario::draw(seed))
}

/// Runs the random scenario of `seed` that has planned moves and rolling deploys.
#[must_use]
pub fn run_planned(seed: u64) -> SeedReport {
    play(Scenario::draw_planned(seed))
}

/// Runs the random scenario of `seed` in which one disk is slow or one link is broken.
#[must_use]
pub fn run_lasting(seed: u64) -> SeedReport {
    play(Scenario::draw_lasting(seed))
}

/// Runs the random scenario of `seed`, with visitors who join rooms.
#[must_use]
pub fn run_with_rooms(seed: u64) -> SeedReport {
    let mut scenario = Scenario::draw(seed);
    scenario.has_rooms = true;
    play(scenario)
}

/// Runs the random scenario of `seed`, with flows that wait in `cx.until`.
#[must_use]
pub fn run_with_key_waits(seed: u64) -> SeedReport {
    let mut scenario = Scenario::draw(seed);
    scenario.has_key_waits = true;
    play(scenario)
}

/// Returns whether the random scenario of `seed` has transactions.
#[must_use]
pub fn has_transactions(seed: u64) -> bool {
    Scenario::draw(seed).transactions.is_some()
}

/// Like [`run`], with `drivers` on each node and at least as many partitions.
#[must_use]
pub fn run_with_drivers(seed: u64, drivers: u8) -> SeedReport {
    let mut scenario = Scenario::draw(seed);
    scenario.driver_count = drivers.into();
    scenario.partition_count = scenario.partition_count.max(drivers.into());
    play(scenario)
}

/// Runs the scenario that exposes `canary`. It must pass unless the canary `is_active`.
#[must_use]
pub fn aim(seed: u64, canary: Canary, is_active: bool) -> SeedReport {
    let mut scenario = Scenario::aim(seed, canary);
    scenario.canary = is_active.then_some(canary);
    // No canary concerns the visitors, who would only cost time.
    if scenario.is_mixed {
        mixed::play(scenario, FeatureMix::ALL.without(MixedFeature::Presence))
    } else {
        play(scenario)
    }
}

pub(crate) fn play(scenario: Scenario) -> SeedReport {
    play_with(scenario, &Arc::new(Monitor::new(scenario)))
}

pub(crate) fn play_with(scenario: Scenario, monitor: &Arc<Monitor>) -> SeedReport {
    let mut plan = ClusterPlan::new(app::registry(Build::Old, scenario), scenario.seed);
    scenario.configure(&mut plan);
    plan.hooks = monitor.clone();
    steps::reset(scenario);
    crate::eager::reset();
    reruns::reset();
    holders::reset(scenario);
    let _broken_rule = deploys::break_rule(scenario);
    let result = catch_unwind(AssertUnwindSafe(|| {
        SimulatedCluster::run(plan, async |cluster| simulate(scenario, &cluster, monitor).await)?;
        let Observations { history, captures, counts, wallets, .. } = &mut *monitor.lock();
        audit::audit(scenario, history, wallets)?;
        backup::run(scenario, captures, history, counts)
    }));
    let result = result.unwrap_or_else(|panic| Err(panicked(&*panic)));
    let violation = monitor.verdict().and(result).err();
    let seen = monitor.lock();
    let mut counts = seen.counts.clone();
    counts.merge(&app::deployment::take_counts());
    seen.history.model.parts.iter().for_each(|part| counts.merge(&part.counts));
    SeedReport {
        seed: scenario.seed,
        violation,
        counts,
        trace_hash: seen.history.trace_hash,
        scenario: format!("{scenario:?}"),
    }
}

async fn simulate(scenario: Scenario, cluster: &SimulatedCluster, monitor: &Arc<Monitor>) -> Check {
    let start = Instant::now();
    monitor.start(now());
    cluster.set_pace(scenario.pace());
    cluster.add(Duration::ZERO);
    let clients = Clients::new(scenario, cluster, monitor);
    let watchers = Watchers::new(scenario, cluster, monitor);
    let queries = QueryClients::new(scenario, cluster, monitor);
    let projections = ProjectionLoad::new(scenario, cluster, monitor);
    let pauses = PausingOperator { scenario, cluster, monitor };
    let _pause_checks = PauseChecks::start(cluster, monitor);
    let check_readers = || watchers.check_current().and(queries.check_current()).and(projections.check_current());
    let calm = RefCell::new(CalmProgress::default());
    let await_active_work = || calm.borrow_mut().await_ends(progress::active(&monitor.lock().history.model));
    let phases = async {
        clients.fill().await;
        queries.fill().await;
        let storm = Storm { scenario, cluster, monitor };
        let workload = Workload { scenario, cluster, monitor };
        let lasting = LastingFailure { scenario, cluster, monitor, clients: &clients };
        let faults = async {
            tokio::join!(biased; storm.run(Box::pin(lasting.run())), workload.run(), membership::disturb(scenario, cluster, monitor));
            wait_until(|| pauses.check_resumed().is_ok()).await;
            // The clients go on meanwhile, because replicas must also catch up under load.
            wait_until(|| check_health(cluster).is_ok()).await;
            clients.stop();
            // A client's last request may wait behind a backlog.
            await_active_work();
        };
        let is_healthy = || {
            let is_calm = monitor.lock().is_calm;
            is_calm && check_health(cluster).is_ok()
        };
        let visits = Box::pin(rooms::run(scenario, cluster, is_healthy));
        let (.., visited) = tokio::join!(biased; faults, clients.run(), visits);
        visited?;
        let mut has_sources = true;
        while check_work(monitor).is_err() {
            if has_sources && monitor.lock().history.model.parts.iter().all(|part| part.schedules.is_empty()) {
                has_sources = false;
                await_active_work();
            }
            SimulatedOperator { cluster, monitor, place: 0 }.wind_down().await;
            sleep(POLL_INTERVAL).await;
        }
        wait_until(|| watchers.check_current().is_ok()).await;
        // The subscriptions that have survived the storm must still report changes.
        watchers.write(0).await;
        wait_until(|| watchers.check_current().is_ok()).await;
        wait_until(|| queries.check_current().is_ok()).await;
        queries.change_answers().await;
        wait_until(|| queries.check_current().is_ok()).await;
        wait_until(|| projections.check_current().is_ok()).await;
        clients.audit().await?;
        books::audit(cluster, monitor).await?;
        Deploys { scenario, cluster, monitor }.audit().await?;
        monitor.lock().request_comparisons();
        wait_until(|| check_replicas(monitor).is_ok()).await;
        if scenario.transactions.is_some() {
            // An abandoned request may have arrived meanwhile, and the audit must not see half of it.
            wait_until(|| check_work(monitor).is_ok()).await;
        }
        Ok(())
    };
    let result = tokio::select! {
        biased;
        result = supervise(scenario, cluster, monitor, &clients, check_readers, &calm) => result,
        result = watchers.run() => result,
        result = queries.run() => result,
        result = projections.run() => result,
        result = pauses.run() => result,
        result = phases => result,
    };
    monitor.lock().counts.add("simulated seconds", start.elapsed().as_secs());
    result
}

/// Restarts processes that have exited. Returns only with a violation, at the latest when the calm has made no progress
/// for too long.
async fn supervise(
    scenario: Scenario,
    cluster: &SimulatedCluster,
    monitor: &Monitor,
    clients: &Clients<'_>,
    check_readers: impl Fn() -> Check,
    calm: &RefCell<CalmProgress>,
) -> Check {
    let mut rng = Rng::stream(scenario.seed, "restarts");
    let mut calm_since = None;
    loop {
        sleep(rng.millis(1, 500)).await;
        monitor.verdict()?;
        let refused = cluster.refused_messages();
        check(refused == 0, Invariant::I32MessagesFit, || format!("replicas refused {refused} oversized messages"))?;
        let exited = std::mem::take(&mut monitor.lock().exited);
        exited.into_iter().for_each(|place| cluster.start(place));
        if !monitor.lock().is_calm {
            continue;
        }
        let since = *calm_since.get_or_insert_with(Instant::now);
        monitor.lock().check_liveness(since)?;
        let stalled = calm.borrow_mut().stalled_for(&progress::active(&monitor.lock().history.model));
        if stalled > Duration::from_millis(scenario.calm_ms) {
            check_health(cluster)
                .and(PausingOperator { scenario, cluster, monitor }.check_resumed())
                .and(clients.check_answered())
                .and(check_work(monitor))
                .and(check_readers())
                .and(check_replicas(monitor))?;
            return Err(Invariant::L6Progress.violation("an operator's request is unanswered"));
        }
    }
}

pub(crate) async fn wait_until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that the nodes report no problems, except those that calm cannot end: logs ahead of the clock, and a cluster
/// of two.
fn check_health(cluster: &SimulatedCluster) -> Check {
    let reported = (0..cluster.len()).flat_map(|place| match cluster.known(place) {
        Some(view) => abide_admin::serious(&view),
        None => vec![format!("machine {place} is not serving")],
    });
    let is_small = |problem: &str| cluster.len() == 2 && problem.starts_with("2 nodes are active of the 3 ");
    let problems: Vec<_> =
        reported.filter(|problem| !problem.starts_with("the logs that ") && !is_small(problem)).collect();
    check(problems.is_empty(), Invariant::L4Converges, || format!("the nodes report {problems:?}"))?;
    check(cluster.is_whole(), Invariant::L4Converges, || "a group lacks voters, or a member lags".into())
}

fn check_work(monitor: &Monitor) -> Check {
    let seen = monitor.lock();
    let clocks_agree = seen.scenario.clocks_agree();
    seen.history.model.parts.iter().try_for_each(|part| part.check_idle(now().0 - LATE_MS_MAX, clocks_agree))
}

fn check_replicas(monitor: &Monitor) -> Check {
    let seen = monitor.lock();
    check(seen.has_converged() && seen.are_all_compared(), Invariant::L4Converges, || "a member lacks entries".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Activity, WRONG_CLOCK_MS};

    /// After a jump of the clock, a schedule queues more runs for one key than the calm has time for.
    #[test]
    fn backlog_that_outlasts_the_calm_is_no_violation() {
        let outlasts = |seed| {
            let mut scenario = Scenario::aim(seed, Canary::FireTwice);
            scenario.activities = &[Activity::Schedule];
            scenario.clock_jump = 5_000;
            scenario.skew_ms = WRONG_CLOCK_MS;
            scenario.calm_ms = 20_000;
            let report = play(scenario);
            assert!(report.violation.is_none(), "{report:?}");
            report.counts.get("simulated seconds") * 1_000 > scenario.storm_ms + scenario.calm_ms + 3_000
        };
        assert!((0..40).any(outlasts), "no seed built a backlog");
    }
}
