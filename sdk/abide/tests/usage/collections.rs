//! Hash collections replay, although their order differs in every attempt.

use std::collections::{HashMap, HashSet};

use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

type Contents = (HashMap<String, HashSet<u8>>, HashSet<u8>);

fn contents(entries: u8) -> Contents {
    ((0..entries).map(|n| (n.to_string(), (0..=n).collect())).collect(), (0..entries).collect())
}

#[object(retry(max_attempts = 1, exhausted = "fail"))]
struct Shelf {
    map: HashMap<String, HashSet<u8>>,
    set: HashSet<u8>,
    rounds: u8,
}

#[handlers]
impl Shelf {
    fn put(&mut self, _cx: &mut Turn, contents: Contents) {
        (self.map, self.set) = contents;
    }

    async fn refill(&mut self, cx: &mut Flow, entries: Option<u8>) -> Result<(), Terminal> {
        for _ in 0..3 {
            if let Some(entries) = entries {
                (self.map, self.set) = contents(entries);
            }
            self.rounds += 1;
            cx.sleep(SECOND).await?;
        }
        Ok(())
    }

    async fn share(&mut self, cx: &mut Flow) -> Result<Contents, Terminal> {
        cx.object::<Self>("sent").put(contents(8)).send();
        cx.object::<Self>("called").put(contents(8)).await?;
        cx.send_signal(cx.id(), "contents", &contents(8))?;
        let (id, answer) = cx.awakeable();
        cx.resolve_awakeable(id, &cx.signal::<Contents>("contents").await?)?;
        answer.await
    }

    async fn label(&mut self, cx: &mut Flow) -> Result<Vec<String>, Terminal> {
        let mut labels = Vec::new();
        for (name, set) in &self.map {
            labels.push(cx.run("label", || async { Ok(name.clone()) }).await?);
            cx.object::<Self>(name).put((HashMap::new(), set.clone())).send();
        }
        Ok(labels)
    }
}

async fn refill(world: &World, before: u8, after: Option<u8>) {
    let shelf = world.client().object::<Shelf>("a");
    shelf.put(contents(before)).await.unwrap();
    shelf.refill(after).await.unwrap();
    let Shelf { map, set, rounds } = world.state("a");
    assert_eq!(((map, set), rounds), (contents(after.unwrap_or(before)), 3));
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn state_with_unchanged_collections_replays(world: World) {
    refill(&world, 8, None).await;
    assert_eq!(world.trace().matches("SetState").count(), 3, "only `rounds` is written");
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn state_with_changed_collections_replays(world: World) {
    refill(&world, 8, Some(9)).await;
}

/// Two entries have the previous order in about half of the attempts.
#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn state_with_rebuilt_collections_replays(world: World) {
    refill(&world, 2, Some(2)).await;
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn arguments_with_collections_replay(world: World) {
    assert_eq!(world.client().object::<Shelf>("a").share().await.unwrap(), contents(8));
    world.settle().await;
    for key in ["sent", "called"] {
        assert_eq!(world.state::<Shelf>(key).map, contents(8).0);
    }
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn loop_over_a_hash_map_replays_in_key_order(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    shelf.put(contents(5)).await.unwrap();
    assert_eq!(shelf.label().await.unwrap(), ["0", "1", "2", "3", "4"]);
}
