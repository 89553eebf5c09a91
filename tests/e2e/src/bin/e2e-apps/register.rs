//! Objects with countable effects: registers, ledgers, journals and bank accounts.
//!
//! Each request carries an operation number, and each object stores the numbers that changed it. No handler is
//! idempotent, so an operation that commits twice appears twice.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use abide::prelude::*;
use e2e::ledger;
use samples::bank::Account;

#[object]
struct Register {
    value: u64,
    /// Operations that changed it, in order; their count is its version.
    changes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Write {
    operation: u64,
    value: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Versioned {
    value: u64,
    version: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct Whole {
    value: u64,
    changes: Vec<u64>,
}

#[handlers]
impl Register {
    fn write(&mut self, _cx: &mut Turn, write: Write) -> Versioned {
        self.value = write.value;
        self.changed(write.operation)
    }

    fn increment(&mut self, _cx: &mut Turn, operation: u64) -> Versioned {
        self.value += 1;
        self.changed(operation)
    }

    fn read(&self, _cx: &Read) -> Versioned {
        Versioned { value: self.value, version: self.changes.len() }
    }

    fn whole(&self, _cx: &Read) -> Whole {
        Whole { value: self.value, changes: self.changes.clone() }
    }
}

impl Register {
    fn changed(&mut self, operation: u64) -> Versioned {
        self.changes.push(operation);
        Versioned { value: self.value, version: self.changes.len() }
    }
}

/// Entries in the order of their arrival. Each execution also writes a line outside of the cluster.
#[object]
struct Ledger {
    entries: Vec<Entry>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    operation: u64,
    value: u64,
}

#[handlers]
impl Ledger {
    /// Returns the entry's position.
    fn append(&mut self, cx: &mut Turn, entry: Entry) -> usize {
        self.push(cx, entry)
    }

    #[handler(retention = "1s")]
    fn append_brief(&mut self, cx: &mut Turn, entry: Entry) -> usize {
        self.push(cx, entry)
    }

    #[handler(retention = "0s")]
    fn append_unkept(&mut self, cx: &mut Turn, entry: Entry) -> usize {
        self.push(cx, entry)
    }

    /// Blocks another ledger for a second and sends it all entries meanwhile.
    fn flood(&mut self, cx: &mut Turn, flood: (String, Vec<Entry>)) {
        let (to, entries) = flood;
        cx.object::<Self>(&to).hold().send();
        for entry in entries {
            cx.object::<Self>(&to).append(entry).send();
        }
    }

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(Duration::from_secs(1)).await?;
        Ok(())
    }

    fn entries(&self, _cx: &Read) -> Vec<Entry> {
        self.entries.clone()
    }
}

impl Ledger {
    fn push(&mut self, cx: &Turn, entry: Entry) -> usize {
        let line = format!("append {} {} {} {}", cx.key(), entry.operation, self.entries.len(), entry.value);
        ledger::note(&line).expect("the ledger can be written");
        self.entries.push(entry);
        self.entries.len() - 1
    }
}

/// Records flow runs and their step results.
#[object]
struct Journal {
    runs: Vec<Run>,
    /// The awakeable that the current run waits for.
    awaits: Option<String>,
}

/// Each execution of a step returns a unique text.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Run {
    operation: u64,
    first: String,
    second: String,
}

#[handlers]
impl Journal {
    async fn record(&mut self, cx: &mut Flow, operation: u64) -> Result<Run, Terminal> {
        let first = cx.run("first", || async move { Ok(execute(operation, "first")?) }).await?;
        let second = cx.run("second", || async move { Ok(execute(operation, "second")?) }).await?;
        let run = Run { operation, first, second };
        self.runs.push(run.clone());
        Ok(run)
    }

    /// Like `record`. The line of the second step names the result of the first that it has seen.
    #[handler(eager_steps = true)]
    async fn record_eagerly(&mut self, cx: &mut Flow, operation: u64) -> Result<Run, Terminal> {
        let first = cx.run("first", || async move { Ok(execute(operation, "first")?) }).await?;
        let step = format!("second-after-{first}");
        let second = cx.run("second", || async { Ok(execute(operation, &step)?) }).await?;
        let run = Run { operation, first, second };
        self.runs.push(run.clone());
        Ok(run)
    }

    /// Like `record`, with an awakeable between the steps. Only a key's first run waits, so a duplicate completes and
    /// is detected.
    async fn record_when_told(&mut self, cx: &mut Flow, operation: u64) -> Result<Run, Terminal> {
        let first = cx.run("first", || async move { Ok(execute(operation, "first")?) }).await?;
        if self.runs.is_empty() {
            let (id, told) = cx.awakeable::<()>();
            self.awaits = Some(id.to_string());
            told.await?;
        }
        let second = cx.run("second", || async move { Ok(execute(operation, "second")?) }).await?;
        let run = Run { operation, first, second };
        self.runs.push(run.clone());
        Ok(run)
    }

    /// Calls a register, which usually belongs to another partition.
    async fn increment(&mut self, cx: &mut Flow, register: String) -> Result<Versioned, Terminal> {
        cx.object::<Register>(&register).increment(0).await.or_terminal()
    }

    fn awaits(&self, _cx: &Read) -> Option<String> {
        self.awaits.clone()
    }

    /// A barrier that runs after all earlier invocations of this key.
    fn settle(&mut self, _cx: &mut Turn) {}

    fn runs(&self, _cx: &Read) -> Vec<Run> {
        self.runs.clone()
    }
}

/// Holds a large value to increase the size of state and commands.
#[object]
struct Chest {
    content: String,
}

#[handlers]
impl Chest {
    fn put(&mut self, _cx: &mut Turn, content: String) {
        self.content = content;
    }

    fn content(&self, _cx: &Read) -> String {
        self.content.clone()
    }
}

static EXECUTIONS: AtomicU64 = AtomicU64::new(0);

fn execute(operation: u64, step: &str) -> std::io::Result<String> {
    let unique = format!("{}-{}", std::process::id(), EXECUTIONS.fetch_add(1, Ordering::Relaxed));
    ledger::note(&format!("step {operation} {step} {unique}"))?;
    Ok(unique)
}

pub(crate) fn serve() -> ExitCode {
    let server = abide::Server::builder().bind::<Register>().bind::<Ledger>().bind::<Journal>();
    server.bind::<Account>().bind::<Chest>().serve()
}
