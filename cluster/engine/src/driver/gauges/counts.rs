//! Counts invocations by status for the metrics, with a fixed amount of work per refresh.
//!
//! The table of counts has a row for every key with waiting invocations, so it grows with the data. A refresh reads a
//! slice of each status, and the next one continues after it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_model::table::{Counts, StatusKind, Table as _};
use abide_model::view::RawView;

/// Rows that one refresh reads per status and partition.
const ROWS_PER_REFRESH_MAX: usize = 256;

/// The invocations of one partition that have not ended or have failed.
#[derive(Default)]
pub(super) struct InvocationCounts(BTreeMap<StatusKind, CountScan>);

#[derive(Default)]
struct CountScan {
    /// The key at which the scan in progress continues.
    next: Option<Vec<u8>>,
    /// The sum of the rows before `next`.
    partial: u64,
    /// The sum of the last complete scan.
    total: u64,
}

impl InvocationCounts {
    pub(super) fn refresh(&mut self, view: &dyn RawView) {
        for status in StatusKind::ALL {
            let scan = self.0.entry(status).or_default();
            let from = scan.next.take().unwrap_or_else(|| vec![Counts::TAG, status as u8]);
            let mut left = ROWS_PER_REFRESH_MAX;
            // A store that fails to read stops the driver at the next command.
            let _ = view.scan_raw(&from, &[Counts::TAG, status as u8 + 1], &mut |key, value| {
                scan.partial += Counts::decode_value(value).map_or(0, |row| row.count);
                left -= 1;
                if left > 0 {
                    return ControlFlow::Continue(());
                }
                scan.next = Some([key, &[0]].concat());
                ControlFlow::Break(())
            });
            if scan.next.is_none() {
                scan.total = std::mem::take(&mut scan.partial);
            }
        }
    }

    /// Returns the counts. A growing backlog shows before its scan is complete.
    pub(super) fn totals(&self) -> BTreeMap<StatusKind, u64> {
        self.0.iter().map(|(status, scan)| (*status, scan.total.max(scan.partial))).collect()
    }
}

#[cfg(test)]
mod tests {
    use abide_model::table::{CountRow, Group};
    use abide_model::testing::CountingView;

    use super::*;

    #[test]
    fn refresh_with_many_groups_visits_few_rows_and_reaches_the_exact_total() {
        let mut view = CountingView::default();
        for (status, key) in (0..12_000).map(|key| (StatusKind::Queued, key)).chain([(StatusKind::Paused, 0)]) {
            let group = Group { status, service: "S".into(), handler: "h".into(), code: 0, detail: key.to_string() };
            view.rows.put::<Counts>(&group, &CountRow { count: 2 });
        }
        let mut counts = InvocationCounts::default();
        for _ in 0..50 {
            counts.refresh(&view);
            assert!(view.take_visited() <= ROWS_PER_REFRESH_MAX + 1);
            assert!(counts.totals()[&StatusKind::Queued] > 0);
            assert_eq!(counts.totals()[&StatusKind::Paused], 2);
        }
        assert_eq!(counts.totals()[&StatusKind::Queued], 24_000);
        view.rows.0.clear();
        counts.refresh(&view);
        counts.refresh(&view);
        assert!(counts.totals().values().all(|count| *count == 0));
    }
}
