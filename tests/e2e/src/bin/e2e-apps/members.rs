//! Objects with every kind of state that a repair restores, and the bank sample for its transfers.

use std::process::ExitCode;

use abide::prelude::*;
use abide::{Log, Map};
use samples::bank::Account;

#[object]
struct Member {
    #[index(unique)]
    email: Option<String>,
    points: i64,
    orders: Map<u64, u64>,
    events: Log<String>,
}

#[handlers]
impl Member {
    fn join(&mut self, _cx: &mut Turn, (email, orders): (String, u64)) {
        self.email = Some(email);
        self.orders.extend((0..orders).map(|order| (order, 7)));
        self.events.push("joined".to_owned());
    }

    fn add(&mut self, _cx: &mut Turn, points: i64) {
        self.points += points;
    }

    async fn order(&mut self, cx: &mut Flow, order: u64) -> Result<(), Terminal> {
        cx.sleep(Duration::from_millis(1)).await?;
        self.orders.insert(order, 9);
        Ok(())
    }

    /// Reports its start to the key `held`, and then keeps the key.
    async fn hold(&mut self, cx: &mut Flow, orders: u64) -> Result<(), Terminal> {
        cx.object::<Self>("held").join(("held@x".to_owned(), orders)).send();
        cx.signal::<()>("go").await
    }

    /// The bug of a bad release.
    fn spoil(&mut self, _cx: &mut Turn, email: String) {
        self.email = Some(email);
        self.orders.clear();
        self.events.push("spoiled".to_owned());
    }

    fn show(&self, _cx: &Read) -> (Option<String>, i64, u64, Vec<String>) {
        let total = self.orders.iter().map(|(_, amount)| amount).sum();
        (self.email.clone(), self.points, total, self.events.iter().collect())
    }
}

#[object(state_ttl = "1s")]
struct Visit {
    count: u64,
}

#[handlers]
impl Visit {
    fn touch(&mut self, _cx: &mut Turn, count: u64) {
        self.count = count;
    }
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Member>().bind::<Visit>().bind::<Account>().serve()
}
