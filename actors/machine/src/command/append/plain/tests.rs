use abide_model::effect::Effect;
use abide_model::protocol::{
    Code, Failure, Notification, NotificationId, NotificationResult, ProposeRunCompletion, RunResult, Value,
};
use abide_model::table::Journals;

use crate::testing::*;

#[test]
fn step_gets_its_result_once() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    // The attempt already has the result, so it is not notified.
    let effects = world.append(flow, vec![run(1), run(2), ran(2, "b"), ran(1, "a")]);
    assert_eq!(effects, [Effect::Appended { invocation: flow, attempt: 1 }]);
    let result = Some(NotificationResult::Value(Value { content: "a".into() }));
    assert_eq!(world.last_notification(flow), Notification { id: Some(NotificationId::Completion(1)), result });
    // Invariant I4.
    world.append(flow, vec![ran(1, "again")]);
    assert_eq!((world.status(flow), world.row(flow).journal_len), ("paused", 5));
}

/// A deployment's handler continues only after this notification.
#[test]
fn step_result_is_sent_on_request() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    let result = Some(RunResult::Value("a".into()));
    let asking = ProposeRunCompletion { result_completion_id: 1, result, took_ms: 0, notify: true };
    let effects = world.append(flow, vec![run(1), message(Code::PROPOSE_RUN_COMPLETION, &asking)]);
    let entry = world.rows.row::<Journals>(&(flow, 2)).unwrap();
    let notified = Effect::Notify { invocation: flow, attempt: 1, index: 2, entry };
    assert_eq!(effects, [notified, Effect::Appended { invocation: flow, attempt: 1 }]);
}

#[test]
fn step_may_fail_for_good() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    let result = Some(RunResult::Failure(Failure::new(500, "x")));
    let failed = ProposeRunCompletion { result_completion_id: 1, result, took_ms: 7, notify: false };
    world.append(flow, vec![run(1), message(Code::PROPOSE_RUN_COMPLETION, &failed)]);
    let notified = world.last_notification(flow).result;
    assert_eq!(notified, Some(NotificationResult::Failure(Failure::new(500, "x"))));
    let took = |world: &World| {
        let last = world.row(flow).journal_len - 1;
        world.rows.row::<Journals>(&(flow, last)).unwrap().took_ms
    };
    assert_eq!(took(&world), 7);
    // Replicas of older builds store no such time.
    world.machine.set_version(abide_model::codec::VERSION);
    let again = ProposeRunCompletion { result_completion_id: 2, ..failed };
    world.append(flow, vec![run(2), message(Code::PROPOSE_RUN_COMPLETION, &again)]);
    assert_eq!(took(&world), 0);
}

#[test]
fn result_without_a_step_pauses() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    world.append(flow, vec![sleep(9000, 1), ran(1, "x")]);
    assert_eq!((world.status(flow), world.codes(flow)), ("paused", vec![Code::INPUT, Code::SLEEP]));
}

#[test]
fn sleep_sets_a_timer() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    let effects = world.append(flow, vec![sleep(1500, 1), sleep(1500, 2)]);
    assert_eq!(effects, [timer_set(1500), timer_set(1500), Effect::Appended { invocation: flow, attempt: 1 }]);
    assert_eq!(world.row(flow).open_sleeps, 2);
    let effects = world.at(1500).apply(fire());
    let indexes = effects.iter().map(|effect| match effect {
        Effect::Notify { index, .. } => *index,
        other => panic!("{other:?}"),
    });
    assert_eq!(indexes.collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn sleep_until_now_is_over() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    let effects = world.append(flow, vec![sleep(1000, 1)]);
    assert!(matches!(effects[0], Effect::Notify { index: 2, .. }));
    assert_eq!((world.codes(flow)[2], world.timers()), (Code::SLEEP_DONE, vec![]));
}

/// The two would share a row.
#[test]
fn duplicate_sleep_pauses() {
    let mut world = World::new();
    let flow = world.start_flow(1, plain_flow());
    world.append(flow, vec![sleep(1500, 1)]);
    world.append(flow, vec![sleep(1500, 1)]);
    assert_eq!((world.status(flow), world.row(flow).open_sleeps), ("paused", 1));
    assert_eq!(world.timers().len(), 1);
}
