//! The cases of [`crate::rule::signal`].

use abide_model::command::{Body, Form, Invoke, Signal};
use abide_model::effect::{Answer, Effect};
use abide_model::protocol::{
    Code, Failure, Notification, NotificationId, NotificationResult, SIGNAL_CANCEL, SignalId, SignalResult, Value, Void,
};
use abide_model::quota::Quotas;
use abide_model::table::Journals;
use bytes::Bytes;

use crate::testing::*;

const FORMS: [Form; 2] = [Form::Turn, Form::Flow];

fn answer(effects: &[Effect]) -> Answer {
    match effects.last() {
        Some(Effect::Answered { request: 5, answer }) => answer.clone(),
        other => panic!("the last effect is {other:?}"),
    }
}

#[test]
fn signal_reaches_its_target_in_every_place() {
    for form in FORMS {
        for place in PLACES {
            let Some(mut world) = placed(form, place) else { continue };
            let before = world.rows.clone();
            let effects = world.apply_request(5, signal(id(1), SignalId::Index(17)));
            let expected = match place {
                "completed" => Answer::AlreadyCompleted,
                "unknown" => Answer::NotFound,
                _ => Answer::Appended,
            };
            assert_eq!(answer(&effects), expected, "{form:?} {place}");
            match place {
                "running" => {
                    let current = world.row(id(1)).attempt;
                    let notified =
                        |it: &Effect| matches!(it, Effect::Notify { index: 1, attempt, .. } if *attempt == current);
                    assert!(effects.iter().any(notified), "{effects:?}");
                }
                "suspended" => assert_eq!((effects[0].clone(), world.status(id(1))), (start(id(1)), "running")),
                "completed" | "unknown" => assert_eq!((effects.len(), &world.rows), (1, &before)),
                "first" => assert_eq!((effects.len(), world.status(id(1))), (1, "pending")),
                _ => assert_eq!((effects.len(), world.status(id(1))), (1, place)),
            }
            if expected == Answer::Appended {
                assert_eq!(world.codes(id(1)), [Code::INPUT, Code::SIGNAL]);
            }
        }
    }
}

#[test]
fn suspended_flow_resumes_only_on_awaited_signal() {
    let mut world = placed(Form::Flow, "suspended").unwrap();
    let effects = world.apply_request(5, signal(id(1), SignalId::Index(18)));
    assert_eq!((effects, world.status(id(1))), (vec![answered(5, Answer::Appended)], "suspended"));
    world.apply_request(5, signal(id(1), SignalId::Name("17".into())));
    assert_eq!(world.status(id(1)), "suspended");
    assert_eq!(world.row(id(1)).journal_len, 3);
    world.apply_request(5, signal(id(1), SignalId::Index(17)));
    assert_eq!((world.status(id(1)), world.row(id(1)).attempt), ("running", 2));
}

#[test]
fn signal_payload_is_journaled() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    let value = Value { content: Bytes::from_static(b"v") };
    for (sent, kept) in [
        (Some(SignalResult::Value(value.clone())), NotificationResult::Value(value)),
        (Some(SignalResult::Failure(Failure::new(500, "x"))), NotificationResult::Failure(Failure::new(500, "x"))),
        (Some(SignalResult::Void(Void {})), NotificationResult::Void(Void {})),
        (None, NotificationResult::Void(Void {})),
    ] {
        let command =
            Signal { target: bytes(flow), signal: Some(SignalId::Name("s".into())), result: sent, ..Signal::default() };
        world.apply(Body::Signal(command));
        let id = Some(NotificationId::SignalName("s".into()));
        assert_eq!(world.last_notification(flow), Notification { id, result: Some(kept) });
    }
}

/// Invocation ids are not secret, so they must not suffice to complete an awakeable.
#[test]
fn awakeable_completion_requires_token() {
    let token = |byte| Bytes::from(vec![byte; 16]);
    for (has, given, expected) in [
        (token(1), Some(token(1)), Answer::Appended),
        (token(1), Some(token(2)), Answer::NotFound),
        (token(1), Some(token(1).slice(1..)), Answer::NotFound),
        (token(1), Some(Bytes::new()), Answer::NotFound),
        // Sent by a leader at level 1.
        (token(1), None, Answer::Appended),
        // Accepted at level 1, so its awakeable ids have no token.
        (Bytes::new(), Some(Bytes::new()), Answer::Appended),
        (Bytes::new(), Some(token(1)), Answer::Appended),
    ] {
        let mut world = World::new();
        let invoke = Invoke { awakeable_token: has, ..invoke(1, plain_flow()) };
        world.apply(invoked(invoke));
        let completion = Signal {
            target: bytes(id(1)),
            signal: Some(SignalId::Index(17)),
            result: None,
            awakeable_token: given.clone(),
        };
        let before = world.rows.clone();
        let effects = world.apply_request(5, Body::Signal(completion.clone()));
        assert_eq!(answer(&effects), expected, "{given:?}");
        assert_eq!(world.rows == before, expected == Answer::NotFound, "{given:?}");
        // Named signals need no token.
        let named = Signal { signal: Some(SignalId::Name("s".into())), ..completion };
        assert_eq!(answer(&world.apply_request(5, Body::Signal(named))), Answer::Appended);
    }
}

#[test]
fn malformed_signal_is_not_found() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    for bad in [
        Signal { target: Bytes::new(), signal: Some(SignalId::Index(17)), ..Signal::default() },
        Signal { target: bytes(flow), ..Signal::default() },
    ] {
        assert_eq!(world.changes_nothing(5, Body::Signal(bad)), [answered(5, Answer::NotFound)]);
    }
}

#[test]
fn cancel_signals_flows_and_ends_others() {
    for form in FORMS {
        for place in PLACES {
            let Some(mut world) = placed(form, place) else { continue };
            let effects = world.apply_request(5, signal(id(1), SignalId::Index(SIGNAL_CANCEL)));
            let end = completed(id(1), failure(409, "canceled"));
            match (form, place) {
                (_, "completed") => assert_eq!(effects, [answered(5, Answer::AlreadyCompleted)]),
                (_, "unknown") => assert_eq!(effects, [answered(5, Answer::NotFound)]),
                (_, "scheduled") => {
                    assert_eq!(effects[1..], [end, abort(id(1), None), answered(5, Answer::Done)]);
                    assert_eq!(world.status(id(1)), "completed");
                }
                (_, "pending" | "first") | (Form::Turn, _) => {
                    assert_eq!(effects[1..], [end, abort(id(1), Some("k")), answered(5, Answer::Done)]);
                    assert_eq!(world.status(id(1)), "completed");
                    assert_eq!(world.object().is_idle(), place != "pending");
                }
                (Form::Flow | Form::Edit, _) => {
                    assert_eq!(answer(&effects), Answer::Appended);
                    assert_eq!(world.codes(id(1)), [Code::INPUT, Code::SIGNAL]);
                    assert_eq!(world.status(id(1)), "running");
                    assert_eq!(effects.contains(&start(id(1))), place != "running");
                }
            }
        }
    }
}

/// A flow that swallowed the first request to stop sees the next one.
#[test]
fn cancel_may_be_repeated() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    world.apply(signal(flow, SignalId::Index(SIGNAL_CANCEL)));
    world.apply(signal(flow, SignalId::Index(SIGNAL_CANCEL)));
    assert_eq!(world.codes(flow), [Code::INPUT, Code::SIGNAL, Code::SIGNAL]);
}

#[test]
fn early_signals_are_bounded_and_end_with_their_invocation() {
    for form in FORMS {
        for place in ["scheduled", "pending"] {
            let mut world = placed(form, place).unwrap();
            world.machine.set_quotas(Quotas { mailbox: 100, state_bytes: 10_000, journal_bytes: 10_000 });
            let result = Some(SignalResult::Value(Value { content: vec![0; 4_000].into() }));
            let large =
                Signal { target: bytes(id(1)), signal: Some(SignalId::Name("s".into())), result, ..Signal::default() };
            for _ in 0..2 {
                assert_eq!(answer(&world.apply_request(5, Body::Signal(large.clone()))), Answer::Appended);
            }
            assert_eq!(refusal(&world.changes_nothing(5, Body::Signal(large))), Some(429), "{form:?} {place}");

            let effects = world.apply_request(5, signal(id(1), SignalId::Index(SIGNAL_CANCEL)));
            assert_eq!(answer(&effects), Answer::Done);
            assert!(world.rows.all::<Journals>().iter().all(|((owner, _), _)| *owner != id(1)));
        }
    }
}

#[test]
fn early_signal_before_level_13_is_refused() {
    let mut world = placed(Form::Flow, "pending").unwrap();
    world.machine.set_version(LEVEL_12);
    assert_eq!(refusal(&world.changes_nothing(5, signal(id(1), SignalId::Name("s".into())))), Some(425));
}

#[test]
fn awakeable_result_for_a_waiting_turn_is_not_found() {
    for place in ["scheduled", "pending"] {
        let mut world = placed(Form::Turn, place).unwrap();
        let guess = Signal {
            target: bytes(id(1)),
            signal: Some(SignalId::Index(17)),
            result: None,
            awakeable_token: Some(Bytes::new()),
        };
        assert_eq!(answer(&world.changes_nothing(5, Body::Signal(guess))), Answer::NotFound, "{place}");
    }
}
