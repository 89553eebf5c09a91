//! Schedules, from the machine's effect to the handler's run.

use abide_host::Refusal;
use abide_model::command::{CatchUp, Overlap, ScheduleAction};
use abide_model::effect::Answer;
use abide_model::id::{Millis, ScheduleId};
use abide_model::limits::SCHEDULE_CATCH_UP_MAX;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::*;
use crate::clock;
use crate::engine::Declared;
use crate::request::EngineError;
use crate::schedule::{Schedule, ScheduleChange, ScheduleDetails, When, schedule_command};

const MINUTE: u64 = 60_000;

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

fn ticking(name: &str, key: &str) -> Schedule {
    Schedule::every(name, "1s").call("Counter", "add").key(key).input(&1)
}

impl Headless {
    fn describe(&self, name: &str) -> ScheduleDetails {
        runtime().block_on(self.engine.schedules().describe(name)).unwrap()
    }

    fn put(&self, schedule: Schedule) {
        runtime().block_on(self.engine.schedules().put(schedule)).unwrap();
    }

    /// Stores a schedule that was created long ago and has not run since.
    fn put_overdue(&self, schedule: &Schedule, first_due: Millis) {
        let (_, mut definition) = schedule.definition(first_due).unwrap();
        definition.first_due = first_due.0;
        let id = ScheduleId::of(&schedule.name);
        let (responder, receiver) = oneshot::channel();
        let partition = PartitionId::of(id.partition_key(), 4);
        let body = schedule_command(id, ScheduleAction::Put(definition), None).body.unwrap();
        self.handle.query(Query::Control { partition, body, responder }).unwrap();
        assert_eq!(receiver.blocking_recv().unwrap(), Ok(Answer::Done));
    }

    fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !holds(self) {
            assert!(Instant::now() < deadline, "timed out waiting for {what}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

#[test]
fn periodic_schedule_continues_after_a_crash() {
    let mut world = Headless::default();
    world.put(ticking("tick", "a"));
    world.until("the first run", |world| world.value("a") >= 1);
    let (log, state) = world.crash();
    world = Headless::start(log, state, 1 << 20);
    let before = world.value("a");
    world.until("runs after the crash", |world| world.value("a") >= before + 2);
    world.until("every run is over", |world| world.describe("tick").row.active.is_empty());
    let details = world.describe("tick");
    assert_eq!((details.row.failed, details.status()), (0, "waiting"));
    assert!(details.row.last_run_at > 0);
    let runs = |world: &Headless| i64::try_from(world.describe("tick").row.runs).unwrap();
    world.until("as many turns as runs", |world| world.value("a") == runs(world));
    world.stop().unwrap();
}

/// The schedule becomes due while the node is down, and the restart is early enough to count as on time.
#[test]
fn schedule_due_during_downtime_runs_once() {
    let world = Headless::default();
    let at = clock::now().plus(300);
    // `put` would refuse the schedule if this thread paused until `at`.
    world.put_overdue(&Schedule::at("once", at.0.to_string()).call("Counter", "add").key("a").input(&5), at);
    let (log, state) = world.crash();
    while clock::now() <= at {
        std::thread::sleep(Duration::from_millis(20));
    }
    let world = Headless::start(log, state, 1 << 20);
    world.until("the run", |world| world.value("a") == 5);
    assert_eq!(world.describe("once").status(), "over");
    let (log, state) = world.crash();
    let world = Headless::start(log, state, 1 << 20);
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!((world.value("a"), world.describe("once").row.runs), (5, 1), "it runs once");
    world.stop().unwrap();
}

#[test]
fn missed_times_are_caught_up_by_the_policy() {
    let world = Headless::default();
    let now = clock::now();
    for (policy, missed, runs) in [
        (CatchUp::Skip, 30, 0),
        (CatchUp::One, 30, 1),
        (CatchUp::All, 30, 30),
        (CatchUp::All, 200, 2 * SCHEDULE_CATCH_UP_MAX),
    ] {
        let name = format!("{policy:?}-{missed}");
        // Half a minute from any time that is due, so that none is on time.
        let first = Millis(now.0 - missed * MINUTE + MINUTE / 2);
        let schedule = Schedule::every(&name, "1m").call("Counter", "add").key(&name).input(&1).catch_up(policy);
        world.put_overdue(&schedule, first);
        let runs = u64::try_from(runs).unwrap();
        world.until("the firing", |world| world.describe(&name).row.due > clock::now().0);
        world.until("the runs", |world| world.value(&name) == i64::try_from(runs).unwrap());
        world.until("their ends", |world| world.describe(&name).row.active.is_empty());
        let row = world.describe(&name).row;
        assert_eq!((row.runs, row.skipped), (runs, missed - runs), "{name}");
        assert_eq!(row.due, first.0 + missed * MINUTE);
    }
    world.stop().unwrap();
}

/// A missing handler or an invalid rule stops neither the driver nor other schedules.
#[test]
fn broken_schedule_records_its_fault() {
    let world = Headless::default();
    let past = Millis(clock::now().0 - 100);
    world.put_overdue(&Schedule::every("gone", "1h").call("Nobody", "add"), past);
    world.until("the fault", |world| !world.describe("gone").row.last_fault.is_empty());
    let row = world.describe("gone").row;
    assert_eq!((row.last_fault.as_str(), row.runs, row.skipped), ("service `Nobody` not found", 0, 1));
    assert!(row.due > clock::now().0, "it goes on");

    let id = ScheduleId::of("moon");
    let (_, mut definition) =
        Schedule::cron("moon", "@daily").call("Counter", "add").key("a").definition(past).unwrap();
    definition.spec = "moon full".into();
    definition.first_due = past.0;
    let body = schedule_command(id, ScheduleAction::Put(definition), None).body.unwrap();
    let (responder, receiver) = oneshot::channel();
    let partition = PartitionId::of(id.partition_key(), 4);
    world.handle.query(Query::Control { partition, body, responder }).unwrap();
    assert_eq!(receiver.blocking_recv().unwrap(), Ok(Answer::Done));
    world.until("the fault", |world| !world.describe("moon").row.last_fault.is_empty());
    assert_eq!(world.describe("moon").status(), "over");
    assert_eq!(world.value("a"), 0);
    world.stop().unwrap();
}

#[test]
fn schedule_operations_change_its_status() {
    let world = Headless::default();
    let engine = world.engine.clone();
    runtime().block_on(async {
        // A run during the test would change the counts.
        let distant_minute = (clock::now().0 / MINUTE + 30) % 60;
        let pattern = format!("{distant_minute} * * * *");
        let hourly = Schedule::cron("hourly", &pattern).call("Counter", "add").key("a").input(&3);
        assert_eq!(engine.schedules().declare(hourly.clone()).await, Ok(Declared::Created));
        assert_eq!(engine.schedules().declare(hourly.clone()).await, Ok(Declared::Unchanged));
        let past = Schedule::at("launch", "2020-01-01T00:00:00Z").call("Counter", "add").key("a").input(&3);
        assert_eq!(engine.schedules().declare(past.clone()).await, Ok(Declared::Over));
        assert!(matches!(engine.schedules().put(past).await, Err(EngineError::Invalid { .. })));
        let exists = EngineError::ScheduleExists { name: "hourly".into() };
        assert_eq!(engine.schedules().create(hourly.clone()).await, Err(exists));

        engine.schedules().pause("hourly").await.unwrap();
        let paused = engine.schedules().describe("hourly").await.unwrap();
        assert_eq!((paused.status(), paused.row.due), ("paused", 0));
        let run = engine.schedules().trigger("hourly").await.unwrap();
        let completion = engine.attach(run).await.unwrap();
        assert_eq!(completion.outcome.kind, Some(OutcomeKind::Success("3".into())));
        assert_eq!(engine.schedules().declare(hourly.overlap(Overlap::Skip)).await, Ok(Declared::Replaced));
        let replaced = engine.schedules().describe("hourly").await.unwrap();
        assert_eq!((replaced.status(), replaced.row.runs), ("paused", 1), "it stays paused and keeps its counters");
        engine.schedules().resume("hourly").await.unwrap();
        let resumed = engine.schedules().describe("hourly").await.unwrap();
        assert!(resumed.row.due > clock::now().0 && !resumed.row.paused);

        let own = Schedule::cron("own", &pattern).call("Counter", "add").key("a").input(&3);
        engine.schedules().create(own.overlap(Overlap::Skip)).await.unwrap();
        let change = ScheduleChange { when: Some(When::Every("1d".into())), ..ScheduleChange::default() };
        engine.schedules().reschedule("own", change).await.unwrap();
        let changed = engine.schedules().describe("own").await.unwrap();
        assert!(changed.definition().spec.starts_with("every 1d from"), "{}", changed.definition().spec);
        assert_eq!(changed.definition().overlap(), Overlap::Skip);

        engine.schedules().delete("own").await.unwrap();
        let unknown = EngineError::UnknownSchedule { name: "own".into() };
        assert_eq!(engine.schedules().describe("own").await, Err(unknown.clone()));
        assert_eq!(engine.schedules().delete("own").await, Err(unknown.clone()));
        assert_eq!(engine.schedules().pause("own").await, Err(unknown.clone()));
        assert_eq!(engine.schedules().resume("own").await, Err(unknown.clone()));
        assert_eq!(engine.schedules().trigger("own").await, Err(unknown));
    });
    world.stop().unwrap();
}

#[test]
fn invalid_schedule_is_refused_on_creation() {
    let world = Headless::default();
    let put = |schedule: Schedule| runtime().block_on(world.engine.schedules().put(schedule)).unwrap_err();
    assert!(matches!(put(Schedule::cron("a", "@daily").call("Nobody", "x")), EngineError::UnknownService { .. }));
    assert!(matches!(put(Schedule::cron("a", "@daily").call("Counter", "x")), EngineError::UnknownHandler { .. }));
    for (schedule, message) in [
        (Schedule::cron("a", "@daily").call("Counter", "add"), "`Counter` has keys: name one"),
        (Schedule::at("a", "2020-01-01T00:00:00Z").call("Counter", "add").key("k"), "is in the past"),
        (Schedule::cron("a", "0 9 31 4 *").call("Counter", "add").key("k"), "it never comes"),
    ] {
        match put(schedule) {
            EngineError::Invalid { reason } => assert!(reason.contains(message), "{reason}"),
            other => panic!("{other}"),
        }
    }
    world.stop().unwrap();
}

#[test]
fn schedule_pages_list_each_schedule_once() {
    let world = Headless::default();
    for n in 0..25 {
        world.put(Schedule::cron(format!("s{n}"), "@daily").call("Counter", "add").key("k").input(&1));
    }
    let mut names = std::collections::BTreeSet::new();
    let mut after: Option<String> = None;
    loop {
        let page = runtime().block_on(world.engine.schedules().list(after.as_deref(), 10)).unwrap();
        after = page.last().map(|last| last.definition().name);
        assert!(page.len() <= 10);
        for details in &page {
            assert!(names.insert(details.definition().name), "{} is listed twice", details.id);
        }
        if page.len() < 10 {
            break;
        }
    }
    assert_eq!(names.len(), 25);
    let engine = world.engine.clone();
    world.stop().unwrap();
    let refused = runtime().block_on(engine.schedules().list(None, 10));
    assert_eq!(refused, Err(EngineError::Refused(Refusal::ShuttingDown)));
}
