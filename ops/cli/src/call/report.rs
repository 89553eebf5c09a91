//! Prints the progress of an import, its failed lines and its summary.

use std::fmt::{self, Display};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::error::CliError;
use crate::output::Console;
use crate::text::clean;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default, Serialize)]
pub(super) struct LineCounts {
    pub(super) succeeded: usize,
    /// The lines that an earlier run has finished.
    pub(super) skipped: usize,
    failed: usize,
}

impl Display for LineCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} succeeded, {} failed, {} skipped as done earlier", self.succeeded, self.failed, self.skipped)
    }
}

pub(super) struct ImportReport<'a> {
    output: &'a Console,
    pub(super) counts: LineCounts,
    shown_at: Instant,
}

impl<'a> ImportReport<'a> {
    pub(super) fn new(output: &'a Console) -> Self {
        Self { output, counts: LineCounts::default(), shown_at: Instant::now() }
    }

    pub(super) fn note(&self, line: u64, text: impl Display) {
        self.output.note(&format!("line {line}: {}", clean(&text.to_string())));
    }

    pub(super) fn fail(&mut self, line: u64, reason: impl Display) {
        self.counts.failed += 1;
        self.note(line, reason);
    }

    pub(super) fn show_progress(&mut self) {
        if self.shown_at.elapsed() >= PROGRESS_INTERVAL {
            self.shown_at = Instant::now();
            self.output.note(&format!("So far {}.", self.counts));
        }
    }

    pub(super) fn finish(&self) -> Result<(), CliError> {
        self.output.result(&self.counts, |_| format!("{}.\n", self.counts))?;
        let LineCounts { succeeded, skipped, failed } = self.counts;
        if failed == 0 { Ok(()) } else { Err(CliError::Partly { failed, total: succeeded + skipped + failed }) }
    }
}
