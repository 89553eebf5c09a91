//! `abide cluster hash check`: whether the replicas of each partition have the same state.

use abide_api::{Hashes, PartitionHashes, Verdict};
use clap::Subcommand;
use ureq::http::Method;

use super::names;
use crate::api::Path;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

#[derive(Subcommand)]
pub(crate) enum HashCommand {
    /// Compare the replicas. Exits with 1 if some differ, and with 4 if none could be compared.
    Check,
}

/// Compares the replicas and prints the verdict.
///
/// # Errors
/// Returns [`CliError::Shown`] to set the exit code, or the server's error.
pub(super) fn check(context: &CliContext) -> Result<(), CliError> {
    let answer = context.admin.request::<Hashes>(&Method::POST, &Path::of(["cluster", "hashes", "check"]))?;
    context.output.result(&answer, |style| render(&answer, style))?;
    verdict(&answer)
}

fn verdict(answer: &Hashes) -> Result<(), CliError> {
    let of = |verdict: Verdict| -> Vec<&str> {
        let partitions = answer.partitions.iter().filter(|of| of.verdict == verdict);
        partitions.map(|of| of.partition.as_str()).collect()
    };
    let different = clean(&of(Verdict::Different).join(", "));
    if !different.is_empty() {
        let message =
            format!("replicas of {different} differ: stop the nodes that have them, and keep their data folders");
        return Err(CliError::Shown { message, exit: Exit::Failed });
    }
    let compared = answer.partitions.iter().any(|of| !of.compared.is_empty());
    if !compared && !of(Verdict::Waiting).is_empty() {
        let message =
            "nothing can be compared yet: the logs are too short, or the replicas have just started".to_owned();
        return Err(CliError::Shown { message, exit: Exit::Conflict });
    }
    Ok(())
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("PARTITION"),
    TableColumn::new("VERDICT"),
    TableColumn::new("UP TO").right(),
    TableColumn::new("COMPARED"),
    TableColumn::new("DIFFERENT"),
    TableColumn::new("NOT YET").optional(1),
];

fn render(answer: &Hashes, style: &Style) -> String {
    table::render(COLUMNS, answer.partitions.iter().map(row), style)
}

fn row(of: &PartitionHashes) -> Vec<TableCell> {
    let (word, tone) = match of.verdict {
        Verdict::Equal => ("equal", Tone::Good),
        Verdict::Different => ("different", Tone::Bad),
        Verdict::Alone => ("one replica", Tone::Calm),
        Verdict::Waiting | Verdict::Unknown => ("not comparable yet", Tone::Calm),
    };
    vec![
        clean(&of.partition).into(),
        TableCell::toned(word, tone),
        TableCell::number(of.index),
        names(&of.compared).into(),
        names(&of.different).into(),
        names(&of.waiting).into(),
    ]
}
