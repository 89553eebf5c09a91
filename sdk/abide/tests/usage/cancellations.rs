//! A cancelled flow learns the outcome of its work in progress, and a shield defers cancellations.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use abide::prelude::*;
use abide::testing::{OperatorOrder, World};
use futures_util::StreamExt as _;

use crate::SECOND;

/// The default of `handlers.stop_wait`.
const STOP_WAIT: Duration = Duration::from_secs(20);

thread_local! {
    /// The payments of the bank, which ignores a repeated reference.
    static PAYMENTS: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
    static REQUESTS: Cell<u32> = const { Cell::new(0) };
}

async fn pay(reference: &str, answer_after: Duration) -> Result<(), StepError> {
    PAYMENTS.with_borrow_mut(|payments| payments.insert(reference.to_owned()));
    tokio::time::sleep(answer_after).await;
    Ok(())
}

async fn refund(reference: &str) -> Result<(), StepError> {
    tokio::time::sleep(SECOND).await;
    PAYMENTS.with_borrow_mut(|payments| payments.remove(reference));
    Ok(())
}

fn payments() -> i64 {
    PAYMENTS.with_borrow(|payments| payments.len().try_into().unwrap())
}

#[object]
struct Purse {
    balance: i64,
}

#[handlers]
impl Purse {
    fn deposit(&mut self, _cx: &mut Turn) {
        self.balance += 1;
    }

    async fn deposit_slowly(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(60 * SECOND).await?;
        self.balance += 1;
        Ok(())
    }

    async fn pay_out(&mut self, cx: &mut Flow, (seconds, is_interruptible): (u32, bool)) -> Result<(), Terminal> {
        cx.sleep(SECOND).await?;
        let bank = cx.run("bank", || pay("bank", seconds * SECOND));
        let bank = if is_interruptible { bank.interruptible() } else { bank };
        bank.await?;
        self.balance -= 1;
        Ok(())
    }

    async fn saga(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(SECOND).await?;
        cx.run("fee", || pay("fee", SECOND)).await?;
        self.balance -= 1;
        let both = cx.join(cx.run("a", || pay("a", SECOND)), cx.run("b", || pay("b", 2 * SECOND))).await;
        self.balance -= i64::from(both.0.is_ok()) + i64::from(both.1.is_ok());
        let credited = match both.0.and(both.1) {
            Ok(()) => cx.object::<Purse>("bob").deposit().await.or_terminal(),
            Err(error) => Err(error),
        };
        self.balance -= i64::from(credited.is_ok());
        cx.shield(self.return_fee(cx)).await?;
        credited
    }

    #[abide::helper]
    async fn return_fee(&mut self, cx: &Flow) -> Result<(), Terminal> {
        cx.run("refund", || refund("fee")).await?;
        self.balance += 1;
        cx.save().await
    }

    async fn pay_at_a_broken_bank(&self, cx: &mut Flow, panics: bool) -> Result<(), Terminal> {
        cx.run("bank", || async {
            tokio::time::sleep(2 * SECOND).await;
            assert!(!panics, "the client has a bug");
            Err("the bank is down".into())
        })
        .await
    }

    /// The bank pays, but its first `losses` answers do not arrive.
    async fn pay_out_on_a_bad_line(&mut self, cx: &mut Flow, (losses, attempts): (u32, u32)) -> Result<(), Terminal> {
        let bank = cx.run("bank", || async {
            pay("bank", SECOND).await?;
            REQUESTS.set(REQUESTS.get() + 1);
            if REQUESTS.get() <= losses { Err("no answer".into()) } else { Ok(()) }
        });
        let policy = RetryPolicy::attempts(attempts).initial(2 * SECOND).exhausted(Exhausted::Pause);
        bank.retry(policy).await?;
        self.balance -= 1;
        Ok(())
    }

    async fn pay_out_in_time(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let bank = cx.run("bank", || async {
            pay("bank", SECOND).await?;
            if REQUESTS.replace(1) == 0 { Err("no answer".into()) } else { Ok(()) }
        });
        cx.timeout(3_600 * SECOND, bank.retry(RetryPolicy::forever().initial(2 * SECOND))).await??;
        self.balance -= 1;
        Ok(())
    }

    async fn give_forever(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        loop {
            cx.object::<Purse>("bob").deposit().await?;
            self.balance -= 1;
        }
    }

    async fn give_slowly(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.object::<Purse>("bob").deposit_slowly().await.or_terminal()
    }

    /// Returns which of its operations have succeeded.
    async fn shelter(&self, cx: &mut Flow) -> [bool; 4] {
        let shielded = async {
            let inside = cx.shield(cx.object::<Purse>("bob").deposit_slowly()).await;
            (inside.is_ok(), cx.signal::<()>("never").await.is_ok())
        };
        let ((inside, after), beside) = cx.join(shielded, cx.sleep(30 * SECOND)).await;
        [inside, after, beside.is_ok(), cx.sleep(SECOND).await.is_ok()]
    }

    async fn buffer_shields(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let sleeps = futures_util::stream::iter([1, 2]).map(|seconds| cx.shield(cx.sleep(seconds * SECOND)));
        let mut sleeps = sleeps.buffered(2);
        while sleeps.next().await.is_some() {
            cx.signal::<()>("never").await?;
        }
        Ok(())
    }
}

async fn cancel_after(world: &World, id: InvocationId, delay: Duration) {
    world.advance(delay).await;
    world.client().invocation(id).cancel().await.unwrap();
}

async fn is_cancelled(world: &World, id: InvocationId) -> bool {
    world.client().invocation(id).attach::<()>().await.or_terminal().is_err_and(|error| error.is_cancelled())
}

fn balance(world: &World, key: &str) -> i64 {
    world.state::<Purse>(key).balance
}

fn assert_money_adds_up(world: &World) {
    assert!(world.unfinished().is_empty());
    assert_eq!(balance(world, "alice") + balance(world, "bob") + payments(), 0, "{:?}", PAYMENTS.take());
}

#[abide::test(bind(Purse), cancel_at_every_await)]
async fn saga_cancelled_at_any_await_keeps_its_money(world: World) {
    PAYMENTS.take();
    world.client().object::<Purse>("alice").saga().send().await.unwrap();
    world.advance(120 * SECOND).await;
    assert_money_adds_up(&world);
}

#[test]
fn saga_cancelled_at_any_time_and_crashed_at_any_commit_keeps_its_money() {
    for halves in [1, 3, 5, 7, 9] {
        let test = async |world: World| {
            PAYMENTS.take();
            let saga = world.client().object::<Purse>("alice").saga().send().await.unwrap();
            world.advance(halves * SECOND / 2).await;
            // A crash may hide whether the order has committed.
            while world.client().invocation(saga.id).cancel().await.is_err() && !world.unfinished().is_empty() {}
            world.advance(120 * SECOND).await;
            assert_money_adds_up(&world);
        };
        abide::testing::crash_at_every_commit(|| World::builder().bind::<Purse>(), test);
    }
}

#[abide::test(bind(Purse))]
async fn running_step_finishes_and_the_flow_completes(world: World) {
    let payment = world.client().object::<Purse>("alice").pay_out((3, false)).send().await.unwrap();
    cancel_after(&world, payment.id, 2 * SECOND).await;
    assert!(!is_cancelled(&world, payment.id).await);
    assert_eq!((balance(&world, "alice"), payments()), (-1, 1));
}

#[abide::test(bind(Purse))]
async fn step_dropped_by_a_pause_runs_again(world: World) {
    let payment = world.client().object::<Purse>("alice").pay_out((10, false)).send().await.unwrap();
    world.advance(2 * SECOND).await;
    world.control(payment.id, OperatorOrder::Pause).await.unwrap();
    cancel_after(&world, payment.id, SECOND).await;
    assert!(!is_cancelled(&world, payment.id).await);
    assert_eq!((balance(&world, "alice"), payments()), (-1, 1));
}

#[abide::test(bind(Purse))]
async fn step_lost_in_a_crash_runs_again(world: World) {
    for (key, is_cancelled_first) in [("before", true), ("after", false)] {
        let payment = world.client().object::<Purse>(key).pay_out((10, false)).send().await.unwrap();
        world.advance(2 * SECOND).await;
        if is_cancelled_first {
            cancel_after(&world, payment.id, SECOND).await;
        }
        world.crash().await;
        cancel_after(&world, payment.id, SECOND).await;
        assert!(!is_cancelled(&world, payment.id).await, "{key}");
        assert_eq!(balance(&world, key), -1, "{key}");
    }
}

#[abide::test(bind(Purse))]
async fn step_after_an_interrupted_sleep_never_starts(world: World) {
    let payment = world.client().object::<Purse>("alice").pay_out((3, false)).send().await.unwrap();
    world.crash().await;
    cancel_after(&world, payment.id, Duration::ZERO).await;
    world.down_for(10 * SECOND).await;
    assert!(is_cancelled(&world, payment.id).await);
    assert_eq!(payments(), 0);
}

#[abide::test(bind(Purse))]
async fn step_that_outlasts_the_wait_is_cut_off_and_named(world: World) {
    let payment = world.client().object::<Purse>("alice").pay_out((3_600, false)).send().await.unwrap();
    cancel_after(&world, payment.id, 2 * SECOND).await;
    world.advance(STOP_WAIT.saturating_sub(SECOND)).await;
    assert_eq!(world.unfinished().len(), 1);
    world.advance(2 * SECOND).await;
    assert!(world.unfinished().is_empty() && is_cancelled(&world, payment.id).await);
    let details = format!("{:?}", world.invocation(payment.id).unwrap());
    assert!(details.contains("abide-unknown-effect") && details.contains("step `bank`"), "{details}");
}

#[abide::test(bind(Purse))]
async fn interruptible_step_stops_at_once(world: World) {
    let payment = world.client().object::<Purse>("alice").pay_out((10, true)).send().await.unwrap();
    cancel_after(&world, payment.id, 2 * SECOND).await;
    assert!(is_cancelled(&world, payment.id).await);
    assert!(world.elapsed() < 3 * SECOND);
}

#[abide::test(bind(Purse))]
async fn step_that_always_fails_gets_the_cancellation(world: World) {
    for panics in [false, true] {
        let payment = world.client().object::<Purse>("alice").pay_at_a_broken_bank(panics).send().await.unwrap();
        cancel_after(&world, payment.id, SECOND).await;
        world.crash().await;
        world.advance(10 * SECOND).await;
        assert!(world.unfinished().is_empty() && is_cancelled(&world, payment.id).await, "{panics}");
    }
}

#[test]
fn step_whose_answer_is_lost_is_retried_in_spite_of_a_cancellation() {
    // The cancellation arrives during the step, or during the delay of its retry.
    for halves in [1, 3] {
        let test = async |world: World| {
            PAYMENTS.take();
            REQUESTS.take();
            let payment = world.client().object::<Purse>("alice").pay_out_on_a_bad_line((1, 9)).send().await.unwrap();
            world.advance(halves * SECOND / 2).await;
            while world.client().invocation(payment.id).cancel().await.is_err() && !world.unfinished().is_empty() {}
            world.advance(120 * SECOND).await;
            assert_money_adds_up(&world);
        };
        abide::testing::crash_at_every_commit(|| World::builder().bind::<Purse>(), test);
    }
}

#[abide::test(bind(Purse))]
async fn failed_step_in_a_timeout_gets_its_last_retry(world: World) {
    for halves in [1, 3] {
        REQUESTS.take();
        let payment = world.client().object::<Purse>("alice").pay_out_in_time().send().await.unwrap();
        cancel_after(&world, payment.id, halves * SECOND / 2).await;
        world.advance(5 * SECOND).await;
        assert!(world.unfinished().is_empty() && !is_cancelled(&world, payment.id).await, "{halves}");
    }
}

#[abide::test(bind(Purse))]
async fn failed_step_gets_one_retry_if_its_policy_has_one_and_is_then_named(world: World) {
    for (attempts, halves, requests) in [(9, 1, 2), (9, 3, 2), (1, 1, 1), (1, 3, 1)] {
        REQUESTS.take();
        let payment = world.client().object::<Purse>("a").pay_out_on_a_bad_line((99, attempts)).send().await.unwrap();
        cancel_after(&world, payment.id, halves * SECOND / 2).await;
        world.advance(5 * SECOND).await;
        assert!(world.unfinished().is_empty() && is_cancelled(&world, payment.id).await);
        assert_eq!(REQUESTS.get(), requests, "{attempts} attempts, cancelled after {halves} halves");
        let details = format!("{:?}", world.invocation(payment.id).unwrap());
        assert!(details.contains("abide-unknown-effect") && details.contains("step `bank`"), "{details}");
    }
}

#[abide::test(bind(Purse))]
async fn loop_of_quick_calls_ends_with_every_credit_debited(world: World) {
    world.faults().slow_log(SECOND / 100);
    let gifts = world.client().object::<Purse>("alice").give_forever().send().await.unwrap();
    cancel_after(&world, gifts.id, SECOND).await;
    assert!(is_cancelled(&world, gifts.id).await);
    world.advance(SECOND).await;
    assert!(balance(&world, "bob") > 0);
    assert_money_adds_up(&world);
}

#[abide::test(bind(Purse))]
async fn cancelled_callee_ends_its_caller_at_once(world: World) {
    let gift = world.client().object::<Purse>("alice").give_slowly().send().await.unwrap();
    cancel_after(&world, gift.id, SECOND).await;
    assert!(is_cancelled(&world, gift.id).await);
    assert!(world.elapsed() < 2 * SECOND && world.unfinished().is_empty());
}

#[test]
fn shield_spares_its_callee_and_defers_one_cancellation_for_all_branches() {
    World::builder().bind::<Purse>().suspend_after(SECOND).run(async |world| {
        let flow = world.client().object::<Purse>("alice").shelter().send().await.unwrap();
        cancel_after(&world, flow.id, 5 * SECOND).await;
        cancel_after(&world, flow.id, 5 * SECOND).await;
        world.crash().await;
        let successes = world.client().invocation(flow.id).attach::<[bool; 4]>().await.unwrap();
        assert_eq!((successes, balance(&world, "bob")), ([true, false, false, true], 1));
        assert!(world.commits() < 100, "the flow must stay suspended");
    });
}

#[abide::test(bind(Purse))]
async fn kill_ends_a_shield(world: World) {
    let flow = world.client().object::<Purse>("alice").shelter().send().await.unwrap();
    cancel_after(&world, flow.id, SECOND).await;
    world.client().invocation(flow.id).kill().await.unwrap();
    world.advance(SECOND).await;
    assert!(world.unfinished().is_empty());
}

#[abide::test(bind(Purse))]
async fn shield_that_is_not_polled_defers_nothing(world: World) {
    let flow = world.client().object::<Purse>("alice").buffer_shields().send().await.unwrap();
    cancel_after(&world, flow.id, 3 * SECOND / 2).await;
    world.settle().await;
    assert!(world.unfinished().is_empty() && is_cancelled(&world, flow.id).await);
}
