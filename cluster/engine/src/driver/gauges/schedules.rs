//! Sums the runs of a partition's schedules by handler, with a fixed amount of work per refresh.

use std::ops::ControlFlow;

use abide_model::table::{Schedules, Table as _};
use abide_model::view::RawView;

use crate::activity::{HandlerName, UnfinishedByHandler};

/// A refresh ends after this many bytes of schedules. Each counts as at least [`SCHEDULE_BYTES_MIN`].
const BYTES_PER_REFRESH_MAX: usize = 256 << 10;
const SCHEDULE_BYTES_MIN: usize = 1 << 10;

#[derive(Default)]
pub(super) struct ScheduleRuns {
    /// The key at which the scan in progress continues.
    next: Option<Vec<u8>>,
    partial: UnfinishedByHandler,
    /// The sums of the last complete scan.
    totals: UnfinishedByHandler,
}

impl ScheduleRuns {
    pub(super) fn refresh(&mut self, view: &dyn RawView, handlers: &mut UnfinishedByHandler) {
        let from = self.next.take().unwrap_or_else(|| vec![Schedules::TAG]);
        let mut budget = BYTES_PER_REFRESH_MAX;
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &[Schedules::TAG + 1], &mut |key, value| {
            if let Ok(row) = Schedules::decode_value(value) {
                let definition = row.definition.unwrap_or_default();
                let name = HandlerName { service: definition.service, handler: definition.handler };
                self.partial.entry(name).or_default().add_runs([row.runs, row.skipped, row.failed]);
            }
            budget = budget.saturating_sub(value.len().max(SCHEDULE_BYTES_MIN));
            if budget > 0 {
                return ControlFlow::Continue(());
            }
            self.next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        });
        if self.next.is_none() {
            self.totals = std::mem::take(&mut self.partial);
        }

        for (name, counts) in &self.totals {
            handlers.entry(name.clone()).or_default().add_runs(counts.scheduled_runs);
        }
    }
}
