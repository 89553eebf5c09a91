//! Mailboxes, dead letters, state and journals at their limits.

use abide_model::command::{
    Append, Body, Deliver, FlowMessage, Invoke, LetterCommand, OutboxBody, OutboxMessage, OutcomeKind, StateEdit, Turn,
    Verb,
};
use abide_model::effect::Effect;
use abide_model::limits::{LETTER_RETENTION_MS, LETTERS_MAX};
use abide_model::protocol::{Code, Failure, Output, OutputResult, SetState, SignalId, Value};
use abide_model::quota::Quotas;
use abide_model::table::{CrowdedMailboxes, Letters};
use bytes::Bytes;

use crate::testing::*;

const SMALL: Quotas = Quotas { mailbox: 4, state_bytes: 2_000, journal_bytes: 100_000 };

fn world() -> World {
    let mut world = World::of(0, 2);
    world.machine.set_quotas(SMALL);
    world
}

fn sent(n: u128, key: &str) -> Invoke {
    Invoke { one_way: true, invoked_by: bytes(far(1)), ..invoke(n, turn_on(key)) }
}

pub(super) fn delivery(first: u64, invokes: impl IntoIterator<Item = Invoke>) -> Body {
    let messages = invokes.into_iter().map(|invoke| OutboxMessage::new(OutboxBody::Invoke(Box::new(invoke)))).collect();
    Body::Deliver(Deliver { from: 1, first, messages, cut: 0 })
}

/// Returns a message that becomes a dead letter on arrival.
pub(super) fn invalid(n: u64, invoked_by: Bytes) -> Invoke {
    Invoke {
        idempotency_key: Some(text(abide_model::limits::IDEMPOTENCY_KEY_BYTES_MAX + 1)),
        invoked_by,
        ..sent(n.into(), "k")
    }
}

fn text(len: usize) -> String {
    "x".repeat(len)
}

fn failed_with(effects: &[Effect]) -> Option<Failure> {
    effects.iter().find_map(|effect| match effect {
        Effect::Completed { outcome, .. } => match &outcome.kind {
            Some(OutcomeKind::Failure(failure)) => Some(failure.clone()),
            _ => None,
        },
        _ => None,
    })
}

fn assert_too_large(effects: &[Effect], setting: &str) {
    let failure = failed_with(effects).unwrap();
    assert!(failure.code == 413 && failure.message.contains(setting), "{failure:?}");
}

fn failing(code: u32) -> Vec<FlowMessage> {
    let result = Some(OutputResult::Failure(Failure::new(code, "no")));
    vec![message(Code::OUTPUT, &Output { name: String::new(), result }), end()]
}

#[test]
fn committed_messages_to_full_mailbox_run_in_order() {
    let mut world = world();
    let effects = world.apply(delivery(1, (1..=6).map(|n| sent(n, "k")).chain([sent(50, "other")])));
    assert!(enqueued(&effects).contains(&id(50)), "other keys do not wait");
    let sender = world.start_flow(60, plain_flow());
    world.append(sender, vec![one_way(sent(7, "k"), 1), call(sent(8, "k"), 2)]);
    assert_eq!(refusal(&world.changes_nothing(5, invoked(invoke(70, turn_on("k"))))), Some(430));
    for n in 1..=8 {
        let effects = world.apply(Body::Turn(from_mailbox(n, version(0, 0), vec![])));
        assert!(effects.contains(&completed(id(n), ok("ok"))), "{n}: {effects:?}");
    }
    assert!(world.object().is_idle() && world.rows.all::<Letters>().is_empty());
}

#[test]
fn mailbox_is_indexed_while_half_full() {
    let mut world = world();
    let crowded = |world: &World| world.rows.row::<CrowdedMailboxes>(&object("k")).is_some();
    for (n, expected) in [(1, false), (2, true)] {
        world.apply(invoked(invoke(n, turn_on("k"))));
        assert_eq!(crowded(&world), expected);
    }
    world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![])));
    assert!(!crowded(&world));
    // A mailbox that filled before the upgrade is indexed by its first refusal.
    world.machine.set_version(LEVEL_8);
    world.apply(delivery(1, (3..=5).map(|n| sent(n, "k"))));
    assert!(!crowded(&world));
    world.machine.set_version(LEVEL_9);
    assert_eq!(refusal(&world.apply_request(5, invoked(invoke(6, turn_on("k"))))), Some(430));
    assert!(crowded(&world));
}

#[test]
fn flood_of_letters_stays_for_its_retention_and_expires_in_chunks() {
    let mut world = World::of(0, 2);
    let flood = LETTERS_MAX + 20;
    world.at(1_000).apply(delivery(1, (0..flood).map(|n| invalid(n, Bytes::new()))));
    for (n, time, left) in [(1, 999, flood + 1), (2, 1_000, flood - 14), (3, 1_000, LETTERS_MAX)] {
        world.at(time + LETTER_RETENTION_MS).apply(delivery(flood + n, [invalid(n, Bytes::new())]));
        assert_eq!(world.rows.all::<Letters>().len() as u64, left);
    }
}

#[test]
fn letters_of_handlers_are_never_dropped() {
    let mut world = world();
    world.machine.set_version(LEVEL_9);
    let oldest = |world: &World| world.rows.all::<Letters>()[..3].iter().map(|(key, _)| key.1).collect::<Vec<_>>();
    let sender = |n| if [0, 2].contains(&n) { bytes(far(1)) } else { Bytes::new() };
    world.apply(delivery(1, (0..LETTERS_MAX).map(|n| invalid(n, sender(n)))));
    world.apply(delivery(LETTERS_MAX + 1, (0..5).map(|n| invalid(n, Bytes::new()))));
    assert_eq!(oldest(&world), [0, 2, 5]);
    world.machine.set_version(LEVEL_8);
    world.apply(delivery(LETTERS_MAX + 6, [invalid(1, Bytes::new())]));
    assert_eq!(oldest(&world), [0, 2, 6]);
    world.machine.set_version(LEVEL_9);
    world.apply(Body::Letter(LetterCommand {
        service: "S".into(),
        seq: 2,
        redrive_as: bytes(id(9)),
        ..LetterCommand::default()
    }));
    assert_eq!((oldest(&world), world.row(id(9)).invoked_by), (vec![0, 6, 7], bytes(far(1))));
}

#[test]
fn turn_that_grows_state_past_limit_fails_and_sends_nothing() {
    let mut world = world();
    let exact = vec![set("a", &text(999)), set("b", &text(999))];
    assert_eq!(failed_with(&world.apply(Body::Turn(direct(1, version(0, 0), exact)))), None);
    let turn = Turn { sends: vec![sent(9, "other")], ..direct(2, version(1, 9), vec![set("b", &text(1_000))]) };
    let effects = world.changes_nothing(5, Body::Turn(turn));
    assert_too_large(&effects, "state_bytes_max");
    assert!(effects.contains(&rejected()));
    world.apply(invoked(invoke(3, turn_on("k"))));
    assert_too_large(&world.apply(Body::Turn(from_mailbox(3, version(1, 9), vec![set("c", "")]))), "state_bytes_max");
    assert!(world.object().is_idle() && world.field("c").is_none());
}

#[test]
fn stored_state_above_limit_changes_and_shrinks() {
    let mut world = world();
    world.machine.set_version(LEVEL_8);
    world.apply(Body::Turn(direct(1, version(0, 0), vec![set("a", &text(5_000)), set("n", "1")])));
    assert_eq!(world.object().state_bytes, 0);
    world.machine.set_version(LEVEL_9);
    for (change, fails) in [
        (set("n", "10"), true),
        (set("n", "2"), false),
        (set("a", &text(4_000)), false),
        (set("a", &text(4_001)), true),
    ] {
        let base = world.object().version();
        assert_eq!(failed_with(&world.apply(Body::Turn(direct(2, base, vec![change])))).is_some(), fails);
    }
}

#[test]
fn flow_writes_count_together_against_state_limit() {
    let mut world = world();
    let flow = world.start_flow(1, flow_on("k"));
    world.append(flow, vec![set_state("a", &text(1_500))]);
    world.append(flow, vec![set_state("b", &text(1_500)), clear("a")]);
    world.append(flow, vec![clear_all(), set_state("c", &text(1_500))]);
    let effects =
        world.append(flow, vec![set_state("d", "1"), run(1), set_state("e", "1"), set_state("f", &text(600))]);
    assert_too_large(&effects, "state_bytes_max");
    assert_eq!(world.fields(&object("k")).into_keys().collect::<Vec<_>>(), ["c", "d"]);
    assert!(world.object().is_idle());
}

#[test]
fn flow_from_before_the_upgrade_may_exceed_state_limit() {
    let mut world = world();
    world.machine.set_version(LEVEL_8);
    let flow = world.start_flow(1, flow_on("k"));
    world.machine.set_version(LEVEL_9);
    world.append(flow, vec![set_state("a", &text(5_000))]);
    assert_eq!(world.fields(&object("k")).into_keys().collect::<Vec<_>>(), ["a"]);
}

/// The exact count takes three bytes for each invalid one, so the margin of `has_room` decides the result.
#[test]
fn invalid_name_near_state_limit_pauses_the_flow_as_in_earlier_releases() {
    let mut world = world();
    world.machine.set_version(LEVEL_13);
    let flow = world.start_flow(1, flow_on("k"));
    let write = SetState { key: vec![0xff; 900].into(), value: Some(Value::default()), name: String::new() };
    world.append(flow, vec![message(Code::SET_STATE, &write)]);
    assert_eq!(world.status(flow), "paused");
}

#[test]
fn edit_that_grows_state_past_limit_fails() {
    let mut world = world();
    for (field, replace, fails) in [("a", false, false), ("b", false, true), ("b", true, false)] {
        let change = StateEdit { changes: vec![set(field, &text(1_500))], replace, expected: None };
        assert_eq!(failed_with(&world.apply(invoked(edit(1, edit_on("k"), &change)))).is_some(), fails);
    }
}

#[test]
fn journal_at_byte_limit_cancels_flow_with_reason() {
    let mut world = world();
    let flow = world.start_flow(1, plain_flow());
    // The room for compensation does not depend on how far this entry overshoots.
    world.append(flow, vec![run(1), ran(1, &text(200_000))]);
    world.append(flow, vec![run(2), ran(2, "undone")]);
    assert_eq!(world.codes(flow)[3..], [Code::SIGNAL, Code::RUN, Code::RUN_DONE]);
    assert_too_large(&world.clone().append(flow, failing(409)), "journal_bytes_max");
    assert_eq!(failed_with(&world.clone().append(flow, failing(402))).unwrap().code, 402);
    assert_too_large(&world.append(flow, (3..20).map(run).collect()), "journal_bytes_max");
}

#[test]
fn deployed_flow_at_a_limit_pauses_and_continues_once_it_is_raised() {
    for (step_bytes, state_bytes, setting) in [(1, 3_000, "state_bytes_max"), (200_000, 1, "journal_bytes_max")] {
        let write = || set_state("b", &text(state_bytes));
        let reach_limit = |level| {
            let mut world = world();
            world.machine.set_version(level);
            let id = bytes(world.start_flow(1, flow_on("k")));
            let messages =
                [vec![set_state("a", "1"), run(1), ran(1, &text(step_bytes)), write()], failing(409)].concat();
            let append = Append { id, term: 1, attempt: 1, messages, version: "dp_1".into(), ..Append::default() };
            let effects = world.apply(Body::Append(append));
            (world, effects)
        };
        assert_too_large(&reach_limit(LEVEL_13).1, setting);
        let (mut world, _) = reach_limit(LEVEL_14);
        assert_eq!(world.status(id(1)), "paused");
        assert!(world.row(id(1)).last_failure.unwrap().message.contains(setting));
        world.machine.set_quotas(Quotas::IMPLIED);
        world.apply(order(id(1), Verb::Resume));
        world.append(id(1), vec![write()]);
        assert_eq!(world.codes(id(1))[1..], [Code::SET_STATE, Code::RUN, Code::RUN_DONE, Code::SET_STATE]);
    }
}

#[test]
fn state_name_of_300_bytes_needs_level_14() {
    for (level, status) in [(LEVEL_13, "paused"), (LEVEL_14, "running")] {
        let mut world = world();
        world.machine.set_version(level);
        let flow = world.start_flow(1, flow_on("k"));
        world.append(flow, vec![set_state(&text(300), "1")]);
        assert_eq!(world.status(flow), status);
    }
}

#[test]
fn flow_of_11_000_steps_completes() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    world.append(flow, (1..=11_000).flat_map(|n| [run(n), ran(n, "1")]).collect());
    assert!(!world.row(flow).full);
    assert!(world.append(flow, vec![output("ok"), end()]).contains(&completed(flow, ok("ok"))));
}

#[test]
fn journal_from_before_upgrade_has_no_byte_limit() {
    let mut world = world();
    world.machine.set_version(LEVEL_8);
    let flow = world.start_flow(1, plain_flow());
    world.machine.set_version(LEVEL_9);
    world.append(flow, (1..=3).flat_map(|n| [run(n), ran(n, &text(200_000))]).collect());
    assert!(!world.row(flow).full);
}

#[test]
fn nearly_full_journal_takes_signals_of_handlers_only() {
    let mut world = world();
    let flow = world.start_flow(1, plain_flow());
    world.append(flow, vec![run(1), ran(1, &text(85_000))]);
    let body = signal(flow, SignalId::Name("go".into()));
    assert_eq!(refusal(&world.changes_nothing(5, body.clone())), Some(429));
    let Body::Signal(signal) = body else { unreachable!() };
    world.apply(Body::Deliver(Deliver {
        from: 1,
        first: 1,
        messages: vec![OutboxMessage::new(OutboxBody::Signal(signal))],
        cut: 0,
    }));
    assert_eq!(world.codes(flow).last(), Some(&Code::SIGNAL));
}
