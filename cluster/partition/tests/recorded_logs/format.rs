//! The format of a recording. The simulator includes this file to write one.

use abide_model::codec::{self, CodecError};
use abide_model::command::Entry;
use abide_partition::decode_entry;
use bytes::Bytes;
use prost::Message;

/// The committed logs of one simulated cluster.
#[derive(Message)]
pub(crate) struct Recording {
    #[prost(uint32, tag = "1")]
    pub(crate) partition_count: u32,
    #[prost(message, repeated, tag = "2")]
    pub(crate) groups: Vec<RecordedGroup>,
}

#[derive(Message)]
pub(crate) struct RecordedGroup {
    /// The number of a partition or of the meta group.
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    /// The whole log, from index 1.
    #[prost(message, repeated, tag = "2")]
    pub(crate) entries: Vec<RecordedEntry>,
}

#[derive(Message)]
pub(crate) struct RecordedEntry {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    /// The bytes that the log stored. Empty for raft's own entries.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
    /// The hash of all writes up to and including those of this entry.
    #[prost(fixed64, tag = "3")]
    pub(crate) state_hash: u64,
}

impl RecordedEntry {
    pub(crate) fn level(&self) -> u8 {
        self.data.first().copied().unwrap_or(codec::VERSION)
    }

    pub(crate) fn commands(&self) -> Result<Entry, CodecError> {
        if self.data.is_empty() { Ok(Entry::default()) } else { decode_entry(&self.data) }
    }
}
