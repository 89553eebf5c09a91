//! Pins both sides of the gates that the recorded logs in `cluster/partition/tests/recorded_logs` do not reach.
//!
//! The levels are numbers, because a test that used the gate's constant would follow a change of it.

mod flows;
mod letters;
mod meta;
mod state;

use abide_model::command::{Body, Command};
use abide_model::effect::Effect;

use crate::testing::World;

/// Asserts that `has_rule` is false for entries of the level before `first`, and true for those of `first`.
#[track_caller]
fn assert_begins_at(first: u8, has_rule: impl Fn(u8) -> bool) {
    // No release wrote levels 2 to 7.
    let previous = if first == 8 { 1 } else { first - 1 };
    assert!(!has_rule(previous), "level {previous} already has the rule");
    assert!(has_rule(first), "level {first} lacks the rule");
}

fn world_at(level: u8) -> World {
    let mut world = World::new();
    world.machine.set_version(level);
    world
}

/// Skips the invariants of [`World::apply`], which are slow for many rows and which some old rules break.
fn apply_unchecked(world: &mut World, body: Body) -> Vec<Effect> {
    let command = Command::new(world.with_incarnation(body));
    let transition = world.machine.apply(&world.rows, command).unwrap();
    world.rows.write(transition.writes);
    transition.effects
}
