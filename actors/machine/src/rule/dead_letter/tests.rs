//! The cases of [`super`].

use abide_model::command::{Access, Body, FlowMessage, Invoke, LetterCommand, Next, Outcome, Sink, Target, Turn, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::id::InvocationId;
use abide_model::limits::{LETTER_RETENTION_MS, LETTERS_MAX, MAILBOX_MAX, NUMBERS_SKIPPED_MIN};
use abide_model::protocol::{Code, Failure, Header, Output, OutputResult, ProposeRunCompletion, RunResult};
use abide_model::restart::RestartOrigin;
use abide_model::table::{Invocations, LetterBounds, LetterBoundsRow, LetterRow, Letters, ObjectRow, Objects, Table};
use bytes::Bytes;

use crate::history;
use crate::testing::*;

fn one_way_to(n: u128, target: Target) -> Invoke {
    let headers = vec![Header { key: "h".into(), value: "v".into() }];
    Invoke { one_way: true, headers, journal_retention_ms: 70, state_ttl_ms: 9, ..invoke(n, target) }
}

fn failing(code: u32) -> Vec<FlowMessage> {
    let result = Some(OutputResult::Failure(Failure::new(code, "no")));
    vec![message(Code::OUTPUT, &Output { name: String::new(), result }), end()]
}

fn letters(world: &World) -> Vec<((String, u64), LetterRow)> {
    world.rows.all::<Letters>()
}

fn bounds(world: &World) -> LetterBoundsRow {
    world.rows.row::<LetterBounds>(&"S".into()).unwrap_or_default()
}

fn to(seq: u64, redrive_as: Bytes) -> Body {
    Body::Letter(LetterCommand { service: "S".into(), seq, redrive_as, ..LetterCommand::default() })
}

/// A world with a letter of the flow 1 on `k`.
fn with_letter() -> World {
    let mut world = World::new();
    world.apply(invoked(one_way_to(1, flow_on("k"))));
    world.at(1500).append(id(1), failing(400));
    assert_eq!(letters(&world).len(), 1);
    world
}

#[test]
fn failed_one_way_flow_leaves_a_letter() {
    let world = with_letter();
    let expected = LetterRow {
        invocation: bytes(id(1)),
        target: Some(flow_on("k")),
        input: Bytes::from_static(b"in"),
        headers: vec![Header { key: "h".into(), value: "v".into() }],
        failure: Some(Failure::new(400, "no")),
        created_at: 1000,
        failed_at: 1500,
        attempt: 1,
        journal_retention_ms: 70,
        state_ttl_ms: 9,
        ..LetterRow::default()
    };
    assert_eq!(letters(&world), [(("S".into(), 0), expected)]);
    assert_eq!(bounds(&world), LetterBoundsRow { next: 1, count: 1, ..LetterBoundsRow::default() });
}

#[test]
fn failed_one_way_turn_leaves_a_letter() {
    let failed = |turn: Turn| Body::Turn(Turn { outcome: Some(failure(400, "no")), ..turn });
    let mut world = World::new();
    world.apply(failed(record(id(1), Some(one_way_to(1, turn_on("k"))), version(0, 0), vec![])));
    world.apply(invoked(one_way_to(2, turn_on("k"))));
    world.apply(failed(from_mailbox(2, version(0, 0), vec![])));
    world.apply(failed(Turn { base: None, ..record(id(3), Some(one_way_to(3, plain_turn())), version(0, 0), vec![]) }));
    let of = |row: &LetterRow| (InvocationId::from_bytes(&row.invocation).unwrap(), row.input.clone());
    let found: Vec<_> = letters(&world).iter().map(|(_, row)| of(row)).collect();
    assert_eq!(found, [1, 2, 3].map(|n| (id(n), Bytes::from_static(b"in"))));
}

#[test]
fn success_or_awaited_failure_leaves_no_letter() {
    let mut world = World::new();
    world.apply(invoked(one_way_to(1, flow_on("k"))));
    world.append(id(1), vec![output("ok"), end()]);
    world.apply(invoked(invoke(2, flow_on("k"))));
    world.append(id(2), failing(400));
    world.apply(Body::Turn(Turn { outcome: Some(failure(400, "no")), ..direct(3, version(0, 0), vec![]) }));
    assert!(letters(&world).is_empty() && world.rows.all::<LetterBounds>().is_empty());
}

#[test]
fn call_of_a_client_without_attempts_left_leaves_an_awaited_letter() {
    let mut world = World::new();
    world.apply(invoked(invoke(1, flow_on("k"))));
    world.fail(id(1), Next::Fail(true));
    assert!(letters(&world)[0].1.was_awaited);
}

#[test]
fn cancel_or_kill_leaves_no_letter() {
    for verb in [Verb::Kill, Verb::Cancel] {
        for place in ["scheduled", "running"] {
            for target in [turn_on("k"), flow_on("k")] {
                let mut world = World::new();
                let execute_at = if place == "scheduled" { 9000 } else { 0 };
                world.apply(invoked(Invoke { execute_at, ..one_way_to(1, target) }));
                world.apply(order(id(1), verb));
                if world.status(id(1)) == "running" {
                    // The flow ends with its cancellation.
                    world.append(id(1), failing(409));
                }
                assert!(letters(&world).is_empty(), "{verb:?} {place}");
            }
        }
    }
}

/// A world whose one-way flow 1 has received a cancellation after `before`.
fn cancelled_after(before: Vec<FlowMessage>) -> World {
    let mut world = World::new();
    world.apply(invoked(one_way_to(1, flow_on("k"))));
    world.append(id(1), before);
    world.apply(order(id(1), Verb::Cancel));
    world
}

fn step_failure(completion: u32) -> FlowMessage {
    let result = Some(RunResult::Failure(Failure::new(409, "refused")));
    let proposal = ProposeRunCompletion { result_completion_id: completion, result, took_ms: 0, notify: false };
    message(Code::PROPOSE_RUN_COMPLETION, &proposal)
}

/// Ends the flow 1 with `code`, and returns its outcome.
fn end_with(world: &mut World, code: u32) -> Outcome {
    let outcome = world.append(id(1), failing(code)).into_iter().find_map(|effect| match effect {
        Effect::Completed { outcome, .. } => Some(outcome),
        _ => None,
    });
    outcome.unwrap()
}

fn assert_letter_refuses_redrive(world: &mut World) {
    assert_eq!(refusal(&world.apply_request(7, to(0, bytes(id(2))))), Some(422));
    assert_eq!((letters(world).len(), world.rows.row::<Invocations>(&id(2))), (1, None));
}

#[test]
fn cancelled_flow_with_its_own_error_counts_as_cancelled_and_leaves_no_letter() {
    let undos = [vec![], vec![run(2), ran(2, "undone")], vec![step_failure(1)]];
    for undo in undos {
        for code in [409, 500] {
            let mut world = cancelled_after(vec![run(1)]);
            world.append(id(1), undo.clone());
            let outcome = end_with(&mut world, code);
            assert!(outcome.is_cancellation() && !outcome.is_bare_cancellation(), "{undo:?}");
            assert_eq!(outcome.kind, failure(code, "no").kind);
            assert_eq!(letters(&world), []);
        }
    }
}

#[test]
fn failed_undo_counts_as_a_failure_and_its_letter_refuses_a_redrive() {
    for code in [409, 500] {
        let mut world = cancelled_after(vec![run(1)]);
        world.append(id(1), vec![run(2), step_failure(2), run(3), ran(3, "undone")]);
        assert!(!end_with(&mut world, code).is_cancellation());
        assert_letter_refuses_redrive(&mut world);
    }
}

#[test]
fn undo_that_times_out_leaves_a_letter_without_a_redrive() {
    let mut world = cancelled_after(vec![run(1)]);
    world.append(id(1), vec![sleep(2000, 2), run(3)]);
    world.at(2000).apply(fire());
    assert!(!end_with(&mut world, 408).is_cancellation());
    assert_letter_refuses_redrive(&mut world);
}

#[test]
fn undo_that_times_out_before_a_successful_step_leaves_a_letter() {
    // A native step without a result has no entry.
    let undos = [(vec![], 4), (vec![run(3)], 4), (vec![call(invoke(9, plain_flow()), 3)], 5)];
    for (undo, next) in undos {
        let mut world = cancelled_after(vec![run(1)]);
        world.append(id(1), [vec![sleep(2000, 2)], undo].concat());
        world.at(2000).apply(fire());
        world.append(id(1), vec![run(next), ran(next, "reported")]);
        assert!(!end_with(&mut world, 502).is_cancellation());
        assert_letter_refuses_redrive(&mut world);
    }
}

#[test]
fn undo_under_an_earlier_timeout_fails_only_without_its_result() {
    for is_undone in [false, true] {
        let mut world = cancelled_after(vec![sleep(2000, 1)]);
        world.at(2000).apply(fire());
        if is_undone {
            world.append(id(1), vec![run(3), ran(3, "undone")]);
        }
        assert_eq!(end_with(&mut world, 502).is_cancellation(), is_undone);
        assert_eq!(letters(&world).is_empty(), is_undone);
    }
}

#[test]
fn undo_after_a_plain_sleep_counts_as_cancelled() {
    // The cancellation has dropped the step 1.
    let mut world = cancelled_after(vec![]);
    world.append(id(1), vec![sleep(2000, 2)]);
    world.at(2000).apply(fire());
    world.append(id(1), vec![run(3), ran(3, "undone")]);
    assert!(end_with(&mut world, 502).is_cancellation());
}

#[test]
fn undo_that_exhausts_its_attempts_leaves_a_letter_without_a_redrive() {
    let mut world = cancelled_after(vec![run(1)]);
    world.fail(id(1), Next::Fail(true));
    assert_letter_refuses_redrive(&mut world);
}

#[test]
fn cancelled_flow_below_the_level_is_judged_by_its_code() {
    for (code, letter_count) in [(409, 0), (500, 1)] {
        let mut world = cancelled_after(vec![run(1)]);
        world.machine.set_version(history::RECEIVED_CANCELS - 1);
        assert_eq!(end_with(&mut world, code), failure(code, "no"));
        let redrivable = letters(&world).into_iter().filter(|(_, letter)| !letter.was_cancelled);
        assert_eq!(redrivable.count(), letter_count);
    }
}

/// The code does not prove a cancellation, because handlers may use it too.
#[test]
fn conflict_of_its_own_leaves_a_letter() {
    let mut world = World::new();
    world.apply(invoked(one_way_to(1, flow_on("k"))));
    world.append(id(1), vec![run(1), ran(1, "x")]);
    world.append(id(1), failing(409));
    assert_eq!(letters(&world).len(), 1);
}

#[test]
fn exhausted_attempts_leave_letter_unless_awaited() {
    for target in [turn_on("k"), flow_on("k"), plain_flow(), plain_turn()] {
        let mut world = World::new();
        world.apply(invoked(invoke(1, target)));
        world.fail(id(1), Next::Fail(true));
        assert_eq!(letters(&world).len(), 1);
        assert_eq!(letters(&world)[0].1.failure, Some(Failure::new(500, "boom")));
    }
    let mut world = World::new();
    let sink = Some(Sink::new(id(90), 1, 1, Code::CALL_DONE));
    world.apply(invoked(Invoke { sink, ..invoke(1, flow_on("k")) }));
    world.fail(id(1), Next::Fail(true));
    assert!(letters(&world).is_empty());
}

/// A turn that fails with its first attempt, before it was in the log.
#[test]
fn request_that_failed_at_once_leaves_a_letter() {
    let mut world = World::new();
    world.apply(failed_call(one_way_to(1, turn_on("k")), Next::Fail(true)));
    assert_eq!(letters(&world).len(), 1);
}

#[test]
fn redrive_invokes_and_removes_letter() {
    let mut world = with_letter();
    let effects = world.apply_request(5, to(0, bytes(id(50))));
    assert_eq!(others(&effects), [accepted(0, id(50)), start(id(50)), answered(5, Answer::Created(id(50)))]);
    assert!(letters(&world).is_empty());
    assert_eq!(bounds(&world), LetterBoundsRow { next: 1, count: 0, ..LetterBoundsRow::default() });
    // A streaming step needs this to mark the output of the failed invocation.
    assert_eq!(RestartOrigin::of_input(&world.journal(id(50))[0].payload).repeated(), Some(id(1)));
    let row = world.row(id(50));
    assert!(row.one_way);
    assert_eq!((row.target, row.restarted_from), (Some(flow_on("k")), bytes(id(1))));
    assert_eq!((row.journal_retention_ms, row.state_ttl_ms), (70, 9));
    let Effect::Enqueued { work, .. } = &effects[1] else { panic!("it queues: {effects:?}") };
    assert_eq!((work.input.as_ref(), work.headers.len()), (&b"in"[..], 1));
    // A second failure stores another letter.
    world.append(id(50), failing(400));
    assert_eq!(letters(&world)[0].0, ("S".into(), 1));
}

#[test]
fn drop_removes_letter() {
    let mut world = with_letter();
    assert_eq!(world.apply_request(5, to(0, Bytes::new())), [answered(5, Answer::Done)]);
    assert!(letters(&world).is_empty());
    for redrive_as in [Bytes::new(), bytes(id(50))] {
        assert_eq!(world.changes_nothing(5, to(0, redrive_as)), [answered(5, Answer::NotFound)]);
    }
}

#[test]
fn refused_redrive_keeps_letter() {
    let mut world = with_letter();
    world.apply(invoked(invoke(2, plain_flow())));
    for (redrive_as, code) in [(Bytes::from_static(b"x"), 400), (bytes(id(2)), 409), (bytes(id(1)), 409)] {
        assert_eq!(refusal(&world.changes_nothing(5, to(0, redrive_as))), Some(code));
    }
    // The mailbox is full.
    let full = ObjectRow { head: 0, tail: MAILBOX_MAX, crowded: true, ..ObjectRow::default() };
    let mut crowded = world.clone();
    crowded.rows.0.insert(Objects::encode_key(&object("k")), Objects::encode_value(&full));
    let command = abide_model::command::Command { request: 5, body: Some(to(0, bytes(id(50)))) };
    let transition = crowded.machine.apply(&crowded.rows, command).unwrap();
    assert!(transition.writes.is_empty());
    assert_eq!(refusal(&transition.effects), Some(430));
    // Another partition.
    let mut world = World::of(0, 2);
    world.apply(invoked(one_way_to(1, flow_on("k"))));
    world.append(id(1), failing(400));
    assert_eq!(refusal(&world.changes_nothing(5, to(0, bytes(far(50))))), Some(400));
}

#[test]
fn run_of_a_workflow_is_not_redriven() {
    let mut world = with_letter();
    let mut letter = letters(&world)[0].1.clone();
    letter.target = Some(Target { access: Access::Workflow as i32, ..flow_on("k") });
    world.rows.0.insert(Letters::encode_key(&("S".into(), 0)), Letters::encode_value(&letter));
    assert_eq!(refusal(&world.changes_nothing(5, to(0, bytes(id(50))))), Some(422));
    assert_eq!(world.apply_request(5, to(0, Bytes::new())), [answered(5, Answer::Done)]);
}

#[test]
fn letter_after_a_restore_has_no_number_of_the_lost_period() {
    let restored = NUMBERS_SKIPPED_MIN + 7;
    let cases = [
        (restored, history::RESTORED_LETTER_NUMBERS, [restored, restored + 1]),
        (restored, history::RESTORED_LETTER_NUMBERS - 1, [0, 1]),
        (7, history::RESTORED_LETTER_NUMBERS, [0, 1]),
    ];
    for (forgotten_version, level, expected) in cases {
        let mut world = World::new();
        world.machine.forgotten_version = forgotten_version;
        world.machine.set_version(level);
        for n in [1, 2] {
            world.apply(invoked(one_way_to(n, flow_on("k"))));
            world.append(id(n), failing(400));
        }
        let numbers: Vec<_> = letters(&world).into_iter().map(|((_, seq), _)| seq).collect();
        assert_eq!(numbers, expected);
    }
}

/// Services do not push out each other's letters, and numbers are never used again.
#[test]
fn oldest_letters_are_dropped() {
    let mut world = with_letter();
    world.at(2 * LETTER_RETENTION_MS);
    let letter = letters(&world)[0].1.clone();
    // Fill up to the limit, starting at number 3.
    world.rows.0.remove(&Letters::encode_key(&("S".into(), 0)));
    for seq in 3..3 + LETTERS_MAX {
        world.rows.0.insert(Letters::encode_key(&("S".into(), seq)), Letters::encode_value(&letter));
    }
    let full = LetterBoundsRow { next: 3 + LETTERS_MAX, count: LETTERS_MAX, dropped: 2, oldest: 0, kept: 0 };
    world.rows.0.insert(LetterBounds::encode_key(&"S".into()), LetterBounds::encode_value(&full));
    let other = Target { service: "R".into(), ..flow_on("k") };
    for (n, target) in [(2, flow_on("k")), (3, other)] {
        world.apply(invoked(one_way_to(n, target)));
        world.append(id(n), failing(400));
    }
    let all: Vec<_> = letters(&world).into_iter().map(|(key, _)| key).collect();
    assert_eq!((all[0].clone(), all[1].clone()), (("R".into(), 0), ("S".into(), 4)));
    assert_eq!(all.last().unwrap(), &("S".into(), 3 + LETTERS_MAX));
    assert_eq!(
        bounds(&world),
        LetterBoundsRow { next: 4 + LETTERS_MAX, count: LETTERS_MAX, dropped: 3, oldest: 4, kept: 0 }
    );
}

/// Exceeding a limit counts like any other failure.
#[test]
fn turn_that_broke_a_limit_leaves_a_letter_when_it_is_one_way() {
    for one_way in [false, true] {
        let mut world = World::new();
        world.apply(invoked(Invoke { one_way, ..invoke(1, turn_on("k")) }));
        let field = "f".repeat(abide_model::limits::STATE_NAME_BYTES_MAX + 1);
        let wide = abide_model::command::FieldChange { field, value: None };
        let effects = world.apply(Body::Turn(from_mailbox(1, version(0, 0), vec![wide])));
        let ends = |effect: &Effect| matches!(effect, Effect::Completed { outcome: Outcome { .. }, .. });
        assert!(effects.iter().any(ends));
        assert_eq!(letters(&world).len(), usize::from(one_way));
    }
}

#[test]
fn workflow_error_for_a_kafka_record_leaves_a_letter() {
    let invoked_by = abide_model::subscription::derive_id("source", "sink").into();
    let mut world = World::new();
    world.apply(invoked(Invoke { one_way: true, invoked_by, ..run_call("w") }));
    world.append(run_id("w"), failing(400));
    assert_eq!(letters(&world).len(), 1);
}

/// Callers can fetch the retained result, so no operator is needed.
#[test]
fn workflow_error_leaves_no_letter() {
    let run = |key| Invoke { one_way: true, ..run_call(key) };
    let mut world = World::new();
    world.apply(invoked(run("w")));
    world.append(run_id("w"), failing(409));
    assert_eq!((letters(&world).len(), world.status(run_id("w"))), (0, "completed"));
    // Exhausted attempts need an operator.
    world.apply(invoked(run("x")));
    world.fail(run_id("x"), Next::Fail(true));
    assert_eq!(letters(&world).len(), 1);
}
