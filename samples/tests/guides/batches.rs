//! The guide on batches.

use abide::prelude::*;
use abide::testing::World;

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
}

#[abide::test(bind(Account))]
async fn batch_returns_a_result_for_each_item(world: World) {
    let client = world.client();
    // ANCHOR: call
    let bonus = |name| client.object::<Account>(name).deposit(10).idempotency_key("bonus");
    let results = client.batch(vec![bonus("alice"), bonus("bob")]).await;
    assert_eq!(results, [Ok(10), Ok(10)]);
    // ANCHOR_END: call
}
