//! Builds that define one index differently, and the versions that a cluster keeps.

use abide::Registry;
use abide::prelude::*;
use abide::testing::World;

use super::deploys::PlainTask;
use super::{MINUTE, Report, Stage, Task, fill};
use crate::combined::Ending;
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

/// Declares a build of `Task` with these arguments of its index.
macro_rules! task {
    ($name:ident, $($index:tt)+) => {
        #[object(name = "Task", index($($index)+))]
        pub(super) struct $name {
            stage: Stage,
            rank: i64,
            cost: i64,
        }

        #[handlers]
        impl $name {
            fn touch(&mut self, _cx: &mut Turn) {}
        }
    };
}

// Its hits have the same types as those of `Task`.
task!(CostedTask, by_stage(stage, cost));
task!(UncountedTask, by_stage(stage, rank));

#[abide::test(bind(Task, Report))]
async fn query_that_expects_other_fields_is_refused_and_a_flow_waits_for_a_deploy(world: World) {
    let client = world.client();
    let keys = fill(&client, 2).await;
    let cause = "has the fields `stage,rank`, but the client expects `stage,cost`";
    assert_fails(client.find(CostedTask::by_stage()).await, cause);
    assert_fails(client.count(CostedTask::by_stage()).watch().next().await.unwrap(), cause);
    assert_eq!(client.count(UncountedTask::by_stage()).await.unwrap().count, 2);

    world.deploy(World::builder().bind::<CostedTask>().bind::<Report>().accept_loss("Task.owner")).await;
    assert_eq!(client.count(CostedTask::by_stage()).await.unwrap().count, 2);
    let id = client.service::<Report>().list(10).send().await.unwrap().id;
    world.advance(MINUTE).await;
    assert!(world.invocation(id).unwrap().summary.last_failure.unwrap().message.contains("builds differ"));
    // A node without the index selects the stored version with the expected fields.
    world.deploy(World::builder().bind::<PlainTask>().bind::<Report>()).await;
    assert_eq!(client.invocation(id).attach::<Vec<String>>().await.unwrap(), keys);
}

#[abide::test(bind(Task, Report))]
async fn waiting_query_ends_with_a_timeout_a_cancellation_or_a_kill(world: World) {
    let report = world.client().service::<Report>();
    assert_eq!(report.count_briefly().await.unwrap(), Some(0));
    world.deploy(World::builder().bind::<CostedTask>().bind::<Report>()).await;
    assert_eq!(report.count_briefly().await.unwrap(), None);
    for ending in [Ending::Cancel, Ending::Kill] {
        let id = report.list(1).send().await.unwrap().id;
        world.advance(SECOND).await;
        assert_eq!(world.unfinished().len(), 1);
        ending.interrupt(&world, id).await;
        assert!(world.unfinished().is_empty(), "{ending:?}");
    }
}

#[test]
fn deploy_after_a_rollback_keeps_the_version_that_ran_last() {
    Trio::run(Registry::builder().bind::<PlainTask>().build(), async |trio| {
        let first = || Registry::builder().bind::<Task>();
        let second = Registry::builder().bind::<CostedTask>();
        let third = Registry::builder().bind::<UncountedTask>();
        for build in [first(), second, first(), third] {
            trio.deploy(1, build.build()).await;
            trio.advance(SECOND * 3).await;
        }
        let mut versions = trio.engine(1).await.overview().indexes().await.unwrap();
        versions.retain(|version| version.name == "by_stage");
        assert_eq!(Vec::from_iter(versions.iter().map(|version| version.differences.join(", "))), ["counted", ""]);
    });
}

#[test]
fn index_that_was_dropped_while_its_node_was_cut_off_returns_without_a_query() {
    Trio::run(Registry::builder().bind::<PlainTask>().build(), async |trio| {
        fill(&trio.client(0).await, 3).await;
        trio.deploy(2, Registry::builder().bind::<UncountedTask>().build()).await;
        trio.advance(SECOND * 3).await;
        let set_cut = |is_cut| {
            for node in [0, 1] {
                trio.cluster().cut(node, 2, is_cut);
                trio.cluster().cut(2, node, is_cut);
            }
        };
        set_cut(true);
        trio.advance(SECOND * 10).await;
        let engine = trio.engine(0).await;
        engine.indexes().remove("Task", "by_stage").await.unwrap();
        assert_eq!(engine.indexes().list().await.unwrap(), []);
        set_cut(false);
        trio.advance(SECOND * 20).await;
        let restored = engine.indexes().list().await.unwrap();
        assert!(
            matches!(&*restored, [index] if index.ready == engine.partitions() && index.backfilled == 3),
            "{restored:?}"
        );
    });
}
