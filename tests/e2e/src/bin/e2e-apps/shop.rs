//! A healthy program with everyday types. `E2E_RELEASE` names its release, and `new` adds a member and a handler.
//! The release `coupons` also adds a service with a schedule.
//!
//! Each step writes `begun ID` and `ended ID` to the ledger.

mod depot;

use std::collections::HashMap;
use std::process::ExitCode;

use abide::prelude::*;
use abide::{CatchUp, Log, Schedule};
use chrono::{DateTime, Utc};
use e2e::feed::{Entry, WORDS};
use e2e::ledger::{self, LedgerGate};
use samples::bank::Account;

use self::depot::Depot;

const SHORT_STEP: Duration = Duration::from_millis(10);
/// The length of the sleep and of the timer of an order.
const DELAY: Duration = Duration::from_millis(50);

#[object]
struct Order {
    payment: Payment,
    /// The time at which each stage was reached.
    stages: HashMap<String, Millis>,
    story: Log<Entry>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "state")]
enum Payment {
    #[default]
    Open,
    Paid {
        receipt: String,
        at: DateTime<Utc>,
    },
}

#[handlers]
impl Order {
    /// Runs a short step and two parallel ones, sleeps, and sets a timer. The longest step takes `step_ms`.
    async fn place(&mut self, cx: &mut Flow, step_ms: u64) -> Result<(), Terminal> {
        let (key, length) = (cx.key(), Duration::from_millis(step_ms));
        cx.run("reserve", || effect(&key, "reserve", SHORT_STEP)).await?;
        self.stages.insert("reserved".to_owned(), cx.now());

        let charge = cx.run("charge", || effect(&key, "charge", length));
        let pack = cx.run("pack", || effect(&key, "pack", length / 2));
        let (charged, packed) = cx.join(charge, pack).await;
        charged.and(packed)?;
        let now = cx.now();
        self.payment = Payment::Paid { receipt: format!("{:032x}", cx.random_u128()), at: date_time(now) };
        self.stages.insert("packed".to_owned(), now);

        cx.sleep(DELAY).await?;
        cx.object::<Self>(cx.key()).remind().set_timer("remind", DELAY);
        Ok(())
    }

    async fn remind(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let key = cx.key();
        cx.run("remind", || effect(&key, "remind", SHORT_STEP)).await
    }

    /// Streams words from one step that takes `step_ms`, and closes the stream.
    async fn narrate(&mut self, cx: &mut Flow, step_ms: u64) -> Result<(), Terminal> {
        let (key, pause) = (cx.key(), Duration::from_millis(step_ms / WORDS));
        cx.run_streaming("narrate", &mut self.story, Entry::Discard, |output| async move {
            ledger::note(&format!("begun {key}/narrate"))?;
            for index in 0..WORDS {
                output.push(Entry::Word { process: std::process::id(), index })?;
                tokio::time::sleep(pause).await;
            }
            Ok(ledger::note(&format!("ended {key}/narrate"))?)
        })
        .await?;
        self.story.close();
        Ok(())
    }

    fn story(&self, _cx: &Read) -> &Log<Entry> {
        &self.story
    }

    async fn charge(&mut self, cx: &mut Flow, step_ms: u64) -> Result<(), Terminal> {
        let key = cx.key();
        cx.run("charge", || effect(&key, "charge", Duration::from_millis(step_ms))).await
    }

    /// Returns whether the step ended before the timeout.
    async fn charge_within(&mut self, cx: &mut Flow, timeout_ms: u64) -> Result<bool, Terminal> {
        let key = cx.key();
        let charge = cx.run("charge", || effect(&key, "charge", SHORT_STEP));
        let timeout = cx.sleep(Duration::from_millis(timeout_ms));
        match cx.race(charge, timeout).await {
            Either::Left(charged) => charged.map(|()| true),
            Either::Right(slept) => slept.map(|()| false),
        }
    }

    fn touch(&mut self, cx: &mut Turn) {
        self.stages.insert("touched".to_owned(), cx.now());
    }

    /// Sends a message to the handler that only the new release has.
    fn request_wrapping(&mut self, cx: &mut Turn, cart: String) {
        cx.object::<GiftCart>(cart).wrap().send();
    }
}

/// Simulates a call to a provider. It takes `length`, and does not end while the ledger's gate is closed.
async fn effect(key: &str, step: &str, length: Duration) -> Result<(), StepError> {
    ledger::note(&format!("begun {key}/{step}"))?;
    tokio::time::sleep(length).await;
    while LedgerGate::is_closed() {
        tokio::time::sleep(SHORT_STEP).await;
    }
    Ok(ledger::note(&format!("ended {key}/{step}"))?)
}

fn date_time(time: Millis) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(time.0.cast_signed()).unwrap_or_default()
}

/// The cart of the old release. `add` is not idempotent, so an item that commits twice appears twice.
#[object]
struct Cart {
    lines: Vec<Line>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Line {
    item: String,
    added_at: DateTime<Utc>,
}

#[handlers]
impl Cart {
    fn add(&mut self, cx: &mut Turn, item: String) {
        self.lines.push(Line { item, added_at: date_time(cx.now()) });
    }

    fn items(&self, _cx: &Read) -> Vec<String> {
        self.lines.iter().map(|line| line.item.clone()).collect()
    }
}

/// The cart of the new release.
#[object(name = "Cart")]
struct GiftCart {
    lines: Vec<GiftLine>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct GiftLine {
    item: String,
    added_at: DateTime<Utc>,
    greeting: Option<String>,
}

#[handlers]
impl GiftCart {
    fn add(&mut self, cx: &mut Turn, item: String) {
        self.lines.push(GiftLine { item, added_at: date_time(cx.now()), greeting: Some("enjoy".to_owned()) });
    }

    fn items(&self, _cx: &Read) -> Vec<String> {
        self.lines.iter().map(|line| line.item.clone()).collect()
    }

    fn wrap(&mut self, cx: &mut Turn) {
        self.lines.push(GiftLine { item: "paper".to_owned(), added_at: date_time(cx.now()), greeting: None });
    }
}

#[service]
struct Coupons;

#[handlers]
impl Coupons {
    /// Has the effect `coupons/SECOND`, with the due time in seconds since the Unix epoch.
    async fn expire(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let headers = cx.headers();
        let header = headers.iter().find(|header| header.key == "x-abide-scheduled-at");
        let due = header.and_then(|header| DateTime::parse_from_rfc3339(&header.value).ok());
        let second = due.expect("a schedule sends the due time").timestamp().to_string();
        cx.run("expire", || effect("coupons", &second, SHORT_STEP)).await
    }
}

pub(crate) fn serve() -> ExitCode {
    let release = std::env::var("E2E_RELEASE").unwrap_or_else(|_| "old".to_owned());
    let server = abide::Server::builder().release(release.as_str()).bind::<Account>().bind::<Order>().bind::<Depot>();
    let server = match release.as_str() {
        "new" => server.bind::<GiftCart>(),
        "coupons" => {
            let schedule = Schedule::cron("expire", "* * * * * *").call("Coupons", "expire").catch_up(CatchUp::All);
            server.bind::<GiftCart>().bind::<Coupons>().schedule(schedule)
        }
        _ => server.bind::<Cart>(),
    };
    server.serve()
}
