use abide_model::command::{Append, Body, FlowMessage, Invoke, Verb};
use abide_model::level;
use abide_model::protocol::NotificationResult;

use super::*;
use crate::testing::*;

/// Runs the shared handler `n` of the workflow `w`, whose retention is 5 s.
fn shared(world: &mut World, n: u128, messages: Vec<FlowMessage>) -> InvocationId {
    let flow = world.start_flow(n, beside("w"));
    let Body::Append(append) = appended(flow, 1, 1, 1, messages) else { unreachable!() };
    world.apply(Body::Append(Append { early_promise_ms: 5000, ..append }));
    flow
}

fn decide(world: &mut World, n: u128) {
    shared(world, n, vec![complete_promise("p", "yes", 1), output("null"), end()]);
}

fn has_promise(world: &World) -> bool {
    !world.rows.all::<Promises>().is_empty()
}

#[test]
fn completion_without_a_run_expires_after_the_retention() {
    let mut world = World::new();
    decide(&mut world, 1);
    // A repeated webhook fails, and renews nothing.
    decide(world.at(3000), 2);
    world.at(5999).apply(fire());
    assert!(has_promise(&world));
    world.at(6000).apply(fire());
    assert!(world.rows.0.is_empty());
}

#[test]
fn waiters_without_a_run_fail_one_retention_after_the_first() {
    let mut world = World::new();
    let waiters = [(1, 1000), (2, 4000)].map(|(n, time)| shared(world.at(time), n, vec![get_promise("p", 1)]));
    world.at(6000).apply(fire());
    for waiter in waiters {
        let Some(NotificationResult::Failure(failure)) = world.last_notification(waiter).result else { panic!() };
        assert!(failure.code == 404 && failure.message.contains("did not start"), "{failure:?}");
    }
    assert!(!has_promise(&world));
}

#[test]
fn completion_of_an_awaited_promise_gets_a_whole_retention() {
    for time in [1000, 4000] {
        let mut world = World::new();
        shared(&mut world, 1, vec![get_promise("p", 1)]);
        decide(world.at(time), 2);
        assert_eq!(world.expiry_times(), [Millis(time + 5000)]);
    }
}

#[test]
fn early_completion_stays_with_its_run_until_the_result_expires() {
    for run_ends_at in [2000, 20_000] {
        let mut world = World::new();
        decide(&mut world, 1);
        world.apply(invoked(run_call("w")));
        world.at(run_ends_at).apply(fire());
        world.append(run_id("w"), vec![output("null"), end()]);
        world.at(run_ends_at + 4999).apply(fire());
        assert!(has_promise(&world));
        world.at(run_ends_at + 5000).apply(fire());
        assert!(world.rows.0.is_empty());
    }
}

#[test]
fn purge_of_the_run_removes_the_expiry_of_an_early_promise() {
    let mut world = World::new();
    decide(&mut world, 1);
    world.apply(invoked(run_call("w")));
    world.apply(order(run_id("w"), Verb::Kill));
    world.apply(order(run_id("w"), Verb::Purge));
    assert!(world.rows.0.is_empty());
}

#[test]
fn scheduled_run_keeps_the_promise_until_it_is_withdrawn() {
    let mut world = World::new();
    world.apply(invoked(Invoke { one_way: true, execute_at: 99_000, invoked_by: bytes(id(9)), ..run_call("w") }));
    decide(&mut world, 1);
    world.at(20_000).apply(fire());
    assert!(has_promise(&world));
    world.apply(order(run_id("w"), Verb::Cancel));
    world.at(25_000).apply(fire());
    assert!(world.rows.0.is_empty());
}

#[test]
fn promise_of_the_previous_level_reaches_a_new_run_only_within_the_retention() {
    let new = level::EARLY_PROMISE_EXPIRY;
    for (level, run_at, is_kept) in [(new, 5999, true), (new, 6000, false), (LEVEL_16, 6000, true)] {
        let mut world = World::new();
        world.machine.set_version(LEVEL_16);
        decide(&mut world, 1);
        assert_eq!(world.expiry_times(), []);
        world.machine.set_version(level);
        world.at(run_at).apply(invoked(run_call("w")));
        assert_eq!(has_promise(&world), is_kept, "{level} {run_at}");
    }
}
