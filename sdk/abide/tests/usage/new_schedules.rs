//! A deploy that adds a schedule together with its handler.

use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, PartitionBuilds};
use abide::{Registry, Schedule};

use crate::SECOND;
use crate::rolling::{NODES, Trio};

const NAME: &str = "expire";
const OLD_BUILD: u64 = 1;
const NEW_BUILD: u64 = 2;

#[object]
struct Cart {}

#[handlers]
impl Cart {
    fn open(&mut self, _cx: &mut Turn) {}
}

#[object]
struct Coupons {}

#[handlers]
impl Coupons {
    fn expire(&mut self, _cx: &mut Turn) {}
}

fn old_code() -> Registry {
    Registry::builder().bind::<Cart>().build()
}

fn new_code() -> Registry {
    Registry::builder().bind::<Cart>().bind::<Coupons>().build()
}

/// The counters of the schedule.
#[derive(Debug, PartialEq)]
struct Runs {
    started: u64,
    skipped: u64,
    is_reported: bool,
}

/// Runs `test` once the first node has the new code, and has declared a schedule with `period`.
fn after_first_node(period: &'static str, test: impl AsyncFnOnce(&Trio)) {
    let mut plan = ClusterPlan::new(old_code(), 1);
    plan.build = OLD_BUILD;
    plan.partition_builds = PartitionBuilds::One;

    Trio::run_planned(plan, async |trio| {
        trio.advance(2 * SECOND).await;
        deploy(&trio, 2, NEW_BUILD, new_code()).await;
        let schedule = Schedule::every(NAME, period).call("Coupons", "expire").key("all");
        let declared = trio.cluster().with_engine(2, async |engine| engine.schedules().declare(schedule).await);
        declared.await.unwrap().unwrap();
        test(&trio).await;
    });
}

async fn deploy(trio: &Trio, node: usize, build: u64, code: Registry) {
    trio.cluster().set_build(node, build);
    trio.deploy(node, code).await;
    trio.advance(5 * SECOND).await;
}

async fn runs(trio: &Trio) -> Runs {
    let runs = trio.cluster().with_engine(0, async |engine| {
        let row = engine.schedules().describe(NAME).await.unwrap().row;
        let is_reported = engine.overview().now().await.problems.iter().any(|problem| problem.name == NAME);
        Runs { started: row.runs, skipped: row.skipped, is_reported }
    });
    runs.await.unwrap()
}

#[test]
fn new_schedule_due_during_the_deploy_runs_once_its_code_leads() {
    after_first_node("60s", async |trio| {
        trio.advance(80 * SECOND).await;
        assert_eq!(runs(trio).await, Runs { started: 0, skipped: 0, is_reported: false });

        deploy(trio, 1, NEW_BUILD, new_code()).await;
        assert_eq!(runs(trio).await, Runs { started: 1, skipped: 0, is_reported: false });
    });
}

#[test]
fn new_schedule_in_a_stalled_deploy_is_reported_and_piles_up_no_runs() {
    after_first_node("60s", async |trio| {
        for node in 0..NODES {
            trio.cluster().set_clock(node, 660 * SECOND);
        }
        trio.advance(20 * SECOND).await;
        assert_eq!(runs(trio).await, Runs { started: 0, skipped: 0, is_reported: true });

        deploy(trio, 1, NEW_BUILD, new_code()).await;
        assert_eq!(runs(trio).await, Runs { started: 1, skipped: 10, is_reported: false });
    });
}

#[test]
fn new_schedule_after_a_rollback_skips_its_runs() {
    after_first_node("10s", async |trio| {
        trio.advance(12 * SECOND).await;
        deploy(trio, 2, OLD_BUILD, old_code()).await;

        let runs = runs(trio).await;
        assert!(runs.started == 0 && runs.skipped > 0 && !runs.is_reported, "{runs:?}");
    });
}
