//! Everything that can go wrong, made on purpose, to look at in the web UI and with `abide invocations`: a held key with
//! five behind it, a step that fails for ever, a paused invocation, a chain of five that waits for somebody's word, a delayed
//! call, a fan-out, and a checkout that is slow.

use abide::RetryPolicy;
use abide::prelude::*;

/// How long an audit keeps an order to itself.
const AUDIT_TIME: Duration = Duration::from_secs(2 * 60 * 60);
/// Levels that a contract passes after the first one.
const LEVELS: u8 = 4;
/// Parts of a report, made at the same time.
const PARTS: u8 = 12;

/// Makes the trouble.
#[service]
pub struct Trouble;

#[handlers]
impl Trouble {
    /// Makes all of it at once. What is there already is made once more.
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

/// An order that is audited, which takes its time.
#[object]
pub struct Order {
    items: Vec<String>,
    audits: u32,
}

#[handlers]
impl Order {
    /// Nobody else may change the order meanwhile.
    async fn audit(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(AUDIT_TIME).await?;
        self.audits += 1;
        Ok(())
    }

    /// Puts an item into it; answers how many there are.
    fn add(&mut self, _cx: &mut Turn, item: String) -> usize {
        self.items.push(item);
        self.items.len()
    }
}

/// Mail, without anybody who delivers it.
#[service]
pub struct Mail;

#[handlers]
impl Mail {
    /// Tries to deliver until it works.
    async fn send(&self, cx: &mut Flow, to: String) -> Result<(), Terminal> {
        let policy =
            RetryPolicy { max_interval: Duration::from_secs(10), max_attempts: None, ..RetryPolicy::default() };
        let deliver = move || {
            let refused = refuse(&to);
            async move { refused }
        };
        cx.run("deliver", deliver).retry(policy).await
    }

    /// Gives up after a few attempts, and waits for somebody to look.
    #[handler(retry(initial = "100ms", max_attempts = 4, exhausted = "pause"))]
    async fn newsletter(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("read the template", || async { Err(std::io::Error::other("newsletter.html has no title").into()) })
            .await
    }
}

fn refuse(to: &str) -> Result<(), abide::StepError> {
    Err(std::io::Error::other(format!("no mail for {to}: connection refused by 10.0.0.7:25")).into())
}

/// A contract that one department after the other looks at.
#[object]
pub struct Contract {
    signed: Vec<String>,
}

#[handlers]
impl Contract {
    /// Asks the next department, and the last one a person.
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

    /// Who signed.
    fn signed(&self, _cx: &Read) -> Vec<String> {
        self.signed.clone()
    }
}

/// A checkout that goes well, but slowly.
#[service]
pub struct Checkout;

#[handlers]
impl Checkout {
    /// Takes the goods, the money and a parcel.
    async fn pay(&self, cx: &mut Flow, amount: u32) -> Result<String, Terminal> {
        cx.run("reserve the goods", || takes(20)).await?;
        cx.run("charge the card", || takes(400)).await?;
        cx.sleep(Duration::from_millis(100)).await?;
        cx.run("order a parcel", || takes(60)).await?;
        Ok(format!("paid {amount}"))
    }
}

async fn takes(ms: u64) -> Result<(), abide::StepError> {
    tokio::time::sleep(Duration::from_millis(ms)).await;
    Ok(())
}

/// A report of many parts.
#[service]
pub struct Report;

#[handlers]
impl Report {
    /// Has all parts made at the same time.
    async fn make(&self, cx: &mut Flow, parts: u8) -> Result<u32, Terminal> {
        let parts = (0..parts).map(|number| cx.service::<Report>().part(number).call());
        let pages = cx.join_all(parts).await;
        pages.into_iter().try_fold(0, |all, pages| Ok(all + pages?))
    }

    /// The later ones take longer.
    #[handler(private)]
    async fn part(&self, cx: &mut Flow, number: u8) -> Result<u32, Terminal> {
        cx.sleep(Duration::from_secs(u64::from(number) * 30)).await?;
        Ok(u32::from(number) + 1)
    }
}
