//! Finds the oldest pending invocation of a partition, with a fixed amount of work per refresh.

use std::ops::ControlFlow;

use abide_inspect::pending_since;
use abide_model::id::Millis;
use abide_model::table::{Counts, Group, StatusKind, Table as _};
use abide_model::view::RawView;

/// Queues that one refresh inspects. The next refresh continues after them.
const QUEUES_PER_REFRESH_MAX: usize = 64;

#[derive(Default)]
pub(super) struct OldestPending {
    /// The key at which the scan continues.
    next: Option<Vec<u8>>,
    /// The oldest queue so far. Each refresh reads it again, so the result never overstates the age.
    oldest: Option<Group>,
}

impl OldestPending {
    /// Returns the time since which the oldest known invocation has waited.
    pub(super) fn refresh(&mut self, view: &dyn RawView) -> Option<Millis> {
        let status = StatusKind::Queued as u8;
        let from = self.next.take().unwrap_or_else(|| vec![Counts::TAG, status]);
        let mut groups = Vec::new();
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &[Counts::TAG, status + 1], &mut |key, _| {
            groups.extend(Counts::decode_key(key));
            if groups.len() < QUEUES_PER_REFRESH_MAX {
                return ControlFlow::Continue(());
            }
            self.next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        });
        groups.extend(self.oldest.take());
        let (since, group) =
            groups.into_iter().filter_map(|group| Some((pending_since(view, &group).ok()??, group))).min()?;
        self.oldest = Some(group);
        Some(since)
    }
}
