//! A progress bar on standard error, if that is a terminal.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use abide_restore::replay::{ReplayProgress, ReplayStage};

const BAR_COLUMNS: usize = 24;
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const CLEAR_LINE: &str = "\r\u{1b}[K";

pub(crate) struct ProgressBar {
    is_enabled: bool,
    /// `None` while the line is empty.
    drawn_at: Mutex<Option<Instant>>,
}

impl ProgressBar {
    pub(crate) fn new() -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self { is_enabled: io::stderr().is_terminal() && !is_dumb, drawn_at: Mutex::new(None) }
    }

    pub(crate) fn show_replay(&self, progress: ReplayProgress) {
        let label = match progress.stage {
            ReplayStage::Loading => "Loading rows",
            ReplayStage::Downloading => "Downloading segments",
            ReplayStage::Applying => "Replaying entries",
        };
        self.show(label, progress.done, progress.total);
    }

    pub(crate) fn show(&self, label: &str, done: u64, total: u64) {
        let mut drawn_at = self.drawn_at.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_enabled && drawn_at.is_none_or(|time| time.elapsed() >= REDRAW_INTERVAL) {
            *drawn_at = Some(Instant::now());
            let filled = usize::try_from(done.min(total) * BAR_COLUMNS as u64 / total.max(1)).unwrap_or(BAR_COLUMNS);
            // There is nowhere to report a closed standard error.
            let _ = write!(io::stderr(), "{CLEAR_LINE}[{:<BAR_COLUMNS$}] {label}: {done}/{total}", "#".repeat(filled));
        }
    }

    /// Empties the line, so that other output can use it.
    pub(crate) fn clear(&self) {
        if self.drawn_at.lock().unwrap_or_else(PoisonError::into_inner).take().is_some() {
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        self.clear();
    }
}
