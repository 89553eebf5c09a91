//! Live queries, while objects change, fail, expire and are removed.

use abide::prelude::*;
use abide::testing::{OperatorOrder, World};
use tokio::time::timeout;

use super::{DAY, MINUTE, Stage, Task, fill, found, keys_of, open};
use crate::SECOND;
use crate::combined::{Ending, order};

#[abide::test(bind(Task), partitions = 2, crash_at_every_commit)]
async fn live_page_and_count_yield_each_change_once(world: World) {
    let client = world.client();
    let query = Task::by_stage().eq(Stage::Open).limit(2);
    let mut pages = client.find(query.clone()).watch();
    let mut counts = client.count(query).watch();
    assert!(pages.next().await.unwrap().unwrap().hits.is_empty());
    for (key, task, expected, count) in [
        ("a", open(3), vec!["a"], 1),
        ("b", open(2), vec!["b", "a"], 2),
        ("c", open(1), vec!["c", "b"], 3),
        ("b", Task { stage: Stage::Done, ..open(2) }, vec!["c", "a"], 2),
    ] {
        client.object::<Task>(key).set(task).await.unwrap();
        assert_eq!(keys_of(pages.next().await.unwrap().unwrap()), expected);
        assert_eq!(counts.next().await.unwrap().unwrap().count, count);
    }
    client.object::<Task>("b").remove().await.unwrap();
    assert!(timeout(MINUTE, pages.next()).await.is_err());
    // The watch is already waiting when this change commits, or when the node crashes.
    client.object::<Task>("c").remove().send_after(SECOND).await.unwrap();
    assert_eq!(keys_of(pages.next().await.unwrap().unwrap()), ["a"]);
}

#[abide::test(bind(Task))]
async fn index_after_any_end_of_a_flow_has_the_kept_state(world: World) {
    let client = world.client();
    for ending in Ending::ALL {
        let id = client.object::<Task>("a").raise(ending).send().await.unwrap().id;
        world.advance(SECOND).await;
        assert_eq!(found(&client, Task::by_stage().eq(Stage::Open).eq(1)).await, ["a"]);
        ending.interrupt(&world, id).await;
        world.advance(MINUTE * 2).await;
        let hits = client.find(Task::by_stage()).await.unwrap().hits;
        let kept = if matches!(ending, Ending::Success | Ending::Error) { 2 } else { 1 };
        assert_eq!(Vec::from_iter(hits.iter().map(|hit| hit.values)), [(Stage::Open, kept)], "{ending:?}");
    }
}

#[abide::test(bind(Task))]
async fn deleted_erased_or_expired_object_leaves_and_can_return(world: World) {
    let client = world.client();
    let keys = fill(&client, 3).await;
    let mut pages = client.find(Task::by_stage()).watch();
    let mut assert_listed = async |expected: &[String]| {
        assert_eq!(keys_of(pages.next().await.unwrap().unwrap()), expected);
        assert_eq!(found(&client, Task::by_stage().eq(Stage::Open)).await, expected);
    };
    assert_listed(&keys).await;
    client.object::<Task>(&keys[0]).remove().await.unwrap();
    assert_listed(&keys[1..]).await;
    world.erase::<Task>(&keys[1]).await.unwrap();
    assert_listed(&keys[2..]).await;
    world.advance(DAY * 2).await;
    assert_listed(&[]).await;
    fill(&client, 3).await;
    assert_listed(&keys).await;
}

#[workflow(retention = "1h")]
struct Signup {
    #[index(counted)]
    is_confirmed: bool,
}

#[handlers]
impl Signup {
    async fn run(&mut self, _cx: &mut Flow) {
        self.is_confirmed = true;
    }
}

#[abide::test(bind(Signup))]
async fn workflow_leaves_with_its_purge_or_its_retention(world: World) {
    let client = world.client();
    let confirmed = || found(&client, Signup::by_is_confirmed().eq(true));
    let purged = client.workflow::<Signup>("a").run().send().await.unwrap().id;
    client.workflow::<Signup>("b").run().await.unwrap();
    world.settle().await;
    assert_eq!(confirmed().await, ["a", "b"]);
    order(&world, purged, OperatorOrder::Purge).await;
    assert_eq!(confirmed().await, ["b"]);
    world.advance(DAY).await;
    assert!(confirmed().await.is_empty());
}
