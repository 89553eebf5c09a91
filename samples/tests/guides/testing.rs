//! The guide on testing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use abide::prelude::*;
use abide::testing::{Status, World, crash_at_every_commit};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

// ANCHOR: subject
#[object]
struct Account {
    balance: u64,
}

#[handlers]
impl Account {
    fn deposit(&mut self, _cx: &mut Turn, amount: u64) -> u64 {
        self.balance += amount;
        self.balance
    }

    async fn pay_interest(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(30 * DAY).await?;
        self.balance += self.balance / 100;
        Ok(())
    }
}
// ANCHOR_END: subject

// ANCHOR: first
#[abide::test(bind(Account))]
async fn deposit_returns_the_balance(world: World) {
    let account = world.client().object::<Account>("ada");
    assert_eq!(account.deposit(100).await.unwrap(), 100);
    assert_eq!(world.state::<Account>("ada").balance, 100);
}
// ANCHOR_END: first

// ANCHOR: time
#[abide::test(bind(Account))]
async fn interest_arrives_after_30_days(world: World) {
    let account = world.client().object::<Account>("ada");
    account.deposit(100).await.unwrap();
    let sent = account.pay_interest().send().await.unwrap();

    world.advance(29 * DAY).await;
    assert_eq!(world.invocation(sent.id).unwrap().status, Status::Suspended);
    world.advance(DAY).await;
    assert_eq!(world.state::<Account>("ada").balance, 101);
}
// ANCHOR_END: time

// ANCHOR: crash
#[abide::test(bind(Account), crash_at_every_commit)]
async fn interest_over_crashes_is_paid_once(world: World) {
    let account = world.client().object::<Account>("ada");
    account.deposit(100).await.unwrap();
    account.pay_interest().await.unwrap();
    assert_eq!(world.state::<Account>("ada").balance, 101);
}
// ANCHOR_END: crash

// ANCHOR: dependency
trait Bank: Send + Sync {
    fn charge(&self, idempotency_key: &str, cents: u64) -> std::io::Result<()>;
}

#[service]
struct Payments {
    bank: abide::Provided<Arc<dyn Bank>>,
}

#[handlers]
impl Payments {
    async fn charge(&self, cx: &mut Flow, cents: u64) -> Result<(), Terminal> {
        let key = cx.id().to_string();
        cx.run("charge", || async { Ok(self.bank.charge(&key, cents)?) }).await
    }
}
// ANCHOR_END: dependency

// ANCHOR: fake
#[derive(Default)]
struct FakeBank {
    charges: Mutex<BTreeMap<String, u64>>,
}

impl Bank for FakeBank {
    fn charge(&self, idempotency_key: &str, cents: u64) -> std::io::Result<()> {
        self.charges.lock().unwrap().insert(idempotency_key.to_owned(), cents);
        Ok(())
    }
}

#[test]
fn card_over_crashes_is_charged_once() {
    let bank = Arc::new(FakeBank::default());
    let build = || World::builder().bind::<Payments>().provide::<Arc<dyn Bank>>(bank.clone());
    crash_at_every_commit(build, async |world| {
        // All runs share the fake.
        bank.charges.lock().unwrap().clear();
        world.client().service::<Payments>().charge(450).await.unwrap();
        assert_eq!(bank.charges.lock().unwrap().values().sum::<u64>(), 450);
    });
}
// ANCHOR_END: fake
