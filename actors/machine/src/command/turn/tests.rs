use abide_model::command::{Append, AwakeableCompletion, Body, FieldChange, Invoke, Next, Signal, Sink, Turn, Verb};
use abide_model::effect::Effect;
use abide_model::id::PartitionId;
use abide_model::limits;
use abide_model::protocol::{Code, SignalId};
use abide_model::table::{ObjectRow, Outbox};
use bytes::Bytes;

use crate::testing::*;

#[test]
fn direct_turn_on_the_applied_state_takes_effect() {
    let mut world = World::new();
    let changes = vec![set("n", "1"), set("m", "x")];
    let effects = world.apply_request(5, Body::Turn(direct(1, version(0, 0), changes)));
    assert_eq!(effects, [accepted(5, id(1)), completed(id(1), ok("ok"))]);
    let fields = world.object().fields;
    assert_eq!(world.object(), ObjectRow { state: Some(version(1, 9)), fields, ..ObjectRow::default() });
    assert_eq!((world.field("n"), world.status(id(1))), (Some("1".into()), "unknown"));
    // The activation's next turn ran on this turn's state.
    let removal = FieldChange { field: "m".into(), value: None };
    let effects = world.apply_request(6, Body::Turn(direct(2, version(1, 9), vec![removal])));
    assert_eq!(effects, [accepted(6, id(2)), completed(id(2), ok("ok"))]);
    assert_eq!((world.field("m"), world.object().version()), (None, version(2, 9)));
}

#[test]
fn turn_that_changes_nothing_leaves_the_version() {
    let mut world = World::new();
    world.apply(Body::Turn(direct(1, version(0, 0), vec![])));
    assert!(world.rows.0.is_empty());
}

#[test]
fn error_is_an_outcome() {
    let mut world = World::new();
    let turn = Turn { outcome: Some(failure(500, "no")), ..direct(1, version(0, 0), vec![]) };
    assert_eq!(world.apply_request(5, Body::Turn(turn)), [accepted(5, id(1)), completed(id(1), failure(500, "no"))]);
}

/// The rejection precedes `Enqueued`, so the request does not run on the invalid state.
#[test]
fn direct_turn_on_another_state_goes_into_the_mailbox() {
    for base in [Some(version(1, 9)), Some(version(0, 9)), None] {
        let mut world = World::new();
        let turn = Turn { base, ..direct(1, version(0, 0), vec![set("n", "1")]) };
        let effects = world.apply_request(5, Body::Turn(turn));
        assert_eq!((effects[0].clone(), effects[1].clone()), (rejected(), accepted(5, id(1))));
        assert_eq!((enqueued(&effects[2..]), effects.len()), (vec![id(1)], 3));
        assert_eq!((world.status(id(1)), world.field("n")), ("pending", None));
    }
}

#[test]
fn direct_turn_overtakes_nothing() {
    let mut world = World::new();
    world.apply(invoked(invoke(1, turn_on("k"))));
    let effects = world.apply_request(5, Body::Turn(direct(2, version(0, 0), vec![set("n", "1")])));
    assert_eq!(effects[0], rejected());
    assert_eq!((world.object().tail, world.field("n")), (2, None));
    // A flow or a paused turn at the front also blocks the key.
    let mut world = World::new();
    world.start_flow(1, flow_on("k"));
    assert_eq!(world.apply(Body::Turn(direct(2, version(0, 0), vec![])))[0], rejected());
}

#[test]
fn repeated_direct_turn_is_answered_from_the_first() {
    let mut world = World::new();
    let turn = |n: &str, base| record(id(1), Some(keyed(1, turn_on("k"))), base, vec![set("n", n)]);
    world.apply_request(5, Body::Turn(turn("1", version(0, 0))));
    let effects = world.changes_nothing(6, Body::Turn(turn("2", version(1, 9))));
    let answer = kept(id(1), ok("ok"), 6000);
    assert_eq!(effects, [known(6, id(1)), answer, rejected()]);
    assert_eq!(world.field("n"), Some("1".into()));
}

#[test]
fn repeated_direct_turn_waits_for_the_one_in_the_mailbox() {
    let mut world = World::new();
    world.apply(invoked(keyed(1, turn_on("k"))));
    let turn = record(id(1), Some(keyed(1, turn_on("k"))), version(0, 0), vec![set("n", "1")]);
    assert_eq!(world.changes_nothing(6, Body::Turn(turn)), [known(6, id(1)), rejected()]);
}

#[test]
fn turns_of_the_mailbox_take_effect_in_its_order() {
    let mut world = World::new();
    for n in 1..=3 {
        world.apply(invoked(keyed(n, turn_on("k"))));
    }
    // The turn does not hold the key yet.
    let effects = world.apply(Body::Turn(from_mailbox(2, version(0, 0), vec![set("n", "2")])));
    assert_eq!((effects, world.field("n")), (vec![rejected()], None));
    let effects = world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "1")])));
    assert_eq!(effects, [timer_set(6000), completed(id(1), ok("ok"))]);
    let effects = world.apply(Body::Turn(from_mailbox(2, version(1, 9), vec![set("n", "2")])));
    assert_eq!(effects, [timer_set(6000), completed(id(2), ok("ok"))]);
    assert_eq!((world.object().head, world.completion(id(2)).created_at), (2, 1000));
    // A turn that ran on outdated state is rejected and stays queued.
    let effects = world.apply(Body::Turn(from_mailbox(3, version(1, 9), vec![set("n", "3")])));
    assert_eq!((effects, world.status(id(3)), world.field("n")), (vec![rejected()], "pending", Some("2".into())));
}

#[test]
fn flow_behind_a_turn_starts_when_the_turn_is_done() {
    let mut world = World::new();
    world.apply(invoked(invoke(1, turn_on("k"))));
    world.apply(invoked(invoke(2, flow_on("k"))));
    let effects = world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![])));
    assert_eq!(effects, [completed(id(1), ok("ok")), start(id(2))]);
}

/// Invariant I6.
#[test]
fn second_record_of_a_turn_does_nothing() {
    let mut world = World::new();
    world.apply(invoked(keyed(1, turn_on("k"))));
    world.apply(invoked(invoke(2, plain_turn())));
    world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "1")])));
    world.ignores(Body::Turn(from_mailbox(1, version(1, 9), vec![set("n", "2")])));
    // A non-exclusive turn also sends its messages only once.
    let sends = vec![invoke(30, plain_turn())];
    let turn = Turn { sends, base: None, ..record(id(2), None, version(0, 0), vec![]) };
    let effects = world.apply(Body::Turn(turn.clone()));
    assert_eq!(effects, [completed(id(2), ok("ok")), accepted(0, id(30)), start(id(30))]);
    world.ignores(Body::Turn(turn));
}

/// The writer distinguishes states of the same version, so a turn on an invalid state never matches.
#[test]
fn turns_on_killed_turn_state_have_no_effect() {
    let mut world = World::new();
    for n in 1..=3 {
        world.apply(invoked(invoke(n, turn_on("k"))));
    }
    let effects = world.apply(order(id(1), Verb::Kill));
    // The abort invalidates the answers that the driver holds.
    assert!(effects.contains(&abort(id(1), Some("k"))));
    world.ignores(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "void")])));
    assert_eq!(world.apply(Body::Turn(from_mailbox(2, version(1, 9), vec![set("n", "2")]))), [rejected()]);
    // Another activation also writes version 1, but the old turn still does not match.
    let other = Turn { activation: 10, ..from_mailbox(2, version(0, 0), vec![set("n", "other")]) };
    world.apply(Body::Turn(other));
    assert_eq!(world.apply(Body::Turn(from_mailbox(3, version(1, 9), vec![set("n", "3")]))), [rejected()]);
    assert_eq!((world.field("n"), world.object().version()), (Some("other".into()), version(1, 10)));
}

/// A killed turn that changed no state does not invalidate the turns that ran after it.
#[test]
fn killed_read_only_turn_keeps_later_turns_valid() {
    let mut world = World::new();
    for n in 1..=2 {
        world.apply(invoked(invoke(n, turn_on("k"))));
    }
    world.apply(order(id(1), Verb::Kill));
    world.ignores(Body::Turn(from_mailbox(1, version(0, 0), vec![])));
    world.apply(Body::Turn(from_mailbox(2, version(0, 0), vec![set("n", "2")])));
    assert_eq!(world.field("n"), Some("2".into()));
}

#[test]
fn retried_turn_ends_by_its_record() {
    let mut world = World::new();
    for n in 1..=2 {
        world.apply(invoked(invoke(n, turn_on("k"))));
    }
    world.fail(id(1), Next::RetryAfter(10));
    // Records of earlier attempts are ignored during the backoff.
    assert_eq!(world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "1")]))), [rejected()]);
    world.at(1010).apply(fire());
    assert_eq!(world.status(id(1)), "running");
    // The turn applies only to the state version that it ran on.
    assert_eq!(world.apply(Body::Turn(from_mailbox(1, version(7, 7), vec![set("n", "1")]))), [rejected()]);
    assert_eq!(world.status(id(1)), "running");
    let effects = world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "1")])));
    assert_eq!((effects, world.field("n")), (vec![completed(id(1), ok("ok"))], Some("1".into())));
    assert_eq!(world.object().head, 1);
}

#[test]
fn paused_turn_takes_no_record() {
    let mut world = World::new();
    world.apply(invoked(invoke(1, turn_on("k"))));
    world.fail(id(1), Next::Pause(true));
    assert_eq!(world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "1")]))), [rejected()]);
    assert_eq!(world.status(id(1)), "paused");
}

#[test]
fn turns_that_are_not_exclusive_have_no_state_to_change() {
    for target in [reader(), plain_turn()] {
        let mut world = World::new();
        let turn =
            Turn { base: None, ..record(id(1), Some(keyed(1, target.clone())), version(0, 0), vec![set("n", "1")]) };
        let effects = world.apply_request(5, Body::Turn(turn));
        assert_eq!(effects, [accepted(5, id(1)), timer_set(6000), completed(id(1), ok("ok"))]);
        assert_eq!((world.field("n"), world.object()), (None, ObjectRow::default()));
    }
}

#[test]
fn sends_go_to_their_partitions_with_the_state() {
    let mut world = World::of(0, 2);
    let away = Invoke { id: bytes(far(31)), ..invoke(31, turn_on("q")) };
    let sends = vec![invoke(30, turn_on("q")), away.clone(), Invoke { execute_at: 1200, ..invoke(32, plain_turn()) }];
    let effects = world.apply_request(5, Body::Turn(Turn { sends, ..direct(1, version(0, 0), vec![set("n", "1")]) }));
    assert_eq!(enqueued(&effects), [id(30)]);
    let message = world.rows.row::<Outbox>(&(PartitionId(1), 1)).unwrap();
    let sent = Invoke { invoked_by: bytes(id(1)), ..away };
    assert_eq!(
        message,
        abide_model::command::OutboxMessage::new(abide_model::command::OutboxBody::Invoke(Box::new(sent)))
    );
    assert!(effects.contains(&Effect::Ship { to: PartitionId(1), seq: 1, message }));
    assert_eq!((world.status(id(32)), world.row(id(30)).invoked_by), ("scheduled", bytes(id(1))));
}

#[test]
fn turn_cancels_unstarted_invocation() {
    let mut world = World::of(0, 2);
    let later = Invoke { execute_at: 5_000, ..invoke(30, turn_on("q")) };
    let first = Turn { sends: vec![later], ..direct(1, version(0, 0), vec![]) };
    world.apply(Body::Turn(first));
    assert_eq!(world.status(id(30)), "scheduled");
    let cancels = vec![bytes(id(30)), bytes(far(31)), bytes(id(99)), Bytes::from_static(b"none")];
    let effects = world.apply_request(5, Body::Turn(Turn { cancels, ..direct(2, version(0, 0), vec![]) }));
    assert_eq!(world.status(id(30)), "unknown");
    let shipped = effects.iter().filter(|effect| matches!(effect, Effect::Ship { to: PartitionId(1), .. })).count();
    assert_eq!(shipped, 1, "{effects:?}");
}

#[test]
fn completions_of_awakeables_keep_their_places_among_other_messages() {
    use abide_model::command::OutboxBody;

    let mut world = World::of(0, 2);
    let completion = |unique, earlier_messages| {
        let signal = Signal { target: bytes(far(unique)), signal: Some(SignalId::Index(17)), ..Signal::default() };
        AwakeableCompletion { signal, earlier_messages }
    };
    let turn = Turn {
        awakeables: vec![completion(10, 0), completion(12, 1), completion(14, 2), completion(16, 3)],
        cancels: vec![bytes(far(11)), bytes(far(15))],
        sends: vec![Invoke { id: bytes(far(13)), earlier_cancels: 1, ..invoke(13, turn_on("q")) }],
        ..direct(1, version(0, 0), vec![])
    };

    let mut targets = Vec::new();
    for effect in world.apply_request(5, Body::Turn(turn)) {
        let Effect::Ship { message, .. } = effect else { continue };
        match message.body {
            Some(OutboxBody::Signal(signal)) => targets.push(signal.target),
            Some(OutboxBody::Invoke(invoke)) => targets.push(invoke.id),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(targets, (10..=16).map(|unique| bytes(far(unique))).collect::<Vec<_>>());
}

/// A message to the same object queues after the turn that sent it.
#[test]
fn turn_may_send_to_its_own_object() {
    let mut world = World::new();
    let sends = vec![invoke(30, turn_on("k"))];
    let effects = world.apply_request(5, Body::Turn(Turn { sends, ..direct(1, version(0, 0), vec![set("n", "1")]) }));
    assert_eq!((enqueued(&effects), others(&effects).len()), (vec![id(30)], 3));
    world.apply(Body::Turn(from_mailbox(30, version(1, 9), vec![set("n", "2")])));
    assert_eq!(world.field("n"), Some("2".into()));
}

#[test]
fn void_turn_sends_nothing() {
    let mut world = World::new();
    let sends = vec![invoke(30, plain_turn())];
    world.apply(Body::Turn(Turn { sends, ..direct(1, version(5, 5), vec![]) }));
    assert_eq!(world.status(id(30)), "unknown");
}

#[test]
fn caller_inside_the_cluster_is_answered() {
    let mut world = World::new();
    let caller = world.start_flow(11, plain_flow());
    let sink = Some(Sink::new(caller, 1, 2, Code::CALL_DONE));
    let accept = Some(Invoke { sink, ..invoke(1, turn_on("k")) });
    world.apply(Body::Turn(record(id(1), accept, version(0, 0), vec![])));
    assert_eq!(world.codes(caller), [Code::INPUT, Code::CALL_DONE]);
}

#[test]
fn malformed_direct_turns_are_refused_and_void() {
    let mut world = World::new();
    let good = direct(1, version(0, 0), vec![]);
    let turn = Turn { id: Bytes::new(), ..good.clone() };
    assert_eq!(refusal(&world.changes_nothing(5, Body::Turn(turn))), Some(400));
    let other = Turn { accept: Some(Box::new(invoke(2, turn_on("k")))), ..good.clone() };
    let long = "x".repeat(limits::STATE_NAME_BYTES_MAX + 1);
    let input = Bytes::from(vec![0; limits::BODY_BYTES_MAX + 1]);
    let value = Some(Bytes::from(vec![0; limits::STATE_VALUE_BYTES_MAX + 1]));
    for (code, turn) in [
        (400, other),
        (400, Turn { accept: Some(Box::new(Invoke { input, ..invoke(1, turn_on("k")) })), ..good.clone() }),
        (413, Turn { sends: vec![invoke(2, plain_turn()); limits::SENDS_PER_TURN_MAX + 1], ..good.clone() }),
        (413, Turn { changes: vec![set(&long, "")], ..good.clone() }),
        (413, Turn { changes: vec![FieldChange { field: "f".into(), value }], ..good.clone() }),
    ] {
        let effects = world.changes_nothing(5, Body::Turn(turn));
        assert_eq!((effects[0].clone(), refusal(&effects), effects.len()), (rejected(), Some(code), 2));
    }
}

/// A retry would exceed the limit again. The activation becomes invalid.
#[test]
fn turn_of_the_mailbox_that_breaks_a_limit_fails() {
    let mut world = World::new();
    for n in 1..=2 {
        world.apply(invoked(keyed(n, turn_on("k"))));
    }
    let changes = vec![set(&"x".repeat(limits::STATE_NAME_BYTES_MAX + 1), "")];
    let effects = world.apply(Body::Turn(from_mailbox(1, version(0, 0), changes)));
    assert_eq!(effects[0], rejected());
    let outcome = world.completion(id(1)).outcome.unwrap();
    assert!(matches!(&outcome.kind, Some(abide_model::command::OutcomeKind::Failure(failure)) if failure.code == 413));
    assert_eq!(others(&effects)[1..], [timer_set(6000), completed(id(1), outcome), abort(id(1), Some("k"))]);
    assert_eq!((enqueued(&effects), world.object().version()), (vec![id(2)], version(0, 0)));
}

#[test]
fn flow_cannot_end_by_a_record() {
    let mut world = World::new();
    world.start_flow(1, flow_on("k"));
    assert_eq!(world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![set("n", "1")]))), [rejected()]);
    let accept = Some(invoke(2, flow_on("q")));
    let effects = world.apply(Body::Turn(record(id(2), accept, version(0, 0), vec![])));
    assert!(matches!(effects[0], Effect::TurnRejected { .. }));
    assert_eq!(world.status(id(2)), "running");
}

#[test]
fn delayed_direct_turn_waits() {
    let mut world = World::new();
    let accept = Some(Invoke { execute_at: 1001, ..invoke(1, turn_on("k")) });
    world.apply(Body::Turn(record(id(1), accept, version(0, 0), vec![set("n", "1")])));
    assert_eq!((world.status(id(1)), world.field("n")), ("scheduled", None));
}

#[test]
fn signal_does_not_disturb_a_turn() {
    let mut world = World::new();
    world.apply(invoked(invoke(1, plain_turn())));
    world.apply(signal(id(1), SignalId::Index(17)));
    let effects = world.apply(Body::Turn(Turn { base: None, ..record(id(1), None, version(0, 0), vec![]) }));
    assert_eq!(effects, [completed(id(1), ok("ok"))]);
}

#[test]
fn named_timer_that_ends_frees_its_name() {
    let mut world = World::new();
    let timer = |n| Invoke { is_timer: true, idempotency_key: Some("t".into()), ..invoke(n, turn_on("q")) };
    let names = |world: &World| world.rows.all::<abide_model::table::NamedTimers>().len();
    world.apply(Body::Turn(Turn { sends: vec![timer(30), timer(31)], ..direct(1, version(0, 0), vec![]) }));
    assert_eq!((world.status(id(30)), names(&world)), ("unknown", 1));
    world.apply(Body::Turn(from_mailbox(31, version(0, 0), vec![])));
    assert_eq!(names(&world), 0);
}

#[test]
fn due_timer_is_replaced_until_its_start_is_confirmed() {
    for (level, confirmations, status) in [(LEVEL_14, 0, "running"), (LEVEL_15, 0, "unknown"), (LEVEL_15, 2, "running")]
    {
        let mut world = World::new();
        world.machine.set_version(level);
        let timer = |n| Invoke { is_timer: true, idempotency_key: Some("t".into()), ..invoke(n, flow_on("q")) };
        world.apply(invoked(timer(1)));
        for number in 0..confirmations {
            let append = Append { id: bytes(id(1)), term: 1, attempt: 1, confirms_start: true, ..Append::default() };
            let effects = world.apply(Body::Append(append));
            assert_eq!(effects.contains(&Effect::Start { invocation: id(1) }), number == 0);
        }
        world.machine.set_version(LEVEL_15);
        world.apply(invoked(timer(2)));
        assert_eq!(world.status(id(1)), status);
    }
}
