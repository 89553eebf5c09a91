//! Transactions and unique fields, from clients, flows and turns.

mod access;
mod deploys;
mod endings;
mod flows;
#[cfg(feature = "http")]
mod http;
mod last_part;
mod nodes;
mod readers;
mod requests;
mod unique;
mod waits;

use std::fmt::{self, Debug};

use abide::client::{OutsideCaller, TransactionCall};
use abide::prelude::*;
use abide::testing::{Status, World, WorldBuilder};
use abide::{Log, TransactionError};

use crate::SECOND;
use crate::combined::Ending;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The time for which [`prepare`] keeps a transaction waiting. It is below the limit of 5 s.
const HOLD: Duration = Duration::from_secs(3);
/// A part does not yield to a flow that ends within this time.
const SHORT_FLOW: Duration = Duration::from_millis(150);
/// The amount by which a purse may be overdrawn.
const CREDIT: i64 = 100;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Overdrawn {
    /// A `serde_json::Value` would round this number.
    reference: u128,
}

const OVERDRAWN: Overdrawn = Overdrawn { reference: u128::MAX - 1 };

impl fmt::Display for Overdrawn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("overdrawn")
    }
}

impl HandlerError for Overdrawn {
    fn code(&self) -> u16 {
        422
    }
}

#[object(state_ttl = "1d", journal_retention = "1d")]
struct Purse {
    balance: i64,
    history: Log<i64>,
}

#[handlers]
impl Purse {
    /// Changes a field and a collection, and sends a message, before it can fail.
    fn add(&mut self, cx: &mut Turn, amount: i64) -> Result<i64, Overdrawn> {
        self.balance += amount;
        self.history.push(amount);
        cx.object::<Mirror>(cx.key()).add(amount).send();
        if self.balance < -CREDIT { Err(OVERDRAWN) } else { Ok(self.balance) }
    }

    fn balance(&self, _cx: &Read) -> i64 {
        self.balance
    }

    async fn balance_in_flow(&self, _cx: &mut Flow) -> i64 {
        self.balance
    }

    fn end(&mut self, _cx: &mut Turn, ending: Ending) -> Result<(), Terminal> {
        ending.result()
    }

    fn pad(&self, _cx: &Read, bytes: usize) -> String {
        "x".repeat(bytes)
    }

    fn scale(&self, _cx: &Read, factor: f64) -> f64 {
        factor * self.balance as f64
    }

    fn tag(&self, cx: &Read) -> Option<String> {
        cx.header("x-tag").map(str::to_owned)
    }

    async fn hold(&mut self, cx: &mut Flow, span: Duration) -> Result<(), Terminal> {
        cx.sleep(span).await
    }

    /// Awaits a transaction that needs the key which this flow holds.
    async fn pay(&mut self, cx: &mut Flow, to: String) -> Result<(), Terminal> {
        let error =
            cx.transaction((cx.object::<Purse>(to).add(1), cx.object::<Purse>(cx.key()).add(-1))).await.unwrap_err();
        assert_eq!(error.part(), Some(1));
        Err(error.into())
    }
}

/// Sums the messages of the purse with the same key.
#[object]
struct Mirror {
    balance: i64,
}

#[handlers]
impl Mirror {
    fn add(&mut self, _cx: &mut Turn, amount: i64) {
        self.balance += amount;
    }
}

fn bank() -> WorldBuilder {
    World::builder().bind::<Purse>().bind::<Mirror>()
}

/// Returns 16 keys in the order in which a transaction takes them.
fn keys() -> Vec<String> {
    let mut keys: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();
    keys.sort_by_key(|key| InvocationId::workflow("Purse", key).partition_key);
    keys
}

fn first() -> String {
    keys().remove(0)
}

fn last() -> String {
    keys().pop().unwrap()
}

/// Moves `amount` from the first key to the last one.
fn transfer(client: &Client, amount: i64) -> TransactionCall<OutsideCaller, (i64, i64)> {
    client.transaction((client.object::<Purse>(first()).add(-amount), client.object::<Purse>(last()).add(amount)))
}

async fn balances(client: &Client) -> (i64, i64) {
    let reads = (client.object::<Purse>(first()).balance(), client.object::<Purse>(last()).balance());
    client.transaction(reads).await.unwrap()
}

/// Keeps the last purse busy for [`HOLD`], with flows that a part waits for.
async fn occupy_last(client: &Client) {
    for _ in 0..HOLD.as_millis() / SHORT_FLOW.as_millis() {
        client.object::<Purse>(last()).hold(SHORT_FLOW).send().await.unwrap();
    }
}

/// Sends a transaction whose first part stays prepared for [`HOLD`].
async fn prepare<T: 'static>(world: &World, transaction: TransactionCall<OutsideCaller, T>) -> InvocationId {
    occupy_last(&world.client()).await;
    let id = transaction.send().await.unwrap().id;
    world.settle().await;
    assert_eq!(world.invocation(id).unwrap().status, Status::Suspended);
    id
}

/// Asserts that the fields, collections and messages of both purses show `amount`, and that no work remains.
async fn assert_moved(world: &World, amount: i64) {
    world.advance(HOLD + SECOND).await;
    for (key, expected) in [(first(), -amount), (last(), amount)] {
        let purse = world.state::<Purse>(&key);
        let logged: i64 = purse.history.iter().sum();
        assert_eq!([purse.balance, logged, world.state::<Mirror>(&key).balance], [expected; 3], "{key}");
    }
    assert!(world.unfinished().is_empty(), "{:?}", world.unfinished());
}

#[track_caller]
fn assert_part_fails<T: Debug>(result: Result<T, TransactionError>, part: usize, code: u16, text: &str) {
    let error = result.unwrap_err();
    assert!(error.part() == Some(part) && error.code() == code && error.to_string().contains(text), "{error:?}");
}

/// Asserts that the error of each part arrives with its type and position.
async fn assert_domain_errors(client: &Client) {
    for (part, amount) in [1_000, -1_000].into_iter().enumerate() {
        let error = transfer(client, amount).await.unwrap_err();
        assert_eq!(error.domain(), Some(OVERDRAWN));
        assert_eq!(error.domain::<Terminal>(), None);
        assert_part_fails::<()>(Err(error), part, 422, "/add): overdrawn");
    }
}
