//! The test world, tried on a bank.
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use abide::prelude::*;
use abide::testing::{Crashes, Side, Status, World, WorldBuilder, crash_at_every_commit};

const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);

#[object]
struct Account {
    balance: i64,
    paid: Vec<String>,
}

/// The recipient and the amount.
type Transfer = (String, i64);

#[handlers]
impl Account {
    fn deposit(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.balance += amount;
        self.balance
    }

    fn balance(&self, _cx: &Read) -> i64 {
        self.balance
    }

    fn transfer(&mut self, cx: &mut Turn, (to, amount): Transfer) -> i64 {
        self.balance -= amount;
        cx.object::<Account>(&to).deposit(amount).send();
        self.balance
    }

    /// Three steps, a sleep, and a call of another account.
    async fn pay_out(&mut self, cx: &mut Flow, (to, amount): Transfer) -> Result<i64, Terminal> {
        self.balance -= amount;
        for step in ["order", "confirm"] {
            let line = cx.run(step, move || async move { Ok(step.to_owned()) }).await?;
            self.paid.push(line);
        }
        cx.sleep(Duration::from_secs(60)).await?;
        cx.object::<Account>(&to).deposit(amount).await.or_terminal()?;
        let line = cx.run("file", || async { Ok("file".to_owned()) }).await?;
        self.paid.push(line);
        Ok(self.balance)
    }

    /// Calls an account without a name, or sends to it; returns whether that was refused.
    async fn pay_nobody(&mut self, cx: &mut Flow, sends: bool) -> Result<bool, Terminal> {
        let nobody = cx.object::<Account>("");
        if sends {
            nobody.deposit(1).send();
            return Ok(false);
        }
        Ok(matches!(nobody.deposit(1).await, Err(CallError::Rejected { code: 400, .. })))
    }

    async fn save(&mut self, cx: &mut Flow, amount: i64) -> Result<(), Terminal> {
        cx.sleep(MONTH).await?;
        self.balance += amount;
        Ok(())
    }

    /// Fails for good after some time.
    #[handler(retry(max_attempts = 4, exhausted = "fail"))]
    async fn despair(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("try", || async { Err(StepError::from(std::io::Error::other("out of luck"))) }).await
    }

    /// Tries without end.
    #[handler(retry(initial = "1s", factor = 1.0))]
    async fn hope(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let step = cx.run("try", || async { Err(StepError::from(std::io::Error::other("out of luck"))) });
        step.retry(RetryPolicy::forever()).await
    }

    /// Waits for an answer from outside.
    async fn wait_for_word(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        let (id, word) = cx.awakeable::<String>();
        cx.run("tell the id", move || async move { Ok(id.to_string()) }).await?;
        cx.object::<Board>("ids").post(id.to_string()).send();
        word.await
    }
}

#[object]
struct Board {
    posted: Vec<String>,
}

#[handlers]
impl Board {
    fn post(&mut self, _cx: &mut Turn, line: String) {
        self.posted.push(line);
    }
}

fn bank() -> WorldBuilder {
    World::builder().bind::<Account>().bind::<Board>()
}

#[abide::test(world = bank())]
async fn month_passes_at_once(world: World) {
    let began = Instant::now();
    let account = world.client().object::<Account>("alice");
    account.deposit(100).await.unwrap();
    let sent = account.save(5).send().await.unwrap();
    world.advance(MONTH - Duration::from_secs(1)).await;
    assert_eq!(world.state::<Account>("alice").balance, 100);
    assert_eq!(world.invocation(sent.id).unwrap().status, Status::Suspended);
    world.advance(Duration::from_secs(1)).await;
    assert_eq!(world.state::<Account>("alice").balance, 105);
    assert_eq!(world.elapsed(), MONTH);
    assert!(world.unfinished().is_empty());
    eprintln!("a month took {:?}", began.elapsed());
}

/// An await moves the time as far as it needs, and no further.
#[abide::test(bind(Account))]
async fn awaiting_moves_the_time(world: World) -> Result<(), Box<dyn std::error::Error>> {
    let client = world.client();
    client.object::<Account>("alice").deposit(1).await?;
    assert_eq!(world.elapsed(), Duration::ZERO);
    client.object::<Account>("alice").save(1).await?;
    assert_eq!(world.elapsed(), MONTH);
    Ok(())
}

/// A flow may call a name that comes from outside. Retries of a wrong name would hold the key.
#[abide::test(world = bank())]
async fn flow_that_calls_an_unbound_service_fails_at_once(world: World) {
    let account = world.client().object::<Account>("a");
    let begun = world.now();
    let refused = account.pay_out((String::new(), 5)).await.unwrap_err();
    assert!(refused.to_string().contains("empty key"), "{refused}");
    assert_eq!(account.pay_nobody(false).await, Ok(true), "its code can undo what it did");
    let refused = account.pay_nobody(true).await.unwrap_err();
    assert!(refused.to_string().contains("empty key"), "{refused}");
    assert!(world.now().0 - begun.0 < 70_000, "it sleeps for a minute before");
    assert_eq!(account.deposit(1).await, Ok(-4));
}

#[abide::test(world = bank())]
async fn awakeables_are_completed_from_outside(world: World) {
    let sent = world.client().object::<Account>("alice").wait_for_word().send().await.unwrap();
    world.advance(Duration::from_secs(120)).await;
    let id: AwakeableId = world.state::<Board>("ids").posted[0].parse().unwrap();
    world.crash().await;
    world.resolve_awakeable(id, &"now").await.unwrap();
    assert_eq!(world.client().invocation(sent.id).attach::<String>().await.unwrap(), "now");
}

async fn move_money(world: World) {
    let client = world.client();
    let keys = ["alice", "bob", "carol"];
    for key in keys {
        client.object::<Account>(key).deposit(100).await.unwrap();
    }
    let paying = client.object::<Account>("alice").pay_out(("bob".into(), 30)).send();
    let paying = paying.await.unwrap();
    // Behind the flow in one mailbox, and beside it.
    let behind = client.object::<Account>("alice").transfer(("carol".into(), 1)).send();
    behind.await.unwrap();
    for _ in 0..3 {
        let transfer = ("bob".into(), 2);
        client.object::<Account>("carol").transfer(transfer).await.unwrap();
    }
    assert_eq!(client.invocation(paying.id).attach::<i64>().await.unwrap(), 70);
    world.advance(Duration::from_secs(10)).await;
    assert!(world.unfinished().is_empty(), "{:?}", world.unfinished());
    let balances = keys.map(|key| world.state::<Account>(key).balance);
    assert_eq!(balances, [69, 136, 95]);
    assert_eq!(world.state::<Account>("alice").paid, ["order", "confirm", "file"]);
    assert_eq!(client.object::<Account>("bob").balance().await.unwrap(), 136);
}

#[test]
fn money_survives_a_crash_at_every_commit() {
    let began = Instant::now();
    let runs = Arc::new(AtomicU32::new(0));
    crash_at_every_commit(bank, async |world| {
        runs.fetch_add(1, Ordering::Relaxed);
        move_money(world).await;
    });
    let runs = runs.load(Ordering::Relaxed);
    eprintln!("{runs} runs took {:?}", began.elapsed());
    assert!(runs > 20, "{runs} runs");
}

/// Calls of one key that overtake each other's commits: each counts once, whatever crashes.
#[test]
fn concurrent_calls_count_once() {
    let build = || bank().seed(5);
    Crashes::new().again_within(1).run(build, async |world| {
        world.faults().uneven_log(Duration::from_millis(20));
        let account = || world.client().object::<Account>("hot");
        let mut calls: Vec<_> = (0..10).map(|_| tokio::spawn(account().deposit(1).into_future())).collect();
        let saving = account().save(100).send().await.unwrap();
        calls.extend((0..10).map(|_| tokio::spawn(account().transfer(("cold".into(), 1)).into_future())));
        for call in calls {
            call.await.unwrap().unwrap();
        }
        world.client().invocation(saving.id).attach::<()>().await.unwrap();
        world.advance(Duration::from_secs(10)).await;
        let balances = ["hot", "cold"].map(|key| world.state::<Account>(key).balance);
        assert_eq!(balances, [100, 10]);
        assert!(world.unfinished().is_empty(), "{:?}", world.unfinished());
    });
}

#[test]
fn money_survives_two_crashes() {
    Crashes::new().again_within(3).run(bank, move_money);
}

#[test]
fn money_survives_a_bad_network_and_a_slow_disk() {
    for seed in 0..10 {
        bank().seed(seed).run(async |world| {
            world.faults().lose_messages(0.5);
            world.faults().slow_log(Duration::from_millis(seed));
            move_money(world).await;
        });
        bank().seed(seed).run(async |world| {
            world.faults().uneven_log(Duration::from_millis(50));
            for commit in 1..6 {
                world
                    .faults()
                    .crash_at_commit(commit * (3 + seed), if commit % 2 == 0 { Side::Before } else { Side::After });
            }
            move_money(world).await;
        });
    }
}

#[test]
fn same_seed_gives_the_same_run() {
    let run = |seed| {
        bank().seed(seed).run(async |world| {
            world.faults().lose_messages(0.3);
            world.faults().crash_at_commit(9, Side::After);
            let client = world.client();
            let calls = ["a", "b", "c", "d"].map(|key| client.object::<Account>(key).deposit(5).into_future());
            let calls = calls.map(tokio::spawn);
            client.object::<Account>("a").pay_out(("d".into(), 1)).await.unwrap();
            for call in calls {
                call.await.unwrap().unwrap();
            }
            client.object::<Account>("e").despair().await.unwrap_err();
            world.advance(MONTH).await;
            world.trace()
        })
    };
    let first = run(7);
    assert_eq!(first, run(7));
    assert_ne!(first, run(8));
    assert!(first.contains("CRASH") && first.contains("Run \"confirm\""), "{first}");
}

/// Returns the message of a failing test.
fn failure(test: impl FnOnce() + std::panic::UnwindSafe) -> String {
    let panic = catch_unwind(test).unwrap_err();
    panic.downcast::<String>().map_or_else(|panic| (*panic.downcast::<&str>().unwrap()).to_owned(), |text| *text)
}

#[test]
fn blocked_test_names_the_blocked_work() {
    let text = failure(|| {
        bank().run(async |world| {
            world.client().object::<Account>("alice").wait_for_word().await.unwrap();
        });
    });
    assert!(text.contains("nothing can happen any more"), "{text}");
    assert!(text.contains("Account/alice/wait_for_word inv_") && text.contains("is suspended"), "{text}");

    let text = failure(|| bank().run(async |_world| std::future::pending::<()>().await));
    assert!(text.contains("no invocation is unfinished"), "{text}");
}

#[test]
fn test_blocked_by_endless_retries_reports_them() {
    let text = failure(|| {
        bank().patience(200).run(async |world| {
            world.client().object::<Account>("alice").hope().await.unwrap();
        });
    });
    assert!(text.contains("repeated without end") && text.contains("out of luck"), "{text}");
}

#[test]
fn failing_assertion_keeps_its_message() {
    let text = failure(|| {
        bank().run(async |world| {
            world.client().object::<Account>("alice").deposit(1).await.unwrap();
            assert_eq!(world.state::<Account>("alice").balance, 2, "the sum");
        });
    });
    assert!(text.contains("the sum"), "{text}");
}

/// The number of runs of [`Careless::choose`]. A flow must not depend on it.
static CHOICES: AtomicU32 = AtomicU32::new(0);

#[object]
struct Careless {
    chosen: Option<String>,
}

#[handlers]
impl Careless {
    /// Takes another way each time it runs.
    async fn choose(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let way = format!("way {}", CHOICES.fetch_add(1, Ordering::Relaxed));
        self.chosen = Some(cx.run(&way.clone(), move || async move { Ok(way) }).await?);
        cx.run("arrive", || async { Ok(()) }).await
    }
}

/// Only a crash shows this bug.
#[test]
fn flow_that_is_not_deterministic_is_found() {
    let text = failure(|| {
        crash_at_every_commit(
            || World::builder().bind::<Careless>().seed(1),
            async |world| {
                world.client().object::<Careless>("a").choose().await.unwrap();
            },
        );
    });
    assert!(text.contains("with a crash after commit") && text.contains("ABIDE_SEED=1"), "{text}");
    assert!(text.contains("AB0570") || text.contains("journal mismatch"), "{text}");
}

/// Steps are executed at least once and recorded exactly once.
#[test]
fn step_may_run_twice_and_counts_once() {
    let executed: Arc<Mutex<BTreeMap<String, u32>>> = Arc::default();
    let log = Arc::clone(&executed);
    let build = move || {
        let log = Arc::clone(&log);
        World::builder().bind_with::<Printer>(move || Printer { log: Arc::clone(&log) }).bind::<Board>()
    };
    crash_at_every_commit(build, async |world| {
        executed.lock().unwrap().clear();
        let printed = world.client().service::<Printer>().print().await.unwrap();
        assert_eq!(printed, 3);
        assert!((1..=3).all(|page| executed.lock().unwrap().get(&format!("page {page}")).is_some_and(|n| *n >= 1)));
        world.advance(Duration::from_secs(10)).await;
        assert_eq!(world.state::<Board>("tray").posted, ["page 1", "page 2", "page 3"]);
    });
}

#[service(bound_with)]
struct Printer {
    log: Arc<Mutex<BTreeMap<String, u32>>>,
}

#[handlers]
impl Printer {
    async fn print(&self, cx: &mut Flow) -> Result<u32, Terminal> {
        let mut printed = 0;
        for page in 1..=3 {
            let log = Arc::clone(&self.log);
            let name = cx.run("print", move || async move {
                let name = format!("page {page}");
                *log.lock().unwrap().entry(name.clone()).or_default() += 1;
                Ok(name)
            });
            cx.object::<Board>("tray").post(name.await?).send();
            printed += 1;
        }
        Ok(printed)
    }
}

#[abide::test(bind(Account), seed = 3, partitions = 1, crash_at_every_commit)]
async fn attribute_takes_options(world: World) {
    assert_eq!(world.seed(), 3);
    world.client().object::<Account>("alice").deposit(1).await.unwrap();
    assert_eq!(world.state::<Account>("alice").balance, 1);
}

/// Prints the duration and does not assert it, because it depends on the load of the machine.
#[test]
fn simple_test_reports_its_duration() {
    let rounds = 20;
    let began = Instant::now();
    for _ in 0..rounds {
        bank().run(async |world| {
            assert_eq!(world.client().object::<Account>("alice").deposit(1).await.unwrap(), 1);
        });
    }
    eprintln!("a simple test takes {:?}", began.elapsed() / rounds);
}
