//! Counts the permits of cluster-wide limits by name, with a fixed amount of work per refresh.
//!
//! The table of limits has a row for every busy tenant. A refresh reads a slice of it, and the next one continues after
//! that slice.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_model::table::{Limits, Table as _};
use abide_model::view::RawView;

/// Rows that one refresh reads per partition.
const ROWS_PER_REFRESH_MAX: usize = 256;
/// Maximum names that one scan counts. Each name has its own series.
const NAMES_MAX: usize = 256;

/// The held and the awaited permits, by the name of the limit.
type Totals = BTreeMap<String, (u64, u64)>;

#[derive(Default)]
pub(super) struct PermitCounts {
    /// The key at which the scan in progress continues.
    next: Option<Vec<u8>>,
    /// The sums of the rows before `next`.
    partial: Totals,
    /// The names in the last complete scan.
    reported: BTreeSet<String>,
}

impl PermitCounts {
    /// Returns the gauges to set, which are none until a scan is complete.
    pub(super) fn refresh(&mut self, view: &dyn RawView) -> Totals {
        let from = self.next.take().unwrap_or_else(|| vec![Limits::TAG]);
        let mut left = ROWS_PER_REFRESH_MAX;
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &[Limits::TAG + 1], &mut |key, value| {
            if let (Ok(limit), Ok(row)) = (Limits::decode_key(key), Limits::decode_value(value))
                && (self.partial.len() < NAMES_MAX || self.partial.contains_key(&limit.name))
            {
                let (held, waiting) = self.partial.entry(limit.name).or_default();
                *held += u64::from(row.held) + u64::from(row.cooling);
                *waiting += row.waiting;
            }
            left -= 1;
            if left > 0 {
                return ControlFlow::Continue(());
            }
            self.next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        });
        if self.next.is_some() {
            return Totals::new();
        }
        let found = std::mem::take(&mut self.partial);
        let mut totals = self.reset();
        self.reported = found.keys().cloned().collect();
        totals.extend(found);
        totals
    }

    /// Forgets all limits, and returns zeros for those that were reported.
    pub(super) fn reset(&mut self) -> Totals {
        std::mem::take(self).reported.into_iter().map(|name| (name, (0, 0))).collect()
    }
}

#[cfg(test)]
mod tests {
    use abide_model::permit::{LimitId, LimitRow};
    use abide_model::testing::CountingView;

    use super::*;

    #[test]
    fn refresh_with_many_tenants_sums_them_in_slices_and_resets_an_unused_limit() {
        let mut view = CountingView::default();
        for tenant in 0..300 {
            let limit = LimitId { name: "smtp".into(), tenant: tenant.to_string(), is_rate: true, window: 0 };
            view.rows.put::<Limits>(&limit, &LimitRow { held: 1, cooling: 1, waiting: 3, ..LimitRow::default() });
        }
        let mut counts = PermitCounts::default();
        let smtp = |sums| Totals::from([("smtp".to_owned(), sums)]);
        assert_eq!(counts.refresh(&view), Totals::new());
        assert_eq!(view.take_visited(), ROWS_PER_REFRESH_MAX);
        assert_eq!(counts.refresh(&view), smtp((600, 900)));
        view.rows.0.clear();
        assert_eq!(counts.refresh(&view), smtp((0, 0)));
        assert_eq!(counts.refresh(&view), Totals::new());
    }
}
