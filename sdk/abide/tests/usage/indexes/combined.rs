//! Indexes together with concurrent flows, orders of operators, limits, outages and large data.

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};
use abide::{Log, Registry};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::versions::UncountedTask;
use super::{DAY, MINUTE, Report, Stage, Task, fill, found, keys_of, open};
use crate::combined::Ending;
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

#[object(retry(max_attempts = 1, exhausted = "fail"))]
struct Shelf {
    #[index]
    level: u32,
    notes: Log<String>,
}

#[handlers]
impl Shelf {
    fn raise(&mut self, _cx: &mut Turn, note_bytes: usize) {
        self.level += 1;
        self.notes.push("n".repeat(note_bytes));
    }

    /// Stores the number of tasks, and fails if there is none.
    async fn measure(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.level = cx.count(Task::by_stage()).await?.count as u32;
        if self.level == 0 { Ending::Error.result() } else { Ok(()) }
    }

    /// Polls until two tasks exist, and returns their keys from each kind of concurrent queries.
    async fn gather(&self, cx: &mut Flow) -> Result<Vec<String>, Terminal> {
        while cx.count(Task::by_stage()).await?.count < 2 {
            cx.sleep(MINUTE).await?;
        }
        let find = |rank: i64| cx.find(Task::by_stage().eq(Stage::Open).eq(rank));
        let mut pages: Vec<_> = stream::iter([2, 1, 2]).map(find).buffered(2).try_collect().await?;
        for page in join_all([1, 2].map(find)).await {
            pages.push(page?);
        }
        cx.sleep(MINUTE).await?;
        Ok(pages.into_iter().flat_map(keys_of).collect())
    }

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.level = 7;
        cx.sleep(DAY).await
    }

    async fn held(&self, cx: &mut Flow) -> Result<Vec<String>, Terminal> {
        cx.find(Self::by_level().eq(7)).await.map(keys_of)
    }
}

#[abide::test(bind(Task, Shelf), partitions = 1, crash_at_every_commit)]
async fn repeated_buffered_and_joined_queries_replay_with_their_own_answers(world: World) {
    let client = world.client();
    client.object::<Task>("a").set(open(1)).await.unwrap();
    client.object::<Task>("b").set(open(2)).send_after(SECOND * 30).await.unwrap();
    assert_eq!(client.object::<Shelf>("s").gather().await.unwrap(), ["b", "a", "b", "a", "b"]);
}

#[abide::test(bind(Shelf))]
async fn shared_flow_beside_an_exclusive_one_finds_its_state_until_an_erasure(world: World) {
    let shelf = world.client().object::<Shelf>("s");
    shelf.hold().send().await.unwrap();
    world.advance(MINUTE).await;
    assert_eq!(shelf.held().await.unwrap(), ["s"]);
    world.erase::<Shelf>("s").await.unwrap();
    world.advance(DAY).await;
    assert!(shelf.held().await.unwrap().is_empty());
}

#[abide::test(bind(Shelf))]
async fn turn_at_a_size_limit_or_after_a_passivation_leaves_one_row_with_the_kept_value(world: World) {
    let client = world.client();
    let longest_key = "k".repeat(4 << 10);
    let shelf = client.object::<Shelf>(&longest_key);
    for level in [1, 2] {
        shelf.raise(1).await.unwrap();
        assert!(shelf.raise(1 << 20).await.is_err());
        world.advance(DAY).await;
        assert_eq!(found(&client, Shelf::by_level().eq(level)).await, [longest_key.as_str()]);
        assert_eq!(client.count(Shelf::by_level()).await.unwrap().count, 1);
    }
}

#[abide::test(bind(Task, Report))]
async fn restart_from_an_entry_keeps_earlier_answers_and_repeats_later_queries(world: World) {
    let client = world.client();
    let id = client.service::<Report>().survey().send().await.unwrap().id;
    world.advance(MINUTE * 2).await;
    fill(&client, 2).await;
    // The input, and a command and a result for each of the first two queries.
    let answer = world.control(id, OperatorOrder::Restart { from: 4, deployment: OrderDeployment::Latest }).await;
    let Ok(OrderAnswer::Created(restarted)) = answer else { panic!("{answer:?}") };
    assert_eq!(client.invocation(restarted).attach::<[usize; 3]>().await.unwrap(), [0, 0, 2]);
}

#[test]
fn redriven_flow_queries_again_and_a_node_with_a_new_disk_finds_its_state() {
    Trio::run(Registry::builder().bind::<Task>().bind::<Shelf>().build(), async |trio| {
        let client = trio.client(0).await;
        let engine = trio.engine(0).await;
        client.object::<Shelf>("s").measure().send().await.unwrap();
        trio.advance(SECOND * 2).await;
        fill(&client, 2).await;
        let letters = engine.inspection().letters(None, 10, None).await.unwrap().items;
        engine.redrive(&letters[0].at).await.unwrap();
        trio.cluster().replace_disks(2, false);
        trio.cluster().start(2);
        trio.advance(SECOND * 10).await;
        assert_eq!(found(&trio.client(2).await, Shelf::by_level().eq(2)).await, ["s"]);
    });
}

#[service(version = 1)]
struct Digest;

#[handlers]
impl Digest {
    async fn list(&self, cx: &mut Flow) -> Result<Vec<String>, Terminal> {
        list_later(cx).await
    }
}

#[service(name = "Digest", version = 2)]
struct LaterDigest;

#[handlers]
impl LaterDigest {
    async fn list(&self, _cx: &mut Flow) {}
}

#[handlers(version = 1)]
impl LaterDigest {
    #[handler(name = "list")]
    async fn list_v1(&self, cx: &mut Flow) -> Result<Vec<String>, Terminal> {
        list_later(cx).await
    }
}

async fn list_later(cx: &mut Flow) -> Result<Vec<String>, Terminal> {
    cx.sleep(MINUTE).await?;
    cx.find(Task::by_stage()).await.map(keys_of)
}

#[abide::test(bind(Task, Digest))]
async fn kept_version_queries_the_index_of_the_new_build(world: World) {
    let client = world.client();
    let keys = fill(&client, 2).await;
    let id = client.service::<Digest>().list().send().await.unwrap().id;
    world.advance(SECOND).await;
    world
        .deploy(
            World::builder()
                .bind::<UncountedTask>()
                .bind::<LaterDigest>()
                .keep::<LaterDigestV1>()
                .accept_loss("Task.owner"),
        )
        .await;
    assert_eq!(client.invocation(id).attach::<Vec<String>>().await.unwrap(), keys);
}

/// The second world stands for a restored cluster, which never had the last objects of the first.
#[test]
fn cursor_at_an_object_of_a_lost_period_continues_at_its_position() {
    let query = || Task::by_stage().descending().limit(2);
    let cursor = World::builder().bind::<Task>().run(async |world| {
        fill(&world.client(), 4).await;
        world.client().find(query()).await.unwrap().next
    });
    World::builder().bind::<Task>().run(async |world| {
        let client = world.client();
        fill(&client, 2).await;
        client.object::<Task>("before the cursor").set(open(9)).await.unwrap();
        assert_eq!(keys_of(client.find(query().after(cursor)).await.unwrap()), ["t0001", "t0000"]);
    });
}

#[abide::test(bind(Task), partitions = 1)]
async fn backlog_of_expiries_and_sends_after_an_outage_reaches_a_live_count(world: World) {
    let client = world.client();
    fill(&client, 300).await;
    client.object::<Task>("late").set(open(1)).send_after(DAY).await.unwrap();
    let mut counts = client.count(Task::by_stage()).watch();
    assert_eq!(counts.next().await.unwrap().unwrap().count, 300);
    world.down_for(DAY * 2).await;
    world.advance(MINUTE).await;
    assert_eq!(counts.next().await.unwrap().unwrap().count, 1);
    assert_eq!(found(&client, Task::by_stage()).await, ["late"]);
}

#[abide::test(bind(Task), partitions = 1)]
async fn query_during_a_long_backfill_is_refused_without_waiting(world: World) {
    let client = world.client();
    for batch in 0..11 {
        let calls = (0..1_000).map(|number| client.object::<Task>(format!("{batch}-{number}")).set(open(1)).call());
        join_all(calls).await.into_iter().for_each(Result::unwrap);
    }
    // A world adds an index at its first query, which waits until the backfill proves long.
    assert_fails(client.count(Task::by_stage()).await, "is being built");
    let before = world.elapsed();
    let refused = client.count(Task::by_stage()).await;
    assert!(matches!(refused, Err(CallError::Overloaded { .. })), "{refused:?}");
    assert_eq!(world.elapsed(), before);
    world.advance(SECOND).await;
    assert_eq!(client.count(Task::by_stage()).await.unwrap().count, 11_000);
}
