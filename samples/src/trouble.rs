//! Deliberate problems to explore in the web UI and with `abide invocations`.
//!
//! The sample creates a held key with five queued messages, an endlessly failing step and a paused invocation. It also
//! creates a chain of five calls that awaits approval, a delayed call, a fan-out and a slow checkout.
//! [`Printer`] shows a stuck turn.

use abide::prelude::*;
use abide::{RetryPolicy, Schedule, Server, ServerBuilder};

/// Time for which an audit holds an order's key.
const AUDIT_TIME: Duration = Duration::from_secs(2 * 60 * 60);
/// Approval levels after the first.
const LEVELS: u8 = 4;
const PARTS: u8 = 12;
const PAGE_TIME: Duration = Duration::from_secs(1);

/// Returns the sample's bindings and its schedule.
#[must_use]
pub fn server() -> ServerBuilder {
    Server::builder()
        .bind::<Trouble>()
        .bind::<Order>()
        .bind::<Mail>()
        .bind::<Contract>()
        .bind::<Report>()
        .bind::<Checkout>()
        .bind::<Printer>()
        .schedule(Schedule::cron("monthly-report", "0 6 1 * *").call("Report", "make").input(&3))
}

#[service]
pub struct Trouble;

#[handlers]
impl Trouble {
    /// Starts every scenario. Each call adds a new set.
    fn make(&self, cx: &mut Turn) {
        cx.object::<Order>("o3").audit().send();
        for item in ["lamp", "chair", "table", "shelf", "rug"] {
            cx.object::<Order>("o3").add(item.to_owned()).send();
        }
        cx.object::<Order>("o4").add("lamp".to_owned()).send_after(AUDIT_TIME);
        cx.service::<Mail>().send("alice@example.com".to_owned()).send();
        cx.service::<Mail>().newsletter().send();
        cx.object::<Contract>("draft").sign(LEVELS).send();
        cx.service::<Report>().make(PARTS).send();
        cx.service::<Checkout>().pay(30).send();
    }
}

#[object]
pub struct Order {
    items: Vec<String>,
    audits: u32,
}

#[handlers]
impl Order {
    /// Holds the order's key during the audit.
    #[handler(journal_retention = "1d")]
    async fn audit(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(AUDIT_TIME).await?;
        self.audits += 1;
        Ok(())
    }

    /// Adds an item and returns the item count.
    fn add(&mut self, _cx: &mut Turn, item: String) -> usize {
        self.items.push(item);
        self.items.len()
    }
}

/// A printer whose turn blocks its thread. Real code must do such work in a step of a flow.
#[object]
pub struct Printer {
    printed: u64,
}

#[handlers]
impl Printer {
    /// Blocks for a second per page, and returns the total of pages. A long job gets its key held as stuck.
    fn print(&mut self, _cx: &mut Turn, pages: u16) -> u64 {
        std::thread::sleep(PAGE_TIME * u32::from(pages));
        self.printed += u64::from(pages);
        self.printed
    }
}

/// A mail service whose deliveries always fail.
#[service]
pub struct Mail;

#[handlers]
impl Mail {
    /// Retries without limit.
    #[handler(journal_retention = "1d")]
    async fn send(&self, cx: &mut Flow, to: String) -> Result<(), Terminal> {
        let policy =
            RetryPolicy { max_interval: Duration::from_secs(10), max_attempts: None, ..RetryPolicy::default() };
        let deliver = move || {
            let refused = refuse(&to);
            async move { refused }
        };
        cx.run("deliver", deliver).retry(policy).await
    }

    /// Pauses after a few attempts.
    #[handler(retry(initial = "100ms", max_attempts = 4, exhausted = "pause"), journal_retention = "1d")]
    async fn newsletter(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("read the template", || async { Err(std::io::Error::other("newsletter.html has no title").into()) })
            .await
    }
}

fn refuse(to: &str) -> Result<(), abide::StepError> {
    Err(std::io::Error::other(format!("no mail for {to}: connection refused by 10.0.0.7:25")).into())
}

/// A contract that departments approve in turn.
#[object]
pub struct Contract {
    signed: Vec<String>,
}

#[handlers]
impl Contract {
    /// Calls the next department. The last one waits for a person.
    #[handler(journal_retention = "1d")]
    async fn sign(&mut self, cx: &mut Flow, levels: u8) -> Result<Vec<String>, Terminal> {
        let names = if levels > 0 {
            let next = ["owner", "board", "finance", "legal"][usize::from(levels - 1) % 4];
            cx.object::<Contract>(next).sign(levels - 1).call().await?
        } else {
            let (_, word) = cx.awakeable::<String>();
            vec![word.await?]
        };
        self.signed.clone_from(&names);
        Ok(names)
    }

    /// Returns the signers.
    fn signed(&self, _cx: &Read) -> Vec<String> {
        self.signed.clone()
    }
}

/// A checkout that succeeds slowly.
#[service]
pub struct Checkout;

#[handlers]
impl Checkout {
    /// Reserves, charges and ships.
    #[handler(journal_retention = "1d")]
    async fn pay(&self, cx: &mut Flow, amount: u32) -> Result<String, Terminal> {
        cx.run("reserve the goods", || takes(20)).await?;
        cx.run("charge the card", || takes(400)).await?;
        cx.sleep(Duration::from_millis(100)).await?;
        cx.run("order a parcel", || takes(60)).await?;
        Ok(format!("paid {amount}"))
    }

    /// Always fails. A one-way call leaves a dead letter.
    fn refund(&self, _cx: &mut Turn, amount: u32) -> Result<(), Terminal> {
        Err(Terminal::new(502, format!("the bank declined the refund of {amount}")))
    }
}

async fn takes(ms: u64) -> Result<(), abide::StepError> {
    tokio::time::sleep(Duration::from_millis(ms)).await;
    Ok(())
}

#[service]
pub struct Report;

#[handlers]
impl Report {
    /// Builds all parts concurrently.
    #[handler(journal_retention = "1d")]
    async fn make(&self, cx: &mut Flow, parts: u8) -> Result<u32, Terminal> {
        let parts = (0..parts).map(|number| cx.service::<Report>().part(number).call());
        let pages = cx.join_all(parts).await;
        pages.into_iter().try_fold(0, |all, pages| Ok(all + pages?))
    }

    /// Writes one step per row, and keeps its journal so that it can run again from a step.
    #[handler(journal_retention = "1h")]
    async fn export(&self, cx: &mut Flow, rows: u16) -> Result<u16, Terminal> {
        for row in 1..=rows {
            cx.run(&format!("write row {row}"), || takes(0)).await?;
        }
        Ok(rows)
    }

    /// Builds one part. Higher numbers take longer.
    #[handler(private, journal_retention = "1d")]
    async fn part(&self, cx: &mut Flow, number: u8) -> Result<u32, Terminal> {
        cx.sleep(Duration::from_secs(u64::from(number) * 30)).await?;
        Ok(u32::from(number) + 1)
    }
}
