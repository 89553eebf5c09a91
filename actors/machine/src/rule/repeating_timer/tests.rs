use abide_model::command::{Append, Body, Control, Invoke, Next, StateEdit, Target, Turn, Verb};
use abide_model::effect::Effect;
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection, Removal};
use abide_model::id::{InvocationId, Millis, PartitionKey};
use abide_model::limits::REPEATING_TIMERS_MAX;
use abide_model::protocol::Code;
use abide_model::retries::StepRetry;
use abide_model::table::{Invocations, Letters, Objects, Status};
use abide_model::timer::{TimerRule, TimerRun};
use bytes::Bytes;

use crate::testing::*;

const DUE: u64 = 5_000;
const PERIOD: u64 = 60_000;

/// Returns an id in the range of the key `k`, where an erasure searches for it.
fn of_k(unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey::of("k"), unique }
}

fn timer(unique: u128, target: Target) -> Invoke {
    let rule = TimerRule { spec: "cron * * * * * UTC".into(), repeats: true, due: DUE, ..TimerRule::default() };
    Invoke {
        id: bytes(of_k(unique)),
        is_timer: true,
        one_way: true,
        idempotency_key: Some("tick".into()),
        execute_at: DUE,
        timer_rule: Some(Box::new(rule)),
        ..invoke(unique, target)
    }
}

/// Returns the leader's response for timer 1.
fn timer_run(due: u64, unique: u128) -> Body {
    let run = Invoke { id: bytes(of_k(unique)), ..invoke(unique, turn_on("k")) };
    Body::TimerRun(Box::new(TimerRun { timer: bytes(of_k(1)), due, run, next: due + PERIOD, zone_offset: None }))
}

fn shared_run(due: u64, unique: u128) -> Body {
    let Body::TimerRun(mut command) = timer_run(due, unique) else { unreachable!() };
    command.run.target = Some(watcher());
    Body::TimerRun(command)
}

/// Returns an object with state, whose timer 1 has just become due.
fn with_due_timer() -> World {
    let mut world = World::new();
    let sends = vec![timer(1, turn_on("k"))];
    world.apply(Body::Turn(Turn { sends, ..direct(90, version(0, 0), vec![set("a", "1")]) }));
    let effects = world.at(DUE).apply(fire());
    assert!(effects.contains(&Effect::RepeatingTimerDue { timer: of_k(1), at: Millis(DUE) }), "{effects:?}");
    world
}

fn with_started_shared_run() -> World {
    let mut world = with_due_timer();
    world.apply(shared_run(DUE, 2));
    // Until the leader confirms its start, a run counts as waiting anyway.
    let start = Append { id: bytes(of_k(2)), term: 1, attempt: 1, confirms_start: true, ..Append::default() };
    world.apply(Body::Append(start));
    assert!(!world.row(of_k(2)).is_withdrawable);
    world
}

fn unfinished(world: &World) -> usize {
    world.rows.all::<Invocations>().len()
}

#[test]
fn due_timer_reminds_the_leader_and_takes_one_response() {
    let mut world = with_due_timer();
    let effects = world.at(DUE + 2_000).apply(fire());
    assert!(effects.iter().any(|effect| matches!(effect, Effect::RepeatingTimerDue { .. })), "{effects:?}");

    assert_eq!(enqueued(&world.apply(timer_run(DUE, 2))), [of_k(2)]);
    world.ignores(timer_run(DUE, 3));
    world.ignores(timer_run(DUE + PERIOD, 3));
    assert_eq!(world.timers().iter().map(|timer| timer.due.0).collect::<Vec<_>>(), [DUE + PERIOD]);
}

#[test]
fn waiting_run_stands_for_later_times() {
    let mut world = with_due_timer();
    world.apply(timer_run(DUE, 2));
    world.at(DUE + PERIOD).apply(fire());
    assert_eq!(enqueued(&world.apply(timer_run(DUE + PERIOD, 3))), []);

    world.apply(order(of_k(2), Verb::Kill));
    world.at(DUE + 2 * PERIOD).apply(fire());
    assert_eq!(enqueued(&world.apply(timer_run(DUE + 2 * PERIOD, 4))), [of_k(4)]);
}

#[test]
fn shared_run_that_waits_for_its_retry_stands_for_later_times() {
    let mut world = with_started_shared_run();
    world.fail(of_k(2), Next::RetryAfter(10 * PERIOD));
    world.at(DUE + PERIOD).apply(fire());
    world.apply(shared_run(DUE + PERIOD, 3));
    assert_eq!(unfinished(&world), 2, "the timer and one run");
}

#[test]
fn running_shared_run_stands_for_later_times_only_while_it_retries() {
    let runs_after = |prepare: &dyn Fn(&mut World)| {
        let mut world = with_started_shared_run();
        prepare(&mut world);
        world.at(DUE + PERIOD).apply(fire());
        assert!(matches!(world.row(of_k(2)).status, Some(Status::Running(_))));
        world.apply(shared_run(DUE + PERIOD, 3));
        unfinished(&world) - 1
    };
    let step_failed = || message(Code::STEP_FAILED, &StepRetry { completion: 1, failures: 1, ..StepRetry::default() });

    assert_eq!(runs_after(&|world| drop(world.fail(of_k(2), Next::RetryAfter(1)))), 1);
    assert_eq!(runs_after(&|world| drop(world.append(of_k(2), vec![run(1), step_failed()]))), 1);
    assert_eq!(runs_after(&|world| drop(world.append(of_k(2), vec![run(1), step_failed(), ran(1, "1")]))), 2);
}

#[test]
fn timer_that_is_set_again_keeps_its_due_run() {
    for target in [turn_on("k"), flow_on("k")] {
        let mut world = World::new();
        world.apply(invoked(timer(1, target.clone())));
        world.at(DUE).apply(fire());
        world.ignores(invoked(timer(5, target.clone())));

        world.apply(invoked(Invoke { input: "longer".into(), ..timer(6, target) }));
        assert!(world.journal(of_k(1))[0].payload.windows(6).any(|bytes| bytes == b"longer"));
        assert_eq!(enqueued(&world.apply(timer_run(DUE, 2))), [of_k(2)]);
    }
}

#[test]
fn other_timer_of_the_name_withdraws_the_waiting_run() {
    let mut hourly = timer(5, turn_on("k"));
    hourly.timer_rule.as_mut().unwrap().spec = "cron 0 * * * * UTC".into();
    let single = Invoke { timer_rule: None, execute_at: 2 * DUE, ..timer(5, turn_on("k")) };
    for other in [hourly, single] {
        let mut world = with_due_timer();
        world.apply(timer_run(DUE, 2));
        world.apply(invoked(other));
        assert_eq!((world.status(of_k(5)), unfinished(&world)), ("scheduled", 1));
    }
}

#[test]
fn deletion_ends_the_timers_that_its_own_turn_sets_and_the_waiting_run() {
    let mut world = with_due_timer();
    world.apply(invoked(invoke(7, turn_on("k"))));
    world.apply(timer_run(DUE, 2));

    let sends = vec![Invoke { idempotency_key: Some("other".into()), ..timer(8, turn_on("k")) }];
    let removal = Some(Box::new(Removal { deletes_object: true, ..Removal::default() }));
    world.apply(Body::Turn(Turn { sends, removal, ..from_mailbox(7, world.object().version(), vec![]) }));
    assert_eq!((unfinished(&world), world.rows.all::<Objects>().len(), world.timers().len()), (0, 0, 0));
}

#[test]
fn cleared_object_loses_its_timer_and_the_run_after_the_edit() {
    let mut world = with_due_timer();
    world.apply(invoked(invoke(7, turn_on("k"))));
    world.apply(invoked(edit(8, edit_on("k"), &StateEdit { replace: true, ..StateEdit::default() })));
    world.apply(timer_run(DUE, 2));

    world.apply(Body::Turn(from_mailbox(7, world.object().version(), vec![])));
    assert_eq!((unfinished(&world), world.rows.all::<Objects>().len()), (0, 0));
}

#[test]
fn timer_of_a_key_under_erasure_starts_no_run_and_gives_way_to_a_new_one() {
    let id = ErasureId::new(Millis(DUE), 1).to_bytes();
    let start = Some(Erasure { id, keys: KeySelection::key("S", "k"), started_by: Bytes::new() });
    let erase = Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() }));

    let mut world = with_due_timer();
    world.apply(erase.clone());
    world.apply(timer_run(DUE, 2));
    assert_eq!(unfinished(&world), 0);

    let mut world = with_due_timer();
    world.apply(erase);
    world.apply(invoked(timer(5, turn_on("k"))));
    for _ in 0..20 {
        world.apply(fire());
    }
    assert_eq!((world.status(of_k(5)), unfinished(&world)), ("scheduled", 1));
}

#[test]
fn timer_outlives_the_kill_of_its_creator_but_not_its_own() {
    let mut world = with_due_timer();
    world.changes_nothing(
        0,
        Body::Control(Control { creator: Some(bytes(id(90)).into()), ..Control::new(of_k(1), Verb::Kill) }),
    );
    world.apply(order(of_k(1), Verb::Kill));
    assert_eq!(unfinished(&world), 0);
}

#[test]
fn timer_above_the_limit_is_a_dead_letter_unless_it_replaces_one() {
    let mut world = World::new();
    let named = |unique, name: usize| Invoke { idempotency_key: Some(name.to_string()), ..timer(unique, turn_on("k")) };
    for (unique, name) in (1..).zip(0..=REPEATING_TIMERS_MAX) {
        world.apply(invoked(named(unique, name)));
    }
    assert_eq!((unfinished(&world), world.rows.all::<Letters>().len()), (REPEATING_TIMERS_MAX, 1));

    let mut hourly = named(500, 0);
    hourly.timer_rule.as_mut().unwrap().spec = "cron 0 * * * * UTC".into();
    world.apply(invoked(hourly));
    assert_eq!((world.status(of_k(500)), unfinished(&world)), ("scheduled", REPEATING_TIMERS_MAX));
}

#[test]
fn run_that_waits_for_a_condition_stands_for_later_times() {
    let flow_run = |due, unique| {
        let Body::TimerRun(mut command) = timer_run(due, unique) else { unreachable!() };
        command.run.target = Some(flow_on("k"));
        Body::TimerRun(command)
    };
    let mut world = with_due_timer();
    world.apply(flow_run(DUE, 2));
    let release = message(Code::KEY_RELEASE, &abide_model::key_wait::KeyRelease::default());
    world.append(of_k(2), vec![release, suspend(&[1], &[])]);
    world.at(DUE + PERIOD).apply(fire());
    world.apply(flow_run(DUE + PERIOD, 3));
    assert_eq!(unfinished(&world), 2, "the timer and one run");
}
