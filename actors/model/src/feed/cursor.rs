//! The positions of a feed's readers.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;

/// The position of a pass in one partition. The default starts a pass.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FeedPosition {
    /// The last number read.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The feed's last number when the pass began, or 0 once `number` has reached it. The pass needs no earlier marks,
    /// because it has never seen their subjects.
    #[prost(uint64, tag = "2")]
    pub pass_start: u64,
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
