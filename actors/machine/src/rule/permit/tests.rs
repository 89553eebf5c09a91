use abide_model::command::{FlowMessage, Next, Verb};
use abide_model::permit::StepRelease;
use abide_model::table::{LimitQueues, Limits, Permits};

use super::*;
use crate::testing::*;

fn request(code: Code, max: u32, per_ms: u64) -> FlowMessage {
    let limit = LimitSpec { name: "provider".into(), tenant: String::new(), max, per_ms };
    message(code, &PermitRequest { completion: 1, index: 0, limit, is_first: false })
}

/// Starts `count` flows that each send `request`.
fn claiming(count: u128, request: &FlowMessage) -> World {
    let mut world = World::new();
    for number in 1..=count {
        let flow = world.start_flow(number, plain_flow());
        world.append(flow, vec![request.clone()]);
    }
    world
}

fn holders(world: &World) -> Vec<InvocationId> {
    let permits = world.rows.all::<Permits>().into_iter();
    permits.filter(|(key, _)| !key.is_waiting).map(|(key, _)| key.invocation).collect()
}

fn is_unused(world: &World) -> bool {
    world.rows.all::<Limits>().is_empty()
        && world.rows.all::<LimitQueues>().is_empty()
        && world.rows.all::<Permits>().is_empty()
}

#[test]
fn permit_of_a_step_returns_whenever_its_attempt_ends() {
    let ends: [fn(&mut World) -> Vec<Effect>; 5] = [
        |world| {
            world.append(id(1), vec![message(Code::STEP_RELEASE, &StepRelease { completion: 1, rates_only: false })])
        },
        |world| world.fail(id(1), Next::RetryAfter(1_000)),
        |world| world.apply(order(id(1), Verb::Pause)),
        |world| world.apply(order(id(1), Verb::Kill)),
        |world| world.apply(lead(2)),
    ];
    for end in ends {
        let mut world = claiming(3, &request(Code::STEP_PERMIT, 1, 0));
        assert_eq!((holders(&world), world.codes(id(1))), (vec![id(1)], vec![Code::INPUT]));
        end(&mut world);
        assert_eq!(holders(&world), [id(2)]);
    }
}

#[test]
fn new_leader_removes_a_holding_step_from_its_next_queue() {
    let named = |index, name: &str| {
        let limit = LimitSpec { name: name.into(), tenant: String::new(), max: 1, per_ms: 0 };
        PermitRequest { completion: 1, index, limit, is_first: false }
    };
    let mut world = claiming(1, &message(Code::ACQUIRE, &named(0, "second")));
    let flow = world.start_flow(2, plain_flow());
    world.append(flow, [named(0, "first"), named(1, "second")].map(|it| message(Code::STEP_PERMIT, &it)).into());
    assert_eq!(world.rows.all::<Permits>().len(), 3);
    world.apply(lead(2));
    assert_eq!((holders(&world), world.rows.all::<Permits>().len()), (vec![id(1)], 1));
}

#[test]
fn permit_of_a_flow_stays_until_it_ends() {
    let mut world = claiming(3, &request(Code::ACQUIRE, 1, 0));
    assert_eq!(world.codes(id(1)), [Code::INPUT, Code::ACQUIRE, Code::ACQUIRED]);
    world.fail(id(1), Next::Pause(true));
    world.apply(lead(2));
    world.apply(order(id(2), Verb::Kill));
    assert_eq!(holders(&world), [id(1)]);
    world.apply(order(id(1), Verb::Kill));
    assert_eq!(holders(&world), [id(3)]);
    world.apply(order(id(3), Verb::Kill));
    assert!(is_unused(&world));
}

#[test]
fn suspension_that_races_with_the_grant_starts_again() {
    let mut world = claiming(2, &request(Code::STEP_PERMIT, 1, 0));
    for flow in [id(1), id(2)] {
        world.append(flow, vec![suspend(&[1], &[])]);
    }
    assert_eq!((world.status(id(1)), world.status(id(2))), ("running", "suspended"));
    let repeated = world.append(id(1), vec![request(Code::STEP_PERMIT, 1, 0)]);
    assert!(repeated.iter().any(|effect| matches!(effect, Effect::Notify { .. })) && holders(&world) == [id(1)]);
    assert!(world.apply(order(id(1), Verb::Kill)).contains(&start(id(2))));
}

#[test]
fn permit_of_a_rate_is_free_one_period_after_its_return() {
    let mut world = claiming(2, &request(Code::STEP_PERMIT, 1, 500));
    world.at(2_000).append(id(1), vec![message(Code::STEP_RELEASE, &StepRelease { completion: 1, rates_only: true })]);
    world.at(2_499).apply(fire());
    assert_eq!(holders(&world), []);
    world.at(2_500).apply(fire());
    assert_eq!(holders(&world), [id(2)]);
    world.apply(order(id(2), Verb::Kill));
    world.at(3_000).apply(fire());
    assert!(is_unused(&world));
}

#[test]
fn raised_limit_grants_all_waiters_in_portions() {
    let mut world = claiming(270, &request(Code::STEP_PERMIT, 1, 0));
    let flow = world.start_flow(271, plain_flow());
    world.append(flow, vec![request(Code::STEP_PERMIT, 1_000, 0)]);
    assert_eq!(holders(&world).len(), 257);
    world.apply(fire());
    assert_eq!(holders(&world).len(), 271);
}

#[test]
fn new_leader_wakes_waiting_flows_in_portions_and_keeps_their_order() {
    let mut world = claiming(140, &request(Code::STEP_PERMIT, 1, 0));
    world.append(id(1), vec![message(Code::STEP_RELEASE, &StepRelease { completion: 1, rates_only: false })]);
    world.append(id(1), vec![suspend(&[9], &[])]);
    for number in 3..=140 {
        world.append(id(number), vec![suspend(&[1], &[])]);
    }
    let suspended = |world: &World| (1..=140).filter(|number| world.status(id(*number)) == "suspended").count();
    world.at(2_000).apply(lead(2));
    // The holder has lost its permit to the first waiter, and flow 1 waits for no permit.
    assert_eq!((suspended(&world), holders(&world)), (11, vec![id(3)]));
    world.at(2_100).apply(fire());
    assert_eq!(suspended(&world), 1);
}

#[test]
fn shortened_period_frees_cooling_permits_once() {
    let started = || message(Code::STEP_RELEASE, &StepRelease { completion: 1, rates_only: true });
    let mut world = claiming(3, &request(Code::STEP_PERMIT, 1, 1_000));
    world.at(2_000).append(id(1), vec![started()]);
    world.at(2_100).append(id(3), vec![request(Code::STEP_PERMIT, 1, 500)]);
    world.at(2_599).apply(fire());
    assert_eq!(holders(&world), []);
    world.at(2_600).apply(fire());
    assert_eq!(holders(&world), [id(2)]);
    world.append(id(2), vec![started()]);
    // The first permit's own expiry must not free the second one.
    world.at(3_000).apply(fire());
    assert_eq!(holders(&world), []);
    world.at(3_100).apply(fire());
    assert_eq!(holders(&world), [id(3)]);
}

#[test]
fn invalid_limit_in_a_later_attempt_keeps_the_claim() {
    let mut world = claiming(2, &request(Code::STEP_PERMIT, 1, 0));
    world.append(id(2), vec![request(Code::STEP_PERMIT, 0, 0)]);
    world.apply(order(id(1), Verb::Kill));
    assert_eq!(holders(&world), [id(2)]);
}
