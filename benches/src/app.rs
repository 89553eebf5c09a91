//! Benchmark handlers. They do minimal work so that the platform dominates the measurement.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use abide::prelude::*;
use abide::{Map, ServerBuilder};

#[object]
pub struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value = self.value.wrapping_add(amount);
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }
}

#[service(name = "Flow")]
pub struct Steps;

#[handlers]
impl Steps {
    async fn echo(&self, _cx: &mut Flow, number: i64) -> Result<i64, Terminal> {
        Ok(number)
    }

    /// Adds 1 in each of three durable steps.
    async fn three(&self, cx: &mut Flow, number: i64) -> Result<i64, Terminal> {
        three_steps(cx, number).await
    }

    #[handler(eager_steps = true)]
    async fn eager(&self, cx: &mut Flow, number: i64) -> Result<i64, Terminal> {
        three_steps(cx, number).await
    }
}

async fn three_steps(cx: &mut Flow, number: i64) -> Result<i64, Terminal> {
    let one = cx.run("first", || async move { Ok(number + 1) }).await?;
    let two = cx.run("second", || async move { Ok(one + 1) }).await?;
    cx.run("third", || async move { Ok(two + 1) }).await
}

const SHUT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// An object whose messages wait while a flow holds its key.
#[object]
pub struct Gate {
    passed: u64,
}

#[handlers]
impl Gate {
    /// Holds the key until it is cancelled.
    async fn shut(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(SHUT_MAX).await
    }

    /// Counts a message that has left the queue.
    fn pass(&mut self, _cx: &mut Turn) {
        self.passed += 1;
    }

    fn passed(&self, _cx: &Read) -> u64 {
        self.passed
    }
}

/// Returns the key of the entry with the number `index`. The keys are distinct, and scattered over all of `u64`.
fn entry_key(index: u64) -> u64 {
    index.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// A map with one row per entry. Callers name the entries by number.
#[object]
pub struct Ledger {
    entries: Map<u64, u64>,
}

#[handlers]
impl Ledger {
    /// Inserts a range of entries, and returns the size of the map.
    fn fill(&mut self, _cx: &mut Turn, (from, to): (u64, u64)) -> u64 {
        self.entries.extend((from..to).map(|index| (entry_key(index), index)));
        self.entries.len()
    }

    /// Removes a range of entries, and returns the size of the map.
    fn remove(&mut self, _cx: &mut Turn, (from, to): (u64, u64)) -> u64 {
        for index in from..to {
            self.entries.remove(&entry_key(index));
        }
        self.entries.len()
    }

    /// Returns whether the entry existed.
    fn put(&mut self, _cx: &mut Turn, (index, value): (u64, u64)) -> bool {
        self.entries.insert(entry_key(index), value).is_some()
    }

    fn has(&self, _cx: &Read, index: u64) -> bool {
        self.entries.get(&entry_key(index)).is_some()
    }
}

/// Like [`Ledger`], with the whole map in one field.
#[object]
pub struct PlainLedger {
    entries: BTreeMap<u64, u64>,
}

#[handlers]
impl PlainLedger {
    fn fill(&mut self, _cx: &mut Turn, (from, to): (u64, u64)) -> usize {
        self.entries.extend((from..to).map(|index| (entry_key(index), index)));
        self.entries.len()
    }

    fn has(&self, _cx: &Read, index: u64) -> bool {
        self.entries.contains_key(&entry_key(index))
    }
}

/// Returns the µs since the Unix epoch, which all processes of a machine agree on.
pub(crate) fn now_us() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

/// An object that shows when its last write was due, and when the handler ran.
#[object]
pub struct Beacon {
    times_us: (u64, u64),
}

#[handlers]
impl Beacon {
    fn set(&mut self, _cx: &mut Turn, due_us: u64) {
        self.times_us = (due_us, now_us());
    }

    fn get(&self, _cx: &Read) -> (u64, u64) {
        self.times_us
    }
}

/// An object with members. A member's value is its number, and the time in µs at which that value was due.
#[object]
pub struct Board {
    is_created: bool,
    is_open: bool,
}

#[handlers]
impl Board {
    /// Stores the object, because `occupied` does not run for a key without state.
    fn create(&mut self, _cx: &mut Turn) {
        self.is_created = true;
    }

    #[handler(presence = (u32, u64), occupied = set_open)]
    fn viewers(&self, _cx: &Read) -> bool {
        self.is_created
    }

    #[handler(private)]
    fn set_open(&mut self, _cx: &mut Turn, is_open: bool) {
        self.is_open = is_open;
    }
}

#[must_use]
pub fn bind(builder: ServerBuilder) -> ServerBuilder {
    let builder = builder.bind::<Counter>().bind::<Steps>().bind::<Gate>().bind::<Ledger>().bind::<PlainLedger>();
    builder.bind::<Beacon>().bind::<Board>()
}
