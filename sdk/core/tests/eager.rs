//! The option `eager_steps`: the commits that it saves, and the events after which a step still waits.

use std::cell::RefCell;
use std::task::{Context, Waker};

use abide::host::{Attempt, Progress};
use abide::prelude::*;
use abide_model::limits::{UNCOMMITTED_STEP_BYTES_MAX, UNCOMMITTED_STEPS_MAX};
use abide_model::protocol::RawMessage;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::machine::{Ended, World, json};

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    /// The names of the steps that have run.
    static RAN: RefCell<String> = RefCell::default();
}

async fn step(cx: &Flow, name: &str) -> Result<(), Terminal> {
    let action = || async {
        RAN.with_borrow_mut(|ran| ran.push_str(name));
        Ok(())
    };
    cx.run(name, action).await
}

async fn repeat(cx: &Flow, count: usize) -> Result<(), Terminal> {
    for _ in 0..count {
        step(cx, "s").await?;
    }
    Ok(())
}

async fn stall(cx: &Flow) -> Result<(), Terminal> {
    cx.run("stall", std::future::pending).interruptible().await
}

#[object(eager_steps = true)]
struct Sprint {
    laps: u32,
}

#[handlers]
impl Sprint {
    async fn inherited(&mut self, cx: &mut Flow, count: usize) -> Result<(), Terminal> {
        repeat(cx, count).await?;
        self.laps += 1;
        Ok(())
    }

    #[handler(eager_steps = false)]
    async fn careful(&mut self, cx: &mut Flow, count: usize) -> Result<(), Terminal> {
        repeat(cx, count).await
    }

    async fn around(&mut self, cx: &mut Flow, event: String) -> Result<(), Terminal> {
        step(cx, "a").await?;
        let _awakeable = (event == "awakeable").then(|| cx.awakeable::<()>());
        match event.as_str() {
            "state" => self.laps += 1,
            "save" => cx.save().await?,
            "now" => _ = cx.now(),
            "random" => _ = cx.random(),
            "send" => _ = cx.object::<Self>("other").careful(0).send(),
            "failure" => _ = cx.run("no", || async { Err::<(), _>(StepError::terminal(402, "no")) }).await,
            "large" => _ = cx.run("large", || async { Ok("x".repeat(UNCOMMITTED_STEP_BYTES_MAX)) }).await,
            "race" => _ = cx.race(stall(cx), step(cx, "")).await,
            "timeout" => _ = cx.timeout(SECOND, step(cx, "")).await,
            "unpolled" => drop(cx.run("unpolled", || async { Ok(()) })),
            "join" => _ = cx.join(step(cx, ""), step(cx, "")).await,
            "unordered" => _ = FuturesUnordered::from_iter([step(cx, ""), step(cx, "")]).count().await,
            _ => {}
        }
        step(cx, "b").await?;
        step(cx, "c").await
    }

    async fn saga(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        repeat(cx, 2).await?;
        let stalled = stall(cx).await;
        step(cx, "undo").await?;
        stalled
    }

    async fn contest(&mut self, cx: &mut Flow) {
        let _ = cx.timeout(SECOND, cx.race(step(cx, "winner"), step(cx, "loser"))).await;
    }

    async fn flaky(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        repeat(cx, 2).await?;
        cx.run("flaky", || async { Err(StepError::retryable("down")) }).retry(RetryPolicy::attempts(2)).await
    }

    #[cfg(feature = "sqlx")]
    async fn bill(&mut self, cx: &mut Flow, url: String) -> Result<(), Terminal> {
        step(cx, "a").await?;
        let pool = sqlx::PgPool::connect_lazy(&url).unwrap();
        cx.transact("bill", &pool, async |_| Ok(())).await
    }
}

fn world(handler: &str, input: Bytes) -> World {
    RAN.take();
    World::new::<Sprint>(handler, input)
}

/// Returns a flow whose save writes nothing. A save of a new object would store its defaults, which takes a commit.
fn saving_world() -> World {
    let mut world = world("around", json("save"));
    world.state.insert("laps".to_owned(), json(0));
    world
}

#[track_caller]
fn poll_pending(attempt: &mut Attempt) -> Vec<RawMessage> {
    match attempt.poll(&mut Context::from_waker(Waker::noop())) {
        Progress::Pending { messages, .. } => messages,
        Progress::Done { .. } | Progress::Failed { .. } => panic!("the attempt has ended"),
    }
}

#[test]
fn three_steps_take_two_commits_and_write_the_same_journal() {
    let mut eager = world("inherited", json(3));
    let mut careful = world("careful", json(3));
    assert_eq!((eager.run(), eager.rounds), (Ended::Done, 2));
    assert_eq!((careful.run(), careful.rounds), (Ended::Done, 4));
    assert_eq!(eager.journal[..7], careful.journal[..7]);
}

#[test]
fn crash_in_a_long_sequence_repeats_at_most_the_limit() {
    let count = 10 * UNCOMMITTED_STEPS_MAX;
    for crash in 0..10 {
        let mut world = world("inherited", json(count));
        assert_eq!(world.run_crashing(crash), Ended::Crashed);
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(RAN.take().len(), count + UNCOMMITTED_STEPS_MAX);
        assert_eq!(world.field("laps"), Some("1"));
    }
}

#[test]
fn step_after_another_event_waits_for_the_commit() {
    for event in ["state", "save", "now", "send", "failure", "large", "race", "timeout", "awakeable"] {
        let mut world = world("around", json(event));
        assert_eq!(world.run_crashing(0), Ended::Crashed, "{event}");
        assert_eq!(RAN.take(), "a", "{event}");
        assert_eq!(world.run(), Ended::Done, "{event}");
        assert_eq!(RAN.take(), "abc", "{event}");
    }
}

#[test]
fn steps_after_a_wait_are_eager_again() {
    let mut world = saving_world();
    assert_eq!((world.run(), world.rounds), (Ended::Done, 3));
}

#[test]
fn cancellation_after_a_crash_interrupts_the_step_after_a_save() {
    let mut world = saving_world();
    assert_eq!(world.run_crashing(1), Ended::Crashed);
    assert_eq!(RAN.take(), "abc");
    world.cancel();
    assert_eq!(world.run(), Ended::Done);
    // The save has its result, so the flow learns that `b` may have run.
    assert_eq!(world.entries(), ["Input", "Run", "RunCompletion", "Run", "RunCompletion", "Signal", "Output"]);
}

#[test]
fn joins_and_random_values_need_no_commit() {
    for event in ["random", "unpolled", "join", "unordered"] {
        let mut world = world("around", json(event));
        assert_eq!((world.run(), world.rounds), (Ended::Done, 2), "{event}");
    }
}

#[test]
fn step_that_has_lost_a_race_does_not_start() {
    assert_eq!(world("contest", Bytes::new()).run(), Ended::Done);
    assert_eq!(RAN.take(), "winner");
}

#[test]
fn cancellation_that_overtakes_results_compensates_after_their_commit() {
    let mut world = world("saga", Bytes::new());
    let mut attempt = world.start();
    let results = poll_pending(&mut attempt);
    let (index, cancellation) = world.cancel();
    attempt.notify(index, cancellation);
    assert!(poll_pending(&mut attempt).is_empty());
    assert_eq!(RAN.take(), "ss");
    world.apply(results);
    attempt.committed();
    assert_eq!(world.drive(&mut attempt, 0), Ended::Crashed);
    assert_eq!(RAN.take(), "undo");
    // The replay finds the cancellation before the results, and must still apply it after them.
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(RAN.take(), "undo");
}

#[test]
fn failed_step_keeps_earlier_results_and_gets_all_its_attempts() {
    let mut world = world("flaky", Bytes::new());
    world.failures = 5;
    assert!(matches!(world.run(), Ended::Failed(..)));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(RAN.take(), "ss");
}

#[cfg(feature = "sqlx")]
#[tokio::test]
async fn step_in_postgres_waits_for_the_commit() {
    use abide::host::Execution as _;

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut world = world("bill", json(format!("postgres://user:password@{}/db", silent.local_addr().unwrap())));
    let mut attempt = world.start();
    world.apply(poll_pending(&mut attempt));
    assert!(!attempt.runs_step());
    attempt.committed();
    // The step fails as soon as it starts, because this attempt has no node.
    let ended = world.drive(&mut attempt, u32::MAX);
    assert!(matches!(&ended, Ended::Failed(failure, _) if failure.message.contains("step `bill`")), "{ended:?}");
}
