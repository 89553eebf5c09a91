use abide_model::command::{Body, Invoke, Next, Occupy, StateEdit, Target, Turn, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection, Removal};
use abide_model::id::Millis;
use abide_model::image::{RestoreMark, RestoreStep, StateImage};
use abide_model::limits::NAME_BYTES_MAX;
use abide_model::occupancy::WAITING_TURNS_MAX;
use abide_model::protocol::{Input, caller};
use abide_model::quota::Quotas;
use abide_model::table::{Invocations, Letters, Mailboxes, Objects, Occupancies, OccupiedTurns};
use bytes::Bytes;
use prost::Message as _;

use crate::testing::*;

const TTL_MS: u64 = 5_000;

/// Returns the report for the handler `viewers` of `k`.
fn report(unique: u128, is_occupied: bool) -> Occupy {
    Occupy {
        target: Some(Target { handler: "viewers".into(), ..reader() }),
        is_occupied,
        turn: "set_open".into(),
        id: bytes(id_of_key("k", unique)),
        ..Occupy::default()
    }
}

fn occupy(command: Occupy) -> Body {
    Body::Occupy(Box::new(command))
}

fn flip(unique: u128, is_occupied: bool) -> Body {
    occupy(report(unique, is_occupied))
}

/// Returns a partition in which `k` has state, with a TTL.
fn with_state() -> World {
    let mut world = World::new();
    let request = Invoke { state_ttl_ms: TTL_MS, ..invoke(90, turn_on("k")) };
    world.apply(Body::Turn(record(id(90), Some(request), version(0, 0), vec![set("a", "1")])));
    world
}

/// Returns a partition in which `k` is occupied, and its turn has run.
fn occupied() -> World {
    let mut world = with_state();
    world.apply(flip(1, true));
    world.apply(Body::Turn(run_of_turn(&world, 1)));
    world
}

fn run_of_turn(world: &World, unique: u128) -> Turn {
    record(id_of_key("k", unique), None, world.object().version(), vec![set("open", "1")])
}

fn deleting(turn: Turn) -> Body {
    let removal = Some(Box::new(Removal { deletes_object: true, ..Removal::default() }));
    Body::Turn(Turn { removal, ..turn })
}

fn clearing(unique: u128) -> Body {
    invoked(edit(unique, edit_on("k"), &StateEdit { replace: true, ..StateEdit::default() }))
}

/// Returns the arguments of the queued runs of `set_open`, in order.
fn queued_arguments(world: &World) -> Vec<bool> {
    let mut arguments = Vec::new();
    for ((object, _), slot) in world.rows.all::<Mailboxes>() {
        let id = crate::rule::mailbox::read(&object, &slot).unwrap();
        if world.row(id).target.unwrap().handler == "set_open" {
            let input: Input = world.journal(id)[0].decode().unwrap();
            let json = input.value.unwrap().content;
            arguments.push(str::from_utf8(&json).unwrap().parse().unwrap());
        }
    }
    arguments
}

fn occupied_handlers(world: &World) -> Vec<String> {
    world.rows.all::<Occupancies>().into_iter().map(|(key, _)| key.handler).collect()
}

fn assert_nothing_is_left(world: &World) {
    let rows = &world.rows;
    assert!(rows.all::<Occupancies>().is_empty() && rows.all::<OccupiedTurns>().is_empty(), "{rows:?}");
    assert!(rows.all::<Objects>().is_empty() && rows.all::<Invocations>().is_empty(), "{rows:?}");
    assert!(rows.all::<Letters>().is_empty(), "{rows:?}");
}

#[test]
fn change_queues_a_trusted_turn_and_its_repeat_does_nothing() {
    let mut world = with_state();
    assert_eq!(world.changes_nothing(5, flip(1, false)), [answered(5, Answer::Done)]);

    let effects = world.apply_request(5, occupy(Occupy { random_secret: 7, ..report(1, true) }));
    let [_, Effect::Enqueued { work, .. }, answer] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(*answer, answered(5, Answer::Done));
    assert_eq!((work.target.to_string(), work.random_secret), ("S/k/set_open".to_owned(), 7));
    assert!(!caller::is_outside(&work.headers));
    assert_eq!(occupied_handlers(&world), ["viewers"]);

    assert_eq!(world.changes_nothing(5, flip(2, true)), [answered(5, Answer::Done)]);
    world.apply(flip(3, false));
    assert_eq!(queued_arguments(&world), [true, false]);
    assert!(occupied_handlers(&world).is_empty());
}

#[test]
fn turn_keeps_the_ttl_of_its_object_unless_the_leader_names_one() {
    assert_eq!(occupied().object().state_ttl_ms, TTL_MS);

    let mut world = with_state();
    world.apply(occupy(Occupy { state_ttl_ms: Some(0), ..report(1, true) }));
    world.apply(Body::Turn(run_of_turn(&world, 1)));
    assert_eq!(world.object().expires_at, 0);
}

#[test]
fn turn_enters_a_full_mailbox() {
    let mut world = with_state();
    world.machine.set_quotas(Quotas { mailbox: 1, ..Quotas::IMPLIED });
    world.start_flow(7, flow_on("k"));
    assert!(refusal(&world.apply_request(5, invoked(invoke(8, turn_on("k"))))).is_some());

    world.apply(flip(1, true));
    world.apply(flip(2, false));
    assert_eq!(queued_arguments(&world), [true, false]);
}

#[test]
fn turns_behind_a_long_flow_are_bounded_and_end_with_the_newest_value() {
    let mut world = with_state();
    world.start_flow(7, flow_on("k"));
    let mut is_occupied = false;
    for unique in (1..).take(3 * WAITING_TURNS_MAX) {
        is_occupied = !is_occupied;
        world.apply(flip(unique, is_occupied));

        let arguments = queued_arguments(&world);
        assert!(world.object().queued() <= 1 + WAITING_TURNS_MAX as u64);
        assert!(arguments.iter().enumerate().all(|(place, is_open)| *is_open == place.is_multiple_of(2)));
        assert_eq!(arguments.last(), Some(&is_occupied));
    }
}

#[test]
fn key_without_state_gets_no_turn() {
    assert_eq!(World::new().changes_nothing(5, flip(1, true)), [answered(5, Answer::Done)]);

    let mut world = occupied();
    let flow = world.start_flow(7, flow_on("k"));
    world.append(flow, vec![clear_all(), output("ok"), end()]);
    assert_eq!(occupied_handlers(&world), ["viewers"]);
    assert_eq!(world.apply_request(5, flip(2, false)), [answered(5, Answer::Done)]);
    assert!(occupied_handlers(&world).is_empty());
}

#[test]
fn empty_turn_changes_only_the_row_and_no_false_follows_it() {
    let mut world = occupied();
    world.apply(occupy(Occupy { turn: String::new(), ..report(2, false) }));
    assert!(occupied_handlers(&world).is_empty());

    world.apply(occupy(Occupy { turn: String::new(), ..report(3, true) }));
    assert_eq!(occupied_handlers(&world), ["viewers"]);
    world.apply(flip(4, false));
    assert!(occupied_handlers(&world).is_empty() && queued_arguments(&world).is_empty());
}

#[test]
fn handlers_with_one_turn_report_only_their_first_and_last_member() {
    let renamed = |unique, is_occupied| {
        let target = Some(Target { handler: "watchers".into(), ..reader() });
        occupy(Occupy { target, ..report(unique, is_occupied) })
    };
    let mut world = with_state();
    world.apply(flip(1, true));
    world.apply(renamed(2, true));
    world.apply(flip(3, false));
    assert_eq!((occupied_handlers(&world), queued_arguments(&world)), (vec!["watchers".to_owned()], vec![true]));

    world.apply(renamed(4, false));
    assert_eq!(queued_arguments(&world), [true, false]);
}

#[test]
fn report_whose_turn_is_invalid_is_refused_and_changes_nothing() {
    let mut world = with_state();
    world.apply(flip(1, true));
    let invalid = [
        (Occupy { target: None, ..report(2, false) }, 400),
        (Occupy { id: Bytes::new(), ..report(2, false) }, 400),
        (Occupy { id: bytes(id(2)), ..report(2, false) }, 400),
        (Occupy { turn: "t".repeat(NAME_BYTES_MAX + 1), ..report(2, false) }, 400),
        (report(1, false), 409),
    ];
    for (command, code) in invalid {
        assert_eq!(refusal(&world.changes_nothing(5, occupy(command))), Some(code));
    }
}

#[test]
fn deletion_withdraws_the_waiting_turns_and_a_new_object_begins_with_true() {
    let mut world = occupied();
    world.apply(invoked(invoke(7, turn_on("k"))));
    world.apply(flip(2, false));
    world.apply(flip(3, true));

    let effects = world.apply(deleting(from_mailbox(7, world.object().version(), vec![])));
    assert!(effects.contains(&abort(id_of_key("k", 2), Some("k"))), "the host has run it ahead: {effects:?}");
    assert_nothing_is_left(&world);

    world.apply(Body::Turn(direct(8, version(0, 0), vec![set("a", "2")])));
    world.apply(flip(4, false));
    world.apply(flip(5, true));
    assert_eq!(queued_arguments(&world), [true]);
}

#[test]
fn turn_that_deletes_its_own_object_leaves_nothing() {
    let mut world = occupied();
    world.apply(flip(2, false));
    world.apply(flip(3, true));
    world.apply(deleting(run_of_turn(&world, 2)));
    assert_nothing_is_left(&world);
}

#[test]
fn cleared_object_loses_its_row_and_the_turn_after_the_edit() {
    let mut world = occupied();
    world.apply(invoked(invoke(7, turn_on("k"))));
    world.apply(clearing(8));
    world.apply(flip(2, false));
    world.apply(Body::Turn(from_mailbox(7, world.object().version(), vec![])));
    assert_nothing_is_left(&world);
}

#[test]
fn expiry_removes_the_row_without_a_turn() {
    let mut world = occupied();
    world.at(1_000 + TTL_MS).apply(fire());
    assert_nothing_is_left(&world);
}

#[test]
fn erasure_removes_the_rows_and_admits_no_further_turn() {
    for keys in [KeySelection::key("S", "k"), KeySelection::prefix("S", "k")] {
        let mut world = occupied();
        world.apply(flip(2, false));
        let id = ErasureId::new(Millis(1_000), 1).to_bytes();
        let start = Some(Erasure { id, keys, started_by: Bytes::new() });
        world.apply(Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() })));

        world.changes_nothing(5, flip(3, true));
        for _ in 0..20 {
            world.apply(fire());
        }
        assert_nothing_is_left(&world);
    }
}

#[test]
fn failed_or_killed_turn_leaves_the_row() {
    let mut world = with_state();
    world.apply(flip(1, true));
    world.fail(id_of_key("k", 1), Next::Fail(true));
    assert_eq!((occupied_handlers(&world).len(), world.rows.all::<Letters>().len()), (1, 1));

    world.apply(flip(2, false));
    world.apply(order(id_of_key("k", 2), Verb::Kill));
    world.apply(flip(3, true));
    assert_eq!(queued_arguments(&world), [true]);
}

/// Restores `k` to a state in which `viewers` was occupied, or was not.
fn restore(world: &mut World, was_occupied: bool) {
    let edit = StateEdit { expected: Some(world.object().version()), replace: true, changes: vec![set("a", "0")] };
    let departures = Vec::from_iter(was_occupied.then(|| report(51, false)));
    let step = Some(RestoreStep { departures, ..RestoreStep::default() });
    let input = [edit.encode_to_vec(), RestoreMark { step }.encode_to_vec()].concat().into();
    world.apply(invoked(Invoke { id: bytes(id_of_key("k", 50)), input, ..invoke(50, edit_on("k")) }));
}

#[test]
fn restored_object_receives_the_changes_of_its_room_since_then() {
    let mut world = with_state();
    restore(&mut world, true);
    assert_eq!(queued_arguments(&world), [false]);
    assert!(occupied_handlers(&world).is_empty());

    let mut world = occupied();
    restore(&mut world, false);
    world.apply(flip(2, true));
    assert_eq!(queued_arguments(&world), [true]);
}

#[test]
fn restored_object_with_an_unchanged_room_receives_no_turn() {
    for (mut world, is_occupied) in [(with_state(), false), (occupied(), true)] {
        restore(&mut world, is_occupied);
        world.apply(flip(2, is_occupied));
        assert!(queued_arguments(&world).is_empty());
    }
}

#[test]
fn restore_that_overtakes_queued_runs_repeats_none() {
    for (was_occupied, is_occupied, is_behind_a_turn) in (0..8).map(|bits| (bits & 1 > 0, bits & 2 > 0, bits & 4 > 0)) {
        let mut world = if is_occupied { with_state() } else { occupied() };
        if is_behind_a_turn {
            world.apply(invoked(invoke(60, turn_on("k"))));
        }
        world.apply(flip(2, is_occupied));
        restore(&mut world, was_occupied);
        world.apply(flip(3, is_occupied));

        let difference = Vec::from_iter((is_occupied != was_occupied).then_some(is_occupied));
        assert_eq!(queued_arguments(&world), difference, "{was_occupied} {is_occupied} {is_behind_a_turn}");
    }
}

#[test]
fn image_with_queued_runs_names_what_the_turn_has_received() {
    for (mut world, was_occupied) in [(with_state(), false), (occupied(), true)] {
        world.start_flow(7, flow_on("k"));
        for unique in 2..5_u128 {
            world.apply(flip(unique, was_occupied != unique.is_multiple_of(2)));
            let image = StateImage::read(&world.rows, &object("k")).unwrap();
            assert_eq!(image.occupied, Vec::from_iter(was_occupied.then_some("set_open")));
        }
    }
}
