//! The node of `orders.sh`.
//!
//! This file uses nothing else of its package, so a copy builds in the checkout of an earlier release.
//! `samples/services/rust` has the same orders.

use std::process::ExitCode;

use abide::prelude::*;

/// Lines of an order of about 2 KB.
const LINES: u64 = 20;
const STEPS: [&str; 3] = ["reserve", "charge", "label"];

#[derive(Clone, Serialize, Deserialize)]
struct OrderLine {
    sku: String,
    title: String,
    quantity: u64,
    price_cents: u64,
    warehouse: String,
}

impl OrderLine {
    fn new(seed: u64) -> Self {
        let article = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        Self {
            sku: format!("sku-{article}"),
            title: format!("Article number {article}"),
            quantity: 1,
            price_cents: article % 9_000,
            warehouse: "north".into(),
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
