//! The random numbers of steps. Retries of flows in flight depend on them, so they never change.

use abide::prelude::*;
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
}

fn old_flow(handler: &str) -> World {
    World::new::<Lottery>(handler, Bytes::new())
}

fn numbers(mut world: World) -> [u64; 2] {
    world.run();
    serde_json::from_str(&world.outcome.unwrap().unwrap()).unwrap()
}

#[test]
fn step_of_a_flow_from_before_level_14_keeps_its_numbers() {
    assert_eq!(numbers(old_flow("in_step")), numbers(old_flow("in_body")));
}

#[test]
fn step_of_a_new_flow_has_fixed_numbers_of_its_own() {
    let mut world = old_flow("in_step");
    world.journal[0].set_step_random();
    assert_eq!(numbers(world), [14_322_523_909_337_211_363, numbers(old_flow("in_body"))[0]]);
}
