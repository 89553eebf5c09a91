//! Counts invocations by status and handler for the metrics, with a fixed amount of work per refresh.
//!
//! The table of counts has a row for every key with waiting invocations, so it grows with the data. A refresh reads a
//! slice of each status, and the next one continues after it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_model::table::{Counts, Group, StatusKind, Table as _};
use abide_model::view::RawView;

use crate::activity::HandlerName;

/// Rows that one refresh reads per status and partition.
const ROWS_PER_REFRESH_MAX: usize = 1_024;

/// The invocations of one partition that have not ended or have failed.
#[derive(Default)]
pub(super) struct InvocationCounts(BTreeMap<StatusKind, CountScan>);

#[derive(Default)]
struct CountScan {
    /// The key at which the scan in progress continues.
    next: Option<Vec<u8>>,
    /// The sums of the rows before `next`.
    partial: BTreeMap<HandlerName, u64>,
    /// The sums of the last complete scan.
    totals: BTreeMap<HandlerName, u64>,
}

impl InvocationCounts {
    pub(super) fn refresh(&mut self, view: &dyn RawView) {
        for status in StatusKind::ALL {
            let scan = self.0.entry(status).or_default();
            let from = scan.next.take().unwrap_or_else(|| vec![Counts::TAG, status as u8]);
            let mut left = ROWS_PER_REFRESH_MAX;
            // A store that fails to read stops the driver at the next command.
            let _ = view.scan_raw(&from, &[Counts::TAG, status as u8 + 1], &mut |key, value| {
                if let (Ok(Group { service, handler, .. }), Ok(row)) =
                    (Counts::decode_key(key), Counts::decode_value(value))
                {
                    *scan.partial.entry(HandlerName { service, handler }).or_default() += row.count;
                }
                left -= 1;
                if left > 0 {
                    return ControlFlow::Continue(());
                }
                scan.next = Some([key, &[0]].concat());
                ControlFlow::Break(())
            });
            if scan.next.is_none() {
                scan.totals = std::mem::take(&mut scan.partial);
            }
        }
    }

    pub(super) fn totals(&self) -> BTreeMap<StatusKind, u64> {
        self.0.keys().map(|status| (*status, self.by_handler(*status).values().sum())).collect()
    }

    /// A growing backlog shows before its scan is complete.
    pub(super) fn by_handler(&self, status: StatusKind) -> BTreeMap<&HandlerName, u64> {
        let mut counts = BTreeMap::new();
        for (name, count) in self.0.get(&status).into_iter().flat_map(|scan| scan.totals.iter().chain(&scan.partial)) {
            let known: &mut u64 = counts.entry(name).or_default();
            *known = (*known).max(*count);
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use abide_model::table::CountRow;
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
