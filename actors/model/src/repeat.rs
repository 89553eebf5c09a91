//! The record that an operator has run an ended invocation again, since level 17.
//!
//! A restart, a restart with another input and a redrive all leave this record. A retained result holds it in
//! [`crate::table::CompletionRow::repeated_as`]. Many invocations retain no result, and operators see them only as a dead
//! letter or in a node's memory. A row of [`crate::table::Receipts`] therefore holds the record too.

use bytes::Bytes;
use prost::Message;

use crate::id::{InvocationId, sha_128};

/// The time for which a receipt records a repeat, in ms.
pub const RECEIPT_RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// The invocations whose work a new one takes over.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Repeat {
    /// The invocation that the operator has named.
    #[prost(message, required, tag = "1")]
    pub original: EndedInvocation,
    /// Its latest repeat, if that has ended too. A bulk order would otherwise run the same work once more.
    #[prost(message, optional, tag = "2")]
    pub superseded: Option<EndedInvocation>,
}

impl Repeat {
    pub fn invocations(&self) -> impl Iterator<Item = &EndedInvocation> {
        std::iter::once(&self.original).chain(&self.superseded)
    }
}

/// An ended invocation as the proposer has seen it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EndedInvocation {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// Log time of its end, which distinguishes the uses of an id that derives from a key.
    #[prost(uint64, tag = "2")]
    pub ended_at: u64,
    /// Binary id of the recorded repeat that the operator has confirmed; empty if there must be none.
    #[prost(bytes = "bytes", tag = "3")]
    pub repeated_as: Bytes,
    #[prost(string, tag = "4")]
    pub service: String,
    /// The number of its dead letter. No index leads to a letter, so the proposer searches for it.
    #[prost(uint64, optional, tag = "5")]
    pub letter: Option<u64>,
}

/// Returns the key of the receipt that records the repeat of the invocation `id`, which ended at `ended_at`.
#[must_use]
pub fn receipt_key(id: InvocationId, ended_at: u64) -> InvocationId {
    InvocationId { partition_key: id.partition_key, unique: sha_128(&format!("repeat,{id},{ended_at}")) }
}
