//! An account that may be overdrawn, so that no transfer fails.

use abide::ServerBuilder;
use abide::prelude::*;

#[object(name = "Account")]
struct BenchAccount {
    balance: i64,
    postings: u64,
}

impl BenchAccount {
    /// Changes the state even for an amount of 0, so that every turn commits.
    fn book(&mut self, amount: i64) -> i64 {
        self.postings += 1;
        self.balance += amount;
        self.balance
    }
}

#[handlers]
impl BenchAccount {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.book(amount)
    }

    fn pay(&mut self, cx: &mut Turn, payee: String) -> i64 {
        cx.object::<Self>(payee).add(1).send();
        self.book(-1)
    }

    fn balance(&self, _cx: &Read) -> i64 {
        self.balance
    }
}

pub(crate) fn bind(builder: ServerBuilder) -> ServerBuilder {
    builder.bind::<BenchAccount>()
}
