//! Orders with some kilobytes of state. `benches/src/bin/bench-shop.rs` has the same ones as native objects.

use restate_sdk::prelude::*;
use serde::{Deserialize, Serialize};

/// Lines of an order of about 2 KB.
const LINES: u64 = 20;

#[derive(Serialize, Deserialize)]
struct Line {
    sku: String,
    title: String,
    quantity: u64,
    price_cents: u64,
    warehouse: String,
}

fn new_lines(seed: u64, count: u64) -> Json<Vec<Line>> {
    let line = |seed: u64| {
        let article = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        Line {
            sku: format!("sku-{article}"),
            title: format!("Article number {article}"),
            quantity: 1,
            price_cents: article % 9_000,
            warehouse: "north".into(),
        }
    };
    Json((seed..seed + count.max(1)).map(line).collect())
}

fn changes(lines: &[Line]) -> u64 {
    lines.iter().map(|line| line.quantity - 1).sum()
}

pub struct Order;

#[object]
impl Order {
    /// Takes a seed for the articles, and the number of lines.
    #[handler]
    async fn fill(&self, ctx: ObjectContext<'_>, input: Json<(u64, u64)>) -> HandlerResult<()> {
        let (seed, count) = input.into_inner();
        ctx.set("lines", new_lines(seed, count));
        Ok(())
    }

    /// Raises the quantity of one line. Returns the number of changes so far.
    #[handler]
    async fn change(&self, ctx: ObjectContext<'_>, seed: u64) -> HandlerResult<u64> {
        let Json(mut lines) = ctx.get("lines").await?.unwrap_or_else(|| new_lines(seed, LINES));
        let line = seed as usize % lines.len();
        lines[line].quantity += 1;
        let changes = changes(&lines);
        ctx.set("lines", Json(lines));
        Ok(changes)
    }

    /// Returns the number of calls of `change`.
    #[handler]
    async fn calls(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<u64> {
        Ok(ctx.get::<Json<Vec<Line>>>("lines").await?.map_or(0, |Json(lines)| changes(&lines)))
    }
}
