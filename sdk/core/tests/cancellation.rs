//! The journals of cancellations, across releases and lost attempts.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::Poll;

use abide::prelude::*;
use abide_model::codec;
use abide_model::level::FeatureLevel;
use bytes::Bytes;

use crate::machine::{Ended, World};

thread_local! {
    static STARTED: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
    /// The answer of the bank, once it has one.
    static IS_PAID: Cell<Option<bool>> = const { Cell::new(None) };
}

fn start(name: &'static str) -> impl Future<Output = Result<(), StepError>> {
    std::future::poll_fn(move |_| {
        STARTED.with_borrow_mut(|started| started.push(name));
        std::task::Poll::Ready(Ok(()))
    })
}

async fn bank() -> Result<(), StepError> {
    start("pay").await?;
    let is_paid = poll_fn(|_| IS_PAID.get().map_or(Poll::Pending, Poll::Ready)).await;
    if is_paid { Ok(()) } else { Err("the bank is down".into()) }
}

#[service]
struct Shop;

#[handlers]
impl Shop {
    async fn sell(&self, cx: &mut Flow) -> Result<String, Terminal> {
        let paid = cx.run("pay", bank).await.is_ok();
        let shipped = paid && cx.run("ship", || start("ship")).await.is_ok();
        if !shipped {
            cx.run("undo", || start("undo")).await?;
        }
        Ok(format!("paid {paid}, shipped {shipped}"))
    }

    async fn order(&self, cx: &mut Flow) -> Result<bool, Terminal> {
        let is_sold = cx.service::<Shop>().sell().await.is_ok();
        cx.run(if is_sold { "sold" } else { "unsold" }, || start("note")).await?;
        Ok(is_sold)
    }

    #[handler(eager_steps = true)]
    async fn rush(&self, cx: &mut Flow) -> Result<(), Terminal> {
        for name in ["a", "b"] {
            cx.run(name, || start(name)).await?;
        }
        cx.save().await?;
        cx.run("c", || start("c")).await
    }
}

fn world(handler: &str, level: u32) -> World {
    STARTED.take();
    IS_PAID.set(None);
    let mut world = World::new::<Shop>(handler, Bytes::new());
    world.level = FeatureLevel(level);
    world
}

fn lose_attempt(world: &mut World) {
    world.lost_len = u32::try_from(world.journal.len()).unwrap();
}

fn outcome(world: &World) -> &str {
    world.outcome.as_ref().unwrap().as_ref().unwrap().trim_matches('"')
}

#[test]
fn running_step_below_the_level_finishes_without_a_new_kind_of_entry() {
    let mut world = world("sell", codec::FLOOR.into());
    let mut attempt = world.start();
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Busy);
    let (index, row) = world.cancel();
    attempt.notify(index, row);
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Busy);
    IS_PAID.set(Some(true));
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
    assert_eq!(outcome(&world), "paid true, shipped false");
    assert_eq!(STARTED.take(), ["pay", "undo"]);
    assert_eq!(world.entries(), ["Input", "Signal", "Run", "RunCompletion", "Run", "RunCompletion", "Output"]);
}

#[test]
fn lost_step_runs_again_whether_the_cancellation_precedes_the_loss_or_not() {
    for is_cancelled_first in [true, false] {
        let mut world = world("sell", codec::features());
        assert_eq!(world.run(), Ended::Busy);
        lose_attempt(&mut world);
        world.cancel();
        if is_cancelled_first {
            lose_attempt(&mut world);
        }
        IS_PAID.set(Some(true));
        assert_eq!(world.run_crashing(1), Ended::Crashed);
        // `ship` follows a result behind the cancellation, so no attempt can have begun it.
        lose_attempt(&mut world);
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(outcome(&world), "paid true, shipped false");
        assert_eq!(STARTED.take(), ["pay", "pay", "undo", "undo"]);
    }
}

#[test]
fn failed_step_does_not_run_again_after_its_undo_has_begun() {
    let mut world = world("sell", codec::features());
    let mut attempt = world.start();
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Busy);
    let (index, row) = world.cancel();
    attempt.notify(index, row);
    IS_PAID.set(Some(false));
    assert_eq!(world.drive(&mut attempt, 1), Ended::Crashed);
    lose_attempt(&mut world);
    IS_PAID.set(Some(true));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(outcome(&world), "paid false, shipped false");
    assert_eq!(STARTED.take(), ["pay", "undo", "undo"]);
}

#[test]
fn lost_eager_steps_run_again_up_to_the_next_commit() {
    let mut world = world("rush", codec::features());
    assert_eq!(world.run_crashing(0), Ended::Crashed);
    assert_eq!(STARTED.take(), ["a", "b"]);
    lose_attempt(&mut world);
    world.cancel();
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(STARTED.take(), ["a", "b"]);
    assert_eq!(world.outcome.unwrap().unwrap_err().code, 409);
}

#[test]
fn dropped_step_of_the_previous_release_stays_cancelled() {
    let mut world = world("sell", codec::FLOOR.into());
    world.cancel();
    assert_eq!(world.run(), Ended::Done);
    world.journal.pop();
    assert_eq!(world.entries(), ["Input", "Signal", "Run", "RunCompletion"]);
    world.level = FeatureLevel(codec::features());
    lose_attempt(&mut world);
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(outcome(&world), "paid false, shipped false");
    assert_eq!(STARTED.take(), ["undo"]);
}

#[test]
fn interrupted_call_of_the_previous_release_ignores_its_late_result() {
    let mut world = world("order", codec::FLOOR.into());
    assert!(matches!(world.run(), Ended::Waiting(_)));
    world.cancel();
    world.answer_call(world.calls[0].result_completion_id, Ok(r#""sold""#.to_owned()));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(outcome(&world), "false");
    world.journal.pop();
    world.level = FeatureLevel(codec::features());
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(outcome(&world), "false");
}

#[test]
fn call_without_an_outcome_is_cut_off_and_named() {
    let mut world = world("order", codec::features());
    assert!(matches!(world.run(), Ended::Waiting(_)));
    world.cancel();
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(outcome(&world), "false");
    let gate = format!("cut off call {}", world.signals[0].target_invocation_id);
    assert!(world.journal.iter().any(|entry| String::from_utf8_lossy(&entry.payload).contains(&gate)));
}
