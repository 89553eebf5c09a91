//! The node of `orders.sh`.
//!
//! This file uses nothing else of its package, so a copy builds in the checkout of an earlier release, once that has
//! its dependencies.
//! `samples/services/rust` has the same orders.

use std::process::ExitCode;

use abide::prelude::*;
use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use uuid::Uuid;

/// Lines of an order of about 4 KB.
const LINES: u64 = 20;
const STEPS: [&str; 3] = ["reserve", "charge", "label"];
/// The start of 2027, in ms since the Unix epoch.
const OPENED_MS: i64 = 1_798_761_600_000;

#[derive(Clone, Serialize, Deserialize)]
struct OrderLine {
    id: Uuid,
    article: Uuid,
    quantity: u64,
    price: Decimal,
    added: DateTime<Utc>,
    status: LineStatus,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum LineStatus {
    Open,
    Reserved { warehouse: String },
}

impl OrderLine {
    fn new(seed: u64) -> Self {
        let number = i64::from((seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32);
        let status =
            if number % 4 == 0 { LineStatus::Open } else { LineStatus::Reserved { warehouse: "north".into() } };
        Self {
            id: Uuid::new_v4(),
            article: Uuid::new_v4(),
            quantity: 1,
            price: Decimal::new(number % 9_000, 2),
            added: DateTime::from_timestamp_millis(OPENED_MS + number).unwrap_or_default(),
            status,
        }
    }
}

#[object(name = "Order")]
struct ShopOrder {
    steps: u64,
    lines: Vec<OrderLine>,
}

#[handlers]
impl ShopOrder {
    #[handler]
    fn fill(&mut self, _cx: &mut Turn, (seed, lines): (u64, u64)) {
        self.lines = (seed..seed + lines).map(OrderLine::new).collect();
    }

    /// Raises the quantity of one line. Returns the number of changes so far.
    fn change(&mut self, cx: &mut Turn, seed: u64) -> u64 {
        if self.lines.is_empty() {
            self.fill(cx, (seed, LINES));
        }
        let line = seed as usize % self.lines.len();
        self.lines[line].quantity += 1;
        self.changes()
    }

    /// Leaves a result at the lowest cost, to fill a node with them.
    #[handler(retention = "7d")]
    fn visit(&mut self, _cx: &mut Turn, seed: u64) -> u64 {
        seed
    }

    /// Changes an integer after each step, and leaves the lines untouched. Returns the number of shipments so far.
    async fn ship(&mut self, cx: &mut Flow, _seed: u64) -> Result<u64, Terminal> {
        for name in STEPS {
            self.steps += cx.run(name, || async { Ok(1_u64) }).await?;
        }
        Ok(self.shipments())
    }

    fn calls(&self, _cx: &Read) -> u64 {
        self.changes() + self.shipments()
    }
}

impl ShopOrder {
    fn changes(&self) -> u64 {
        self.lines.iter().map(|line| line.quantity - 1).sum()
    }

    fn shipments(&self) -> u64 {
        self.steps / STEPS.len() as u64
    }
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    abide::Server::builder().bind::<ShopOrder>().serve()
}
