//! Named timers for the next time of a cron expression.

use std::sync::Mutex;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder};

use crate::{SECOND, assert_fails};

const DAY: Duration = Duration::from_secs(86_400);

#[object]
struct Site {
    zone: String,
    nights: u32,
}

#[handlers]
impl Site {
    fn open(&mut self, cx: &mut Turn, zone: String) -> Result<(), Terminal> {
        self.zone = zone;
        cx.object::<Site>(cx.key()).night().set_timer_cron("night", "0 2 * * *", &self.zone)?;
        Ok(())
    }

    #[handler(private)]
    fn night(&mut self, cx: &mut Turn) -> Result<(), Terminal> {
        cx.object::<Site>(cx.key()).night().set_timer_cron("night", "0 2 * * *", &self.zone)?;
        self.nights += 1;
        Ok(())
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct BellError(Terminal);

impl From<Terminal> for BellError {
    fn from(error: Terminal) -> Self {
        Self(error)
    }
}

impl std::fmt::Display for BellError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl HandlerError for BellError {
    fn code(&self) -> u16 {
        self.0.code
    }
}

/// Stands in for the zone database, which a replay may find changed.
static ZONE: Mutex<&str> = Mutex::new("");

/// Each handler sets the timer that calls it again.
#[object]
struct Bell {
    times: Vec<Millis>,
}

#[handlers]
impl Bell {
    fn in_turn(&mut self, cx: &mut Turn, expression: String) -> Result<(), BellError> {
        let again = cx.object::<Self>(cx.key()).in_turn(expression.clone());
        self.times.push(again.set_timer_cron("ring", &expression, "Europe/Berlin")?);
        Ok(())
    }

    async fn in_flow(&mut self, cx: &mut Flow, expression: String) -> Result<(), BellError> {
        let again = cx.object::<Self>(cx.key()).in_flow(expression.clone());
        self.times.push(again.set_timer_cron("ring", &expression, "Europe/Berlin")?);
        Ok(())
    }

    /// Holds the key for 300 ms, after it has made sure that the timer is set.
    async fn work(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let expression = "*/2 * * * * *";
        cx.object::<Self>(cx.key()).in_turn(expression.to_owned()).set_timer_cron(
            "ring",
            expression,
            "Europe/Berlin",
        )?;
        cx.sleep(SECOND * 3 / 10).await?;
        Ok(())
    }

    async fn replayed(&mut self, cx: &mut Flow) -> Result<Option<Millis>, Terminal> {
        let zone = *ZONE.lock().unwrap();
        let time = cx.object::<Site>("s").night().set_timer_cron("night", "0 2 * * *", zone);
        cx.signal::<()>("go").await?;
        Ok(time.ok())
    }
}

fn at(time: &str) -> Millis {
    Millis(time.parse::<jiff::Timestamp>().unwrap().as_millisecond().try_into().unwrap())
}

fn starting_at(time: &str) -> WorldBuilder {
    World::builder().bind::<Site>().bind::<Bell>().starting_at(at(time))
}

async fn start_bells(world: &World, expression: &str) {
    world.client().object::<Bell>("turn").in_turn(expression.to_owned()).await.unwrap();
    world.client().object::<Bell>("flow").in_flow(expression.to_owned()).await.unwrap();
}

#[track_caller]
fn assert_times(world: &World, expected: &[&str]) {
    let expected: Vec<Millis> = expected.iter().copied().map(at).collect();
    for key in ["turn", "flow"] {
        assert_eq!(world.state::<Bell>(key).times, expected, "{key}");
    }
}

#[test]
fn timer_over_a_clock_change_fires_once_a_day() {
    for (start, expected) in [
        // 02:30 does not exist on 29 March, and comes twice on 25 October.
        ("2026-03-27T12:00Z", ["2026-03-28T02:30+01", "2026-03-29T03:00+02", "2026-03-30T02:30+02"]),
        ("2026-10-23T12:00Z", ["2026-10-24T02:30+02", "2026-10-25T02:30+02", "2026-10-26T02:30+01"]),
    ] {
        starting_at(start).run(async |world| {
            start_bells(&world, "30 2 * * *").await;
            world.advance(2 * DAY).await;
            assert_times(&world, &expected);
        });
    }
}

#[test]
fn slightly_late_timer_skips_no_time() {
    starting_at("2026-01-01T00:00:00.1Z").run(async |world| {
        start_bells(&world, "1-4 * * * * *").await;
        world.down_for(5 * SECOND).await;
        world.advance(20 * SECOND).await;
        let times = ["00:01", "00:02", "00:03", "00:04", "01:01"].map(|time| format!("2026-01-01T00:{time}Z"));
        assert_times(&world, &times.each_ref().map(String::as_str));
    });
}

#[test]
fn timer_after_an_outage_runs_once_and_continues() {
    starting_at("2026-01-01T12:00Z").run(async |world| {
        start_bells(&world, "0 2 * * *").await;
        world.down_for(3 * DAY).await;
        world.advance(DAY).await;
        assert_times(&world, &["2026-01-02T02:00+01", "2026-01-05T02:00+01", "2026-01-06T02:00+01"]);
    });
}

#[test]
fn timer_that_a_busy_object_sets_again_runs_each_time() {
    starting_at("2026-01-01T00:00:00.1Z").run(async |world| {
        let bell = world.client().object::<Bell>("b");
        let calls = async || {
            while world.elapsed() < 20 * SECOND {
                bell.work().await.unwrap();
            }
        };
        tokio::join!(calls(), calls(), calls());
        world.settle().await;
        assert_eq!(world.state::<Bell>("b").times.len(), 10);
    });
}

#[test]
fn invalid_expression_or_zone_fails_and_keeps_the_earlier_timer() {
    starting_at("2026-01-01T12:00Z").run(async |world| {
        let site = world.client().object::<Site>("s");
        site.open("Pacific/Auckland".into()).await.unwrap();
        assert_fails(site.open("Mars/Olympus".into()).await, "time zone `Mars/Olympus`");
        let bell = world.client().object::<Bell>("b");
        for result in [bell.in_turn("0 25 * * *".into()).await, bell.in_flow("0 25 * * *".into()).await] {
            assert_eq!(result.as_ref().unwrap_err().code(), 400);
            assert_fails(result, "at character 3");
        }
        world.advance(DAY / 12).await;
        assert_eq!(world.state::<Site>("s").nights, 1);
    });
}

#[test]
fn replay_under_other_zone_rules_gets_the_first_result() {
    let berlin = Some(at("2026-01-02T02:00+01"));
    for (first, later, expected) in
        [("Europe/Berlin", "Asia/Tokyo", berlin), ("Europe/Berlin", "Gone", berlin), ("New", "Europe/Berlin", None)]
    {
        starting_at("2026-01-01T12:00Z").run(async |world| {
            *ZONE.lock().unwrap() = first;
            let sent = world.client().object::<Bell>("b").replayed().idempotency_key("once").send().await.unwrap();
            world.settle().await;
            *ZONE.lock().unwrap() = later;
            world.crash().await;
            let flow = world.client().invocation(sent.id);
            flow.signal("go", &()).await.unwrap();
            assert_eq!(flow.attach::<Option<Millis>>().await.unwrap(), expected);
        });
    }
}
