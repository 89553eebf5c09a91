//! The guide on schedules and cron.

use abide::prelude::*;
use abide::testing::World;
use abide::{CatchUp, EngineError, Overlap, Running, Schedule, Server, ServerBuilder};

use crate::common;

const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[object]
struct Report {
    due_times: Vec<String>,
}

#[handlers]
impl Report {
    // ANCHOR: due_time
    fn make(&mut self, cx: &mut Turn) {
        if let Some(due) = cx.headers().iter().find(|header| header.key == "x-abide-scheduled-at") {
            self.due_times.push(due.value.clone());
        }
    }
    // ANCHOR_END: due_time

    async fn make_slowly(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(HOUR * 3 / 2).await?;
        cx.object::<Self>(cx.key()).count().send();
        Ok(())
    }

    fn count(&mut self, _cx: &mut Turn) {
        self.due_times.push(String::new());
    }
}

// ANCHOR: cron
fn server() -> ServerBuilder {
    let nightly = Schedule::cron("nightly", "0 3 * * *").zone("Europe/Berlin").call("Report", "make").key("sales");
    Server::builder().bind::<Report>().schedule(nightly)
}
// ANCHOR_END: cron

// ANCHOR: run_time
async fn subscribe(node: &Running, user: &str) -> Result<(), EngineError> {
    let schedule = Schedule::every(format!("report-{user}"), "12h").call("Report", "make").key(user);
    node.schedules().put(schedule).await
}
// ANCHOR_END: run_time

// ANCHOR: test
#[abide::test(world = server().into_world())]
async fn report_after_downtime_catches_up_once(world: World) {
    world.advance(DAY).await;
    world.down_for(3 * DAY).await;
    world.settle().await;
    let due_times = world.state::<Report>("sales").due_times;
    assert_eq!(due_times, ["2026-01-01T02:00:00Z", "2026-01-04T02:00:00Z"]);
}
// ANCHOR_END: test

fn hourly(handler: &str) -> Schedule {
    Schedule::every("hourly", "1h").call("Report", handler).key("sales")
}

#[test]
fn catch_up_policy_selects_the_missed_runs() {
    for (schedule, runs) in
        [(hourly("make").catch_up(CatchUp::Skip), 0), (hourly("make"), 1), (hourly("make").catch_up(CatchUp::All), 3)]
    {
        World::builder().bind::<Report>().schedule(schedule).run(async |world| {
            world.down_for(HOUR * 7 / 2).await;
            world.settle().await;
            assert_eq!(world.state::<Report>("sales").due_times.len(), runs);
        });
    }
}

#[test]
fn overlap_policy_selects_the_runs_that_finish() {
    let slow = || hourly("make_slowly");
    for (schedule, runs) in [(slow(), 4), (slow().overlap(Overlap::Skip), 2), (slow().overlap(Overlap::CancelOther), 0)]
    {
        World::builder().bind::<Report>().schedule(schedule).run(async |world| {
            world.advance(HOUR * 23 / 4).await;
            assert_eq!(world.state::<Report>("sales").due_times.len(), runs);
        });
    }
}

#[tokio::test]
async fn schedule_put_at_run_time_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let node = common::start(server(), dir.path()).await;
    subscribe(&node, "ada").await.unwrap();
    let stored = node.schedules().describe("report-ada").await.unwrap();
    assert_eq!(stored.status(), "waiting");
    assert_eq!(stored.definition().key.as_deref(), Some("ada"));
    node.stop().await;
}
