use abide_model::active_build::NameBuild;
use abide_model::command::{Body, Deliver, FlowMessage, LeaderStart, Next, Verb};
use abide_model::permit::{RATE_WINDOWS_MAX, StepRelease};
use abide_model::protocol::ProposeRunCompletion;
use abide_model::table::{LimitQueues, Limits, Permits};

use super::*;
use crate::testing::*;

fn request(code: Code, max: u32, per_ms: u64) -> FlowMessage {
    let limit = LimitSpec { name: "provider".into(), tenant: String::new(), max, per_ms };
    message(code, &PermitRequest { completion: 1, index: 0, limit, ..PermitRequest::default() })
}

fn release(rates_only: bool) -> FlowMessage {
    message(Code::STEP_RELEASE, &StepRelease { completion: 1, rates_only, is_unused: false })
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
        |world| world.append(id(1), vec![release(false)]),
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
        PermitRequest { completion: 1, index, limit, ..PermitRequest::default() }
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
    world.at(2_000).append(id(1), vec![release(true)]);
    world.at(2_499).apply(fire());
    assert_eq!(holders(&world), []);
    world.at(2_500).apply(fire());
    assert_eq!(holders(&world), [id(2)]);
    world.apply(order(id(2), Verb::Kill));
    world.at(3_000).apply(fire());
    assert!(is_unused(&world));
}

#[test]
fn raised_limit_grants_all_waiters_in_chunks() {
    let mut world = claiming(270, &request(Code::STEP_PERMIT, 1, 0));
    let flow = world.start_flow(271, plain_flow());
    world.append(flow, vec![request(Code::STEP_PERMIT, 1_000, 0)]);
    assert_eq!(holders(&world).len(), 257);
    world.apply(fire());
    assert_eq!(holders(&world).len(), 271);
}

#[test]
fn new_leader_wakes_waiting_flows_in_chunks_and_keeps_their_order() {
    let mut world = claiming(140, &request(Code::STEP_PERMIT, 1, 0));
    world.append(id(1), vec![release(false)]);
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
fn new_leader_of_the_same_build_wakes_one_flow_per_limit_unless_it_is_closed() {
    let lead = |started_build| Body::LeaderStart(LeaderStart { term: 1, build: None, started_build });
    let woken = |max, next_build| {
        let mut world = claiming(10, &request(Code::ACQUIRE, max, 0));
        world.apply(Body::NameBuild(NameBuild { build: 7 }));
        for number in 2..=10 {
            world.append(id(number), vec![suspend(&[1], &[])]);
        }
        world.apply(lead(next_build));
        (2..=10).filter(|number| world.status(id(*number)) == "running").count()
    };
    assert_eq!([woken(1, 7), woken(1, 8), woken(0, 7)], [1, 9, 9]);
}

#[test]
fn other_limit_from_the_same_build_wakes_all_waiters() {
    let woken = |answer: &[FlowMessage]| {
        let mut world = claiming(10, &request(Code::STEP_PERMIT, 1, 60_000));
        world.append(id(1), vec![release(true)]);
        world.apply(Body::NameBuild(NameBuild { build: 7 }));
        for number in 2..=10 {
            world.append(id(number), vec![run(1), suspend(&[1], &[])]);
        }
        world.at(2_000).apply(Body::LeaderStart(LeaderStart { term: 1, build: None, started_build: 7 }));
        let running =
            |world: &World| (2..=10).map(id).filter(|flow| world.status(*flow) == "running").collect::<Vec<_>>();
        world.append(running(&world)[0], answer.to_vec());
        world.at(2_100).apply(fire());
        running(&world).len()
    };
    let ended = ProposeRunCompletion { result_completion_id: 1, ..ProposeRunCompletion::default() };
    assert_eq!(woken(&[request(Code::STEP_PERMIT, 1, 60_000)]), 1);
    assert_eq!(woken(&[request(Code::STEP_PERMIT, 1, 30_000)]), 9);
    assert_eq!(woken(&[request(Code::STEP_PERMIT, 2, 60_000)]), 9);
    assert_eq!(woken(&[message(Code::PROPOSE_RUN_COMPLETION, &ended)]), 9);
}

#[test]
fn shortened_period_keeps_the_order_and_frees_used_permits_once() {
    let started = || release(true);
    let mut world = claiming(3, &request(Code::STEP_PERMIT, 1, 1_000));
    world.at(2_000).append(id(1), vec![started()]);
    for flow in [id(3), id(2)] {
        world.at(2_100).append(flow, vec![request(Code::STEP_PERMIT, 1, 500)]);
    }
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
fn changed_period_of_one_waiter_leaves_the_others_their_rate() {
    let mut world = claiming(3, &request(Code::STEP_PERMIT, 1, 60_000));
    world.at(2_000).append(id(1), vec![release(true)]);
    world.append(id(3), vec![request(Code::STEP_PERMIT, 4, 500)]);
    world.at(61_999).apply(fire());
    assert_eq!(holders(&world), [id(3)]);
    world.at(62_000).apply(fire());
    assert_eq!(holders(&world), [id(2), id(3)]);
}

#[test]
fn repeated_request_leaves_a_window_that_level_12_gave_another_period() {
    let hourly = request(Code::STEP_PERMIT, 1, 3_600_000);
    let mut world = World::new();
    world.machine.set_version(LEVEL_12);
    for (number, request) in [(1, hourly.clone()), (2, hourly.clone()), (3, request(Code::STEP_PERMIT, 1, 500))] {
        let flow = world.start_flow(number, plain_flow());
        world.append(flow, vec![request]);
    }
    world.machine.set_version(history::PERMIT_RECOVERY);
    world.append(id(2), vec![hourly]);
    let windows: Vec<_> = world.rows.all::<Limits>().iter().map(|(_, row)| (row.per_ms, row.waiting)).collect();
    assert_eq!(windows, [(500, 1), (3_600_000, 1)]);
}

#[test]
fn repeated_request_opens_a_limit_that_another_build_has_closed() {
    let open = request(Code::STEP_PERMIT, 1, 0);
    let mut world = claiming(2, &open);
    let closer = world.start_flow(3, plain_flow());
    world.append(closer, vec![request(Code::STEP_PERMIT, 0, 0)]);
    for flow in [closer, id(1)] {
        world.apply(order(flow, Verb::Kill));
    }
    assert_eq!(holders(&world), []);
    world.append(id(2), vec![open]);
    assert_eq!(holders(&world), [id(2)]);
}

#[test]
fn limit_reopened_by_an_old_build_closes_when_its_waiter_follows_the_new_one() {
    let closed = request(Code::STEP_PERMIT, 0, 0);
    let mut world = claiming(2, &closed);
    let old = world.start_flow(3, plain_flow());
    world.append(old, vec![request(Code::STEP_PERMIT, 1, 0)]);
    assert_eq!(holders(&world), [id(1)]);
    world.append(old, vec![closed]);
    world.apply(order(id(1), Verb::Kill));
    assert_eq!(holders(&world), []);
}

#[test]
fn limit_reopened_by_an_old_build_stays_open_until_a_new_request() {
    let closed = request(Code::STEP_PERMIT, 0, 0);
    let mut world = claiming(3, &closed);
    world.append(id(1), vec![request(Code::STEP_PERMIT, 1, 0)]);
    world.apply(order(id(1), Verb::Kill));
    assert_eq!(holders(&world), [id(2)]);
    let closer = world.start_flow(4, plain_flow());
    world.append(closer, vec![closed]);
    world.apply(order(id(2), Verb::Kill));
    assert_eq!(holders(&world), []);
}

#[test]
fn invalid_limit_in_a_later_attempt_keeps_the_claim() {
    let mut world = claiming(2, &request(Code::STEP_PERMIT, 1, 0));
    world.append(id(2), vec![request(Code::STEP_PERMIT, u32::MAX, 0)]);
    world.apply(order(id(1), Verb::Kill));
    assert_eq!(holders(&world), [id(2)]);
}

#[test]
fn changed_period_moves_a_waiter_to_the_window_that_has_it() {
    let mut world = claiming(2, &request(Code::STEP_PERMIT, 1, 1_000));
    let flow = world.start_flow(3, plain_flow());
    world.append(flow, vec![request(Code::STEP_PERMIT, 1, 500)]);
    assert_eq!(holders(&world), [id(1), id(3)]);
    world.append(id(2), vec![request(Code::STEP_PERMIT, 1, 500)]);
    let windows: Vec<_> = world.rows.all::<Limits>().iter().map(|(_, row)| (row.per_ms, row.waiting)).collect();
    assert_eq!(windows, [(1_000, 0), (500, 1)]);
}

#[test]
fn more_periods_than_windows_share_the_strictest_numbers() {
    let mut world = World::new();
    for number in 1..=u32::from(RATE_WINDOWS_MAX) + 1 {
        let flow = world.start_flow(number.into(), plain_flow());
        world.append(flow, vec![request(Code::STEP_PERMIT, number, u64::from(number) * 100)]);
    }
    let windows = world.rows.all::<Limits>();
    let (_, last) = windows.last().unwrap();
    assert_eq!((windows.len(), last.max, last.per_ms, last.held), (8, 8, 900, 2));
}

/// Delivers message `seq` of another partition.
fn deliver(world: &mut World, seq: u64, action: PermitAction, claimant: Claimant) -> Vec<PermitAction> {
    // The limit must live in the world's partition, or outside of it for a grant.
    let specs = (0..).map(|tenant: u32| LimitSpec { name: "a".into(), tenant: tenant.to_string(), max: 1, per_ms: 0 });
    let is_local = |spec: &LimitSpec| PartitionId::of(spec.partition_key(), 2) == PartitionId(0);
    let limit = specs.into_iter().find(|spec| is_local(spec) != (action == PermitAction::Grant)).unwrap();
    let body = OutboxBody::Permit(Box::new(PermitMessage { action: action.into(), limit, claimant }));
    let delivery = Deliver { from: 1, first: seq, messages: vec![OutboxMessage::new(body)], ..Deliver::default() };
    let shipped = |effect| match effect {
        Effect::Ship { message: OutboxMessage { body: Some(OutboxBody::Permit(permit)) }, .. } => Some(permit.action()),
        _ => None,
    };
    world.apply(Body::Deliver(delivery)).into_iter().filter_map(shipped).collect()
}

#[test]
fn request_that_a_restore_repeats_counts_once_and_repeats_its_grant() {
    let mut world = World::of(0, 2);
    let claimant = |number| Claimant { invocation: bytes(far(number)), ticket: 1 };
    for (seq, number, grants) in [(1, 1, 1), (2, 2, 0), (3, 1, 1), (4, 2, 0)] {
        assert_eq!(deliver(&mut world, seq, PermitAction::Request, claimant(number)).len(), grants);
    }
    assert_eq!(deliver(&mut world, 5, PermitAction::Release, claimant(1)), [PermitAction::Grant]);
    deliver(&mut world, 6, PermitAction::Release, claimant(2));
    assert!(is_unused(&world));
}

#[test]
fn grant_without_a_claim_is_returned() {
    let claimant = Claimant { invocation: bytes(id(1)), ticket: 1 };
    assert_eq!(deliver(&mut World::of(0, 2), 1, PermitAction::Grant, claimant), [PermitAction::Release]);
}
