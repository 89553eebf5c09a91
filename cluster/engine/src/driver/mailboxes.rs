//! Reports mailboxes that fill up, in the log and as metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_storage::{LogStore, StateStore};
use tokio::time::Instant;

use super::Driver;

/// Time between two warnings of the same severity for one partition.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The time of the last warning, by partition and by whether the mailbox was full.
pub(super) type MailboxWarnings = BTreeMap<(PartitionId, bool), Instant>;

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Counts the crowded mailboxes of each partition that this node leads, and warns of the longest.
    pub(super) fn report_mailboxes(&mut self) {
        let limit = self.quotas().mailbox;
        for id in (0..self.settings.partitions).map(PartitionId) {
            // A view that fails to read stops the driver elsewhere.
            let found = self.leads(id).then(|| abide_inspect::crowded_mailboxes(self.view(id), limit));
            let crowded = found.and_then(Result::ok).unwrap_or_default();
            let full = crowded.iter().filter(|mailbox| mailbox.is_full()).count();
            self.metrics.set_mailboxes(id, crowded.len() as u64, full as u64);
            let Some(longest) = crowded.iter().max_by_key(|mailbox| mailbox.queued) else { continue };
            let warning = (id, longest.is_full());
            if self.mailbox_warnings.get(&warning).is_some_and(|last| last.elapsed() < WARNING_INTERVAL) {
                continue;
            }
            self.mailbox_warnings.insert(warning, Instant::now());
            let state = if longest.is_full() { "full and refuses clients" } else { "half full" };
            tracing::warn!(
                service = ?longest.service,
                key = ?longest.key,
                queued = longest.queued,
                limit,
                others = crowded.len() - 1,
                "a mailbox is {state}; `abide status` shows the invocation that holds its key"
            );
        }
    }
}
