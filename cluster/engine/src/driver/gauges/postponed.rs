//! Counts the transactions that back off although nothing is broken, so that alerts can ignore them.

use std::collections::BTreeMap;

use abide_inspect::is_postponed;
use abide_model::table::{Counts, Group, StatusKind, Table as _};
use abide_model::view::{RawView, ReadError, View as _};

/// The groups of retrying invocations that a refresh reads. Further groups count as failing.
const GROUPS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct PostponedCount {
    /// A group is classified only once, because that scan passes the deleted rows of all its earlier retries.
    is_postponed: BTreeMap<Group, bool>,
}

impl PostponedCount {
    pub(super) fn refresh(&mut self, view: &dyn RawView) -> Result<u64, ReadError> {
        let known = std::mem::take(&mut self.is_postponed);
        let status = StatusKind::BackingOff as u8;
        let mut count = 0;
        for (group, row) in view.page::<Counts>(&[Counts::TAG, status], &[Counts::TAG, status + 1], GROUPS_MAX)? {
            let is_counted = known.get(&group).copied().map_or_else(|| is_postponed(view, &group), Ok)?;
            if is_counted {
                count += row.count;
            }
            self.is_postponed.insert(group, is_counted);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;
    use abide_model::error::KEY_BUSY;
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::protocol::Failure;
    use abide_model::table::{CountRow, Empty, InvocationRow, Invocations, Listing, Listings, Status};
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn refresh_counts_busy_keys_but_no_failures() {
        let mut rows = MemoryView::default();
        for (count, failure) in [(2, Failure::coded(409, KEY_BUSY, "busy")), (5, Failure::new(404, "no handler"))] {
            let id = InvocationId { partition_key: PartitionKey(count), unique: 1 };
            let row = InvocationRow {
                target: Some(Target { part: Some(Box::default()), ..Target::default() }),
                status: Some(Status::BackingOff(1)),
                last_failure: Some(failure),
                ..InvocationRow::default()
            };
            let listing = Listing::of(id, &row);
            rows.put::<Invocations>(&id, &row);
            rows.put::<Listings>(&listing, &Empty {});
            rows.put::<Counts>(&listing.group, &CountRow { count });
        }
        let mut postponed = PostponedCount::default();
        for _ in 0..2 {
            assert_eq!(postponed.refresh(&rows).unwrap(), 2);
        }
    }
}
