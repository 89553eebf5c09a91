//! Turns whose results the model recomputes from the committed state.

use abide::prelude::*;

pub(crate) const OPENING_BALANCE: i64 = 100;

#[object]
pub(crate) struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn) -> i64 {
        self.value += 1;
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }
}

#[object]
pub(crate) struct Account {
    /// The balance minus [`OPENING_BALANCE`].
    value: i64,
}

#[handlers]
impl Account {
    fn pay(&mut self, cx: &mut Turn, payment: (String, i64)) -> Result<i64, Terminal> {
        let (to, amount) = payment;
        if OPENING_BALANCE + self.value < amount {
            return Err(Terminal::new(402, "insufficient funds"));
        }
        self.value -= amount;
        cx.object::<Self>(to).receive(amount).send();
        Ok(self.value)
    }

    fn receive(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }
}
