//! The bank sample, plus objects that use collections, streams and cluster-wide limits.

use std::path::PathBuf;
use std::process::ExitCode;

use abide::prelude::*;
use abide::{Limit, Log, Map};
use e2e::feed::{Entry, FINISH, WORDS};
use e2e::ledger::{self, LEDGER};
use e2e::provider::Job;
use samples::bank::Account;

/// Entries per page of a [`Catalog`].
const PAGE_ENTRIES: usize = 500;
const PAUSE: Duration = Duration::from_millis(10);

/// No handler is idempotent, so an append that commits twice appears twice.
#[object]
struct Feed {
    entries: Log<Entry>,
}

#[handlers]
impl Feed {
    fn append(&mut self, _cx: &mut Turn, number: u64) {
        self.entries.push(Entry::Turn(number));
    }

    /// Appends each number in a commit of its own.
    async fn append_range(&mut self, cx: &mut Flow, range: (u64, u64)) -> Result<(), Terminal> {
        for number in range.0..range.1 {
            self.entries.push(Entry::Flow(number));
            cx.run("pause", || async {
                tokio::time::sleep(PAUSE).await;
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Streams half of the words, and the rest once the ledger has [`FINISH`]. Returns the process that completed the
    /// step.
    async fn generate(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        cx.run_streaming("words", &mut self.entries, Entry::Discard, |output| async move {
            let (process, path) = (std::process::id(), PathBuf::from(std::env::var(LEDGER)?));
            for index in 0..WORDS {
                while index == WORDS / 2 && ledger::read(&path, FINISH).is_empty() {
                    tokio::time::sleep(PAUSE).await;
                }
                output.push(Entry::Word { process, index })?;
            }
            Ok(process)
        })
        .await
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.entries.close();
    }

    fn entries(&self, _cx: &Read) -> &Log<Entry> {
        &self.entries
    }
}

#[object]
struct Catalog {
    items: Map<u64, String>,
}

#[handlers]
impl Catalog {
    /// Sets or removes entries, and returns the size of the map.
    fn change(&mut self, _cx: &mut Turn, changes: Vec<(u64, Option<String>)>) -> u64 {
        for (key, value) in changes {
            match value {
                Some(value) => self.items.insert(key, value),
                None => self.items.remove(&key),
            };
        }
        self.items.len()
    }

    fn page(&self, _cx: &Read, from: u64) -> Vec<(u64, String)> {
        self.items.range(from..).take(PAGE_ENTRIES).collect()
    }
}

/// Calls the provider of a test.
#[object]
struct Caller;

#[handlers]
impl Caller {
    /// Holds a permit while the step runs.
    async fn call(&mut self, cx: &mut Flow, job: Job) -> Result<(), Terminal> {
        let retry = RetryPolicy::forever().initial(PAUSE);
        cx.run("call", || job.call()).retry(retry).limit(limit(&job)).await
    }

    /// Holds a permit until the flow ends.
    async fn acquire_and_call(&mut self, cx: &mut Flow, job: Job) -> Result<(), Terminal> {
        cx.acquire(limit(&job)).await?;
        cx.run("call", || job.call()).await
    }
}

fn limit(job: &Job) -> Limit {
    let limit = match job.per {
        Some(per) => Limit::rate("provider", job.max, per),
        None => Limit::concurrency("provider", job.max),
    };
    limit.tenant(&job.tenant)
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Account>().bind::<Feed>().bind::<Catalog>().bind::<Caller>().serve()
}
