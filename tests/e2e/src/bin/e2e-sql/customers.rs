//! Customers whose handlers store a text in every place that an erasure must clear.
//!
//! Each place gets its own suffix, so a test can tell where it found the text.

use std::process::ExitCode;

use abide::prelude::*;
use abide::{Log, Map};
use e2e::random::Random;

/// Random characters that make a compressed row large enough for a blob file.
const PADDING_BYTES: usize = 7_000;

#[object]
struct Customer {
    name: String,
    visits: u64,
    notes: Map<String, u64>,
    files: Log<String>,
}

#[handlers]
impl Customer {
    fn open(&mut self, cx: &mut Turn, text: String) -> String {
        self.name = format!("{text}state");
        self.notes.insert(format!("{text}entry"), 1);
        self.files.extend([format!("{text}large") + &Random::from_seed(1).text(PADDING_BYTES)]);
        cx.object::<Self>(cx.key()).refuse(format!("{text}letter")).send_after(Duration::ZERO);
        cx.object::<Self>(cx.key()).refuse(format!("{text}delayed")).send_after(Duration::from_secs(3600));
        format!("{text}result")
    }

    fn refuse(&mut self, _: &mut Turn, text: String) -> Result<(), Terminal> {
        Err(Terminal::new(400, text))
    }

    #[handler(journal_retention = "1d")]
    async fn review(&mut self, cx: &mut Flow, text: String) -> Result<(), Terminal> {
        let _: String = cx.run("look up", || async { Ok(format!("{text}journal")) }).await?;
        Ok(())
    }

    #[handler(journal_retention = "1d")]
    async fn relay(&self, cx: &mut Flow, text: String) -> Result<(), Terminal> {
        cx.object::<Self>(cx.key()).refuse(text).await?;
        Ok(())
    }

    fn visit(&mut self, _: &mut Turn) -> u64 {
        self.visits += 1;
        self.visits
    }

    fn profile(&self, _: &Read) -> String {
        self.name.clone()
    }
}

#[workflow]
struct Onboarding {
    status: String,
}

#[handlers]
impl Onboarding {
    /// Waits for good.
    async fn run(&mut self, cx: &mut Flow, text: String) -> Result<String, Terminal> {
        self.status = cx.run("check", || async { Ok(format!("{text}workflow")) }).await?;
        cx.promise::<String>("approval").await
    }

    async fn comment(&self, cx: &mut Flow, text: String) -> Result<(), Terminal> {
        cx.promise("comment").resolve(&format!("{text}promise")).await
    }

    fn status(&self, _: &Read) -> String {
        self.status.clone()
    }
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Customer>().bind::<Onboarding>().serve()
}
