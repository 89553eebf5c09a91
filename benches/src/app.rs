//! Benchmark handlers. They do minimal work so that the platform dominates the measurement.

use std::time::Duration;

use abide::ServerBuilder;
use abide::prelude::*;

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
        let one = cx.run("first", || async move { Ok(number + 1) }).await?;
        let two = cx.run("second", || async move { Ok(one + 1) }).await?;
        cx.run("third", || async move { Ok(two + 1) }).await
    }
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

#[must_use]
pub fn bind(builder: ServerBuilder) -> ServerBuilder {
    builder.bind::<Counter>().bind::<Steps>().bind::<Gate>()
}
