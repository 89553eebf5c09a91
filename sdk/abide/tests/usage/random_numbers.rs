//! The numbers of `cx.random` are stable within an invocation, and its id does not reveal them.

use std::sync::Mutex;

use abide::Registry;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};

use crate::SECOND;
use crate::rolling::Trio;

static RETRIED_DRAWS: Mutex<Vec<u64>> = Mutex::new(Vec::new());

#[workflow]
struct Raffle {}

#[handlers]
impl Raffle {
    /// Returns the number that a step has stored, the same number after a replay, and a step's own number.
    async fn run(&mut self, cx: &mut Flow) -> Result<[u64; 3], Terminal> {
        let number = cx.random();
        let stored = cx.run("store", || async move { Ok(number) }).await?;
        let of_step = cx.run("draw", || async { Ok(cx.random()) }).await?;
        // A replay compares the argument with the journal.
        cx.object::<Die>("a").note(number).send();
        cx.sleep(SECOND * 120).await?;
        Ok([stored, number, of_step])
    }
}

#[object]
struct Die {
    noted: u64,
}

#[handlers]
impl Die {
    fn note(&mut self, _cx: &mut Turn, number: u64) {
        self.noted = number;
    }

    fn roll(&mut self, cx: &mut Turn) -> u64 {
        cx.random()
    }

    fn roll_after_a_panic(&mut self, cx: &mut Turn) {
        let mut draws = RETRIED_DRAWS.lock().unwrap();
        draws.push(cx.random());
        let is_retry = draws.len() > 1;
        drop(draws);
        assert!(is_retry, "the first attempt fails");
    }

    async fn roll_other(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
        Ok(cx.object::<Self>("b").roll().idempotency_key("k").await?)
    }
}

fn builder() -> WorldBuilder {
    World::builder().bind::<Raffle>().bind::<Die>()
}

/// Draws in invocations whose ids are the same in every cluster.
async fn draws(client: &Client) -> Vec<u64> {
    let [_, of_flow, of_step] = client.workflow::<Raffle>("ada").run().await.unwrap();
    let die = client.object::<Die>("a");
    let of_turn = die.roll().idempotency_key("k").await.unwrap();
    vec![of_flow, of_step, of_turn, die.roll_other().await.unwrap()]
}

#[track_caller]
fn assert_all_differ(first: &[u64], second: &[u64]) {
    assert!(first.iter().zip(second).all(|(first, second)| first != second), "{first:?} {second:?}");
}

#[test]
fn numbers_of_equal_keys_depend_on_the_seed_of_the_world() {
    let in_world = |seed| builder().seed(seed).run(async |world| draws(&world.client()).await);
    assert_eq!(in_world(1), in_world(1));
    assert_all_differ(&in_world(1), &in_world(2));
}

#[test]
fn numbers_of_equal_keys_differ_between_clusters() {
    let in_cluster = |seed| {
        let registry = Registry::builder().bind::<Raffle>().bind::<Die>().build();
        Trio::run_seeded(registry, seed, async |trio| draws(&trio.client(1).await).await)
    };
    assert_all_differ(&in_cluster(1), &in_cluster(2));
}

#[test]
fn numbers_of_a_key_that_is_used_again_differ() {
    builder().retention(SECOND * 600).run(async |world| {
        let first = draws(&world.client()).await;
        world.advance(SECOND * 3 * 86_400).await;
        assert_all_differ(&first, &draws(&world.client()).await);
    });
}

#[test]
fn numbers_of_a_flow_survive_a_crash_at_every_commit() {
    crash_at_every_commit(builder, async |world| {
        let [stored, replayed, _] = world.client().workflow::<Raffle>("ada").run().await.unwrap();
        assert_eq!(stored, replayed);
    });
}

#[test]
fn check_of_a_waiting_flow_draws_its_numbers() {
    builder().run(async |world| {
        world.client().workflow::<Raffle>("ada").run().send().await.unwrap();
        world.settle().await;
        let report = world.check(builder()).await;
        assert!(report.is_safe(), "{report:?}");
    });
}

#[test]
fn retry_of_a_turn_repeats_its_numbers() {
    builder().run(async |world| world.client().object::<Die>("a").roll_after_a_panic().await.unwrap());
    let draws = RETRIED_DRAWS.lock().unwrap();
    assert_eq!(*draws, [draws[0]; 2]);
}
