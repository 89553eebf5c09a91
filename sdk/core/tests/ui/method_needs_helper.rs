extern crate abide_sdk as abide;

use abide::prelude::*;

#[object]
struct Account {
    balance: u64,
}

#[handlers]
impl Account {
    fn redeem(&mut self, cx: &mut Turn) {
        self.credit(cx, 5);
    }

    fn credit(&mut self, _cx: &mut Turn, amount: u64) {
        self.balance += amount;
    }

    async fn review(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.freeze(cx).await
    }
}

impl Account {
    async fn freeze(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.balance = 0;
        cx.save().await?;
        cx.signal("approved").await
    }
}

fn main() {}
