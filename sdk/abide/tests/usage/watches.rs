//! Watches through the typed client.

mod time;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::testing::{World, crash_at_every_commit};
use futures_util::FutureExt as _;

use crate::{SECOND, assert_fails};

#[object(state_ttl = "1h")]
struct Account {
    balance: i64,
    touched: u32,
    #[serde(skip)]
    reads: Arc<AtomicU32>,
}

#[handlers]
impl Account {
    fn add(&mut self, _cx: &mut Turn, amount: i64) {
        self.balance += amount;
        self.touched += 1;
    }

    async fn add_twice(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.balance += 1;
        cx.sleep(SECOND).await?;
        self.balance += 1;
        Ok(())
    }

    fn balance(&self, _cx: &Read) -> Result<i64, Terminal> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.balance < 0 { Err(Terminal::new(402, "overdrawn")) } else { Ok(self.balance) }
    }

    fn owner(&self, cx: &Read) -> Option<String> {
        cx.caller().map(str::to_owned)
    }

    fn padded(&self, _cx: &Read, bytes: usize) -> String {
        " ".repeat(bytes)
    }
}

#[abide::test(bind(Account))]
async fn watch_yields_each_changed_result(world: World) {
    let account = world.client().object::<Account>("a");
    let mut balances = account.balance().watch();
    assert_eq!(balances.next().await.unwrap().unwrap(), 0);
    account.add(0).await.unwrap();
    account.add_twice().send().await.unwrap();
    assert_eq!(balances.next().await.unwrap().unwrap(), 1);
    assert_eq!(balances.next().await.unwrap().unwrap(), 2);
    account.add(-5).await.unwrap();
    assert_fails(balances.next().await.unwrap(), "overdrawn");
    // The state expires.
    assert_eq!(balances.next().await.unwrap().unwrap(), 0);
}

#[abide::test(bind(Account))]
async fn slow_watcher_skips_to_the_newest_result(world: World) {
    let account = world.client().object::<Account>("a");
    let mut fast = account.balance().watch();
    let mut slow = account.balance().watch();
    assert_eq!((fast.next().await.unwrap().unwrap(), slow.next().await.unwrap().unwrap()), (0, 0));
    account.add(1).await.unwrap();
    assert_eq!(fast.next().await.unwrap().unwrap(), 1);
    account.add(1).await.unwrap();
    assert_eq!(slow.next().await.unwrap().unwrap(), 2);
}

#[abide::test(bind(Account))]
async fn watch_during_a_slow_commit_shows_nothing(world: World) {
    let account = world.client().object::<Account>("a");
    let mut balances = account.balance().watch();
    balances.next().await.unwrap().unwrap();
    world.faults().slow_log(SECOND / 10);
    let seen = async { (balances.next().await.unwrap().unwrap(), world.elapsed()) };
    let ((), seen) = tokio::join!(async { account.add(1).await.unwrap() }, seen);
    assert!(seen.0 == 1 && seen.1 >= SECOND / 10, "{seen:?}");
}

#[test]
fn equal_watches_share_an_evaluation() {
    let reads = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&reads);
    World::builder().bind_prepared::<Account>(move |account| account.reads = Arc::clone(&counted)).run(async |world| {
        let account = world.client().object::<Account>("a");
        let mut watches: Vec<_> = (0..50).map(|_| account.balance().watch()).collect();
        for expected in [0, 1] {
            reads.store(0, Ordering::Relaxed);
            for balance in futures_util::future::join_all(watches.iter_mut().map(|watch| watch.next())).await {
                assert_eq!(balance.unwrap().unwrap(), expected);
            }
            // A subscriber cannot use an evaluation that began before it joined.
            assert!((1..=2).contains(&reads.load(Ordering::Relaxed)));
            account.add(1).await.unwrap();
        }
    });
}

#[abide::test(bind(Account))]
async fn watches_of_different_callers_share_no_result(world: World) {
    let mut watches = ["ann", "bob"].map(|name| world.client_as(name, &[]).object::<Account>("a").owner().watch());
    let [ann, bob] = watches.each_mut().map(|watch| watch.next().map(|owner| owner.unwrap().unwrap().unwrap()));
    assert_eq!(tokio::join!(ann, bob), ("ann".to_owned(), "bob".to_owned()));
}

#[abide::test(bind(Account))]
async fn watch_of_a_writing_handler_or_a_large_result_is_refused(world: World) {
    let account = world.client().object::<Account>("a");
    let mut writes = account.add(1).watch();
    assert_fails(writes.next().await.unwrap(), "only a read handler");
    assert!(writes.next().await.is_none());
    assert_eq!(account.balance().await.unwrap(), 0);
    assert_fails(account.padded(3 << 20).watch().next().await.unwrap(), "more than the limit of 2097152");
}

#[test]
fn watch_with_a_crash_at_every_commit_yields_each_result_once() {
    crash_at_every_commit(
        || World::builder().bind::<Account>(),
        async |world| {
            let account = world.client().object::<Account>("a");
            let mut balances = account.balance().watch();
            assert_eq!(balances.next().await.unwrap().unwrap(), 0);
            for expected in 1..=3 {
                let (added, balance) = tokio::join!(account.add(1), balances.next());
                assert_eq!((added.unwrap(), balance.unwrap().unwrap()), ((), expected));
            }
        },
    );
}
