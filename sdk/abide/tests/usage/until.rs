//! Flows that free their key until a condition holds.

mod cluster;
mod collections;
mod deploys;
mod events;
mod owners;

use abide::prelude::*;
use abide::testing::World;
use abide::{Client, Either};
use abide_model::id::InvocationId;
use abide_model::limits::KEY_WAITERS_MAX;

use crate::{SECOND, assert_fails};

const HOUR: Duration = Duration::from_secs(3600);

#[object]
struct Shelf {
    stock: u32,
    /// The takers that have got their goods, or the outcomes of other waits.
    log: Vec<String>,
}

#[handlers]
impl Shelf {
    fn set(&mut self, _cx: &mut Turn, stock: u32) -> u32 {
        std::mem::replace(&mut self.stock, stock)
    }

    fn add(&mut self, _cx: &mut Turn, count: u32) {
        self.stock += count;
    }

    fn remove(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    async fn add_slowly(&mut self, cx: &mut Flow, count: u32) -> Result<(), Terminal> {
        cx.sleep(HOUR).await?;
        self.stock += count;
        Ok(())
    }

    async fn take(&mut self, cx: &mut Flow, (name, count): (String, u32)) -> Result<u32, Terminal> {
        self.reserve(cx, count).await?;
        self.log.push(name);
        Ok(self.stock)
    }

    #[abide::helper]
    async fn reserve(&mut self, cx: &Flow, count: u32) -> Result<(), Terminal> {
        cx.until(self, move |shelf| shelf.stock >= count).await?;
        self.stock -= count;
        Ok(())
    }

    /// Returns the stock that it has seen before and after each wait.
    async fn follow(&mut self, cx: &mut Flow, changes: u32) -> Result<Vec<u32>, Terminal> {
        let mut seen = vec![self.stock];
        for _ in 0..changes {
            let stock = self.stock;
            cx.until(self, move |shelf| shelf.stock != stock).await?;
            let stock = self.stock;
            seen.push(cx.run("copy", || async { Ok(stock) }).await?);
            self.log.push(format!("saw {}", self.stock));
        }
        Ok(seen)
    }

    async fn await_ten(&mut self, cx: &mut Flow, limit: Duration) {
        let outcome = match cx.timeout(limit, cx.until(self, |shelf| shelf.stock >= 10)).await {
            Ok(Ok(())) => "met",
            Ok(Err(_)) => "cancelled",
            Err(_) => "late",
        };
        self.log.push(format!("{outcome} at {}", self.stock));
        self.stock += 100;
    }

    async fn await_ten_or_signal(&mut self, cx: &mut Flow) {
        let raced = cx.race(cx.until(self, |shelf| shelf.stock >= 10), cx.signal::<()>("stop")).await;
        let winner = if matches!(raced, Either::Left(_)) { "met" } else { "stopped" };
        self.log.push(format!("{winner} at {}", self.stock));
    }

    async fn await_ten_beside_work(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let work = async {
            cx.sleep(HOUR).await?;
            let first = cx.run("first", || async { Ok(1) }).await?;
            cx.sleep(HOUR).await?;
            Ok::<u32, Terminal>(first)
        };
        let (met, worked) = cx.join(cx.until(self, |shelf| shelf.stock >= 10), work).await;
        met?;
        Ok(self.stock + worked?)
    }

    async fn await_ten_shielded(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        cx.shield(cx.until(self, |shelf| shelf.stock >= 10)).await?;
        Ok(self.stock)
    }

    /// Stops polling its wait, and so must keep the key.
    async fn park_wait(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        async {
            let mut wait = cx.until(self, |shelf| shelf.stock >= 10);
            cx.race(&mut wait, cx.sleep(HOUR)).await;
            cx.sleep(HOUR).await?;
            wait.await
        }
        .await?;
        Ok(self.stock)
    }

    async fn take_after_permit(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let van = abide::Limit::concurrency("van", 1);
        cx.acquire(van.clone()).await?;
        cx.release(van);
        self.reserve(cx, 5).await?;
        self.log.push("driver".to_owned());
        Ok(())
    }

    async fn cancel_and_await(&mut self, cx: &mut Flow, id: String) -> Result<u32, Terminal> {
        let waiter: InvocationId = id.parse().unwrap();
        cx.cancel(waiter);
        cx.attach(waiter).await
    }

    async fn await_copy(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.until(&mut Self::default(), |shelf| shelf.stock > 0).await
    }
}

async fn send_take(client: &Client, name: &str, count: u32) -> InvocationId {
    client.object::<Shelf>("a").take((name.to_owned(), count)).send().await.unwrap().id
}

fn journal_size(world: &World, id: InvocationId) -> u32 {
    world.invocation(id).unwrap().journal_size
}

#[abide::test(bind(Shelf))]
async fn condition_that_holds_keeps_the_key_and_journals_nothing(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    shelf.add(3).await.unwrap();
    assert_eq!(shelf.take(("ada".to_owned(), 2)).await.unwrap(), 1);
    assert!(!world.trace().contains("rests"), "{}", world.trace());
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn waiters_are_served_in_their_order_from_the_current_state(world: World) {
    for (name, count) in [("ada", 5), ("bob", 2), ("eve", 2)] {
        send_take(&world.client(), name, count).await;
    }
    let shelf = world.client().object::<Shelf>("a");
    for count in [3, 1, 5] {
        shelf.add(count).await.unwrap();
    }
    world.settle().await;
    let shelf = world.state::<Shelf>("a");
    assert_eq!((shelf.stock, shelf.log), (0, ["bob", "eve", "ada"].map(String::from).to_vec()));
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn change_that_the_next_message_reverts_is_seen(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    shelf.follow(4).send().await.unwrap();
    shelf.add_slowly(0).send().await.unwrap();
    for stock in [7, 0, 8, 0] {
        shelf.set(stock).send().await.unwrap();
    }
    world.advance(2 * HOUR).await;
    assert_eq!(world.state::<Shelf>("a").log, ["saw 7", "saw 0", "saw 8", "saw 0"]);
}

#[abide::test(bind(Shelf))]
async fn concurrent_calls_after_a_change_see_the_write_of_the_waiter(world: World) {
    send_take(&world.client(), "ada", 5).await;
    world.settle().await;
    let shelf = world.client().object::<Shelf>("a");
    let (first, second) = tokio::join!(shelf.set(5).into_future(), shelf.set(5).into_future());
    assert_eq!([first.unwrap(), second.unwrap()], [0, 0]);
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn replay_sees_the_state_of_each_resumption(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    shelf.set(1).await.unwrap();
    let followed = shelf.follow(3).idempotency_key("once").send().await.unwrap();
    for stock in [2, 3, 4, 5] {
        shelf.set(stock).await.unwrap();
    }
    let seen: Vec<u32> = world.client().invocation(followed.id).attach().await.unwrap();
    assert_eq!(seen, [1, 2, 3, 4]);
}

#[abide::test(bind(Shelf))]
async fn false_condition_adds_no_commit_and_no_journal_entry(world: World) {
    let commits_of_changes = async |key: &str| {
        let before = world.commits();
        for _ in 0..5 {
            world.client().object::<Shelf>(key).add(1).await.unwrap();
            world.settle().await;
        }
        world.client().object::<Shelf>(key).take(("bob".to_owned(), 1)).await.unwrap();
        world.settle().await;
        world.commits() - before
    };
    let waiter = send_take(&world.client(), "ada", 100).await;
    world.settle().await;
    let entries = journal_size(&world, waiter);
    assert_eq!(commits_of_changes("a").await, commits_of_changes("alone").await);

    // The next process lacks the condition, so the first change asks the flow itself.
    world.crash().await;
    world.client().object::<Shelf>("a").add(1).await.unwrap();
    world.settle().await;
    assert_eq!(commits_of_changes("a").await, commits_of_changes("alone").await);
    assert_eq!(journal_size(&world, waiter), entries);
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn timeout_waits_for_the_holder_and_sees_its_change(world: World) {
    for (key, added, expected) in [("a", 3, "late at 3"), ("b", 10, "met at 10")] {
        let shelf = world.client().object::<Shelf>(key);
        shelf.await_ten(HOUR / 2).send().await.unwrap();
        shelf.add_slowly(added).await.unwrap();
        world.settle().await;
        let shelf = world.state::<Shelf>(key);
        assert_eq!((shelf.stock, shelf.log), (100 + added, vec![expected.to_owned()]));
    }
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn cancellation_waits_for_the_holder_and_sees_its_change(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let waiter = shelf.await_ten(5 * HOUR).send().await.unwrap();
    shelf.add_slowly(3).send().await.unwrap();
    world.advance(HOUR / 2).await;
    world.client().invocation(waiter.id).cancel().await.unwrap();
    world.advance(HOUR).await;
    assert_eq!(world.state::<Shelf>("a").log, ["cancelled at 3"]);
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn wait_that_loses_a_race_leaves_a_current_object(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let waiter = shelf.await_ten_or_signal().send().await.unwrap();
    shelf.add(4).await.unwrap();
    world.client().invocation(waiter.id).signal("stop", &()).await.unwrap();
    world.settle().await;
    assert_eq!(world.state::<Shelf>("a").log, ["stopped at 4"]);
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn wait_beside_other_work_frees_the_key_between_its_results(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let waiter = shelf.await_ten_beside_work().idempotency_key("once").send().await.unwrap();
    for _ in 0..3 {
        shelf.add(4).await.unwrap();
        world.advance(HOUR * 2 / 3).await;
    }
    assert_eq!(world.client().invocation(waiter.id).attach::<u32>().await.unwrap(), 13);
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn shielded_wait_outlasts_a_cancellation_without_the_key(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let waiter = shelf.await_ten_shielded().idempotency_key("once").send().await.unwrap();
    world.settle().await;
    world.client().invocation(waiter.id).cancel().await.unwrap();
    shelf.add(4).await.unwrap();
    shelf.add(7).await.unwrap();
    assert_eq!(world.client().invocation(waiter.id).attach::<u32>().await.unwrap(), 11);
}

#[abide::test(bind(Shelf))]
async fn wait_that_is_not_polled_keeps_the_key(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let waiter = shelf.park_wait().idempotency_key("once").send().await.unwrap();
    world.advance(HOUR + SECOND).await;
    shelf.add(12).await.unwrap();
    assert!(world.elapsed() >= 2 * HOUR);
    assert_eq!(world.client().invocation(waiter.id).attach::<u32>().await.unwrap(), 12);
}

#[abide::test(bind(Shelf))]
async fn waiter_that_has_released_a_permit_keeps_its_place(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let driver = shelf.take_after_permit().send().await.unwrap();
    send_take(&world.client(), "bob", 5).await;
    world.settle().await;
    let entries = journal_size(&world, driver.id);
    world.crash().await;
    shelf.add(1).await.unwrap();
    world.settle().await;
    assert_eq!(journal_size(&world, driver.id), entries);
    shelf.add(4).await.unwrap();
    world.settle().await;
    assert_eq!(world.state::<Shelf>("a").log, ["driver"]);
}

#[abide::test(bind(Shelf))]
async fn wait_on_a_copy_fails(world: World) {
    assert_fails(world.client().object::<Shelf>("a").await_copy().await, "not a copy");
}

#[abide::test(bind(Shelf))]
async fn wait_beyond_the_limit_fails_and_the_others_finish(world: World) {
    for number in 0..KEY_WAITERS_MAX {
        send_take(&world.client(), &number.to_string(), 1).await;
    }
    let shelf = world.client().object::<Shelf>("a");
    assert_fails(shelf.take(("surplus".to_owned(), 1)).await, "128 flows of Shelf/a wait");
    shelf.add(1_000).await.unwrap();
    shelf.add(0).await.unwrap();
    let expected: Vec<_> = (0..KEY_WAITERS_MAX).map(|number| number.to_string()).collect();
    assert_eq!(world.state::<Shelf>("a").log, expected);
}
