//! The progress bar of a check. It appears only if standard error is a terminal.

use std::io::{IsTerminal as _, Write as _, stderr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use abide_engine::check::CheckProgress;

/// Width of the bar, in characters.
const WIDTH: usize = 24;
/// Minimum time between two updates.
const INTERVAL: Duration = Duration::from_millis(100);
/// Returns to the start of the line and erases it.
const ERASE_LINE: &str = "\r\x1b[K";

pub(super) struct ProgressBar {
    is_visible: bool,
    drawn_at: Mutex<Option<Instant>>,
}

impl ProgressBar {
    pub(super) fn new() -> Self {
        Self { is_visible: stderr().is_terminal(), drawn_at: Mutex::new(None) }
    }

    pub(super) fn show(&self, progress: CheckProgress) {
        let mut drawn_at = self.drawn_at.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_visible || drawn_at.is_some_and(|time| time.elapsed() < INTERVAL) {
            return;
        }
        *drawn_at = Some(Instant::now());
        let CheckProgress { partitions, partitions_done, items } = progress;
        let filled = "#".repeat(WIDTH * partitions_done as usize / partitions.max(1) as usize);
        let _ =
            write!(stderr(), "{ERASE_LINE}[{filled:<WIDTH$}] {partitions_done}/{partitions} partitions, {items} items");
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        if self.is_visible {
            let _ = write!(stderr(), "{ERASE_LINE}");
        }
    }
}
