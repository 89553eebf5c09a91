use abide_model::command::{Body, FlowMessage, LeaderStart, Priority, StateEdit, Turn, Verb};
use abide_model::erasure::Removal;
use abide_model::key_wait::{KeyRelease, StillWaiting};
use abide_model::protocol::{End, SignalId};

use super::*;
use crate::testing::*;

const COMPLETION: u32 = 1;

fn release() -> Vec<FlowMessage> {
    let release = KeyRelease { completion: COMPLETION, ..KeyRelease::default() };
    vec![message(Code::KEY_RELEASE, &release), suspend(&[COMPLETION], &[1, 17])]
}

fn give_back() -> Vec<FlowMessage> {
    vec![message(Code::KEY_RETURN, &End {}), suspend(&[COMPLETION], &[1, 17])]
}

/// Returns a world in which the flows `1..=count` wait for the key `k`, in this order.
fn waiting(count: u128) -> World {
    let mut world = World::new();
    for number in 1..=count {
        let flow = world.start_flow(number, flow_on("k"));
        world.append(flow, release());
    }
    world
}

fn waits(world: &World) -> Vec<WaitId> {
    world.object().waiters.iter().map(|waiter| waiter.wait).collect()
}

fn change(world: &mut World, number: u128, still_waiting: Vec<WaitId>) {
    let turn = direct(number, world.object().version(), vec![set("a", &number.to_string())]);
    world.apply(Body::Turn(Turn { still_waiting, ..turn }));
}

#[test]
fn release_passes_the_key_to_the_next_message() {
    let mut world = World::new();
    let first = world.start_flow(1, flow_on("k"));
    world.apply(invoked(invoke(2, flow_on("k"))));
    world.append(first, release());
    assert_eq!([world.status(first), world.status(id(2))], ["suspended", "running"]);
    assert_eq!(world.codes(first), [Code::INPUT, Code::KEY_RELEASE]);
}

#[test]
fn release_overtaken_by_a_result_keeps_the_key() {
    let mut world = World::new();
    let flow = world.start_flow(1, flow_on("k"));
    world.apply(signal(flow, SignalId::Index(17)));
    world.apply(appended(flow, 1, 1, 1, release()));
    assert_eq!(world.status(flow), "running");
    assert_eq!(world.codes(flow), [Code::INPUT, Code::SIGNAL]);
    assert!(world.object().waiters.is_empty());
}

#[test]
fn change_asks_waiters_in_order_before_a_message_of_any_priority() {
    let mut world = waiting(2);
    let holder = world.start_flow(3, flow_on("k"));
    world.apply(invoked(invoke(4, high(flow_on("k")))));
    world.append(holder, vec![set_state("a", "1"), output("done"), end()]);
    for number in [1, 2] {
        assert_eq!([world.status(id(number)), world.status(id(4))], ["running", "pending"]);
        world.append(id(number), give_back());
        assert_eq!(world.codes(id(number)), [Code::INPUT, Code::KEY_RELEASE]);
    }
    assert_eq!(world.status(id(4)), "running");
    assert_eq!(world.object().holding(), Priority::High);
}

#[test]
fn holder_without_a_change_asks_no_waiter() {
    let mut world = waiting(1);
    let holder = world.start_flow(2, flow_on("k"));
    world.append(holder, vec![output("done"), end()]);
    assert_eq!(world.status(id(1)), "suspended");
}

#[test]
fn turn_that_names_false_conditions_starts_only_the_others() {
    let mut world = waiting(2);
    let waits = waits(&world);
    change(&mut world, 3, waits.clone());
    assert!(world.object().is_idle());
    change(&mut world, 4, waits[..1].to_vec());
    assert_eq!([world.status(id(1)), world.status(id(2))], ["suspended", "running"]);
}

#[test]
fn verdict_on_an_earlier_wait_is_ignored() {
    let mut world = waiting(1);
    let earlier = waits(&world);
    change(&mut world, 2, Vec::new());
    world.append(id(1), release());
    change(&mut world, 3, earlier);
    assert_eq!(world.status(id(1)), "running");
}

#[test]
fn verdict_of_a_flow_covers_only_its_earlier_writes() {
    for (later, status) in [(vec![], "suspended"), (vec![set_state("a", "2")], "running")] {
        let mut world = waiting(1);
        let verdict = message(Code::STILL_WAITING, &StillWaiting { waits: waits(&world) });
        let holder = world.start_flow(2, flow_on("k"));
        world.append(holder, [vec![set_state("a", "1"), verdict], later, vec![output("done"), end()]].concat());
        assert_eq!(world.status(id(1)), status);
    }
}

#[test]
fn signal_waits_for_the_holder_in_spite_of_its_verdict() {
    let mut world = waiting(1);
    let verdict = message(Code::STILL_WAITING, &StillWaiting { waits: waits(&world) });
    let holder = world.start_flow(2, flow_on("k"));
    world.apply(signal(id(1), SignalId::Index(17)));
    assert_eq!(world.status(id(1)), "suspended");
    world.append(holder, vec![set_state("a", "1"), verdict, output("done"), end()]);
    assert_eq!(world.status(id(1)), "running");
}

#[test]
fn edit_and_deletion_ask_the_waiter() {
    let mut world = waiting(1);
    world.apply(invoked(edit(2, edit_on("k"), &StateEdit { changes: vec![set("a", "1")], ..StateEdit::default() })));
    assert_eq!(world.status(id(1)), "running");
    world.append(id(1), give_back());

    let removal = Some(Box::new(Removal { deletes_object: true, ..Removal::default() }));
    let turn = direct(3, world.object().version(), vec![set("a", "2")]);
    world.apply(Body::Turn(Turn { removal, still_waiting: waits(&world), ..turn }));
    assert_eq!(world.status(id(1)), "running");
}

#[test]
fn paused_waiter_takes_the_key_and_stays_paused() {
    let mut world = waiting(1);
    world.apply(order(id(1), Verb::Pause));
    change(&mut world, 2, Vec::new());
    assert_eq!(world.status(id(1)), "paused");
    assert!(mailbox::holds(&world.object(), &world.row(id(1))));
    world.apply(order(id(1), Verb::Resume));
    assert_eq!(world.status(id(1)), "running");
}

#[test]
fn killed_waiter_leaves_no_row_of_an_empty_object() {
    let mut world = waiting(1);
    world.apply(order(id(1), Verb::Kill));
    assert_eq!(world.rows.row::<Objects>(&object("k")), None);
}

#[test]
fn waiter_beyond_the_limit_is_refused_and_keeps_the_key() {
    let surplus = KEY_WAITERS_MAX as u128 + 1;
    let world = waiting(surplus);
    assert_eq!(world.object().waiters.len(), KEY_WAITERS_MAX);
    assert_eq!(world.status(id(surplus)), "running");
    let result = world.last_notification(id(surplus)).result;
    assert!(matches!(result, Some(NotificationResult::Failure(Failure { code: 429, .. }))), "{result:?}");
}

#[test]
fn leader_asks_the_waiters_once_and_only_for_another_build() {
    let lead = |started_build| Body::LeaderStart(LeaderStart { term: 1, build: None, started_build });
    let mut world = World::new();
    world.apply(lead(7));
    for number in [1, 2] {
        let flow = world.start_flow(number, flow_on("k"));
        world.append(flow, release());
    }
    let statuses = |world: &World| [world.status(id(1)), world.status(id(2))];

    world.apply(lead(7));
    assert_eq!(statuses(&world), ["suspended", "suspended"]);

    world.apply(lead(8));
    assert_eq!(statuses(&world), ["running", "suspended"]);
    world.append(id(1), give_back());
    assert_eq!(statuses(&world), ["suspended", "running"]);
    world.append(id(2), give_back());

    world.apply(lead(8));
    assert_eq!(statuses(&world), ["suspended", "suspended"]);
}
