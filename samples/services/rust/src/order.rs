//! Orders with some kilobytes of state. `benches/src/bin/bench-shop.rs` has the same ones as native objects.

use chrono::{DateTime, Utc};
use restate_sdk::prelude::*;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Lines of an order of about 4 KB.
const LINES: u64 = 20;
/// The start of 2027, in ms since the Unix epoch.
const OPENED_MS: i64 = 1_798_761_600_000;

#[derive(Serialize, Deserialize)]
struct Line {
    id: Uuid,
    article: Uuid,
    quantity: u64,
    price: Decimal,
    added: DateTime<Utc>,
    status: LineStatus,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum LineStatus {
    Open,
    Reserved { warehouse: String },
}

/// Takes the ids from the context, so that a replay creates the same ones.
fn new_lines(ctx: &mut ObjectContext<'_>, seed: u64, count: u64) -> Json<Vec<Line>> {
    let line = |seed: u64| {
        let number = i64::from((seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32);
        let status = if number % 4 == 0 { LineStatus::Open } else { LineStatus::Reserved { warehouse: "north".into() } };
        Line {
            id: ctx.rand_uuid(),
            article: ctx.rand_uuid(),
            quantity: 1,
            price: Decimal::new(number % 9_000, 2),
            added: DateTime::from_timestamp_millis(OPENED_MS + number).unwrap_or_default(),
            status,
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
    async fn fill(&self, mut ctx: ObjectContext<'_>, input: Json<(u64, u64)>) -> HandlerResult<()> {
        let (seed, count) = input.into_inner();
        let lines = new_lines(&mut ctx, seed, count);
        ctx.set("lines", lines);
        Ok(())
    }

    /// Raises the quantity of one line. Returns the number of changes so far.
    #[handler]
    async fn change(&self, mut ctx: ObjectContext<'_>, seed: u64) -> HandlerResult<u64> {
        let stored = ctx.get("lines").await?;
        let Json(mut lines) = stored.unwrap_or_else(|| new_lines(&mut ctx, seed, LINES));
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
