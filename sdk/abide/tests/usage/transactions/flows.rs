//! Transactions that flows await, and that flows and turns send.

use abide::client::{FlowCaller, TransactionCall};
use abide::prelude::*;
use abide::testing::World;
use futures_util::{StreamExt as _, stream};

use super::{CREDIT, MINUTE, OVERDRAWN, Overdrawn, Purse, assert_moved, bank, first, last, occupy_last};
use crate::{SECOND, assert_fails};

fn transfer(cx: &Flow, amount: i64) -> TransactionCall<FlowCaller, (i64, i64)> {
    cx.transaction((cx.object::<Purse>(first()).add(-amount), cx.object::<Purse>(last()).add(amount)))
}

#[service]
pub(super) struct Teller;

#[handlers]
impl Teller {
    async fn transfer(&self, cx: &mut Flow, amount: i64) -> Result<(i64, i64), Terminal> {
        transfer(cx, amount).await.or_terminal()
    }

    /// Returns the error after a replay.
    async fn overdraw(&self, cx: &mut Flow) -> Result<Option<(usize, Overdrawn)>, Terminal> {
        let error = transfer(cx, -1_000).await.unwrap_err();
        cx.sleep(MINUTE).await?;
        Ok(error.part().zip(error.domain()))
    }

    async fn retry(&self, cx: &mut Flow) -> u32 {
        let mut failures = 0;
        while transfer(cx, 30).await.is_err() {
            failures += 1;
        }
        failures
    }

    async fn abandon(&self, cx: &mut Flow) -> bool {
        drop(transfer(cx, 1));
        drop(transfer(cx, 2).call());
        cx.timeout(SECOND, transfer(cx, 4)).await.is_err()
    }

    async fn drain(&self, cx: &mut Flow) -> Result<usize, Terminal> {
        let mut results = cx.join_all((0..4).map(|_| transfer(cx, 10))).await;
        results.extend(stream::iter(0..8).map(|_| transfer(cx, 10).call()).buffered(3).collect::<Vec<_>>().await);
        cx.sleep(MINUTE).await?;
        Ok(results.into_iter().flatten().count())
    }

    async fn send_three(&self, cx: &mut Flow) -> Result<(), Terminal> {
        transfer(cx, 2).send();
        transfer(cx, 4).send_after(SECOND);
        transfer(cx, 8).send_after(MINUTE).cancel().await
    }

    /// Returns the codes and parts of the errors after a replay.
    async fn blunder(&self, cx: &mut Flow) -> Result<Vec<(u16, Option<usize>)>, Terminal> {
        let scale = |key: &str, factor: f64| cx.object::<Purse>(key).scale(factor);
        let mut errors = Vec::new();
        for part in [scale("a", 1.0), scale("", 1.0), scale("b", f64::NAN), scale("b", 1.0).idempotency_key("t")] {
            errors.push(cx.transaction((scale("a", 1.0), part)).await.unwrap_err());
        }
        errors.push(cx.transaction(vec![scale("a", 1.0)]).await.unwrap_err());
        cx.sleep(MINUTE).await?;
        Ok(errors.iter().map(|error| (error.code(), error.part())).collect())
    }

    async fn send_with_header_on_part(&self, cx: &mut Flow) {
        cx.transaction((cx.object::<Purse>("a").tag(), cx.object::<Purse>("b").tag().header("x-tag", "t"))).send();
    }

    fn order(&self, cx: &mut Turn, to: String) {
        cx.transaction((cx.object::<Purse>(first()).add(-1), cx.object::<Purse>(to).add(1))).send();
    }

    fn order_with_key_on_part(&self, cx: &mut Turn) {
        cx.transaction((cx.object::<Purse>("a").add(-1), cx.object::<Purse>("b").add(1).idempotency_key("t"))).send();
    }
}

#[abide::test(world = bank(), bind(Teller), crash_at_every_commit)]
async fn flow_over_crashes_receives_results_and_typed_errors(world: World) {
    let teller = world.client().service::<Teller>();
    assert_eq!(teller.transfer(30).await, Ok((-30, 30)));
    assert_eq!(teller.overdraw().await, Ok(Some((1, OVERDRAWN))));
    assert_moved(&world, 30).await;
}

#[abide::test(world = bank(), bind(Teller), crash_at_every_commit)]
async fn sends_of_turns_and_flows_commit_once(world: World) {
    let teller = world.client().service::<Teller>();
    teller.order(last()).await.unwrap();
    teller.send_three().await.unwrap();
    assert_moved(&world, 7).await;
}

#[abide::test(world = bank(), bind(Teller), cancel_at_every_await)]
async fn cancelled_flow_leaves_a_whole_transaction_or_none(world: World) {
    let result = world.client().service::<Teller>().transfer(30).await.or_terminal();
    world.advance(SECOND).await;
    let moved = world.state::<Purse>(&last()).balance;
    assert!(result.map_or_else(|error| error.is_cancelled(), |_| moved == 30));
    assert_moved(&world, moved).await;
}

#[abide::test(world = bank(), bind(Teller))]
async fn dropped_transaction_commits_only_if_it_had_started(world: World) {
    occupy_last(&world.client()).await;
    assert_eq!(world.client().service::<Teller>().abandon().await, Ok(true));
    assert_moved(&world, 6).await;
}

#[abide::test(world = bank().suspend_after(SECOND), bind(Teller))]
async fn loop_of_retries_with_suspensions_commits_once(world: World) {
    world.client().object::<Purse>(last()).hold(SECOND * 12).send().await.unwrap();
    assert_eq!(world.client().service::<Teller>().retry().await, Ok(2));
    assert_moved(&world, 30).await;
}

#[abide::test(world = bank(), bind(Teller))]
async fn joined_and_buffered_transactions_stop_at_the_credit(world: World) {
    assert_eq!(world.client().service::<Teller>().drain().await, Ok(10));
    assert_moved(&world, CREDIT).await;
}

#[abide::test(world = bank())]
async fn flow_that_holds_the_key_of_any_part_gets_a_deadlock_at_once(world: World) {
    for (from, to) in [(first(), last()), (last(), first())] {
        let error = world.client().object::<Purse>(&from).pay(to).await.or_terminal().unwrap_err();
        assert_eq!(error, Terminal::new(508, format!("deadlock: Purse/{from} → Purse/{from}")));
    }
    assert_eq!(world.elapsed().as_secs(), 0);
    assert_moved(&world, 0).await;
}

#[abide::test(world = bank(), bind(Teller))]
async fn invalid_transaction_of_a_handler_is_reported(world: World) {
    let teller = world.client().service::<Teller>();
    assert_eq!(teller.blunder().await.unwrap(), [Some(1), Some(1), Some(1), Some(1), None].map(|part| (400, part)));
    assert_fails(teller.order(first()).await, "same object");
    assert_fails(teller.order_with_key_on_part().await, "set it on the transaction");
    assert_moved(&world, 0).await;
    let id = teller.send_with_header_on_part().send().await.unwrap().id;
    world.settle().await;
    assert!(world.invocation(id).unwrap().summary.last_failure.unwrap().message.contains("set it on the transaction"));
}
