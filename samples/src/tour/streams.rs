//! An object that publishes a log, and a workflow that streams the output of a step.

use abide::Log;
use abide::prelude::*;

/// The ticket printer of one kitchen.
#[object]
pub struct Printer {
    tickets: Log<String>,
}

#[handlers]
impl Printer {
    /// Appends a ticket and returns its index.
    fn print(&mut self, _cx: &mut Turn, ticket: String) -> u64 {
        self.tickets.push(ticket)
    }

    /// Removes the tickets below an index.
    fn trim(&mut self, _cx: &mut Turn, before: u64) {
        self.tickets.trim(before);
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.tickets.close();
    }

    fn tickets(&self, _cx: &Read) -> &Log<String> {
        &self.tickets
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Output {
    Word(String),
    /// A retry has replaced this many entries before the mark.
    Discard(u64),
}

#[workflow]
pub struct Recipe {
    output: Log<Output>,
}

#[handlers]
impl Recipe {
    /// Writes a recipe word by word, as a language model would.
    #[handler(journal_retention = "1d")]
    async fn run(&mut self, cx: &mut Flow, dish: String) -> Result<(), Terminal> {
        cx.run_streaming("write", &mut self.output, Output::Discard, |output| async move {
            for word in ["Bake", "the", &dish] {
                output.push(Output::Word(word.to_owned()))?;
                tokio::time::sleep(Duration::from_millis(400)).await;
            }
            Ok(())
        })
        .await?;
        self.output.close();
        Ok(())
    }

    fn output(&self, _cx: &Read) -> &Log<Output> {
        &self.output
    }
}
