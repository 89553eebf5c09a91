//! Timers that the engine repeats for an object.

use abide::Registry;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder};
use abide_node::engine::Order;

use crate::rolling::{NODES, Trio};
use crate::{SECOND, assert_fails};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

// ANCHOR: site
#[object]
struct Site {
    nights: u32,
}

#[handlers]
impl Site {
    fn open(&mut self, cx: &mut Turn, zone: String) -> Result<(), Terminal> {
        cx.object::<Site>(cx.key()).night().set_repeating_timer("night", "0 2 * * *", &zone)
    }

    #[handler(private)]
    fn night(&mut self, _cx: &mut Turn) {
        self.nights += 1;
    }
}
// ANCHOR_END: site

#[object(state_ttl = "1h")]
struct Clock {
    /// The due time of each run that has succeeded.
    ticks: Vec<String>,
    is_failing: bool,
}

#[handlers]
impl Clock {
    fn start(&mut self, cx: &mut Turn, expression: String) -> Result<(), Terminal> {
        cx.object::<Self>(cx.key()).tick().set_repeating_timer("tick", &expression, "Europe/Berlin")
    }

    /// Holds the key for `ms`, after it has made sure that the timer is set.
    async fn work(&mut self, cx: &mut Flow, ms: u64) -> Result<(), Terminal> {
        cx.object::<Self>(cx.key()).tick().set_repeating_timer("tick", "*/2 * * * * *", "Europe/Berlin")?;
        cx.sleep(Duration::from_millis(ms)).await?;
        Ok(())
    }

    async fn tick(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        if self.is_failing {
            return Err(Terminal::new(409, "the books are locked"));
        }
        let due = cx.headers().iter().find(|header| header.key == "x-abide-scheduled-at").map(|it| it.value.clone());
        self.ticks.push(due.unwrap());
        Ok(())
    }

    fn set_failing(&mut self, _cx: &mut Turn, is_failing: bool) {
        self.is_failing = is_failing;
    }

    fn stop(&mut self, cx: &mut Turn) {
        cx.cancel_timer::<Self>(cx.key(), "tick");
    }

    fn delete(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    fn erase(&mut self, cx: &mut Turn) {
        cx.erase();
    }

    fn ticks(&self, _cx: &Read) -> Vec<String> {
        self.ticks.clone()
    }
}

fn world() -> WorldBuilder {
    World::builder().bind::<Site>().bind::<Clock>()
}

fn ticks(world: &World) -> Vec<String> {
    world.state::<Clock>("c").ticks
}

async fn start_each_minute(world: &World) {
    world.client().object::<Clock>("c").start("* * * * *".into()).await.unwrap();
}

#[abide::test(world = world(), crash_at_every_commit)]
async fn timer_through_crashes_runs_each_time_once(world: World) {
    start_each_minute(&world).await;
    world.advance(2 * MINUTE + 30 * SECOND).await;
    assert_eq!(ticks(&world), ["2026-01-01T00:01:00Z", "2026-01-01T00:02:00Z"]);
}

#[abide::test(world = world())]
async fn timer_after_an_outage_runs_once_and_continues(world: World) {
    let site = world.client().object::<Site>("s");
    site.open("Europe/Berlin".into()).await.unwrap();
    assert_fails(site.open("Mars/Olympus".into()).await, "time zone `Mars/Olympus`");
    world.down_for(3 * DAY).await;
    world.advance(DAY).await;
    assert_eq!(world.state::<Site>("s").nights, 2);
}

#[test]
fn timer_over_a_clock_change_runs_once_a_day() {
    let start = "2026-10-24T12:00Z".parse::<jiff::Timestamp>().unwrap();
    world().starting_at(Millis(start.as_millisecond().try_into().unwrap())).run(async |world| {
        // 02:00 comes twice on 25 October.
        world.client().object::<Site>("s").open("Europe/Berlin".into()).await.unwrap();
        world.advance(2 * DAY).await;
        assert_eq!(world.state::<Site>("s").nights, 2);
    });
}

#[abide::test(world = world())]
async fn timer_that_a_busy_object_sets_again_runs_each_time(world: World) {
    let clock = world.client().object::<Clock>("c");
    let calls = async || {
        while world.elapsed() < 20 * SECOND {
            clock.work(300).await.unwrap();
        }
    };
    tokio::join!(calls(), calls(), calls());
    world.settle().await;
    assert_eq!(ticks(&world).len(), 10);
}

#[abide::test(world = world())]
async fn timer_of_a_blocked_object_queues_one_run(world: World) {
    world.client().object::<Clock>("c").work(61_000).await.unwrap();
    world.settle().await;
    assert_eq!(ticks(&world), ["2026-01-01T00:00:02Z"]);
}

#[abide::test(world = world())]
async fn timer_after_a_failed_run_continues(world: World) {
    start_each_minute(&world).await;
    let clock = world.client().object::<Clock>("c");
    clock.set_failing(true).await.unwrap();
    world.advance(MINUTE + SECOND).await;
    clock.set_failing(false).await.unwrap();
    world.advance(MINUTE).await;
    assert_eq!(ticks(&world), ["2026-01-01T00:02:00Z"]);
}

#[abide::test(world = world())]
async fn timer_after_the_kill_of_its_flow_continues(world: World) {
    let sent = world.client().object::<Clock>("c").work(60_000).send().await.unwrap();
    world.advance(SECOND).await;
    world.control(sent.id, Order::Kill).await.unwrap();
    world.advance(4 * SECOND).await;
    assert_eq!(ticks(&world).len(), 2);
}

#[test]
fn timer_and_its_waiting_run_end_with_a_cancellation_or_their_object() {
    for handler in ["stop", "delete", "erase"] {
        world().run(async |world| {
            let client = world.client();
            client.object::<Clock>("c").work(5_000).send().await.unwrap();
            // The run at 2 s queues after this call.
            client.call_raw("Clock", Some("c"), handler, &()).await.unwrap();
            world.advance(MINUTE).await;
            assert_eq!(client.object::<Clock>("c").ticks().await.unwrap(), [""; 0], "{handler}");
            assert!(world.unfinished().is_empty(), "{handler}");
        });
    }
}

#[abide::test(world = world())]
async fn timer_of_an_expired_object_ends(world: World) {
    let clock = world.client().object::<Clock>("c");
    clock.set_failing(true).await.unwrap();
    clock.start("0 12 * * *".into()).await.unwrap();
    world.advance(DAY / 12).await;
    assert!(world.unfinished().is_empty());
}

#[abide::test(world = world())]
async fn timer_that_an_operator_starts_now_runs_and_keeps_its_times(world: World) {
    start_each_minute(&world).await;
    world.advance(10 * SECOND).await;
    let timer = world.unfinished()[0].summary.id.parse().unwrap();
    world.control(timer, Order::Reschedule { at: Millis(0) }).await.unwrap();
    world.advance(MINUTE).await;
    assert_eq!(ticks(&world)[1..], ["2026-01-01T00:01:00Z"]);
}

#[abide::test(world = world())]
async fn timer_without_its_handler_keeps_one_run_for_the_rollback(world: World) {
    start_each_minute(&world).await;
    world.deploy(World::builder()).await;
    world.advance(10 * MINUTE + SECOND).await;
    assert_eq!(world.unfinished().len(), 2);

    world.deploy(self::world()).await;
    world.advance(MINUTE).await;
    assert_eq!(ticks(&world), ["2026-01-01T00:01:00Z", "2026-01-01T00:11:00Z"]);
}

#[test]
fn timer_through_restarts_of_each_leader_repeats_no_time() {
    let code = || Registry::builder().bind::<Clock>().build();
    Trio::run(code(), async |trio| {
        trio.advance(5 * SECOND).await;
        trio.client(0).await.object::<Clock>("c").start("* * * * * *".into()).await.unwrap();
        let mut earlier = 0;
        for node in 0..NODES {
            let leader = (node + 1) % NODES;
            trio.deploy(node, code()).await;
            trio.lead(leader).await;
            trio.advance(4 * SECOND).await;
            let ticks = trio.client(leader).await.object::<Clock>("c").ticks().await.unwrap();
            assert!(ticks.len() > earlier && ticks.is_sorted_by(|a, b| a < b), "{ticks:?}");
            earlier = ticks.len();
        }
    });
}
