//! The examples of the README.

use abide::prelude::*;

#[object]
struct Account {
    balance: u64,
}

#[handlers]
impl Account {
    fn deposit(&mut self, _cx: &mut Turn, amount: u32) -> u64 {
        self.balance += u64::from(amount);
        self.balance
    }

    /// The new balance and the message commit together, or not at all.
    fn transfer(&mut self, cx: &mut Turn, (to, amount): (String, u32)) -> Result<(), Terminal> {
        self.balance = self.balance.checked_sub(amount.into()).ok_or(Terminal::new(409, "overdrawn"))?;
        cx.object::<Account>(to).deposit(amount).send();
        Ok(())
    }
}

#[service]
struct Payments;

#[handlers]
impl Payments {
    async fn pay_tomorrow(&self, cx: &mut Flow, (from, amount): (String, u32)) -> Result<(), Terminal> {
        cx.object::<Account>(&from).transfer(("payouts".to_owned(), amount)).await.or_terminal()?;
        let payment = async {
            cx.sleep(Duration::from_secs(24 * 60 * 60)).await?; // survives restarts
            cx.shield(cx.run("pay", || async { Ok(()) })).await // any async code, such as a request to a bank
        };
        let result = payment.await;
        if result.is_err() {
            cx.object::<Account>("payouts").transfer((from, amount)).send(); // the undo
        }
        result
    }
}

#[abide::test(bind(Account), crash_at_every_commit)]
async fn transfer_over_crashes_arrives_once(world: abide::testing::World) {
    let alice = world.client().object::<Account>("alice");
    alice.deposit(100).await.unwrap();
    alice.transfer(("bob".to_owned(), 30)).await.unwrap();
    world.advance(Duration::from_secs(60)).await; // takes no real time
    assert_eq!(world.state::<Account>("alice").balance, 70);
    assert_eq!(world.state::<Account>("bob").balance, 30);
}

#[abide::test(bind(Account, Payments), crash_at_every_commit, cancel_at_every_await)]
async fn payment_over_crashes_and_cancellations_loses_no_money(world: abide::testing::World) {
    let client = world.client();
    client.object::<Account>("alice").deposit(100).await.unwrap();
    let result = client.service::<Payments>().pay_tomorrow(("alice".to_owned(), 30)).await;
    world.advance(Duration::from_secs(60)).await;

    let balances = ["alice", "payouts"].map(|key| world.state::<Account>(key).balance);
    assert_eq!(balances, if result.is_ok() { [70, 30] } else { [100, 0] });
}

#[abide::test(bind(Account, Payments))]
async fn payment_above_the_balance_changes_nothing(world: abide::testing::World) {
    let client = world.client();
    client.object::<Account>("alice").deposit(100).await.unwrap();
    let result = client.service::<Payments>().pay_tomorrow(("alice".to_owned(), 101)).await;
    world.advance(Duration::from_secs(60)).await;

    assert_eq!(result.unwrap_err().code(), 409);
    assert_eq!(["alice", "payouts"].map(|key| world.state::<Account>(key).balance), [100, 0]);
}
