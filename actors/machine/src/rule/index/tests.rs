use abide_model::command::{Body, StateEdit};
use abide_model::index::{IndexDefinition, IndexField, ValueKind};
use abide_model::table::{IndexCounts, IndexRows};

use super::*;
use crate::testing::{World, edit, edit_on, fire, invoked, refusal, set};

fn by(name: &str, field: &str) -> IndexDefinition {
    let fields = vec![IndexField::new(field, ValueKind::Any)];
    IndexDefinition { service: "S".into(), name: name.into(), fields, is_counted: true, is_unique: false }
}

/// Returns the status of a refusal.
fn submit_index(world: &mut World, command: IndexCommand) -> Option<u32> {
    refusal(&world.apply_request(1, Body::Index(Box::new(command))))
}

fn add(world: &mut World, definition: IndexDefinition) -> Option<u32> {
    submit_index(world, IndexCommand::adding(definition, IndexOrigin::Operator))
}

fn write(key: &str, field: &str, value: &str) -> Body {
    invoked(edit(1, edit_on(key), &StateEdit { changes: vec![set(field, value)], ..StateEdit::default() }))
}

/// Returns a partition with 600 objects, which take three chunks.
fn filled() -> World {
    let mut world = World::new();
    for number in 0..600 {
        // This skips the check of all tables after each command.
        let command = abide_model::command::Command::new(write(&format!("{number:03}"), "a", &number.to_string()));
        let transition = world.machine.apply(&world.rows, command).unwrap();
        world.rows.write(transition.writes);
    }
    world
}

fn next_chunk(world: &mut World) {
    let now = world.machine.log_time().0;
    world.at(now + 50).apply(fire());
}

fn values(world: &World) -> Vec<String> {
    world.rows.all::<IndexRows>().into_iter().map(|(_, row)| row.values).collect()
}

#[test]
fn backfill_with_writes_on_both_sides_of_its_cursor_indexes_each_object_once() {
    let mut world = filled();
    add(&mut world, by("x", "a"));
    assert_eq!(values(&world).len(), 256);
    for (key, value) in [("255", "-3"), ("256", "-2"), ("", "-1")] {
        world.apply(write(key, "a", value));
    }
    assert_eq!(values(&world)[..3], ["[-3]", "[-1]", "[0]"]);
    next_chunk(&mut world);
    next_chunk(&mut world);
    assert_eq!(values(&world)[..3], ["[-3]", "[-2]", "[-1]"]);
    assert_eq!(values(&world).len(), 601);
    assert_eq!(world.rows.all::<IndexDefinitions>()[0].1.phase(), IndexPhase::Ready);
}

#[test]
fn drop_during_or_after_the_backfill_removes_everything_in_chunks() {
    for chunks in [1, 2] {
        let mut world = filled();
        add(&mut world, by("x", "a"));
        (0..chunks).for_each(|_| next_chunk(&mut world));
        submit_index(&mut world, IndexCommand::dropping(by("x", "a")));
        assert!(!values(&world).is_empty());
        assert_eq!(add(&mut world, by("x", "a")), Some(409));
        (0..4).for_each(|_| next_chunk(&mut world));
        assert!(values(&world).is_empty() && world.rows.all::<IndexCounts>().is_empty());
        assert_eq!(add(&mut world, by("x", "a")), None);
    }
}

#[test]
fn state_that_outgrows_its_row_stays_indexed() {
    let mut world = World::new();
    add(&mut world, by("x", "a"));
    world.apply(write("k", "b", &"1".repeat(abide_model::table::FIELDS_HERE_BYTES_MAX)));
    assert_eq!(values(&world), ["[null]"]);
    world.apply(write("k", "a", "1"));
    world.apply(write("k", "a", "1.0"));
    assert_eq!(values(&world), ["[1.0]"]);
    world.apply(invoked(edit(1, edit_on("k"), &StateEdit { replace: true, ..StateEdit::default() })));
    assert!(values(&world).is_empty());
}

#[test]
fn index_with_a_bad_or_taken_name_or_beyond_the_limit_is_refused() {
    let mut world = World::new();
    assert_eq!(add(&mut world, by("a/b", "a")), Some(400));
    assert_eq!(add(&mut world, by("x", "a")), None);
    assert_eq!(add(&mut world, by("x", "a")), None);
    assert_eq!(add(&mut world, by("x", "b")), Some(409));
    for version in 1..INDEX_VERSIONS_PER_SERVICE_MAX {
        assert_eq!(
            submit_index(&mut world, IndexCommand::adding(by("x", &version.to_string()), IndexOrigin::Code)),
            None
        );
    }
    assert_eq!(add(&mut world, by("y", "a")), Some(409));
}

#[test]
fn upgrade_of_an_index_undoes_no_order_of_an_operator() {
    let mut world = World::new();
    let released = IndexDefinition { fields: vec![IndexField::new("a", ValueKind::Time)], ..by("x", "a") };
    let upgraded = released.upgraded().unwrap();
    let upgrade = |world: &mut World| {
        assert_eq!(submit_index(world, IndexCommand::upgrading(upgraded.clone())), None);
        world.rows.all::<IndexDefinitions>().iter().find(|(id, _)| *id == upgraded.id()).map(|(_, row)| row.origin())
    };
    assert_eq!(upgrade(&mut world), None);
    submit_index(&mut world, IndexCommand::adding(released, IndexOrigin::OperatorPublic));
    assert_eq!(upgrade(&mut world), Some(IndexOrigin::OperatorPublic));
    add(&mut world, upgraded.clone());
    assert_eq!(upgrade(&mut world), Some(IndexOrigin::Operator));
}
