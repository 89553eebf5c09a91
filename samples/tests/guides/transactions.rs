//! The guide on transactions, and the section on unique fields.

use abide::prelude::*;
use abide::testing::World;

// ANCHOR: account
#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("overdrawn by {0}")]
struct Overdrawn(u64);

impl HandlerError for Overdrawn {
    fn code(&self) -> u16 {
        422
    }
}

#[object]
struct Account {
    balance: u64,
}

#[handlers]
impl Account {
    fn withdraw(&mut self, _cx: &mut Turn, amount: u64) -> Result<u64, Overdrawn> {
        if amount > self.balance {
            return Err(Overdrawn(amount - self.balance));
        }
        self.balance -= amount;
        Ok(self.balance)
    }

    fn deposit(&mut self, _cx: &mut Turn, amount: u64) {
        self.balance += amount;
    }

    fn balance(&self, _cx: &Read) -> u64 {
        self.balance
    }
}
// ANCHOR_END: account

#[service]
struct Shop;

#[handlers]
impl Shop {
    // ANCHOR: flow
    async fn refund(&self, cx: &mut Flow, customer: String) -> Result<(), Terminal> {
        let shop = cx.object::<Account>("shop");
        let customer = cx.object::<Account>(customer);
        cx.transaction((shop.withdraw(20), customer.deposit(20))).await?;
        Ok(())
    }
    // ANCHOR_END: flow
}

#[abide::test(bind(Account))]
async fn transfer_changes_both_accounts_or_neither(world: World) -> Result<(), Terminal> {
    let client = world.client();
    // ANCHOR: transfer
    let alice = client.object::<Account>("alice");
    let bob = client.object::<Account>("bob");
    alice.deposit(100).await?;

    let parts = (alice.withdraw(30), bob.deposit(30));
    let (left, ()) = client.transaction(parts).idempotency_key("payment-1").await?;
    assert_eq!(left, 70);
    // ANCHOR_END: transfer

    // ANCHOR: error
    let error = client.transaction((bob.deposit(75), alice.withdraw(75))).await.expect_err("Alice has 70");
    assert_eq!(error.part(), Some(1));
    assert_eq!(error.domain::<Overdrawn>(), Some(Overdrawn(5)));
    // ANCHOR_END: error

    // ANCHOR: read
    let balances = client.transaction(vec![alice.balance(), bob.balance()]).await?;
    assert_eq!(balances, [70, 30]);
    // ANCHOR_END: read
    Ok(())
}

#[abide::test(bind(Account, Shop))]
async fn refund_returns_after_the_credit(world: World) -> Result<(), Terminal> {
    world.client().object::<Account>("shop").deposit(20).await?;
    world.client().service::<Shop>().refund("ada".to_owned()).await?;
    assert_eq!(world.state::<Account>("ada").balance, 20);
    Ok(())
}

#[abide::test(bind(Account))]
async fn fee_reaches_the_account_that_comes_last(world: World) -> Result<(), Terminal> {
    let client = world.client();
    let alice = client.object::<Account>("alice");
    alice.deposit(100).await?;
    // ANCHOR: busy
    let key = abide::client::last_part_key("fees");
    assert_eq!(key, "fees-152");

    let fees = client.object::<Account>(key);
    client.transaction((alice.withdraw(1), fees.deposit(1))).await?;
    // ANCHOR_END: busy
    assert_eq!(world.state::<Account>("fees-152").balance, 1);
    Ok(())
}

// ANCHOR: unique
#[object]
struct User {
    #[index(unique)]
    email: Option<String>,
}

#[handlers]
impl User {
    fn register(&mut self, _cx: &mut Turn, email: String) {
        self.email = Some(email.trim().to_lowercase());
    }
}
// ANCHOR_END: unique

#[abide::test(bind(User))]
async fn second_user_with_the_same_address_is_refused(world: World) -> Result<(), Terminal> {
    let client = world.client();
    // ANCHOR: taken
    client.object::<User>("u1").register("ada@example.com".into()).await?;
    let second = client.object::<User>("u2").register("Ada@example.com".into()).await;
    assert!(second.is_err_and(|error| error.taken_field() == Some("email")));
    // ANCHOR_END: taken
    Ok(())
}
