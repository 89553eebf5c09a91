//! Indexes whose code changes.

use abide::Registry;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder};

use super::{MINUTE, Report, Stage, Task, fill, found, keys_of, open};
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

/// A build without indexes, and without the field `stage`.
#[object(name = "Task")]
pub(super) struct PlainTask {
    rank: i64,
}

#[handlers]
impl PlainTask {
    fn set(&mut self, _cx: &mut Turn, task: PlainTask) {
        *self = task;
    }
}

/// [`Stage`] with a new variant in the middle, and a renamed one.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, abide::IndexValue)]
enum Phase {
    #[default]
    Open,
    Review,
    #[serde(alias = "Done")]
    Closed,
}

#[object(was = "Task", index(by_stage(stage, rank), counted), index(by_rank(rank)))]
struct Job {
    stage: Phase,
    rank: i64,
}

#[handlers]
impl Job {
    fn set(&mut self, _cx: &mut Turn, job: Job) {
        *self = job;
    }
}

#[service(name = "Report")]
struct ChangedReport;

#[handlers]
impl ChangedReport {
    async fn survey(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.find(Job::by_rank()).await.map(drop)
    }
}

fn current() -> WorldBuilder {
    World::builder().bind::<Task>().bind::<Report>()
}

#[abide::test(bind(PlainTask), partitions = 2, crash_at_every_commit)]
async fn index_that_is_added_removed_and_added_again_has_all_objects(world: World) {
    let client = world.client();
    let keys = fill(&client, 3).await;
    assert!(matches!(client.find(Task::by_stage()).await, Err(CallError::NotFound { .. })));
    world.deploy(current()).await;
    assert_eq!(found(&client, Task::by_stage().eq(Stage::Open)).await, keys);

    world.deploy(World::builder().bind::<PlainTask>()).await;
    let outside = world.client_as("ada", &[]).find(Task::by_stage()).await;
    assert!(matches!(outside, Err(CallError::NotFound { .. })), "{outside:?}");
    client.object::<Task>(&keys[0]).set(open(9)).await.unwrap();
    world.deploy(current()).await;
    assert_eq!(found(&client, Task::by_stage()).await, ["t0001", "t0002", "t0000"]);
}

#[abide::test(world = current())]
async fn renamed_type_with_new_variants_answers_before_and_after_a_rollback(world: World) {
    let client = world.client();
    let keys = fill(&client, 2).await;
    client.object::<Task>("done").set(Task { stage: Stage::Done, ..open(1) }).await.unwrap();
    let cursor = client.find(Task::by_stage().eq(Stage::Open).limit(1)).await.unwrap().next;

    world.deploy(World::builder().bind::<Job>()).await;
    client.object::<Job>("new").set(Job { stage: Phase::Review, rank: 1 }).await.unwrap();
    assert_eq!(found(&client, Job::by_stage().eq(Phase::Review)).await, ["new"]);
    assert_eq!(found(&client, Job::by_stage().eq(Phase::Closed)).await, ["done"]);
    assert_eq!(found(&client, Job::by_stage().range(Phase::Review..)).await, ["new", "done"]);
    assert_eq!(keys_of(client.find(Job::by_stage().eq(Phase::Open).after(cursor)).await.unwrap()), keys[1..]);

    world.deploy(current()).await;
    assert_eq!(found(&client, Task::by_stage().eq(Stage::Open)).await, keys);
    assert_fails(client.find(Task::by_stage()).await, r#"object "new": unknown variant `Review`"#);
    let id = client.service::<Report>().list(10).send().await.unwrap().id;
    world.advance(MINUTE).await;
    let message = world.invocation(id).unwrap().summary.last_failure.unwrap().message;
    assert!(message.contains("unknown variant, expected") && !message.contains("Review"), "{message}");
    world.erase::<Task>("new").await.unwrap();
    assert_eq!(client.invocation(id).attach::<Vec<String>>().await.unwrap(), ["t0000", "t0001", "done"]);
}

#[abide::test(world = current())]
async fn check_replays_journaled_queries_and_reports_another_index(world: World) {
    fill(&world.client(), 2).await;
    world.client().service::<Report>().survey().send().await.unwrap();
    world.advance(SECOND * 10).await;
    let same = world.check(current()).await;
    assert!(same.is_safe() && same.read.flows == 1, "{same}");
    let changed = world.check(World::builder().bind::<Task>().bind::<ChangedReport>()).await;
    assert!(!changed.is_safe() && changed.to_string().contains("find Task.by_rank"), "{changed}");
}

const RENAMED: &str = r#"stores "Done" of the field `stage` as "Closed""#;

#[test]
fn old_query_of_a_renamed_variant_fails_while_it_would_miss_an_object() {
    let old = || Registry::builder().bind::<Task>().build();
    let new = || Registry::builder().bind::<Job>().build();
    Trio::run(old(), async |trio| {
        let client = trio.client(0).await;
        let keys = fill(&client, 1).await;
        let done = || Task::by_stage().eq(Stage::Done);
        let mut live = client.count(done()).watch();
        assert_eq!(live.next().await.unwrap().unwrap().count, 0);
        let report = trio.check(0, new()).await;
        assert!(report.rollback.risks.iter().any(|risk| risk.message.contains("queries of that variant")), "{report}");

        trio.deploy(1, new()).await;
        trio.lead(1).await;
        let newer = trio.client(1).await;
        assert_eq!(found(&newer, Job::by_stage()).await, keys);
        assert!(tokio::time::timeout(SECOND, live.next()).await.is_err());
        newer.object::<Job>("closed").set(Job { stage: Phase::Closed, rank: 1 }).await.unwrap();
        assert_fails(live.next().await.unwrap(), RENAMED);
        assert_fails(client.count(Task::by_stage().range(..=Stage::Done)).await, RENAMED);
        assert_eq!(found(&client, Task::by_stage().eq(Stage::Open)).await, keys);

        // The object outlasts the version that knows both names.
        trio.deploy(1, old()).await;
        trio.advance(SECOND * 2).await;
        trio.engine(0).await.indexes().remove("Task", "by_stage").await.unwrap();
        assert_fails(client.find(done()).await, RENAMED);
    });
}

#[abide::test(bind(Job))]
async fn old_index_that_is_added_after_a_rename_answers_once_the_object_is_gone(world: World) {
    let client = world.client();
    client.object::<Job>("closed").set(Job { stage: Phase::Closed, rank: 1 }).await.unwrap();
    assert_eq!(found(&client, Job::by_stage()).await, ["closed"]);
    world.deploy(current().accept_loss("Task.stage")).await;
    assert_fails(client.find(Task::by_stage().eq(Stage::Done)).await, RENAMED);
    world.erase::<Task>("closed").await.unwrap();
    assert!(found(&client, Task::by_stage().eq(Stage::Done)).await.is_empty());
}
