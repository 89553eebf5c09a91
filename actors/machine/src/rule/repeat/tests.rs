//! The cases of [`super`].

use abide_model::command::{Body, Control, FireTimers, Invoke, LetterCommand, Next, Verb};
use abide_model::protocol::{Code, Output, OutputResult};
use abide_model::table::Invocations;

use super::*;
use crate::testing::{self, World, bytes, end, failed_call, flow_on, id, invoke, invoked, message, turn_on};

const ENDED_AT: u64 = 1_500;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Method {
    Restart,
    OtherInput,
    Redrive,
}

const METHODS: [Method; 3] = [Method::Restart, Method::OtherInput, Method::Redrive];

fn fail(world: &mut World, number: u128) {
    let result = Some(OutputResult::Failure(Failure::new(400, "no")));
    world.append(id(number), vec![message(Code::OUTPUT, &Output { name: String::new(), result }), end()]);
}

fn message_to_flow(number: u128) -> Invoke {
    Invoke { one_way: true, journal_retention_ms: DAY_MS, ..invoke(number, flow_on("k")) }
}

/// Returns a world in which `request`, whose id is 1, has failed.
fn failed(request: Invoke) -> World {
    let mut world = World::new();
    world.apply(invoked(request));
    fail(world.at(ENDED_AT), 1);
    world
}

fn ended(number: u128, letter: Option<u64>) -> EndedInvocation {
    EndedInvocation {
        id: bytes(id(number)),
        ended_at: ENDED_AT,
        repeated_as: Bytes::new(),
        service: "S".into(),
        letter,
    }
}

fn first_repeat() -> Repeat {
    Repeat { original: ended(1, Some(0)), superseded: None }
}

fn order(method: Method, new: u128, repeat: Repeat) -> Body {
    let repeat = Some(Box::new(repeat));
    let new_id = bytes(id(new));
    match method {
        Method::Restart => Body::Control(Control { new_id, repeat, ..Control::new(id(1), Verb::Restart) }),
        Method::OtherInput => invoked(Invoke { repeat, ..message_to_flow(new) }),
        Method::Redrive => Body::Letter(LetterCommand {
            service: "S".into(),
            redrive_as: new_id,
            records_repeat: true,
            ..LetterCommand::default()
        }),
    }
}

fn letters(world: &World) -> Vec<Bytes> {
    world.rows.all::<Letters>().into_iter().map(|(_, letter)| letter.invocation).collect()
}

#[test]
fn second_repeat_by_any_method_changes_nothing() {
    for first in METHODS {
        let mut world = failed(message_to_flow(1));
        world.apply_request(5, order(first, 50, first_repeat()));
        assert!(letters(&world).is_empty(), "{first:?}");
        assert_eq!(world.completion(id(1)).repeated_as, bytes(id(50)), "{first:?}");

        for second in METHODS {
            let effects = world.changes_nothing(6, order(second, 51, first_repeat()));
            assert_eq!(testing::refusal(&effects), (second != Method::Redrive).then_some(409), "{first:?}, {second:?}");
        }
    }
}

#[test]
fn repeat_without_a_result_is_refused_while_and_after_its_receipt_exists() {
    for first in [Method::OtherInput, Method::Redrive] {
        let mut world = failed(Invoke { journal_retention_ms: 0, retention_ms: 0, ..message_to_flow(1) });
        world.apply_request(5, order(first, 50, first_repeat()));

        let second = || order(Method::OtherInput, 51, Repeat { original: ended(1, None), superseded: None });
        for (age_ms, code) in [(RECEIPT_RETENTION_MS - 1, 409), (RECEIPT_RETENTION_MS, 410)] {
            world.at(ENDED_AT + age_ms).apply(Body::FireTimers(FireTimers::default()));
            assert_eq!(testing::refusal(&world.changes_nothing(6, second())), Some(code), "{first:?}");
        }
        assert!(world.rows.all::<Receipts>().is_empty());
    }
}

#[test]
fn confirmed_repeat_runs_once_and_supersedes_the_failed_one() {
    for method in [Method::Restart, Method::OtherInput] {
        let mut world = failed(message_to_flow(1));
        world.apply_request(5, order(Method::Redrive, 50, first_repeat()));
        fail(&mut world, 50);
        assert_eq!(letters(&world), [bytes(id(50))]);

        let original = EndedInvocation { repeated_as: bytes(id(50)), ..ended(1, None) };
        let confirmed = Repeat { original, superseded: Some(ended(50, Some(1))) };
        world.apply_request(6, order(method, 51, confirmed.clone()));
        assert!(letters(&world).is_empty());
        assert_eq!([1, 50].map(|number| world.completion(id(number)).repeated_as), [bytes(id(51)), bytes(id(51))]);
        assert_eq!(testing::refusal(&world.changes_nothing(7, order(method, 52, confirmed))), Some(409));
    }
}

#[test]
fn retried_request_of_a_repeat_is_a_duplicate() {
    let mut world = failed(message_to_flow(1));
    let request = || order(Method::OtherInput, 50, first_repeat());
    world.apply_request(5, request());
    assert_eq!(testing::refusal(&world.changes_nothing(6, request())), None);
}

#[test]
fn refused_repeat_keeps_the_letter_and_records_nothing() {
    let mut world = failed(message_to_flow(1));
    let Body::Control(restart) = order(Method::Restart, 50, first_repeat()) else { unreachable!() };
    assert_eq!(testing::refusal(&world.changes_nothing(5, Body::Control(Control { keep: 99, ..restart }))), Some(400));

    let unseen_end = Repeat { original: EndedInvocation { ended_at: 0, ..ended(1, None) }, superseded: None };
    assert_eq!(testing::refusal(&world.changes_nothing(5, order(Method::Restart, 50, unseen_end))), Some(409));
}

#[test]
fn later_use_of_an_id_has_no_repeat() {
    let mut world = failed(message_to_flow(1));
    world.apply_request(5, Body::Control(Control::new(id(1), Verb::Purge)));
    world.at(2_000).apply(invoked(message_to_flow(1)));
    fail(&mut world, 1);

    world.apply_request(6, order(Method::Redrive, 50, first_repeat()));
    assert!(world.completion(id(1)).repeated_as.is_empty());
    let later = Repeat { original: EndedInvocation { ended_at: 2_000, ..ended(1, Some(1)) }, superseded: None };
    world.apply_request(7, order(Method::Restart, 51, later));
    assert!(world.rows.row::<Invocations>(&id(51)).is_some());
}

#[test]
fn restart_that_removed_the_letter_of_a_call_leaves_one() {
    let mut world = World::new();
    let call = Invoke { one_way: false, ..message_to_flow(1) };
    world.at(ENDED_AT).apply(failed_call(call, Next::Fail(true)));
    assert_eq!(letters(&world), [bytes(id(1))]);

    world.apply_request(5, order(Method::Restart, 50, first_repeat()));
    fail(&mut world, 50);
    assert_eq!(letters(&world), [bytes(id(50))]);
}

#[test]
fn awaited_request_and_its_restart_leave_no_letter() {
    let mut world = failed(Invoke { awaited_ms: 2 * ENDED_AT, ..message_to_flow(1) });
    world.apply_request(5, order(Method::Restart, 50, Repeat { original: ended(1, None), superseded: None }));
    fail(&mut world, 50);
    assert!(letters(&world).is_empty());

    let exhausted = Invoke { one_way: true, awaited_ms: 100, ..invoke(2, turn_on("k")) };
    world.apply(failed_call(exhausted, Next::Fail(true)));
    assert!(letters(&world).is_empty());
}

#[test]
fn awaited_request_that_fails_after_the_wait_leaves_a_letter() {
    let world = failed(Invoke { awaited_ms: 1, ..message_to_flow(1) });
    assert_eq!(letters(&world), [bytes(id(1))]);
}

#[test]
fn restart_that_cannot_continue_returns_the_letter_unless_it_is_killed() {
    for is_killed in [false, true] {
        let mut world = World::new();
        world.apply(invoked(message_to_flow(1)));
        world.append(id(1), vec![testing::run(1), testing::ran(1, "r")]);
        fail(world.at(ENDED_AT), 1);
        let Body::Control(restart) = order(Method::Restart, 50, first_repeat()) else { unreachable!() };
        world.apply_request(5, Body::Control(Control { keep: 3, ..restart }));
        assert!(letters(&world).is_empty());

        let Body::AttemptFailed(mut mismatch) = testing::failed(id(50), 1, 1, Next::Pause(true)) else {
            unreachable!()
        };
        mismatch.failure = Some(Failure::new(570, "other code"));
        let kill = Control::new(id(50), Verb::Kill);
        world.apply(if is_killed { Body::Control(kill) } else { Body::AttemptFailed(mismatch) });
        assert_eq!((world.status(id(50)), letters(&world).is_empty()), ("completed", is_killed));
    }
}
