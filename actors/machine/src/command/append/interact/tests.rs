use abide_model::codec::LEVEL_17;
use abide_model::command::{Attach, FlowMessage, Invoke, OutboxBody, Signal, Sink};
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::protocol::{
    AwakeableResult, Code, CompleteAwakeable, Failure, InvocationTarget, NotificationId, NotificationResult,
    SIGNAL_CANCEL, SendSignal, SignalId, SignalResult, Value, Void,
};
use abide_model::table::Outbox;
use bytes::Bytes;

use crate::testing::*;

fn send_signal(target: InvocationId, index: u32) -> FlowMessage {
    let signal = SendSignal {
        target_invocation_id: target.to_string(),
        signal_id: Some(SignalId::Index(index)),
        result: Some(SignalResult::Void(Void {})),
        ..SendSignal::default()
    };
    message(Code::SEND_SIGNAL, &signal)
}

fn wait_for(code: Code, target: InvocationId, completion: u32) -> FlowMessage {
    let command =
        InvocationTarget { invocation_id: target.to_string(), result_completion_id: completion, name: String::new() };
    message(code, &command)
}

fn waiting() -> (World, InvocationId) {
    let mut world = World::of(0, 2);
    let flow = world.start_flow(1, plain_flow());
    (world, flow)
}

#[test]
fn signal_is_delivered_in_the_same_step() {
    let (mut world, flow) = waiting();
    let other = world.start_flow(2, plain_flow());
    world.append(flow, vec![send_signal(other, 20)]);
    assert_eq!(world.last_notification(other).id, Some(NotificationId::SignalIndex(20)));
    world.append(flow, vec![send_signal(flow, 21)]);
    assert_eq!(world.codes(flow), [Code::INPUT, Code::SEND_SIGNAL, Code::SEND_SIGNAL, Code::SIGNAL]);
    world.append(flow, vec![send_signal(far(3), 22)]);
    let signal = Signal {
        target: bytes(far(3)),
        signal: Some(SignalId::Index(22)),
        result: Some(SignalResult::Void(Void {})),
        awakeable_token: Some(Bytes::new()),
    };
    assert_eq!(world.rows.all::<Outbox>()[0].1.body, Some(OutboxBody::Signal(signal)));
}

/// Invariant I6: the first completion resumes the flow, and a second one is only journaled.
#[test]
fn awakeable_is_completed_by_its_id() {
    for (result, notified) in [
        (
            AwakeableResult::Value(Value { content: "v".into() }),
            NotificationResult::Value(Value { content: "v".into() }),
        ),
        (AwakeableResult::Failure(Failure::new(500, "x")), NotificationResult::Failure(Failure::new(500, "x"))),
    ] {
        let (mut world, flow) = waiting();
        let other = world.start_flow(2, plain_flow());
        world.append(other, vec![suspend(&[], &[1, 17])]);
        let awakeable_id = AwakeableId { invocation: other, token: None, signal: 17 }.to_string();
        let completion = CompleteAwakeable { awakeable_id, result: Some(result), ..CompleteAwakeable::default() };
        let effects = world.append(flow, vec![message(Code::COMPLETE_AWAKEABLE, &completion)]);
        assert_eq!(effects.last(), Some(&start(other)));
        let notification = world.last_notification(other);
        assert_eq!((notification.id, notification.result), (Some(NotificationId::SignalIndex(17)), Some(notified)));
    }
}

/// A flow that forwards an external id may receive a guessed one.
#[test]
fn flow_completes_an_awakeable_with_the_token_of_its_id() {
    let token = [1; 16];
    let other = [2; 16];
    let invocation = id(2);
    let with = |token| AwakeableId { invocation, token, signal: 17 }.to_string();
    for (awakeable_id, awakeable_token, completes) in [
        // Public SDKs send the id unchanged. Native flows send the token separately.
        (with(Some(token)), Bytes::new(), true),
        (with(None), Bytes::copy_from_slice(&token), true),
        (with(Some(other)), Bytes::new(), false),
        (with(None), Bytes::copy_from_slice(&other), false),
        (with(None), Bytes::new(), false),
    ] {
        let (mut world, flow) = waiting();
        let target = Invoke { awakeable_token: token.to_vec().into(), ..invoke(2, plain_flow()) };
        world.apply(invoked(target));
        let completion = CompleteAwakeable { awakeable_id, awakeable_token, ..CompleteAwakeable::default() };
        world.append(flow, vec![message(Code::COMPLETE_AWAKEABLE, &completion)]);
        assert_eq!(world.row(invocation).journal_len, if completes { 2 } else { 1 }, "{completion:?}");
        assert_eq!(world.codes(flow).last(), Some(&Code::COMPLETE_AWAKEABLE));
    }
}

#[test]
fn padded_awakeable_id_completes_from_level_10() {
    for (level, completes) in [(LEVEL_9, false), (LEVEL_10, true)] {
        for (token, padding) in [(None, "=="), (Some([1; 16]), "=")] {
            let (mut world, flow) = waiting();
            world.machine.set_version(level);
            let awakeable = AwakeableId { invocation: id(2), token, signal: 17 };
            world.apply(invoked(Invoke { awakeable_token: awakeable.token_bytes(), ..invoke(2, plain_flow()) }));
            let completion =
                CompleteAwakeable { awakeable_id: format!("{awakeable}{padding}"), ..CompleteAwakeable::default() };
            world.append(flow, vec![message(Code::COMPLETE_AWAKEABLE, &completion)]);
            assert_eq!(world.row(id(2)).journal_len == 2, completes, "{completion:?} at level {level}");
            assert_eq!(world.status(flow) == "running", completes);
        }
    }
}

#[test]
fn awakeable_id_of_a_cancellation_is_unknown_from_level_17() {
    for (level, cancels) in [(LEVEL_16, true), (LEVEL_17, false)] {
        let (mut world, flow) = waiting();
        world.machine.set_version(level);
        world.apply(invoked(Invoke { awakeable_token: vec![1; 16].into(), ..invoke(2, plain_flow()) }));
        let forged = AwakeableId { invocation: id(2), token: None, signal: SIGNAL_CANCEL };
        let completion = CompleteAwakeable { awakeable_id: forged.to_string(), ..CompleteAwakeable::default() };
        world.append(flow, vec![message(Code::COMPLETE_AWAKEABLE, &completion)]);
        assert_eq!(world.codes(id(2)) != [Code::INPUT], cancels, "at level {level}");
        assert_eq!(world.status(flow), "running");
    }
}

/// Messages to another partition include the token.
#[test]
fn invocations_elsewhere_get_their_token() {
    let (mut world, flow) = waiting();
    let callee = Invoke { id: bytes(far(3)), awakeable_token: vec![1; 16].into(), ..invoke(3, plain_flow()) };
    world.append(flow, vec![one_way(callee.clone(), 1)]);
    let Some(OutboxBody::Invoke(sent)) = world.rows.all::<Outbox>()[0].1.body.clone() else { panic!("an invocation") };
    assert_eq!(sent.awakeable_token, callee.awakeable_token);
}

#[test]
fn attached_flow_learns_the_result() {
    let (mut world, flow) = waiting();
    world.apply(invoked(keyed(2, plain_flow())));
    world.append(flow, vec![wait_for(Code::ATTACH_INVOCATION, id(2), 1), suspend(&[1], &[])]);
    assert_eq!(world.status(flow), "suspended");
    let effects = world.append(id(2), vec![output("r"), end()]);
    assert_eq!(effects.last(), Some(&start(flow)));
    assert_eq!(world.codes(flow).last(), Some(&Code::ATTACH_DONE));
    world.append(flow, vec![wait_for(Code::ATTACH_INVOCATION, id(2), 2)]);
    let result = world.last_notification(flow).result;
    assert_eq!(result, Some(NotificationResult::Value(Value { content: "r".into() })));
}

#[test]
fn peek_is_answered_at_once() {
    let (mut world, flow) = waiting();
    world.apply(invoked(keyed(2, plain_flow())));
    world.append(flow, vec![wait_for(Code::GET_INVOCATION_OUTPUT, id(2), 1)]);
    let notified = world.last_notification(flow);
    assert_eq!(
        (notified.id, notified.result),
        (Some(NotificationId::Completion(1)), Some(NotificationResult::Void(Void {})))
    );
    world.append(id(2), vec![output("r"), end()]);
    world.append(flow, vec![wait_for(Code::GET_INVOCATION_OUTPUT, id(2), 2)]);
    let result = world.last_notification(flow).result;
    assert_eq!(result, Some(NotificationResult::Value(Value { content: "r".into() })));
    assert_eq!(world.codes(flow).last(), Some(&Code::OUTPUT_DONE));
    assert!(world.row(flow).sinks.is_empty());
}

#[test]
fn unknown_target_gets_404() {
    for code in [Code::ATTACH_INVOCATION, Code::GET_INVOCATION_OUTPUT] {
        let (mut world, flow) = waiting();
        world.append(flow, vec![wait_for(code, id(99), 1)]);
        let result = world.last_notification(flow).result;
        assert!(matches!(result, Some(NotificationResult::Failure(failure)) if failure.code == 404));
    }
}

#[test]
fn remote_attach_uses_the_outbox() {
    let (mut world, flow) = waiting();
    let ask = |code| wait_for(code, far(9), 1);
    world.append(flow, vec![ask(Code::ATTACH_INVOCATION), ask(Code::GET_INVOCATION_OUTPUT)]);
    let attach = |code| Attach { target: bytes(far(9)), sink: Some(Sink::new(flow, 1, 1, code)) };
    let sent: Vec<_> = world.rows.all::<Outbox>().into_iter().map(|(_, message)| message.body.unwrap()).collect();
    assert_eq!(sent, [OutboxBody::Attach(attach(Code::ATTACH_DONE)), OutboxBody::Peek(attach(Code::OUTPUT_DONE))]);
}

#[test]
fn malformed_target_pauses() {
    let bad = |code| message(code, &InvocationTarget { invocation_id: "inv_x".into(), ..InvocationTarget::default() });
    let awakeable = CompleteAwakeable { awakeable_id: "sign_x".into(), ..CompleteAwakeable::default() };
    for bad in [
        bad(Code::ATTACH_INVOCATION),
        bad(Code::GET_INVOCATION_OUTPUT),
        bad(Code::SEND_SIGNAL),
        message(Code::COMPLETE_AWAKEABLE, &awakeable),
    ] {
        let (mut world, flow) = waiting();
        world.append(flow, vec![bad]);
        assert_eq!((world.status(flow), world.row(flow).journal_len), ("paused", 1));
    }
}
