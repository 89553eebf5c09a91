//! Keeps committed entries for the continuous backup, and reads them for the archive.

use abide_model::id::PartitionId;
use abide_storage::LogEntry;

use super::Replicas;
use crate::driver::disk::{Disk, LogFetch};
use crate::driver::fatal::Fatal;

/// Bytes of entries that a node keeps while the store is down. Each partition gets an equal share.
const UNSAVED_BYTES_MAX: u64 = 1 << 30;
/// The least share, which also applies while the disk is almost full. It covers the time between two uploads.
const UNSAVED_BYTES_MIN: u64 = 16 << 20;
/// Bytes of entries that one request reads, so that it delays the driver only briefly.
const PAGE_BYTES: u64 = 512 << 10;

/// The response to a request for the applied entries after an index.
#[derive(Debug)]
pub(crate) enum LogPage {
    /// `state_hash` is present if the entries reach the applied index.
    Entries { entries: Vec<LogEntry>, state_hash: Option<u64> },
    /// The log begins after `start`.
    Trimmed { start: u64 },
    /// A write is in flight, or the replica has not applied that index yet.
    Later,
    /// This node has no sound replica.
    Absent,
}

impl Replicas {
    /// Returns the index up to which the backup allows a trim.
    pub(super) fn trim_limit(&self, id: PartitionId) -> u64 {
        let Some(saved) = self.cluster.unsaved_after(id) else { return u64::MAX };
        let share =
            if self.cluster.space().is_low() { 0 } else { UNSAVED_BYTES_MAX / u64::from(self.settings.partitions) };
        saved.max(self.partition(id).log_tail(share.max(UNSAVED_BYTES_MIN)))
    }

    pub(crate) fn read_log(&self, id: PartitionId, after: u64, disk: &Disk) -> Result<LogPage, Fatal> {
        let Some(partition) = self.get(id).filter(|_| self.is_readable(id)) else { return Ok(LogPage::Absent) };
        let applied = partition.applied_index();
        if after < partition.log_start() {
            return Ok(LogPage::Trimmed { start: partition.log_start() });
        }
        let fetch = LogFetch { partition: id, low: after + 1, high: applied + 1, max_bytes: PAGE_BYTES };
        let entries = if after < applied { disk.try_fetch(fetch)? } else { (after == applied).then(Vec::new) };
        Ok(entries.map_or(LogPage::Later, |entries| {
            let state_hash = (after + entries.len() as u64 == applied).then(|| partition.state_hash());
            LogPage::Entries { entries, state_hash }
        }))
    }
}
