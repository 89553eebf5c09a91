//! Two builds of a projected type, and the application of the kill test with Postgres.

use std::collections::BTreeMap;
use std::process::ExitCode;

use abide::prelude::*;
use abide::{Log, Map, Postgres, Server};
use serde_json::Value;
use sqlx::PgPool;

const VARIABLE: &str = "DATABASE_URL";
/// Entries that a tally's log keeps.
const RECENT_MAX: u64 = 5;

#[object]
struct GiftCard {
    cents: i64,
    holder: String,
    serial: u64,
    rate: Option<f64>,
    is_active: bool,
    details: Value,
    key: String,
    #[serde(rename = "it's \"odd\"; \\")]
    odd: u8,
    notes: Vec<String>,
    stamps: BTreeMap<u32, bool>,
    entries: Log<i64>,
    shops: Map<String, i64>,
}

#[handlers]
impl GiftCard {
    fn fill(&mut self, _cx: &mut Turn, holder: String) {
        self.details = serde_json::json!({ "for": [holder] });
        self.holder = holder;
        self.serial = u64::MAX;
        self.rate = Some(1.5);
        self.is_active = true;
        self.key = "own".to_owned();
        self.odd = 7;
        self.notes = vec!["first".to_owned()];
        self.stamps.insert(3, true);
    }

    fn book(&mut self, _cx: &mut Turn, (shop, cents): (String, i64)) {
        self.cents += cents;
        self.entries.push(cents);
        self.shops.insert(shop, cents);
    }

    /// Keeps only the last booking, and forgets a shop.
    fn tidy(&mut self, _cx: &mut Turn, shop: String) {
        self.entries.trim(self.entries.end() - 1);
        self.shops.remove(&shop);
    }

    fn forget_shops(&mut self, _cx: &mut Turn) {
        self.shops.clear();
    }

    fn delete(&mut self, cx: &mut Turn) {
        cx.delete();
    }
}

/// The next build of [`GiftCard`].
#[object(was = "GiftCard")]
struct Voucher {
    added: u32,
    cents: i128,
    #[serde(alias = "holder")]
    owner: String,
    is_active: Option<bool>,
    notes: Log<String>,
    stamps: Map<u32, bool>,
    #[serde(alias = "entries")]
    bookings: Log<i64>,
    shops: Map<String, i64>,
}

#[handlers]
impl Voucher {
    fn hand_over(&mut self, _cx: &mut Turn, owner: String) {
        self.added += 1;
        self.notes.push(owner.clone());
        self.owner = owner;
    }
}

#[object(state_ttl = "1s")]
struct Coupon {
    uses: Log<u64>,
}

#[handlers]
impl Coupon {
    fn redeem(&mut self, _cx: &mut Turn) {
        self.uses.push(1);
    }
}

#[object]
struct Tally {
    count: u64,
    recent: Log<u64>,
}

#[handlers]
impl Tally {
    fn add(&mut self, _cx: &mut Turn, number: u64) -> u64 {
        self.count += 1;
        self.recent.push(number);
        self.recent.trim(self.count.saturating_sub(RECENT_MAX));
        self.count
    }

    fn delete(&mut self, cx: &mut Turn) -> u64 {
        cx.delete();
        self.count
    }

    /// Returns the count and the entries, unless the tally is empty.
    fn show(&self, _cx: &Read) -> Option<String> {
        let recent: Vec<_> = self.recent.iter().map(|number| number.to_string()).collect();
        (self.count > 0).then(|| format!("{}|{}", self.count, recent.join(",")))
    }
}

#[service(bound_with)]
struct StepRecorder {
    pool: PgPool,
}

#[handlers]
impl StepRecorder {
    /// Returns the id of the new row.
    async fn record(&self, cx: &mut Flow, number: i64) -> Result<i64, Terminal> {
        cx.transact("insert", &self.pool, async |tx| {
            let insert = sqlx::query_scalar("INSERT INTO steps (number) VALUES ($1) RETURNING id");
            Ok(insert.bind(number).fetch_one(&mut *tx).await?)
        })
        .await
    }
}

pub(crate) fn serve_cards() -> ExitCode {
    Server::builder().bind::<GiftCard>().project::<GiftCard>(Postgres::from_env(VARIABLE)).serve()
}

pub(crate) fn serve_vouchers() -> ExitCode {
    Server::builder().bind::<Voucher>().accept_loss("GiftCard").project::<Voucher>(Postgres::from_env(VARIABLE)).serve()
}

pub(crate) fn serve_coupons() -> ExitCode {
    Server::builder().bind::<Coupon>().project::<Coupon>(Postgres::from_env(VARIABLE)).serve()
}

pub(crate) fn serve_tallies() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    let url = std::env::var(VARIABLE).expect("the test sets the variable");
    let pool = runtime.block_on(async { PgPool::connect_lazy(&url) }).expect("the URL is valid");
    Server::builder()
        .bind_with(move || StepRecorder { pool: pool.clone() })
        .bind::<Tally>()
        .project::<Tally>(Postgres::new(url))
        .serve()
}
