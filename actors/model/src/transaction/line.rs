//! A *line* lists a postponed sent transaction, and the later ones with the same objects and priority.
//!
//! It is a ring through an *anchor*, whose successor is the oldest member. Links need no scan, which would pass the
//! tombstones of all earlier members. An empty line has no row.

use bytes::Bytes;
use prost::Message;

use crate::command::Target;
use crate::id::{InvocationId, PartitionKey, sha_128};

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LineRow {
    /// Binary id of a member or of the anchor.
    #[prost(bytes = "bytes", tag = "1")]
    pub previous: Bytes,
    /// Likewise.
    #[prost(bytes = "bytes", tag = "2")]
    pub next: Bytes,
    /// Whether the member is pending outside of its mailbox. The oldest member never is.
    #[prost(bool, tag = "3")]
    pub is_parked: bool,
}

/// Returns the anchor for the transaction that begins with the part `first`.
#[must_use]
pub fn line_anchor(first: &Target) -> InvocationId {
    let key = first.key.as_deref().unwrap_or_default();
    let later = first.later_parts().iter().flat_map(|part| [part.service.as_str(), &part.key]);
    let names = [first.service.as_str(), key].into_iter().chain(later);
    let objects = names.map(|name| format!("{}:{name}", name.len())).collect::<Vec<_>>().join(",");
    let text = format!("line,{},{objects}", i32::from(first.class()));
    InvocationId { partition_key: PartitionKey::of(key), unique: sha_128(&text) }
}
