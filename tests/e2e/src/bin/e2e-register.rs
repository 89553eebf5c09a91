//! Objects whose every effect can be counted afterwards: registers, ledgers, journals, and the accounts of the samples.
//!
//! Every request carries the number of the client's operation, and every object keeps the numbers of those that changed
//! it. Nothing here is idempotent: what runs twice and is committed twice is there twice.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use abide::prelude::*;
use e2e::ledger;
use samples::bank::Account;

/// A number that is set and counted up.
#[object]
struct Register {
    value: u64,
    /// Operations that changed it, in order; their count is its version.
    changes: Vec<u64>,
}

/// A value to set.
#[derive(Debug, Serialize, Deserialize)]
struct Write {
    operation: u64,
    value: u64,
}

/// A value and how many changes made it.
#[derive(Debug, Serialize, Deserialize)]
struct Versioned {
    value: u64,
    version: usize,
}

/// All there is to know of a register.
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

/// An entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    operation: u64,
    value: u64,
}

#[handlers]
impl Ledger {
    /// Answers which entry it is.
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

/// Runs of a flow, with what its steps gave.
#[object]
struct Journal {
    runs: Vec<Run>,
    /// The awakeable that its run waits for.
    awaits: Option<String>,
}

/// A run. Each execution of a step gives another text.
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

    /// As `record`, with a wait for the outside between the steps. Only the first run of a key waits, so that one too many is
    /// recorded and seen.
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

    fn awaits(&self, _cx: &Read) -> Option<String> {
        self.awaits.clone()
    }

    /// Does nothing, behind everything that was accepted for this key before.
    fn settle(&mut self, _cx: &mut Turn) {}

    fn runs(&self, _cx: &Read) -> Vec<Run> {
        self.runs.clone()
    }
}

/// Something large, so that a state and its commands have a size.
#[object]
struct Chest {
    content: String,
}

#[handlers]
impl Chest {
    /// Puts this in instead of what was there.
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

/// Runs the node.
pub(crate) fn main() -> ExitCode {
    let server = abide::Server::builder().bind::<Register>().bind::<Ledger>().bind::<Journal>();
    server.bind::<Account>().bind::<Chest>().serve()
}
