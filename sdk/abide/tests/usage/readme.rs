//! The first example of the README.

use abide::prelude::*;

#[object]
struct Account {
    balance: i64,
}

#[handlers]
impl Account {
    /// Exclusive and atomic: state, messages and reply commit together.
    fn deposit(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.balance += amount;
        self.balance
    }

    /// Shared: runs concurrently and cannot change the state.
    fn balance(&self, _cx: &Read) -> i64 {
        self.balance
    }

    /// A flow: after a crash it resumes from its last recorded step.
    async fn pay_out(&mut self, cx: &mut Flow, to: String) -> Result<String, Terminal> {
        cx.sleep(Duration::from_secs(60)).await?; // time to cancel
        let amount = self.balance;
        let receipt = cx.run("bank", || async { Ok(format!("paid {amount} to {to}")) }).await?;
        self.balance -= amount;
        Ok(receipt)
    }
}

#[abide::test(bind(Account), crash_at_every_commit)]
async fn pays_out_once(world: abide::testing::World) {
    let account = world.client().object::<Account>("alice");
    account.deposit(100).await.unwrap();
    let receipt = account.pay_out("bob".to_owned()).await.unwrap(); // the sleep takes no real time
    assert_eq!(receipt, "paid 100 to bob");
    assert_eq!(account.balance().await.unwrap(), 0);
}
