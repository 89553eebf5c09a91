//! Queries as steps of flows.

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};

use super::{Report, Task, fill, found, keys_of, open};
use crate::{SECOND, assert_fails};

#[abide::test(bind(Task, Report), partitions = 2, crash_at_every_commit)]
async fn replay_after_a_change_gets_the_journaled_answers(world: World) {
    let client = world.client();
    fill(&client, 2).await;
    client.object::<Task>("late").set(open(9)).send_after(SECOND * 40).await.unwrap();
    assert_eq!(client.service::<Report>().survey().await.unwrap(), [2, 2, 2]);
    assert_eq!(found(&client, Task::by_stage()).await.len(), 3);
}

#[abide::test(bind(Task, Report))]
async fn restart_from_the_start_queries_again(world: World) {
    let client = world.client();
    let id = client.service::<Report>().list(10).send().await.unwrap().id;
    world.advance(SECOND).await;
    let keys = fill(&client, 2).await;
    let answer = world.control(id, OperatorOrder::Restart { from: 0, deployment: OrderDeployment::Latest }).await;
    let Ok(OrderAnswer::Created(restarted)) = answer else { panic!("{answer:?}") };
    assert_eq!(client.invocation(restarted).attach::<Vec<String>>().await.unwrap(), keys);
}

#[abide::test(bind(Report))]
async fn bad_query_is_a_terminal(world: World) {
    let report = world.client().service::<Report>();
    let unbound = report.list(1).await;
    assert!(matches!(unbound, Err(CallError::Domain(Terminal { code: 404, .. }))), "{unbound:?}");
    world.deploy(World::builder().bind::<Report>().bind::<Task>()).await;
    let oversized = report.list(1_001).await;
    assert!(matches!(oversized, Err(CallError::Domain(Terminal { code: 400, .. }))), "{oversized:?}");
    assert_fails(oversized, "`limit` is 1001");
}

#[abide::test(bind(Task))]
async fn queries_see_one_scope_and_return_keys_that_reach_it(world: World) {
    let client = world.client();
    let keys = ["a", "⟦eu⟧a", "⟦eu2⟧a"];
    for key in keys {
        assert_eq!(client.object::<Task>(key).set_and_find(open(1)).await.unwrap(), [key]);
    }
    for key in keys {
        assert_eq!(client.object::<Task>(key).neighbours(None).await.unwrap().keys, [key]);
    }
    assert_eq!(found(&client, Task::by_stage()).await, ["a"]);
    assert_eq!(found(&client, Task::by_stage().scope("eu")).await, ["⟦eu⟧a"]);
    let mut live = client.find(Task::by_stage().scope("eu")).watch();
    assert_eq!(keys_of(live.next().await.unwrap().unwrap()), ["⟦eu⟧a"]);
}

#[abide::test(bind(Task), partitions = 2)]
async fn keys_and_backfill_beyond_one_page_reach_every_object(world: World) {
    let client = world.client();
    let keys = fill(&client, 1_010).await;
    let visitor = client.object::<Task>("without state");
    let first = visitor.neighbours(None).await.unwrap();
    let second = visitor.neighbours(first.next).await.unwrap();
    assert_eq!(second.next, None);
    assert_eq!([first.keys, second.keys].concat(), keys);
    assert_eq!(found(&client, Task::by_stage().limit(1_000)).await, keys);
}

#[test]
fn world_with_queries_repeats_its_trace() {
    let trace = || {
        World::builder().bind::<Task>().bind::<Report>().seed(7).run(async |world| {
            let client = world.client();
            fill(&client, 3).await;
            assert_eq!(client.service::<Report>().survey().await.unwrap(), [3, 3, 3]);
            world.trace()
        })
    };
    let first = trace();
    for _ in 0..20 {
        assert_eq!(trace(), first);
    }
}
