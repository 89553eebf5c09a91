//! Jobs that are cancelled, time out or lose their leader, and the reports that operators see of them.

use std::cell::RefCell;

use abide::Registry;
use abide::prelude::*;
use abide::testing::World;
use abide_model::id::InvocationId;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::SECOND;
use crate::rolling::{NODES, Trio};

const HOUR: Duration = Duration::from_secs(60 * 60);
const RENDER_TIME: Duration = Duration::from_secs(30);
const STOP_WAIT: Duration = Duration::from_secs(40);

thread_local! {
    /// The steps that have begun, in order. A simulation runs on the thread of its test.
    static BEGUN: RefCell<Vec<String>> = RefCell::default();
}

async fn effect(name: String, length: Duration) -> Result<(), StepError> {
    BEGUN.with_borrow_mut(|begun| begun.push(name));
    sleep(length).await;
    Ok(())
}

fn begun() -> Vec<String> {
    BEGUN.with_borrow(Clone::clone)
}

#[object]
struct Job {}

#[handlers]
impl Job {
    #[handler(concurrency = 1, journal_retention = "1h")]
    async fn render(&self, cx: &mut Flow, number: u32) -> Result<(), Terminal> {
        let result = cx.run("render", || effect(format!("render {number}"), RENDER_TIME)).await;
        if result.is_err() {
            cx.run("undo", || effect(format!("undo {number}"), Duration::ZERO)).await?;
        }
        result
    }

    async fn nap(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("prepare", || async { Ok(()) }).await?;
        cx.sleep(HOUR).await
    }

    /// Its journal looks like that of a flow that only sleeps.
    async fn race(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let _ = cx.race(cx.sleep(HOUR), cx.run("race", || effect("race".to_owned(), HOUR))).await;
        Ok(())
    }

    async fn upload(&self, cx: &mut Flow, seconds: u32) -> Result<(), Terminal> {
        let step = cx.run("upload", || async { Err::<(), _>(StepError::retryable("bucket is gone")) });
        cx.timeout(seconds * SECOND, step).await?
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Job>().build()
}

/// Sends jobs to one partition, so that they queue in order.
async fn send_renders(trio: &Trio, count: u32) -> Vec<InvocationId> {
    let client = trio.client(0).await;
    let mut ids = Vec::new();
    for number in 0..count {
        ids.push(client.object::<Job>("a").render(number).send().await.unwrap().id);
    }
    trio.advance(SECOND).await;
    ids
}

async fn assert_ends_cancelled(trio: &Trio, node: usize, id: InvocationId) {
    let client = trio.client(node).await;
    client.invocation(id).cancel().await.unwrap();
    let result = timeout(2 * SECOND, client.invocation(id).attach::<()>()).await.expect("the job still waits");
    assert_eq!(result.unwrap_err().code(), 409);
}

async fn crash_leader(trio: &Trio) {
    trio.deploy(0, registry()).await;
    trio.lead(0).await;
    trio.advance(SECOND).await;
}

/// Returns the handlers whose steps may have been cut off, with the number of known steps.
async fn cut_off(trio: &Trio) -> Vec<(String, u64)> {
    let problems = trio.engine(0).await.overview().now().await.problems.into_iter();
    problems.filter(|row| row.cause.contains("cut off")).map(|row| (row.name, row.count)).collect()
}

#[test]
fn cancelled_job_that_waits_for_a_slot_ends_without_running() {
    Trio::run(registry(), async |trio| {
        let ids = send_renders(&trio, 3).await;
        assert_ends_cancelled(&trio, 0, ids[1]).await;
        trio.advance(RENDER_TIME).await;
        assert_eq!(begun(), ["render 0", "render 2"]);
    });
}

#[test]
fn cancelled_job_that_waited_through_planned_moves_ends_without_running() {
    Trio::run(registry(), async |trio| {
        let ids = send_renders(&trio, 5).await;
        trio.lead(1).await;
        trio.lead(2).await;
        assert_ends_cancelled(&trio, 2, ids[4]).await;
        assert!(!begun().iter().any(|step| step.ends_with('4')), "{:?}", begun());
        assert_eq!(cut_off(&trio).await, []);
    });
}

#[test]
fn cancelled_job_that_may_have_begun_repeats_its_step_in_the_next_slot() {
    Trio::run(registry(), async |trio| {
        let ids = send_renders(&trio, 8).await;
        crash_leader(&trio).await;
        let restarted = begun().split_off(1);
        let number = (0..8).find(|number| !restarted.contains(&format!("render {number}"))).unwrap();
        trio.client(0).await.invocation(ids[number]).cancel().await.unwrap();

        let before = begun().len();
        trio.advance(RENDER_TIME + SECOND).await;
        assert_eq!(begun()[before], format!("render {number}"));
    });
}

#[test]
fn crash_reports_no_sleeper_and_counts_no_unknown_step() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(0).await;
        client.object::<Job>("a").nap().send().await.unwrap();
        client.object::<Job>("a").race().send().await.unwrap();
        trio.advance(SECOND / 4).await;
        crash_leader(&trio).await;
        assert_eq!(cut_off(&trio).await, [("Job/race".to_owned(), 0)]);
    });
}

#[test]
fn orderly_stop_of_all_nodes_reports_no_step() {
    for seed in 1..=3 {
        Trio::run_seeded(registry(), seed, async |trio| {
            send_renders(&trio, 4).await;
            join_all((0..NODES).map(|node| trio.cluster().stop(node, STOP_WAIT))).await;
            (0..NODES).for_each(|node| trio.cluster().start(node));
            trio.advance(10 * SECOND).await;
            assert_eq!(cut_off(&trio).await, [], "seed {seed}");
        });
    }
}

#[abide::test(bind(Job))]
async fn timeout_or_cancellation_keeps_the_last_error_of_the_step(world: World) {
    for (seconds, code) in [(5, 408), (3_600, 409)] {
        let client = world.client();
        let id = client.object::<Job>("a").upload(seconds).idempotency_key(code.to_string()).send().await.unwrap().id;
        world.advance(10 * SECOND).await;
        let _ = client.invocation(id).cancel().await;
        let error = client.invocation(id).attach::<()>().await.unwrap_err();
        assert_eq!(error.code(), code);
        assert!(!error.to_string().contains("bucket"), "{error}");

        let last_failure = world.invocation(id).unwrap().summary.last_failure.unwrap();
        assert_eq!(last_failure.message, "step `upload`: bucket is gone");
    }
}
