//! The node of `soak.sh`.
//!
//! Its live data has a constant size, but ids, keys and index values keep changing. A table or cache that never
//! forgets them therefore grows.

use std::process::ExitCode;
use std::time::Duration;

use abide::prelude::*;

const CHANGES_PER_DELIVERY: u64 = 4;
/// At the default rate, some timers fire after this time and a later change replaces the others.
const CLOSE_AFTER: Duration = Duration::from_secs(30);
/// Longer than the test's `handlers.suspend_after`, so that each delivery replays.
const TRANSIT_TIME: Duration = Duration::from_secs(3);
const DEPOTS: u64 = 16;

/// Returns about 100 bytes.
fn line(seed: u64) -> String {
    let article = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("Article number {article} with the code {article:x}, from the warehouse in the north")
}

#[object(name = "Order", index(by_stage(stage, version), counted, public))]
struct SoakOrder {
    stage: String,
    version: u64,
    lines: Vec<String>,
}

#[handlers]
impl SoakOrder {
    fn fill(&mut self, _cx: &mut Turn, (seed, lines): (u64, u64)) {
        self.lines = (seed..seed + lines).map(line).collect();
    }

    /// Replaces the oldest line. Returns the number of changes so far.
    fn change(&mut self, cx: &mut Turn, seed: u64) -> u64 {
        self.lines.push(line(seed));
        self.lines.remove(0);
        self.stage = "open".into();
        self.version += 1;
        cx.object::<Self>(cx.key()).close().set_timer("close", CLOSE_AFTER);
        if seed.is_multiple_of(CHANGES_PER_DELIVERY) {
            cx.workflow::<SoakDelivery>(format!("{}-{}", cx.key(), self.version)).run(cx.random() % DEPOTS).send();
        }
        self.version
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.stage = "closed".into();
    }

    fn calls(&self, _cx: &Read) -> u64 {
        self.version
    }
}

#[workflow(name = "Delivery")]
struct SoakDelivery {
    label: String,
}

#[handlers]
impl SoakDelivery {
    async fn run(&mut self, cx: &mut Flow, depot: u64) -> Result<(), Terminal> {
        self.label = cx.run("label", || async move { Ok(line(depot)) }).await?;
        cx.sleep(TRANSIT_TIME).await?;
        Ok(cx.object::<SoakReceipt>(cx.key()).issue(depot).await?)
    }
}

#[object(name = "Receipt", state_ttl = "1m")]
struct SoakReceipt {
    #[index]
    depot: u64,
}

#[handlers]
impl SoakReceipt {
    fn issue(&mut self, cx: &mut Turn, depot: u64) {
        self.depot = depot;
        cx.object::<SoakDepot>(depot.to_string()).receive().send();
    }
}

#[object(name = "Depot")]
struct SoakDepot {
    deliveries: u64,
}

#[handlers]
impl SoakDepot {
    fn receive(&mut self, _cx: &mut Turn) {
        self.deliveries += 1;
    }

    fn deliveries(&self, _cx: &Read) -> u64 {
        self.deliveries
    }
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    abide::Server::builder()
        .bind::<SoakOrder>()
        .bind::<SoakDelivery>()
        .bind::<SoakReceipt>()
        .bind::<SoakDepot>()
        .serve()
}
