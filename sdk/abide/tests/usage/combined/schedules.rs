//! Schedules whose runs wait, fail or lose their target.

use std::collections::BTreeSet;

use abide::prelude::*;
use abide::testing::{OperatorOrder, World, WorldBuilder};
use abide::{CatchUp, Limit, Overlap, Registry, Schedule};

use super::{Ending, HOUR, MINUTE, ODD_TEXT, RESUME, order};
use crate::SECOND;
use crate::rolling::{NODES, Trio};

const NAME: &str = "report";

#[object(state_ttl = "90m", retry(max_attempts = 2, exhausted = "fail"))]
struct Report {
    /// The due times of the runs.
    times: Vec<String>,
}

#[handlers]
impl Report {
    fn note(&mut self, cx: &mut Turn) {
        let due = cx.headers().iter().find(|header| header.key == "x-abide-scheduled-at").unwrap();
        self.times.push(due.value.clone());
    }

    async fn build(&mut self, cx: &mut Flow, ending: Ending) -> Result<(), Terminal> {
        cx.acquire(Limit::concurrency("printer", 1)).await?;
        cx.sleep(MINUTE).await?;
        ending.result()
    }

    fn times(&self, _cx: &Read) -> Vec<String> {
        self.times.clone()
    }
}

#[derive(Debug, PartialEq)]
struct Counts {
    runs: u64,
    skipped: u64,
    failed: u64,
}

fn counts(world: &World) -> Counts {
    let row = world.schedule(NAME).unwrap().row;
    Counts { runs: row.runs, skipped: row.skipped, failed: row.failed }
}

fn hourly(handler: &str) -> Schedule {
    Schedule::every(NAME, "1h").call("Report", handler).key(ODD_TEXT).overlap(Overlap::Skip)
}

fn building(ending: Ending) -> WorldBuilder {
    World::builder().bind::<Report>().schedule(hourly("build").input(&ending))
}

fn active_run(world: &World) -> InvocationId {
    world.schedule(NAME).unwrap().active()[0]
}

#[test]
fn schedule_that_skips_overlaps_continues_after_any_end_of_a_run() {
    for ending in Ending::ALL {
        building(ending).run(async |world| {
            world.advance(HOUR + SECOND).await;
            ending.interrupt(&world, active_run(&world)).await;
            world.advance(HOUR).await;
            let failed = u64::from(!matches!(ending, Ending::Success | Ending::Cancel));
            assert_eq!(counts(&world), Counts { runs: 2, skipped: 0, failed }, "{ending:?}");
        });
    }
}

#[test]
fn schedule_skips_while_its_run_is_paused_or_waits_for_a_permit() {
    building(Ending::Success).run(async |world| {
        let holder = world.client().object::<Report>("other").build(Ending::Success).send().await.unwrap().id;
        world.advance(SECOND).await;
        order(&world, holder, OperatorOrder::Pause).await;
        world.advance(2 * HOUR).await;
        assert_eq!(counts(&world), Counts { runs: 1, skipped: 1, failed: 0 });

        let run = active_run(&world);
        order(&world, run, OperatorOrder::Pause).await;
        order(&world, holder, RESUME).await;
        world.advance(HOUR).await;
        assert_eq!(counts(&world), Counts { runs: 1, skipped: 2, failed: 0 });
        order(&world, run, RESUME).await;
        world.advance(HOUR).await;
        assert_eq!(counts(&world), Counts { runs: 2, skipped: 2, failed: 0 });
    });
}

#[test]
fn schedule_after_the_expiry_of_its_target_starts_on_empty_state() {
    let schedule = Schedule::every(NAME, "2h").call("Report", "note").key("a");
    World::builder().bind::<Report>().schedule(schedule).run(async |world| {
        world.advance(4 * HOUR + SECOND).await;
        assert_eq!(counts(&world), Counts { runs: 2, skipped: 0, failed: 0 });
        assert_eq!(world.state::<Report>("a").times.len(), 1);
    });
}

#[test]
fn removed_schedule_skips_each_time_and_continues_after_a_rollback() {
    let old = || World::builder().bind::<Report>().schedule(hourly("note"));
    old().run(async |world| {
        world.deploy(World::builder()).await;
        world.advance(2 * HOUR + SECOND).await;
        assert_eq!(counts(&world), Counts { runs: 0, skipped: 2, failed: 0 });
        assert_eq!(world.schedule(NAME).unwrap().row.last_fault, "");
        world.deploy(old()).await;
        world.advance(HOUR).await;
        assert_eq!(world.state::<Report>(ODD_TEXT).times.len(), 1);
    });
}

#[test]
fn schedule_through_restarts_of_each_leader_runs_each_counted_time_once() {
    let code = || Registry::builder().bind::<Report>().build();
    Trio::run(code(), async |trio| {
        let schedule = Schedule::every(NAME, "1s").call("Report", "note").key("a");
        trio.engine(0).await.schedules().create(schedule).await.unwrap();
        let mut earlier_runs = 0;
        for node in 0..NODES {
            let leader = (node + 1) % NODES;
            trio.deploy(node, code()).await;
            trio.lead(leader).await;
            trio.advance(2 * SECOND).await;
            let runs = trio.engine(leader).await.schedules().describe(NAME).await.unwrap().row.runs;
            assert!(runs > earlier_runs, "no run after the restart of node {node}");
            earlier_runs = runs;
        }
        let engine = trio.engine(0).await;
        engine.schedules().pause(NAME).await.unwrap();
        trio.advance(2 * SECOND).await;
        let times = trio.client(0).await.object::<Report>("a").times().await.unwrap();
        let runs = engine.schedules().describe(NAME).await.unwrap().row.runs;
        assert_eq!([times.len() as u64, BTreeSet::from_iter(&times).len() as u64], [runs; 2]);
    });
}

#[test]
fn missed_runs_that_may_not_overlap_start_one_after_the_other() {
    let schedule = hourly("build").input(&Ending::Success).catch_up(CatchUp::All);
    World::builder().bind::<Report>().schedule(schedule).run(async |world| {
        world.advance(HOUR + SECOND).await;
        world.down_for(3 * HOUR).await;
        world.advance(MINUTE / 2).await;
        for runs in 2..=4 {
            assert_eq!(counts(&world), Counts { runs, skipped: 0, failed: 0 });
            assert_eq!(world.schedule(NAME).unwrap().row.queued, 4 - runs);
            assert_eq!(world.unfinished().len(), 1);
            world.crash().await;
            world.advance(MINUTE).await;
        }
        assert!(world.unfinished().is_empty());
    });
}

#[test]
fn serial_catch_up_includes_the_times_that_are_not_yet_missed() {
    let schedule = Schedule::every(NAME, "2s").call("Report", "note").key("a").overlap(Overlap::Skip);
    World::builder().bind::<Report>().schedule(schedule.catch_up(CatchUp::All)).run(async |world| {
        world.down_for(30 * SECOND).await;
        world.advance(SECOND).await;
        assert_eq!(counts(&world), Counts { runs: 15, skipped: 0, failed: 0 });
        assert!(world.state::<Report>("a").times.is_sorted());
    });
}

#[test]
fn serial_catch_up_with_slow_runs_ends_despite_a_second_downtime() {
    let schedule = Schedule::every(NAME, "50s").call("Report", "build").key("a").input(&Ending::Success);
    let schedule = schedule.catch_up(CatchUp::All).overlap(Overlap::Skip);
    World::builder().bind::<Report>().schedule(schedule).run(async |world| {
        for _ in 0..2 {
            world.down_for(110 * SECOND).await;
            world.advance(SECOND).await;
        }
        // Three of the four missed runs remain, and they overlap four new times.
        world.advance(190 * SECOND).await;
        assert_eq!(counts(&world), Counts { runs: 4, skipped: 4, failed: 0 });
        assert!(world.unfinished().is_empty());
    });
}

#[test]
fn missed_run_without_a_replacement_is_a_fault() {
    let schedule = hourly("build").input(&Ending::Success).catch_up(CatchUp::Skip);
    World::builder().bind::<Report>().schedule(schedule).run(async |world| {
        world.down_for(HOUR + MINUTE).await;
        world.advance(SECOND).await;
        let fault = world.schedule(NAME).unwrap().row.last_fault;
        assert!(fault.contains("was missed"), "{fault}");
    });
}

#[test]
fn long_catch_up_runs_every_missed_time_once_and_in_order() {
    for overlap in [Overlap::Allow, Overlap::Skip] {
        let schedule = hourly("note").overlap(overlap).catch_up(CatchUp::All);
        World::builder().bind::<Report>().schedule(schedule).run(async |world| {
            world.down_for(310 * HOUR + MINUTE).await;
            world.advance(MINUTE).await;
            assert_eq!(counts(&world), Counts { runs: 310, skipped: 0, failed: 0 });
            assert!(world.state::<Report>(ODD_TEXT).times.is_sorted_by(|earlier, later| earlier < later));
        });
    }
}

#[test]
fn long_catch_up_with_slow_runs_pauses_between_its_portions() {
    let schedule = hourly("build").input(&Ending::Success).overlap(Overlap::Allow).catch_up(CatchUp::All);
    World::builder().bind::<Report>().schedule(schedule).run(async |world| {
        world.down_for(210 * HOUR + MINUTE).await;
        for runs in [100, 200, 210] {
            world.advance(25 * SECOND).await;
            assert_eq!(counts(&world), Counts { runs, skipped: 0, failed: 0 });
        }
    });
}

#[test]
fn long_serial_catch_up_with_slow_runs_skips_only_new_times() {
    let schedule = Schedule::every(NAME, "50s").call("Report", "build").key("a").input(&Ending::Success);
    let schedule = schedule.catch_up(CatchUp::All).overlap(Overlap::Skip);
    World::builder().bind::<Report>().schedule(schedule).run(async |world| {
        world.down_for(210 * 50 * SECOND + 20 * SECOND).await;
        world.advance(MINUTE / 2).await;
        world.crash().await;
        world.advance(105 * MINUTE + 10 * SECOND).await;
        let row = world.schedule(NAME).unwrap().row;
        assert_eq!((row.runs + row.queued, row.skipped), (210, 127));
    });
}
