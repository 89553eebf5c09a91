//! Restores a cut onto a real node, which must finish the transactions that the cut interrupted.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide::testing::cluster::hooks::ClusterHooks;
use abide::testing::cluster::{ClusterPlan, SimulatedCluster, now};
use abide_engine::engine::{Deployment, Order};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Invocations, Prepared, Status, Table as _};
use abide_model::view::RawView;
use abide_partition::Partition;
use abide_restore::{FillOptions, fill};
use abide_storage::{LogBatch, LogStore as _, MemLog, MemState, StateStore as _};
use tokio::time::{Instant, sleep};

use super::Capture;
use super::restore::{fill_options, save_cut, whole_cuts};
use crate::app::member::new::Member;
use crate::app::wallet::Wallet;
use crate::canary::Canary;
use crate::counts::EventCounts;
use crate::model::all;
use crate::operator::is_outdated_part;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::transactions::settled;
use crate::violation::{Check, stopped};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
struct RestoredNodeHooks(Mutex<RestoredMachine>);

#[derive(Default)]
struct RestoredMachine {
    log: MemLog,
    state: MemState,
    /// The result of the last check. `None` requests another.
    verdict: Option<Check>,
    /// The transactions that wait for an operator, as of that check.
    orders: Vec<(InvocationId, Order)>,
}

impl RestoredNodeHooks {
    fn lock(&self) -> MutexGuard<'_, RestoredMachine> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClusterHooks for RestoredNodeHooks {
    fn crash(&self, _: usize, log: &mut MemLog, state: &MemState) {
        *self.lock() = RestoredMachine { log: log.clone(), state: state.clone(), verdict: None, orders: Vec::new() };
    }

    fn after_pass(&self, _: usize, _: &MemLog, replicas: &[(PartitionId, &Partition)]) {
        let RestoredMachine { verdict, orders, .. } = &mut *self.lock();
        verdict.get_or_insert_with(|| {
            let partitions = replicas.iter().filter(|(id, _)| *id != PartitionId::META);
            let views: Vec<_> = partitions.map(|(_, partition)| partition.view() as &dyn RawView).collect();
            for view in &views {
                for (id, row) in all::<Invocations>(*view)? {
                    let is_part = row.target.is_some_and(|target| target.part.is_some());
                    if row.last_failure.as_ref().is_some_and(is_outdated_part) {
                        orders.push((id, Order::Cancel));
                    } else if is_part && matches!(row.status, Some(Status::Paused(_))) {
                        orders.push((id, Order::Resume { deployment: Deployment::Keep }));
                    }
                }
            }
            settled::check_tables(&views)
        });
    }
}

/// Runs the whole cut with the most prepared turns, if any cut has one. Half of the seeds multiply its partitions.
pub(super) fn run_busiest_cut(scenario: Scenario, captures: &[Capture], counts: &mut EventCounts) -> Check {
    let cuts = whole_cuts(captures, scenario.partition_count);
    let Some(cut) = cuts.max_by_key(|cut| count_prepared(cut)).filter(|cut| count_prepared(cut) > 0) else {
        return Ok(());
    };
    counts.add("restored prepared turns", count_prepared(&cut) as u64);
    // The other invocations wait for their code, because their handlers report to the checks of the original run.
    let registry = abide::Registry::builder().bind::<Wallet>().bind::<Member>().build();
    let hooks = Arc::new(RestoredNodeHooks::default());
    let mut plan = ClusterPlan::new(registry, !scenario.seed);
    let partition_count = scenario.partition_count * Rng::stream(scenario.seed, "resume").pick(&[1, 1, 2, 3]);
    plan.partitions = partition_count;
    plan.hooks = hooks.clone();
    SimulatedCluster::run(plan, async |cluster| {
        let log_time = cut.iter().map(|capture| capture.meta.log_time.0).max().unwrap_or(0);
        let place = cluster.add(Duration::from_millis(log_time.saturating_sub(now().0)));
        // The process has not run yet, so the hook receives empty disks.
        cluster.kill(place);
        let machine = std::mem::take(&mut *hooks.lock());
        restore_onto(machine, scenario, &cut, partition_count).await?;
        cluster.start(place);
        let deadline = Instant::now() + Duration::from_millis(scenario.calm_ms);
        loop {
            let orders = std::mem::take(&mut hooks.lock().orders);
            for (id, options) in orders {
                // The next check finds the transaction again if this order fails.
                let _ = cluster.with_engine(place, |engine| async move { engine.control(id, options).await }).await;
            }
            sleep(POLL_INTERVAL).await;
            let verdict = hooks.lock().verdict.take().unwrap_or_else(|| Err(stopped("the node does not run")));
            if verdict.is_ok() || Instant::now() > deadline {
                return verdict.map_err(|found| found.invariant.violation(format!("after a restore, {}", found.text)));
            }
        }
    })
}

fn count_prepared(cut: &[&Capture]) -> usize {
    cut.iter().flat_map(|capture| &capture.rows).filter(|(key, _)| key[0] == Prepared::TAG).count()
}

async fn restore_onto(
    mut machine: RestoredMachine,
    scenario: Scenario,
    cut: &[&Capture],
    partition_count: u32,
) -> Check {
    let omitted = scenario.has(Canary::OmitPrepared).then_some(Prepared::TAG);
    let repository = save_cut(cut, omitted.as_slice()).await?;
    let options = FillOptions { partition_count: Some(partition_count), ..fill_options("resumed") };
    let state = Arc::new(machine.state);
    let filled = fill(&repository, &options, state.clone()).await.map_err(stopped)?;
    state.sync().map_err(stopped)?;
    machine.log.commit(&LogBatch { writes: filled.log, sync: true }).map_err(stopped)
}
