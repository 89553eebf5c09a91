//! The cases of [`super`].

use abide_model::command::{
    Body, CatchUp, Command, Invoke, Next, OutboxBody, Outcome, OutcomeKind, Overlap, Response, ScheduleAction,
    ScheduleCommand, ScheduleDefinition, ScheduleEdit, ScheduleFire, ScheduleNext, Sink,
};
use abide_model::effect::{Answer, Effect};
use abide_model::id::ScheduleId;
use abide_model::limits::{self, SCHEDULE_ACTIVE_MAX, SCHEDULE_CATCH_UP_MAX, SCHEDULE_FAULT_BYTES_MAX};
use abide_model::protocol::{Code, Failure, Header, Output, OutputResult};
use abide_model::table::{Outbox, ScheduleRow, Schedules};
use bytes::Bytes;

use crate::testing::*;

const NAME: &str = "nightly";

fn schedule() -> ScheduleId {
    ScheduleId::of(NAME)
}

fn definition() -> ScheduleDefinition {
    ScheduleDefinition {
        name: NAME.into(),
        spec: "every 1000 from 0".into(),
        service: "S".into(),
        handler: "h".into(),
        first_due: 2000,
        ..ScheduleDefinition::default()
    }
}

fn to(action: ScheduleAction) -> Body {
    Body::Schedule(Box::new(ScheduleCommand {
        zone_offset: None,
        receipt: None,
        id: Bytes::copy_from_slice(&schedule().to_bytes()),
        action: Some(action),
        edit: None,
    }))
}

fn put(definition: ScheduleDefinition) -> Body {
    to(ScheduleAction::Put(definition))
}

fn resumed(due: u64) -> Body {
    to(ScheduleAction::Resume(ScheduleNext { due }))
}

fn fired(due: u64, runs: &[u128], next: u64) -> Body {
    let runs = runs.iter().map(|n| invoke(*n, plain_flow())).collect();
    to(ScheduleAction::Fire(ScheduleFire { due, runs, next, ..ScheduleFire::default() }))
}

fn row(world: &World) -> ScheduleRow {
    world.rows.row::<Schedules>(&schedule()).expect("the schedule is there")
}

/// A world with the schedule, due at 2,000.
fn waiting(definition: ScheduleDefinition) -> World {
    let mut world = World::new();
    assert_eq!(world.apply_request(5, put(definition)), [timer_set(2000), answered(5, Answer::Done)]);
    world
}

/// A world where the schedule is firing, since 2,000.
fn firing(overlap: Overlap) -> World {
    let mut world = waiting(ScheduleDefinition { overlap: overlap as i32, ..definition() });
    let effects = world.at(2000).apply(fire());
    assert_eq!(effects, [Effect::ScheduleDue { schedule: schedule(), row: Box::new(row(&world)) }]);
    world
}

fn finish(world: &mut World, n: u128) {
    world.append(id(n), vec![output("ok"), end()]);
}

/// Returns the states of the table, by name.
fn in_state(state: &str) -> World {
    let mut world = firing(Overlap::Allow);
    match state {
        "waiting" => {
            world.apply(fired(2000, &[], 3000));
        }
        "firing" => {}
        "paused" => {
            world.apply(to(ScheduleAction::Pause(true)));
        }
        "over" => {
            world.apply(fired(2000, &[], 0));
        }
        _ => world = World::new(),
    }
    assert_eq!(found(&world), if state == "absent" { None } else { Some(state) });
    world
}

const STATES: [&str; 5] = ["waiting", "firing", "paused", "over", "absent"];

fn found(world: &World) -> Option<&'static str> {
    let row = world.rows.row::<Schedules>(&schedule())?;
    Some(match row {
        ScheduleRow { paused: true, .. } => "paused",
        ScheduleRow { firing: true, .. } => "firing",
        ScheduleRow { due: 0, .. } => "over",
        _ => "waiting",
    })
}

fn answer(effects: &[Effect]) -> String {
    let answers: Vec<_> = effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Answered { request: 5, answer: Answer::Refused(failure) } => Some(failure.code.to_string()),
            Effect::Answered { request: 5, answer } => Some(format!("{answer:?}")),
            _ => None,
        })
        .collect();
    answers.join(" and ")
}

/// Every cell of the table.
#[test]
fn every_command_in_every_state() {
    let trigger = to(ScheduleAction::Trigger(invoke(60, plain_flow())));
    let create = put(ScheduleDefinition { create_only: true, first_due: 5000, ..definition() });
    let commands = [
        ("put", put(ScheduleDefinition { first_due: 5000, ..definition() })),
        ("create", create),
        ("pause", to(ScheduleAction::Pause(true))),
        ("resume", resumed(6000)),
        ("trigger", trigger),
        ("delete", to(ScheduleAction::Delete(true))),
        ("fire", fired(2000, &[61], 7000)),
        ("fire another", fired(1999, &[61], 7000)),
    ];
    for state in STATES {
        for (name, command) in &commands {
            let mut world = in_state(state);
            let before = world.rows.clone();
            let said = answer(&world.apply_request(5, command.clone()));
            let expected = match (*name, state) {
                ("put" | "create", "absent") => ("Done", Some("waiting")),
                (_, "absent") => ("NotFound", None),
                ("put", "paused") => ("Done", Some("paused")),
                ("put", _) => ("Done", Some("waiting")),
                ("create", _) => ("409", Some(state)),
                ("pause", _) => ("Done", Some("paused")),
                ("resume", "paused") => ("Done", Some("waiting")),
                ("resume" | "trigger", _) => ("Done", Some(state)),
                ("delete", _) => ("Done", None),
                ("fire", "firing") => ("Done", Some("waiting")),
                _ => ("409", Some(state)),
            };
            assert_eq!((said.as_str(), found(&world)), expected, "{name} when {state}");
            let changes = said == "Done"
                && !matches!((*name, state), ("pause", "paused"))
                && (*name != "resume" || state == "paused");
            assert_eq!(world.rows != before, changes, "{name} when {state}");
            assert_eq!(world.status(id(60)) == "running", *name == "trigger" && state != "absent");
            assert_eq!(world.status(id(61)) == "running", (*name, state) == ("fire", "firing"));
        }
    }
}

#[test]
fn schedule_fires_when_due() {
    let mut world = waiting(definition());
    assert_eq!(world.at(1999).apply(fire()), [timer_set(2000)]);
    world.at(2000).apply(fire());
    assert!(world.timers().is_empty() && row(&world).firing);
    // The leader receives one request.
    assert_eq!(world.at(2500).apply(fire()), []);
    let effects = world.apply_request(5, fired(2000, &[10], 3000));
    assert_eq!(effects, [timer_set(3000), answered(5, Answer::Done), accepted(0, id(10)), start(id(10))]);
    assert_eq!((row(&world).due, row(&world).firing), (3000, false));
    let run = world.row(id(10));
    assert_eq!((run.schedule.as_str(), run.one_way), (NAME, false));
    let sink = Sink::new(schedule().as_invocation(), row(&world).incarnation, 0, Code::SCHEDULED_RUN_DONE);
    assert_eq!(run.sinks, [sink]);
    world.at(3000).apply(fire());
    assert!(row(&world).firing);
}

#[test]
fn due_schedule_is_repeated_for_new_leader() {
    let mut world = firing(Overlap::Allow);
    let due = Effect::ScheduleDue { schedule: schedule(), row: Box::new(row(&world)) };
    assert_eq!(world.apply(lead(2)), [due]);
    world.apply(fired(2000, &[], 3000));
    assert_eq!(world.apply(lead(3)), [timer_set(3000)]);
}

/// The old and the new leader send the same answer, and only the first applies.
#[test]
fn time_is_fired_once() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10], 3000));
    assert_eq!(refusal(&world.changes_nothing(5, fired(2000, &[11], 3000))), Some(409));
}

#[test]
fn failing_since_from_level_11_lasts_until_a_run_succeeds() {
    for (level, since) in [(LEVEL_10, 0), (LEVEL_11, 2100)] {
        let mut world = firing(Overlap::Allow);
        world.machine.set_version(level);
        world.apply(fired(2000, &[10, 11, 12], 3000));
        world.at(2100).fail(id(10), Next::Fail(true));
        world.at(2200).fail(id(11), Next::Fail(true));
        assert_eq!(row(&world).failing_since, since);
        finish(&mut world, 12);
        assert_eq!(row(&world).failing_since, 0);
    }
}

#[test]
fn run_that_ends_is_counted() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10, 11, 12], 3000));
    let now = row(&world);
    assert_eq!((now.runs, now.last_run_at, now.last_run), (3, 2000, bytes(id(12))));
    assert_eq!(now.active, [bytes(id(10)), bytes(id(11)), bytes(id(12))]);
    finish(&mut world, 10);
    world.fail(id(11), Next::Fail(true));
    let now = row(&world);
    assert_eq!((now.active, now.failed), (vec![bytes(id(12))], 1));
    // Inspection recognizes the fault of the last run by the id at the start of this stored text.
    assert_eq!(now.last_fault, format!("{}: boom (code 500)", id(11)));
    // A run reports its failure to the schedule, so it leaves no dead letter.
    assert!(world.rows.all::<abide_model::table::Letters>().is_empty());
}

#[test]
fn overlapping_runs_run_beside_each_other() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10], 3000));
    world.at(3000).apply(fire());
    world.apply(fired(3000, &[11], 4000));
    assert_eq!((world.status(id(10)), world.status(id(11))), ("running", "running"));
}

#[test]
fn overlapping_runs_are_skipped() {
    let mut world = firing(Overlap::Skip);
    // The policy also applies to catch-up runs: the second would overlap.
    world.apply(fired(2000, &[10, 11], 3000));
    assert_eq!((row(&world).runs, row(&world).skipped, world.status(id(11))), (1, 1, "unknown"));
    world.at(3000).apply(fire());
    world.apply(fired(3000, &[12], 4000));
    assert_eq!((row(&world).runs, row(&world).skipped, world.status(id(12))), (1, 2, "unknown"));
    finish(&mut world, 10);
    world.at(4000).apply(fire());
    world.apply(fired(4000, &[13], 5000));
    assert_eq!((row(&world).runs, world.status(id(13))), (2, "running"));
}

#[test]
fn other_run_is_cancelled() {
    let mut world = firing(Overlap::CancelOther);
    world.apply(fired(2000, &[10], 3000));
    world.at(3000).apply(fire());
    world.apply(fired(3000, &[11, 12], 4000));
    // Each run is cancelled once and tracked until it ends.
    assert_eq!(world.codes(id(10)), [Code::INPUT, Code::SIGNAL]);
    assert_eq!(world.codes(id(11)), [Code::INPUT, Code::SIGNAL]);
    assert_eq!(world.codes(id(12)), [Code::INPUT]);
    assert_eq!(row(&world).active.len(), 3);
    finish(&mut world, 10);
    finish(&mut world, 11);
    assert_eq!(row(&world).active, [bytes(id(12))]);
}

#[test]
fn third_cancelled_run_in_a_row_is_a_fault_until_a_run_succeeds() {
    let mut world = firing(Overlap::CancelOther);
    world.apply(fired(2000, &[10, 11, 12, 13], 3000));
    for run in [10, 11, 12] {
        assert_eq!(row(&world).failing_since, 0);
        let result = Some(OutputResult::Failure(Failure::new(409, "canceled")));
        world.append(id(run), vec![message(Code::OUTPUT, &Output { result, ..Output::default() }), end()]);
    }
    assert_eq!(row(&world).last_fault, "3 runs in a row were cancelled before they had finished");
    assert!(row(&world).failing_since > 0 && row(&world).failed == 0);
    finish(&mut world, 13);
    assert_eq!((row(&world).failing_since, row(&world).cancelled), (0, 0));
}

#[test]
fn trigger_does_not_wait_for_others() {
    let mut world = firing(Overlap::Skip);
    world.apply(fired(2000, &[10], 3000));
    let trigger = |n| to(ScheduleAction::Trigger(invoke(n, plain_flow())));
    world.apply(trigger(11));
    world.apply(to(ScheduleAction::Pause(true)));
    world.apply(trigger(12));
    assert_eq!((world.status(id(11)), world.status(id(12))), ("running", "running"));
    assert_eq!((row(&world).runs, row(&world).skipped, row(&world).due), (3, 0, 0));
    let malformed = Invoke { id: Bytes::from_static(b"x"), ..invoke(13, plain_flow()) };
    assert_eq!(refusal(&world.changes_nothing(5, to(ScheduleAction::Trigger(malformed)))), Some(400));
}

#[test]
fn paused_schedule_is_never_due() {
    let mut world = waiting(definition());
    world.apply(to(ScheduleAction::Pause(true)));
    assert!(world.timers().is_empty());
    assert_eq!(world.at(9000).apply(fire()), []);
    assert_eq!(world.apply_request(5, resumed(10_000)), [timer_set(10_000), answered(5, Answer::Done)]);
    assert_eq!(world.at(10_000).apply(fire()).len(), 1);
}

#[test]
fn put_replaces_the_definition_and_keeps_the_counters() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10], 3000));
    let before = row(&world);
    let other = ScheduleDefinition { handler: "other".into(), first_due: 8000, ..definition() };
    world.at(2200).apply(put(other.clone()));
    let expected = ScheduleRow { definition: Some(other), due: 8000, modified_at: 2200, ..before };
    assert_eq!(row(&world), expected);
    assert_eq!(world.timers().len(), 1);
    finish(&mut world, 10);
    assert!(row(&world).active.is_empty());
}

#[test]
fn schedule_can_be_created_paused() {
    let mut world = World::new();
    let definition = ScheduleDefinition { paused: true, first_due: 0, ..definition() };
    assert_eq!(world.apply_request(5, put(definition)), [answered(5, Answer::Done)]);
    assert_eq!((found(&world), row(&world).due), (Some("paused"), 0));
}

#[test]
fn one_shot_stays_listed() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10], 0));
    assert_eq!((found(&world), row(&world).runs), (Some("over"), 1));
    assert!(world.timers().is_empty());
}

/// Its runs belong to the schedule that started them, not to a later one of the same name.
#[test]
fn deleted_schedule_ignores_its_runs() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10, 11], 3000));
    world.apply(to(ScheduleAction::Delete(true)));
    assert!(world.timers().is_empty());
    world.fail(id(10), Next::Fail(true));
    assert_eq!(found(&world), None);
    world.apply(put(definition()));
    world.fail(id(11), Next::Fail(true));
    assert_eq!((row(&world).failed, row(&world).active.len()), (0, 0));
}

#[test]
fn fire_fault_is_stored() {
    let mut world = firing(Overlap::Allow);
    let fault = "ä".repeat(SCHEDULE_FAULT_BYTES_MAX);
    let fire =
        ScheduleFire { due: 2000, skipped: 4, fault, next: 3000, runs: vec![Invoke::default()], ..Default::default() };
    world.apply(to(ScheduleAction::Fire(fire)));
    let now = row(&world);
    assert_eq!((now.skipped, now.runs, now.last_fault.as_str()), (5, 0, "the invocation id is malformed"));
    world.at(3000).apply(crate::testing::fire());
    let fault = "ä".repeat(SCHEDULE_FAULT_BYTES_MAX) + "x";
    let fire = ScheduleFire { due: 3000, fault, next: 0, ..ScheduleFire::default() };
    world.apply(to(ScheduleAction::Fire(fire)));
    assert_eq!(row(&world).last_fault.len(), SCHEDULE_FAULT_BYTES_MAX);
}

/// A full mailbox refuses a schedule like any other caller.
#[test]
fn refused_run_is_a_failure() {
    let mut world = firing(Overlap::Allow);
    world.apply(fired(2000, &[10], 3000));
    let sink = Some(Sink::new(schedule().as_invocation(), row(&world).incarnation, 0, Code::SCHEDULED_RUN_DONE));
    let refused = Response { sink, outcome: Some(failure(430, "full")), callee: bytes(id(10)) };
    world.apply(Body::Deliver(abide_model::command::Deliver {
        from: 0,
        first: 1,
        messages: vec![abide_model::command::OutboxMessage::new(OutboxBody::Response(refused))],
        cut: 0,
    }));
    assert_eq!((row(&world).failed, row(&world).active.len()), (1, 0));
}

#[test]
fn runs_go_to_other_partitions_and_come_back() {
    let home = |partition| World::of(partition, 2);
    let partition = abide_model::id::PartitionId::of(schedule().partition_key(), 2).0;
    let mut world = home(partition);
    world.apply(put(definition()));
    world.at(2000).apply(fire());
    let away = if partition == 0 { far(10) } else { id(10) };
    let run = Invoke { id: bytes(away), ..invoke(10, plain_flow()) };
    world.apply(to(ScheduleAction::Fire(ScheduleFire { due: 2000, runs: vec![run], ..ScheduleFire::default() })));
    let outbox = world.rows.all::<Outbox>();
    let Some(OutboxBody::Invoke(sent)) = &outbox[0].1.body else { panic!("an invocation is sent: {outbox:?}") };
    assert_eq!((sent.id.clone(), sent.schedule.as_str()), (bytes(away), NAME));
    let done = Response { sink: sent.sink.clone(), outcome: Some(ok("x")), callee: sent.id.clone() };
    let message = abide_model::command::OutboxMessage::new(OutboxBody::Response(done));
    assert_eq!(message.partition_key(), Some(schedule().partition_key()));
    let deliver = abide_model::command::Deliver { from: 1 - partition, first: 1, messages: vec![message], cut: 0 };
    world.apply(Body::Deliver(deliver));
    assert!(row(&world).active.is_empty());
    let mut other = home(1 - partition);
    assert_eq!(refusal(&other.changes_nothing(5, put(definition()))), Some(400));
}

#[test]
fn watched_runs_are_bounded() {
    let mut world = firing(Overlap::Allow);
    let many: Vec<u128> = (100..100 + SCHEDULE_CATCH_UP_MAX as u128 + 5).collect();
    world.apply(fired(2000, &many, 0));
    let now = row(&world);
    assert_eq!((now.runs, now.skipped, now.active.len()), (SCHEDULE_CATCH_UP_MAX as u64, 5, SCHEDULE_ACTIVE_MAX));
    assert_eq!(now.active.last(), Some(&bytes(id(*many.last().unwrap()))));
    // An untracked run changes only the failure count.
    world.fail(id(105), Next::Fail(true));
    assert_eq!((row(&world).failed, row(&world).active.len()), (1, SCHEDULE_ACTIVE_MAX));
}

#[test]
fn invalid_schedule_is_refused() {
    let long = |len: usize| "x".repeat(len + 1);
    let wrong: [fn(ScheduleDefinition) -> ScheduleDefinition; 10] = [
        |it| ScheduleDefinition { name: String::new(), ..it },
        |it| ScheduleDefinition { name: "other".into(), ..it },
        |it| ScheduleDefinition { service: String::new(), ..it },
        |it| ScheduleDefinition { handler: String::new(), ..it },
        |it| ScheduleDefinition { spec: String::new(), ..it },
        |it| ScheduleDefinition { first_due: 0, ..it },
        |it| ScheduleDefinition { spec: "x".repeat(limits::SCHEDULE_SPEC_BYTES_MAX + 1), ..it },
        |it| ScheduleDefinition { key: Some("x".repeat(limits::KEY_BYTES_MAX + 1)), ..it },
        |it| ScheduleDefinition { handler: "x".repeat(limits::NAME_BYTES_MAX + 1), ..it },
        |it| ScheduleDefinition { headers: vec![Header::default(); limits::HEADERS_MAX + 1], ..it },
    ];
    let mut world = World::new();
    for (n, wrong) in wrong.into_iter().enumerate() {
        assert_eq!(refusal(&world.changes_nothing(5, put(wrong(definition())))), Some(400), "{n}");
    }
    let name = long(limits::NAME_BYTES_MAX);
    let id = Bytes::copy_from_slice(&ScheduleId::of(&name).to_bytes());
    let action = Some(ScheduleAction::Put(ScheduleDefinition { name, ..definition() }));
    assert_eq!(
        refusal(&world.changes_nothing(
            5,
            Body::Schedule(Box::new(ScheduleCommand { zone_offset: None, receipt: None, id, action, edit: None }))
        )),
        Some(400)
    );
    let malformed = ScheduleCommand {
        zone_offset: None,
        receipt: None,
        id: Bytes::from_static(b"x"),
        action: Some(ScheduleAction::Delete(true)),
        edit: None,
    };
    assert_eq!(refusal(&world.changes_nothing(5, Body::Schedule(Box::new(malformed)))), Some(400));
}

/// Guessing at an unknown value would make replicas diverge.
#[test]
fn unknown_action_stops_the_replica() {
    let newer = [
        Body::Schedule(Box::new(ScheduleCommand {
            zone_offset: None,
            receipt: None,
            id: Bytes::copy_from_slice(&schedule().to_bytes()),
            action: None,
            edit: None,
        })),
        put(ScheduleDefinition { overlap: 9, ..definition() }),
        put(ScheduleDefinition { catch_up: 9, ..definition() }),
    ];
    for body in newer {
        let mut world = World::new();
        let error = world.machine.apply(&world.rows, Command { request: 0, body: Some(body) }).unwrap_err();
        assert!(error.0.contains("newer build"), "{error}");
    }
    assert_eq!(CatchUp::try_from(2), Ok(CatchUp::All));
}

/// A sink cannot address a schedule as an invocation, or the reverse.
#[test]
fn run_is_not_a_call() {
    let mut world = firing(Overlap::Allow);
    let flow = world.start_flow(1, plain_flow());
    let incarnation = world.row(flow).incarnation;
    let to_flow = Sink::new(flow, incarnation, 1, Code::SCHEDULED_RUN_DONE);
    let to_schedule = Sink::new(schedule().as_invocation(), row(&world).incarnation, 1, Code::CALL_DONE);
    let outcome = Some(Outcome { kind: Some(OutcomeKind::Success(Bytes::new())), ..Outcome::default() });
    let messages = [to_flow, to_schedule].map(|sink| {
        let response = Response { sink: Some(sink), outcome: outcome.clone(), callee: Bytes::new() };
        abide_model::command::OutboxMessage::new(OutboxBody::Response(response))
    });
    let before = world.rows.all::<Schedules>();
    world.apply(Body::Deliver(abide_model::command::Deliver {
        from: 0,
        first: 1,
        messages: messages.to_vec(),
        cut: 0,
    }));
    assert_eq!((world.codes(flow), world.rows.all::<Schedules>()), (vec![Code::INPUT], before));
}

fn edited(handler: &str, expected: Option<u64>, paused: Option<bool>) -> Body {
    let definition = ScheduleDefinition { handler: handler.into(), first_due: 3000, ..definition() };
    Body::Schedule(Box::new(ScheduleCommand {
        zone_offset: None,
        receipt: None,
        id: Bytes::copy_from_slice(&schedule().to_bytes()),
        action: Some(ScheduleAction::Put(definition)),
        edit: Some(ScheduleEdit { expected, paused }),
    }))
}

#[test]
fn edit_of_a_stale_version_is_refused() {
    let mut world = waiting(definition());
    let read = Some(row(&world).version());
    assert_eq!(answer(&world.apply_request(5, edited("first", read, None))), "Done");
    assert_eq!(answer(&world.changes_nothing(5, edited("second", read, None))), "409");
    assert_eq!(answer(&world.changes_nothing(5, edited("second", None, None))), "409");
    let read = Some(row(&world).version());
    world.apply(to(ScheduleAction::Delete(true)));
    assert_eq!(answer(&world.changes_nothing(5, edited("second", read, None))), "409");
}

#[test]
fn edit_with_the_same_times_keeps_the_due_run() {
    let mut world = firing(Overlap::Allow);
    world.apply(edited("other", Some(row(&world).version()), None));
    let version = row(&world).version();
    world.apply(fired(2000, &[1], 3000));
    assert_eq!((row(&world).runs, row(&world).version()), (1, version));
}

#[test]
fn edit_with_paused_pauses_and_resumes() {
    let mut world = waiting(definition());
    for (paused, state) in [(Some(true), "paused"), (None, "paused"), (Some(false), "waiting")] {
        world.apply(edited("h", Some(row(&world).version()), paused));
        assert_eq!(found(&world), Some(state));
    }
}

#[test]
fn edit_in_an_older_entry_is_a_plain_put() {
    let mut newer = firing(Overlap::Allow);
    newer.machine.set_version(LEVEL_8);
    let mut older = newer.clone();
    newer.apply(edited("h", Some(1), Some(true)));
    older.apply(put(ScheduleDefinition { first_due: 3000, ..definition() }));
    assert_eq!(newer.rows, older.rows);
}

fn serial() -> ScheduleDefinition {
    ScheduleDefinition { overlap: Overlap::Skip as i32, catch_up: CatchUp::All as i32, ..definition() }
}

/// A world where the schedule has queued the times from 1 to `count`, and is due at 3,000.
fn catching_up(count: u64) -> World {
    let mut world = waiting(serial());
    world.at(2000).apply(fire());
    let queued = (1..=count).collect();
    world.apply(to(ScheduleAction::Fire(ScheduleFire { due: 2000, next: 3000, queued, ..ScheduleFire::default() })));
    world
}

fn dequeued(due: u64) -> Body {
    let runs = vec![invoke(due.into(), plain_flow())];
    to(ScheduleAction::Dequeue(ScheduleFire { due, runs, ..ScheduleFire::default() }))
}

#[test]
fn queued_run_starts_once_and_before_new_times() {
    let mut world = catching_up(2);
    world.apply(dequeued(1));
    world.changes_nothing(5, dequeued(2));
    finish(&mut world, 1);
    world.changes_nothing(5, dequeued(1));
    world.at(3000).apply(fire());
    world.apply(fired(3000, &[3], 4000));
    world.apply(dequeued(2));
    let row = row(&world);
    assert_eq!((row.runs, row.skipped, row.due, row.active), (2, 1, 4000, vec![bytes(id(2))]));
}

#[test]
fn queued_runs_that_are_dropped_count_as_skipped() {
    let full = row(&catching_up(limits::SCHEDULE_QUEUED_MAX as u64 + 2));
    assert_eq!((full.skipped, full.queued[0]), (2, 3));
    for (command, skipped) in [(to(ScheduleAction::Pause(true)), 3), (put(definition()), 3), (put(serial()), 0)] {
        let mut world = catching_up(3);
        world.apply(command);
        assert_eq!((row(&world).skipped, row(&world).queued.len() as u64), (skipped, 3 - skipped));
    }
}

#[test]
fn edit_that_empties_the_queue_offers_a_waiting_firing_again() {
    let mut world = catching_up(3);
    world.at(3000).apply(fire());
    let effects = world.apply(edited("h", Some(row(&world).version()), None));
    assert!(effects.iter().any(|effect| matches!(effect, Effect::ScheduleDue { row, .. } if row.queued.is_empty())));
}

#[test]
fn zone_offset_follows_the_due_time_from_level_14() {
    for version in [13, 14] {
        let mut world = World::new();
        world.machine.set_version(version);
        for (before, mut body, offset) in [
            (crate::testing::fire(), put(definition()), 1),
            (crate::testing::fire(), fired(2000, &[], 3000), 2),
            (to(ScheduleAction::Pause(true)), resumed(4000), 3),
        ] {
            world.at(2000).apply(before);
            let Body::Schedule(command) = &mut body else { unreachable!() };
            command.zone_offset = Some(offset);
            world.apply(body);
            assert_eq!(row(&world).zone_offset, (version == 14).then_some(offset));
        }
    }
}
