//! An idempotency key or a workflow key can give two successive invocations the same id. Late commands for the first
//! must not affect the second.

use abide_model::command::{
    Append, AttemptFailed, Body, Deliver, Next, OutboxBody, OutboxMessage, Response, Sink, Target, Turn,
};
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Failure};
use abide_model::table::Timers;

use crate::testing::*;

/// Returns a world with the second incarnation of invocation 1, in the same status as the first.
fn second(target: Target) -> World {
    let mut world = World::new();
    world.apply(invoked(keyed(1, target.clone())));
    assert_eq!(world.row(id(1)).incarnation, 1);
    world.apply(order(id(1), abide_model::command::Verb::Kill));
    world.at(6001).apply(fire());
    assert_eq!(world.status(id(1)), "unknown");
    world.apply(invoked(keyed(1, target)));
    assert_eq!(world.row(id(1)).incarnation, 2);
    world
}

fn append(incarnation: u64) -> Body {
    let messages = vec![run(1), output("x"), end()];
    Body::Append(Append {
        unique: Vec::new(),
        id: bytes(id(1)),
        term: 1,
        attempt: 1,
        messages,
        seen: 1,
        incarnation,
        version: String::new(),
        owner: None,
        confirms_start: false,
        ends_unstarted: false,
        is_idle: false,
        early_promise_ms: 0,
    })
}

#[test]
fn stale_append_changes_nothing() {
    for target in [plain_flow(), flow_on("k")] {
        let mut world = second(target);
        world.ignores(append(1));
        world.apply(append(2));
        assert_eq!(world.status(id(1)), "completed");
    }
}

#[test]
fn stale_turn_changes_nothing() {
    for (target, base) in [(turn_on("k"), Some(version(0, 0))), (plain_turn(), None)] {
        let mut world = second(target);
        let turn = |incarnation| Turn { base, incarnation, ..from_mailbox(1, version(0, 0), vec![set("a", "1")]) };
        let effects = world.changes_nothing(0, Body::Turn(turn(1)));
        assert_eq!(effects, if base.is_some() { vec![rejected()] } else { vec![] });
        world.apply(Body::Turn(turn(2)));
        assert_eq!(world.status(id(1)), "completed");
    }
}

#[test]
fn stale_failure_is_ignored() {
    for target in [plain_flow(), flow_on("k"), turn_on("k"), plain_turn()] {
        let mut world = second(target);
        let attempt = world.row(id(1)).attempt;
        let failed = |incarnation| {
            Body::AttemptFailed(AttemptFailed {
                id: bytes(id(1)),
                term: 1,
                attempt,
                failure: Some(Failure::new(500, "boom")),
                next: Some(Next::Pause(true)),
                incarnation,
                ..AttemptFailed::default()
            })
        };
        world.ignores(failed(1));
        world.apply(failed(2));
        assert_eq!(world.status(id(1)), "paused");
    }
}

fn response(to: InvocationId, incarnation: u64) -> Body {
    let sink = Some(Sink::new(to, incarnation, 2, Code::CALL_DONE));
    let response = Response { sink, outcome: Some(ok("late")), callee: bytes(far(9)) };
    Body::Deliver(Deliver {
        from: 1,
        first: incarnation,
        messages: vec![OutboxMessage::new(OutboxBody::Response(response))],
        cut: 0,
    })
}

#[test]
fn stale_response_is_ignored() {
    let mut world = second(plain_flow());
    world.append(id(1), vec![suspend(&[2], &[])]);
    world.apply(response(id(1), 1));
    assert_eq!((world.status(id(1)), world.codes(id(1))), ("suspended", vec![Code::INPUT]));
    world.apply(response(id(1), 2));
    assert_eq!((world.status(id(1)), world.codes(id(1)).pop()), ("running", Some(Code::CALL_DONE)));
}

#[test]
fn stale_local_response_is_ignored() {
    let mut world = World::new();
    world.apply(invoked(keyed(1, plain_flow())));
    world.append(id(1), vec![call(invoke(2, plain_flow()), 1)]);
    world.append(id(1), vec![output("x"), end()]);
    world.at(6001).apply(fire());
    world.apply(invoked(keyed(1, plain_flow())));
    world.append(id(2), vec![output("late"), end()]);
    assert_eq!(world.codes(id(1)), [Code::INPUT]);
}

/// The first incarnation's sleeps ended with it.
#[test]
fn stale_sleep_does_not_wake() {
    let mut world = World::new();
    world.apply(invoked(keyed(1, plain_flow())));
    world.append(id(1), vec![sleep(7000, 1), output("x"), end()]);
    assert!(world.rows.all::<Timers>().is_empty());
    world.at(6001).apply(fire());
    world.apply(invoked(keyed(1, plain_flow())));
    world.at(7000).apply(fire());
    assert_eq!(world.codes(id(1)), [Code::INPUT]);
}

/// The applied row preserves the counter across restarts.
#[test]
fn incarnation_is_never_reused() {
    let mut world = second(plain_flow());
    assert_eq!(world.machine.last_incarnation(), 2);
    let applied = abide_model::table::AppliedRow {
        log_time: 6001,
        leader_term: 1,
        last_incarnation: world.machine.last_incarnation(),
        listed: world.machine.listed(),
        ..abide_model::table::AppliedRow::default()
    };
    world.machine = crate::Machine::new(abide_model::id::PartitionId(0), 1, &applied);
    world.apply(invoked(invoke(3, plain_flow())));
    assert_eq!(world.row(id(3)).incarnation, 3);
}
