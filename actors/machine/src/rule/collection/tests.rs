use abide_model::collection::{CollectionHead, EntryChange, WriteEntries};
use abide_model::command::{Body, StateEdit, Turn, Verb};
use abide_model::protocol::Code;
use abide_model::table::Expiries;

use super::*;
use crate::testing::*;

const ID: CollectionId = CollectionId { created_at: 1, nonce: 2 };
/// The bytes of an entry in these tests: its key and a value of one byte.
const ENTRY_BYTES: u64 = 10;

/// Appends the entries from `old_end` up to `end`, and trims those below `first`.
fn log_change(first: u64, old_end: u64, end: u64) -> CollectionChange {
    let entry = |index| EntryChange { key: Bytes::copy_from_slice(&index_key(index)), value: Some("1".into()) };
    CollectionChange {
        id: ID,
        head: CollectionHead { is_log: true, first, len: end - first, ..CollectionHead::default() },
        bytes_added: ((end - old_end) * ENTRY_BYTES).try_into().unwrap(),
        entries: (old_end..end).map(entry).collect(),
        removed: false,
    }
}

fn refer(field: &str) -> FieldChange {
    FieldChange { field: field.into(), value: Some(ID.reference()) }
}

fn turn(world: &mut World, number: u128, changes: Vec<FieldChange>, collections: Vec<CollectionChange>) {
    let base = world.rows.row::<Objects>(&object("k")).unwrap_or_default().version();
    world.apply(Body::Turn(Turn { collections, ..direct(number, base, changes) }));
}

fn with_log(entries: u64) -> World {
    let mut world = World::new();
    turn(&mut world, 1, vec![refer("log")], vec![log_change(0, 0, entries)]);
    world
}

/// Runs the due expiries, and returns the number of rows after each command.
fn sweep_all(world: &mut World) -> Vec<usize> {
    let mut left = Vec::new();
    while world.rows.all::<Expiries>().iter().any(|(key, _)| matches!(key.what, Expiry::Entries(_))) {
        world.apply(fire());
        left.push(world.rows.all::<Entries>().len());
    }
    left
}

#[test]
fn trim_removes_few_rows_at_once_and_many_in_chunks() {
    let mut world = with_log(3_000);
    turn(&mut world, 2, vec![], vec![log_change(10, 3_000, 3_000)]);
    assert_eq!((world.rows.all::<Entries>().len(), sweep_all(&mut world)), (2_990, vec![]));
    turn(&mut world, 3, vec![], vec![log_change(2_500, 3_000, 3_000)]);
    assert_eq!(sweep_all(&mut world), [1_966, 942, 500]);
    assert_eq!((world.object().collections[0].bytes, world.object().version().version), (500 * ENTRY_BYTES, 3));
}

#[test]
fn collection_follows_a_renamed_field_and_ends_with_an_overwritten_one() {
    let mut world = with_log(3);
    turn(&mut world, 2, vec![refer("a"), FieldChange { field: "log".into(), value: None }], vec![]);
    assert_eq!(world.object().collections[0].field.as_deref(), Some("a"));
    turn(&mut world, 3, vec![set("a", "[]")], vec![]);
    assert_eq!((world.object().collections, sweep_all(&mut world)), (vec![], vec![0]));
}

#[test]
fn edit_that_replaces_the_state_keeps_only_referred_collections() {
    for (changes, left) in [(vec![refer("log")], vec![]), (vec![set("other", "1")], vec![0]), (vec![], vec![0])] {
        let mut world = with_log(3);
        world.apply(invoked(edit(2, edit_on("k"), &StateEdit { expected: None, replace: true, changes })));
        assert_eq!(sweep_all(&mut world), left);
    }
}

#[test]
fn edit_that_refers_to_a_removed_collection_changes_nothing() {
    let mut world = with_log(3);
    turn(&mut world, 2, vec![set("log", "[]")], vec![]);
    let version = |world: &World| world.rows.row::<Objects>(&object("k")).unwrap().version();
    let before = version(&world);
    world.apply(invoked(edit(
        3,
        edit_on("k"),
        &StateEdit { expected: None, replace: true, changes: vec![refer("log")] },
    )));
    assert_eq!(version(&world), before);
}

#[test]
fn collection_that_a_flow_dropped_stays_until_the_flow_ends() {
    let mut world = with_log(3);
    let flow = world.start_flow(2, flow_on("k"));
    let output = message(Code::STEP_OUTPUT, &WriteEntries { changes: vec![log_change(0, 3, 4)] });
    world.append(flow, vec![output, set_state("log", "[]")]);
    assert_eq!(world.codes(flow), [Code::INPUT, Code::SET_STATE]);
    assert_eq!((sweep_all(&mut world), world.rows.all::<Entries>().len()), (vec![], 4));
    world.apply(order(flow, Verb::Kill));
    assert_eq!(sweep_all(&mut world), [0]);
}

#[test]
fn turn_with_too_many_collections_changes_nothing() {
    let mut world = World::new();
    let create = |nonce| CollectionChange { id: CollectionId { nonce, ..ID }, ..log_change(0, 0, 1) };
    turn(&mut world, 1, vec![], (0..=COLLECTIONS_PER_OBJECT_MAX as u64).map(create).collect());
    assert!(world.rows.all::<Entries>().is_empty() && world.rows.all::<Objects>().is_empty());
}
