//! The cases of [`crate::rule::control::restart`].

use abide_model::command::{Access, Body, Control, FlowMessage, Form, Invoke, Next, Target, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::id::InvocationId;
use abide_model::protocol::{
    Code, Failure, Notification, NotificationId, PlainCommand, SetState, SignalId, StateKeyCommand,
};
use abide_model::restart::DEFAULT_ENTRY;
use abide_model::table::{CompletionRow, Journals, Letters, Mailboxes};
use bytes::Bytes;

use crate::testing::*;

fn restart(keep: u32) -> Control {
    Control { new_id: bytes(id(50)), keep, ..Control::new(id(1), Verb::Restart) }
}

fn refused(world: &mut World, control: Control) -> (u32, String) {
    let effects = world.changes_nothing(5, Body::Control(control));
    match &effects[..] {
        [Effect::Answered { request: 5, answer: Answer::Refused(failure) }] => (failure.code, failure.message.clone()),
        other => panic!("not a refusal: {other:?}"),
    }
}

/// Builds a completed flow whose journal has commands and their results. `extra` precedes its end.
fn ended(extra: Vec<FlowMessage>) -> World {
    let mut world = World::new();
    let target = Target { access: Access::Exclusive as i32, ..flow_on("k") };
    world.apply(invoked(Invoke { one_way: true, state_ttl_ms: 9, ..keyed(1, target) }));
    let id = id(1);
    // 1 Run, 2 its result, 3 SetState, 4 Call, 5 its id; 6 its result, when there is one; 7 a signal.
    world.append(id, vec![run(1), ran(1, "r"), set_state("n", "5"), call(invoke(20, plain_flow()), 2)]);
    world.append(crate::testing::id(20), vec![output("called"), end()]);
    world.apply(signal(id, SignalId::Index(17)));
    world.append(id, extra);
    world.append(id, vec![output("ok"), end()]);
    world
}

fn codes(world: &World, id: InvocationId) -> Vec<Code> {
    world.codes(id)
}

#[test]
fn restart_without_prefix_begins_again() {
    for keep in [0, 1] {
        let mut world = ended(vec![]);
        let effects = world.apply_request(5, Body::Control(restart(keep)));
        assert_eq!(others(&effects), [accepted(0, id(50)), start(id(50)), answered(5, Answer::Created(id(50)))]);
        assert_eq!(codes(&world, id(50)), [Code::INPUT]);
        let row = world.row(id(50));
        assert_eq!((row.retention_ms, row.journal_retention_ms, row.state_ttl_ms), (5000, 5000, 9));
        assert!(row.one_way && row.sinks.is_empty() && row.chain.is_empty() && row.invoked_by.is_empty());
        assert_eq!((row.restarted_from, row.idempotency_key), (bytes(id(1)), None));
        assert!(row.incarnation > world.machine.last_incarnation() - 1);
        world.append(id(50), vec![output("again"), end()]);
        assert_eq!(world.completion(id(50)).restarted_from, bytes(id(1)));
    }
}

/// Kept commands do not run again, and their results are copied.
#[test]
fn restart_with_prefix_copies_results() {
    use Code as C;
    let input = C::INPUT;
    let ran = C::RUN_DONE;
    let called = C::CALL_INVOCATION_ID;
    let notified = C::CALL_DONE;
    for (keep, expected) in [
        (2, vec![input, C::RUN, ran]),
        (3, vec![input, C::RUN, ran]),
        (4, vec![input, C::RUN, ran, C::SET_STATE]),
        (5, vec![input, C::RUN, ran, C::SET_STATE, C::CALL, called, notified]),
        (6, vec![input, C::RUN, ran, C::SET_STATE, C::CALL, called, notified]),
        (7, vec![input, C::RUN, ran, C::SET_STATE, C::CALL, called, notified]),
        (8, vec![input, C::RUN, ran, C::SET_STATE, C::CALL, called, notified, C::SIGNAL]),
        (9, vec![input, C::RUN, ran, C::SET_STATE, C::CALL, called, notified, C::SIGNAL, C::OUTPUT]),
    ] {
        let mut world = ended(vec![]);
        let state = world.object();
        world.apply(Body::Control(restart(keep)));
        assert_eq!(codes(&world, id(50)), expected, "{keep}");
        assert_eq!(world.object().version(), state.version());
        assert_eq!(world.status(id(20)), "unknown");
        world.append(id(50), vec![output("again"), end()]);
        assert_eq!(world.status(id(50)), "completed");
    }
}

#[test]
fn kept_command_without_an_answer_is_named() {
    // Entry 8 is the step that never ended.
    let mut world = ended(vec![run(9)]);
    let (code, text) = refused(&mut world, restart(9));
    assert_eq!(code, 400);
    assert!(text.contains("entry 8 (Run") && text.contains("at most 8"), "{text}");
    world.apply(Body::Control(restart(8)));
    assert_eq!(world.status(id(50)), "running");
}

#[test]
fn prefix_longer_than_journal_is_refused() {
    let mut world = ended(vec![]);
    assert_eq!(refused(&mut world, restart(10)).0, 400);
    assert_eq!(refused(&mut world, restart(u32::MAX)).0, 400);
}

#[test]
fn prefix_with_a_read_of_a_collection_is_refused() {
    let mut world = ended(vec![message(Code::READ_ENTRIES, &abide_model::collection::ReadEntries::default())]);
    assert!(refused(&mut world, restart(9)).1.contains("used a collection, which may have changed: keep at most 8"));
}

/// An abandoned sleep keeps its deadline, or ends immediately if that has passed.
#[test]
fn copied_sleeps_continue() {
    let mut world = ended(vec![sleep(3000, 7), sleep(8000, 8), sleep(500, 9)]);
    assert!(world.timers().is_empty());
    world.at(4000).apply(Body::Control(restart(12)));
    let row = world.row(id(50));
    let answers = world.journal(id(50)).into_iter().filter(|message| message.code == Code::SLEEP_DONE);
    let answers: Vec<_> = answers.map(|message| message.decode::<Notification>().unwrap().id.unwrap()).collect();
    assert_eq!(answers, [NotificationId::Completion(9), NotificationId::Completion(7)]);
    assert_eq!((row.open_sleeps, world.timers().len()), (1, 1));
    let mut other = world.clone();
    world.at(8000).apply(fire());
    assert_eq!(
        (world.last_notification(id(50)).id, world.row(id(50)).open_sleeps),
        (Some(NotificationId::Completion(8)), 0)
    );
    other.apply(order(id(50), Verb::Kill));
    assert!(other.timers().is_empty());
}

/// A sleep may end while the restarted invocation waits for its key.
#[test]
fn copied_sleeps_continue_while_queued() {
    let mut world = ended(vec![sleep(3000, 7), sleep(3001, 8)]);
    world.apply(invoked(invoke(2, flow_on("k"))));
    world.apply(Body::Control(restart(10)));
    assert_eq!((world.status(id(50)), world.row(id(50)).open_sleeps), ("pending", 2));
    world.at(3001).apply(fire());
    let row = world.row(id(50));
    assert_eq!((row.open_sleeps, &world.codes(id(50))[10..]), (0, &[Code::SLEEP_DONE, Code::SLEEP_DONE][..]));
    world.append(id(2), vec![output("x"), end()]);
    world.append(id(50), vec![output("again"), end()]);
    assert_eq!(world.status(id(50)), "completed");
}

#[test]
fn restart_waits_for_its_key() {
    let mut world = ended(vec![]);
    world.apply(invoked(invoke(2, flow_on("k"))));
    let effects = world.apply(Body::Control(restart(1)));
    assert_eq!(enqueued(&effects), [id(50)]);
    assert_eq!(world.status(id(50)), "pending");
    assert!(world.append(id(2), vec![output("x"), end()]).contains(&start(id(50))));
    assert_eq!(world.rows.all::<Mailboxes>().len(), 1);
}

#[test]
fn restart_keeps_version_by_default() {
    for (requested, version) in [(None, Some("v1")), (Some(""), None), (Some("v2"), Some("v2"))] {
        let mut world = World::new();
        world.apply(invoked(keyed(1, flow_on("k"))));
        let Body::Append(append) = appended(id(1), 1, 1, 1, vec![output("x"), end()]) else { unreachable!() };
        world.apply(Body::Append(abide_model::command::Append { version: "v1".into(), ..append }));
        world.apply(Body::Control(Control { version: requested.map(Into::into), ..restart(1) }));
        assert_eq!(world.row(id(50)).version.as_deref(), version);
    }
}

#[test]
fn journal_that_is_gone_cannot_be_restarted() {
    let mut world = placed(Form::Flow, "completed").unwrap();
    world.apply(order(id(1), Verb::PurgeJournal));
    assert_eq!(refused(&mut world, restart(1)).0, 410);
    // Before level 14, a turn that completes in its first record has no journal.
    let mut world = World::new();
    world.machine.set_version(LEVEL_13);
    let turn = record(id(1), Some(keyed(1, turn_on("k"))), version(0, 0), vec![]);
    world.apply(Body::Turn(turn));
    assert_eq!(refused(&mut world, restart(1)).0, 410);
}

#[test]
fn runs_of_workflows_and_edits_are_not_restarted() {
    for target in
        [Target { access: Access::Workflow as i32, ..flow_on("w") }, Target { form: Form::Edit as i32, ..turn_on("k") }]
    {
        let mut world = ended(vec![]);
        let row = CompletionRow { target: Some(target), ..world.completion(id(1)) };
        world.rows.put_ordered_result(id(1), &row);
        assert_eq!(refused(&mut world, restart(1)).0, 422);
    }
}

#[test]
fn new_id_has_to_be_free_and_of_this_partition() {
    let mut world = ended(vec![]);
    let with = |new_id: Bytes| Control { new_id, ..restart(1) };
    assert_eq!(refused(&mut world, with(bytes(id(1)))).0, 409);
    assert_eq!(refused(&mut world, with(Bytes::from_static(b"x"))).0, 400);
    world.apply(invoked(invoke(30, plain_flow())));
    assert_eq!(refused(&mut world, with(bytes(id(30)))).0, 409);
    let mut world = World::of(0, 2);
    world.apply(invoked(keyed(1, flow_on("k"))));
    world.append(id(1), vec![output("x"), end()]);
    assert_eq!(refused(&mut world, with(bytes(far(50)))).0, 400);
}

#[test]
fn restart_can_be_repeated() {
    let mut world = ended(vec![]);
    world.apply(Body::Control(restart(5)));
    world.append(id(50), vec![output("x"), end()]);
    let again = Control { new_id: bytes(id(51)), keep: 5, ..Control::new(id(50), Verb::Restart) };
    world.apply(Body::Control(again));
    assert_eq!(world.codes(id(51)).len(), 7);
    assert_eq!(world.row(id(51)).restarted_from, bytes(id(50)));
    assert!(world.rows.row::<Journals>(&(id(51), 6)).is_some());
}

/// Lets another flow of the object send `change`.
fn change_state(world: &mut World, change: FlowMessage) {
    let other = world.start_flow(2, flow_on("k"));
    world.append(other, vec![change, output("x"), end()]);
}

/// Deployments also read single fields, list them and clear them all.
#[test]
fn prefix_that_knows_outdated_state_is_refused() {
    let get = StateKeyCommand { key: "m".into(), result_completion_id: 9, ..StateKeyCommand::default() };
    let get = message(Code::GET_LAZY_STATE, &get);
    let list = message(Code::GET_LAZY_STATE_KEYS, &PlainCommand { result_completion_id: 9, name: String::new() });
    for (kept, change, cause) in [
        (set_state("m", "1"), set_state("n", "6"), Some("field `n` has changed")),
        (set_state("m", "1"), clear("m"), Some("field `m` has changed")),
        (set_state("m", "1"), set_state("m", "1"), None),
        (set_state("m", "1"), set_state("other", "1"), None),
        (clear("n"), set_state("n", "5"), Some("field `n` has changed")),
        (get.clone(), set_state("m", "1"), Some("field `m` has changed")),
        (get, set_state("other", "1"), None),
        (list.clone(), set_state("other", "1"), Some("field `other` has changed")),
        (list, clear("other"), None),
        (clear_all(), set_state("other", "1"), Some("field `other` has changed")),
        (clear_all(), clear("other"), None),
    ] {
        let mut world = ended(vec![kept]);
        change_state(&mut world, change);
        if let Some(cause) = cause {
            let (code, text) = refused(&mut world, restart(9));
            assert!(code == 409 && text.contains(cause), "{text}");
        }
        world.apply(Body::Control(restart(if cause.is_some() { 3 } else { 9 })));
        assert_eq!(world.status(id(50)), "running");
    }
}

#[test]
fn prefix_with_an_outdated_default_is_accepted_only_from_level_14() {
    for (level, status) in [(LEVEL_13, "unknown"), (LEVEL_14, "running")] {
        let default = SetState { name: DEFAULT_ENTRY.into(), ..set_state("m", "1").raw().decode().unwrap() };
        let mut world = ended(vec![message(Code::SET_STATE, &default)]);
        change_state(&mut world, set_state("m", "2"));
        world.machine.set_version(level);
        world.apply(Body::Control(restart(9)));
        assert_eq!(world.status(id(50)), status);
    }
}

#[test]
fn outdated_restart_that_gets_the_key_passes_it_on_without_a_letter() {
    let mut world = ended(vec![]);
    world.start_flow(2, flow_on("k"));
    world.apply(Body::Control(restart(4)));
    world.apply(invoked(invoke(3, flow_on("k"))));
    let mut older = world.clone();
    world.append(id(2), vec![set_state("n", "6"), output("x"), end()]);
    assert_eq!([50, 3].map(|n| world.status(id(n))), ["completed", "running"]);
    assert!(world.completion(id(50)).outcome.unwrap().is_failure() && world.rows.all::<Letters>().is_empty());

    older.machine.set_version(LEVEL_12);
    older.append(id(2), vec![set_state("n", "6"), output("x"), end()]);
    assert_eq!(older.status(id(50)), "running", "older builds apply such entries too");
}

#[test]
fn mismatch_ends_a_restart_only_before_its_first_own_command() {
    for (keep, own, expected) in [(4, vec![], "completed"), (4, vec![run(9)], "paused"), (1, vec![run(9)], "paused")] {
        let mut world = ended(vec![]);
        world.apply(Body::Control(restart(keep)));
        world.apply(signal(id(50), SignalId::Index(18)));
        world.append(id(50), own);
        let Body::AttemptFailed(mut mismatch) = failed(id(50), 1, 1, Next::Pause(true)) else { unreachable!() };
        mismatch.failure = Some(Failure::new(570, "other code"));
        world.apply(Body::AttemptFailed(mismatch));
        assert_eq!(world.status(id(50)), expected);
    }
}
