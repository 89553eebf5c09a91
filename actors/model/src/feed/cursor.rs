//! The positions of a feed's readers.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message;

/// The position of a pass in one partition. The default starts a pass.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedPosition {
    /// The last number read. During the walk, it is the feed's last number when the pass began.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The encoded key of the object or entry at which the walk continues. It is empty after the walk.
    #[prost(bytes = "bytes", tag = "2")]
    pub walk_key: Bytes,
}

impl FeedPosition {
    /// Returns whether the pass has not finished its walk.
    #[must_use]
    pub fn is_walking(&self) -> bool {
        self.number == 0 || !self.walk_key.is_empty()
    }
}

/// The position of a pass in all partitions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedCursor {
    /// Identifies the cluster and its founding.
    #[prost(string, tag = "1")]
    pub origin: String,
    #[prost(string, tag = "2")]
    pub service: String,
    /// The partition that the next page reads first, so that a busy one cannot starve the others.
    #[prost(uint32, tag = "3")]
    pub next_partition: u32,
    #[prost(message, repeated, tag = "4")]
    pub positions: Vec<FeedPosition>,
}

impl FeedCursor {
    /// Returns the inverse of `to_string`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let cursor = Self::decode(&*URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        ((cursor.next_partition as usize) < cursor.positions.len()).then_some(cursor)
    }
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.encode_to_vec()))
    }
}
