//! Compares random queries with a filter over all objects.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};

use abide::testing::World;
use abide::{Client, TypedQuery};
use fastrand::Rng;
use serde::de::DeserializeOwned;

use super::{Stage, Task, found};

const KEYS: [&str; 10] = ["a", "a\0", "ab", "b", "B", "ä/🦀", "c", "d", "e", "f"];
const OWNERS: [Option<&str>; 6] = [None, Some(""), Some("null"), Some("a"), Some("a\0"), Some("\"ä")];
/// Without the default, so every change stores a field.
const RANKS: [i64; 7] = [i64::MIN, -10, -1, 1, 9, 10, i64::MAX];

struct Comparison {
    client: Client,
    rng: Rng,
    tasks: BTreeMap<&'static str, Task>,
}

impl Comparison {
    async fn run(world: &World, rounds: usize) {
        let mut comparison = Self { client: world.client(), rng: Rng::with_seed(world.seed()), tasks: BTreeMap::new() };
        for _ in 0..rounds {
            // The first changes precede the indexes, so the backfill has to find them.
            for _ in 0..4 {
                comparison.change().await;
            }
            comparison.query().await;
        }
    }

    fn task(&mut self) -> Task {
        Task {
            stage: self.rng.choice([Stage::Open, Stage::Done]).unwrap(),
            rank: self.rng.choice(RANKS).unwrap(),
            owner: self.rng.choice(OWNERS).unwrap().map(str::to_owned),
        }
    }

    fn range<T>(&mut self, field: fn(Task) -> T) -> (Bound<T>, Bound<T>) {
        let mut bound = || match self.rng.u8(..3) {
            0 => Bound::Included(field(self.task())),
            1 => Bound::Excluded(field(self.task())),
            _ => Bound::Unbounded,
        };
        (bound(), bound())
    }

    async fn change(&mut self) {
        let key = self.rng.choice(KEYS).unwrap();
        let object = self.client.object::<Task>(key);
        let task = self.task();
        match self.rng.u8(..7) {
            0 => {
                self.tasks.remove(key);
                object.remove().await.unwrap();
            }
            1 => assert!(object.set_and_fail(task).await.is_err()),
            2 | 3 => {
                self.tasks.insert(key, task.clone());
                let expected = self.select(|it| (it.stage == task.stage && it.rank == task.rank).then_some(()));
                assert_eq!(object.set_and_find(task).await.unwrap(), expected);
            }
            _ => {
                self.tasks.insert(key, task.clone());
                object.set(task).await.unwrap();
            }
        }
    }

    async fn query(&mut self) {
        let Task { stage, owner, .. } = self.task();
        let ranks = self.range(|task| task.rank);
        let stages = self.range(|task| task.stage);
        let owners = self.range(|task| task.owner);
        self.compare(Task::by_stage(), |it| Some((it.stage, it.rank))).await;
        self.compare(Task::by_stage().eq(stage), |it| (it.stage == stage).then_some(it.rank)).await;
        let in_ranks = |it: &Task| (it.stage == stage && ranks.contains(&it.rank)).then_some(it.rank);
        self.compare(Task::by_stage().eq(stage).range(ranks), in_ranks).await;
        let in_stages = |it: &Task| stages.contains(&it.stage).then_some((it.stage, it.rank));
        self.compare(Task::by_stage().range(stages), in_stages).await;
        self.compare(Task::by_owner().eq(&owner), |it| (it.owner == owner).then_some(())).await;
        let in_owners = |it: &Task| owners.contains(&it.owner).then(|| it.owner.clone());
        self.compare(Task::by_owner().range(owners.clone()), in_owners).await;
    }

    /// Returns the keys of the tasks that have a `position`, in its order.
    fn select<P: Ord>(&self, position: impl Fn(&Task) -> Option<P>) -> Vec<&'static str> {
        let mut selected: Vec<_> = self.tasks.iter().filter_map(|(key, task)| Some((position(task)?, *key))).collect();
        selected.sort();
        selected.into_iter().map(|(_, key)| key).collect()
    }

    async fn compare<V: DeserializeOwned + 'static, Open, P: Ord>(
        &mut self,
        query: TypedQuery<V, Open>,
        position: impl Fn(&Task) -> Option<P>,
    ) {
        let mut query = query.limit(self.rng.u32(1..5));
        let mut expected = self.select(position);
        if self.rng.bool() {
            query = query.descending();
            expected.reverse();
        }
        assert_eq!(found(&self.client, query.clone()).await, expected, "{query:?}");
    }
}

#[abide::test(bind(Task), seed = 1)]
async fn random_queries_equal_a_filter_over_all_objects(world: World) {
    Comparison::run(&world, 40).await;
}

#[abide::test(bind(Task), seed = 2, partitions = 2, crash_at_every_commit)]
async fn random_queries_with_a_crash_at_every_commit_equal_a_filter(world: World) {
    Comparison::run(&world, 2).await;
}
