//! Segments: the committed log entries that one node uploads at a time. Field numbers are persisted.

use abide_model::command::Entry;
use abide_model::id::{Millis, PartitionId};
use bytes::Bytes;
use prost::Message;

use crate::SnapshotError;
use crate::limits::SEGMENT_BYTES_MAX;

/// The fastest level that still uses entropy coding.
const COMPRESSION_LEVEL: i32 = 1;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Segment {
    #[prost(string, tag = "1")]
    pub(crate) cluster_id: String,
    /// Names the log; see [`crate::SnapshotMeta::founded_at`].
    #[prost(uint64, tag = "2")]
    pub founded_at: u64,
    /// The runs of one partition are in order.
    #[prost(message, repeated, tag = "3")]
    pub runs: Vec<LogRun>,
}

impl Segment {
    #[must_use]
    pub fn new(founded_at: u64) -> Self {
        Self { founded_at, ..Self::default() }
    }
}

/// Consecutive entries of one partition. A run without entries only confirms that the log has not grown.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LogRun {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// The index before the first entry.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// The index of the last entry.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    /// The hash of all writes up to `last`, if the node knew it.
    #[prost(fixed64, optional, tag = "4")]
    pub state_hash: Option<u64>,
    /// The time of day through which the log up to `last` has every acknowledged change, or 0 if that is unknown.
    #[prost(uint64, tag = "5")]
    pub complete_at: u64,
    /// The time of day at which the node read the entries.
    #[prost(uint64, tag = "6")]
    pub read_at: u64,
    /// The lead of log time over the time of day at `read_at`, in ms.
    #[prost(uint64, tag = "7")]
    pub lead_ms: u64,
    /// A zstd frame of [`EntryList`]; empty if the entries are in `plain`.
    #[prost(bytes = "bytes", tag = "8")]
    compressed: Bytes,
    #[prost(message, repeated, tag = "9")]
    plain: Vec<SavedEntry>,
}

/// A committed entry. Changes of members have no data, because a restore replaces the members.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SavedEntry {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct EntryList {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<SavedEntry>,
}

impl LogRun {
    /// Creates an uncompressed run of the `entries` that follow the index `after`.
    #[must_use]
    pub fn new(partition: PartitionId, after: u64, entries: Vec<SavedEntry>) -> Self {
        Self { partition: partition.0, after, last: after + entries.len() as u64, plain: entries, ..Self::default() }
    }

    pub fn compress(mut self) -> Result<Self, SnapshotError> {
        if !self.plain.is_empty() {
            let list = EntryList { entries: std::mem::take(&mut self.plain) };
            let frame = zstd::bulk::compress(&list.encode_to_vec(), COMPRESSION_LEVEL);
            self.compressed = frame.map_err(|error| SnapshotError::Interrupted { reason: error.to_string() })?.into();
        }
        Ok(self)
    }

    pub fn entries(&self) -> Result<Vec<SavedEntry>, SnapshotError> {
        let damaged = |reason: String| {
            let object = format!("the log of {} after entry {}", PartitionId(self.partition), self.after);
            SnapshotError::Damaged { object, reason }
        };
        let entries =
            if self.compressed.is_empty() { self.plain.clone() } else { self.decompress().map_err(damaged)? };
        if self.after.checked_add(entries.len() as u64) != Some(self.last) {
            return Err(damaged("it has the wrong number of entries".into()));
        }
        Ok(entries)
    }

    /// The error describes the damage.
    fn decompress(&self) -> Result<Vec<SavedEntry>, String> {
        let stated = zstd::zstd_safe::get_frame_content_size(&self.compressed).ok().flatten();
        let size = stated.filter(|size| *size <= SEGMENT_BYTES_MAX).ok_or("its size is invalid")?;
        let plain = zstd::bulk::decompress(&self.compressed, size as usize).map_err(|error| error.to_string())?;
        Ok(EntryList::decode(Bytes::from(plain)).map_err(|error| error.to_string())?.entries)
    }

    /// Returns the time of day of one of its entries. Without a date of its own, the uploader's lead must stand in for the
    /// proposer's.
    #[must_use]
    pub fn time_of(&self, entry: &Entry) -> Millis {
        let date = if entry.date > 0 { entry.date } else { entry.proposed_at.saturating_sub(self.lead_ms) };
        Millis(date.min(self.read_at))
    }

    #[must_use]
    pub fn to_stored(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Returns `None` unless `stored` is from [`Self::to_stored`].
    #[must_use]
    pub fn from_stored(stored: Bytes) -> Option<Self> {
        Self::decode(stored).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_plain_or_compressed_returns_exactly_its_entries() {
        let entries = vec![SavedEntry { term: 3, data: vec![7; 1_000].into() }, SavedEntry::default()];
        let plain = LogRun::new(PartitionId(1), 5, entries.clone());
        let compressed = plain.clone().compress().unwrap();
        assert!(compressed.to_stored().len() < 100);
        for run in [plain, compressed] {
            assert_eq!(LogRun::from_stored(run.to_stored().into()).unwrap().entries().unwrap(), entries);
            assert!(LogRun { last: 8, ..run }.entries().is_err());
        }
    }
}
