//! The random numbers of steps. Retries of flows in flight depend on them, so they never change.

use abide::prelude::*;
use abide_model::id::Millis;
use abide_model::protocol::{Code, Input, RawMessage};
use abide_model::table::JournalRow;
use bytes::Bytes;

use crate::machine::World;

#[service]
struct Lottery;

#[handlers]
impl Lottery {
    async fn in_body(&self, cx: &mut Flow) -> [u64; 2] {
        [cx.random(), cx.random()]
    }

    async fn in_step(&self, cx: &mut Flow) -> Result<[u64; 2], Terminal> {
        Ok([cx.run("draw", || async { Ok(cx.random()) }).await?, cx.random()])
    }

    async fn with_new_step(&self, cx: &mut Flow) -> Result<[u64; 2], Terminal> {
        if cx.changed("check") {
            cx.run("check", || async { Ok(()) }).await?;
        }
        Ok([cx.run("draw", || async { Ok(cx.random()) }).await?, cx.random()])
    }

    async fn repeated(&self, cx: &mut Flow) -> Result<Vec<u64>, Terminal> {
        let mut numbers = Vec::new();
        for name in ["a", "b", "c", "d", "e", "f"].repeat(2) {
            numbers.push(cx.run(name, || async { Ok(cx.random()) }).await?);
        }
        Ok(numbers)
    }
}

fn old_flow(handler: &str) -> World {
    World::new::<Lottery>(handler, Bytes::new())
}

fn new_flow(handler: &str) -> World {
    let mut world = old_flow(handler);
    world.journal[0].set_step_random();
    world
}

fn numbers(mut world: World) -> Vec<u64> {
    world.run();
    serde_json::from_str(&world.outcome.unwrap().unwrap()).unwrap()
}

#[test]
fn step_of_a_flow_from_before_level_14_keeps_its_numbers() {
    assert_eq!(numbers(old_flow("in_step")), numbers(old_flow("in_body")));
}

#[test]
fn step_of_a_new_flow_has_fixed_numbers_of_its_own() {
    assert_eq!(numbers(new_flow("in_step")), [14_322_523_909_337_211_363, numbers(old_flow("in_body"))[0]]);
}

#[test]
fn secret_of_the_input_changes_the_numbers_of_the_flow_and_its_steps() {
    let with_secret = |random_secret| {
        let mut world = old_flow("in_step");
        let input = Input { random_secret, ..world.journal[0].message().decode().unwrap() };
        world.journal[0] = JournalRow::new(RawMessage::new(Code::INPUT, &input), Millis(0));
        world.journal[0].set_step_random();
        numbers(world)
    };
    assert_eq!(with_secret(1), with_secret(1));
    let distinct: std::collections::BTreeSet<u64> = [0, 1, 2].into_iter().flat_map(with_secret).collect();
    assert_eq!(distinct.len(), 6);
}

#[test]
fn unfinished_step_keeps_its_numbers_when_a_deploy_inserts_a_step() {
    for flow in [old_flow, new_flow] {
        let mut world = flow("in_step");
        world.run_crashing(0);
        assert!(world.outcome.is_none());
        world.deploy::<Lottery>("with_new_step");
        assert_eq!(numbers(world), numbers(flow("in_step")));
    }
}

#[test]
fn steps_of_one_name_have_distinct_numbers_that_survive_a_crash() {
    let expected = numbers(new_flow("repeated"));
    assert_eq!(expected.iter().collect::<std::collections::BTreeSet<_>>().len(), 12);
    for crash in 0..12 {
        let mut world = new_flow("repeated");
        world.run_crashing(crash);
        assert_eq!(numbers(world), expected);
    }
}
