//! Feeds list the data of a service in the order of its last change. Since level 13.
//!
//! A *subject* is an object, a collection or an entry. It has at most one row in [`FeedChanges`], and each change moves
//! that row to the partition's next number. The row holds no state, so a reader looks up the current one. The row of a
//! removed subject is a *mark*, and expires.
//!
//! A subject has no row until its first change after the feed's creation. A pass therefore starts with a *walk*, which
//! reads the objects and entries in key order. It then reads the changes since its start.

mod cursor;
mod scan;
mod walk;

use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};

use crate::raw::RowKey;
use crate::table::key::KeyWriter;
use crate::table::{FeedChanges, FeedSubjects, Table as _};
pub use cursor::{FeedCursor, FeedPosition};
pub use scan::{FeedItem, FeedItemKind, FeedScan, FeedScanEnd, FeedSlice};

/// The SHA-256 of an object's key.
pub type KeyDigest = [u8; 32];

#[must_use]
pub fn key_digest(key: &str) -> KeyDigest {
    Sha256::digest(key.as_bytes()).into()
}

/// Returns the key in [`FeedChanges`].
#[must_use]
pub fn change_key(service: &str, number: u64) -> RowKey {
    let mut out = KeyWriter::new(FeedChanges::TAG);
    out.text(service);
    out.u64(number);
    out.finish()
}

/// Returns the key in [`FeedSubjects`] for the key of an object's or an entry's row. The subject of a collection is
/// that of an entry with an empty key.
#[must_use]
pub fn subject_key(row_key: &[u8]) -> RowKey {
    let mut out = KeyWriter::new(FeedSubjects::TAG);
    out.rest(&row_key[1..]);
    out.finish()
}

/// Creates or drops the feed of a service in one partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedCommand {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(bool, tag = "2")]
    pub drops: bool,
    /// Additions to [`FeedRow::locations`], also for an existing feed.
    #[prost(string, repeated, tag = "4")]
    pub locations: Vec<String>,
    /// Whether the earlier locations stay.
    #[prost(bool, tag = "5")]
    pub keeps_locations: bool,
}

/// The numbers are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum FeedPhase {
    Absent = 0,
    Ready = 1,
    Dropping = 2,
}

impl FeedPhase {
    /// Returns whether the feed records changes and can be read.
    #[must_use]
    pub fn is_maintained(self) -> bool {
        self == Self::Ready
    }
}

/// A feed in one partition. The row outlives a drop, so a new feed never repeats a number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedRow {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(enumeration = "FeedPhase", tag = "2")]
    pub phase: i32,
    #[prost(uint64, tag = "3")]
    pub last_number: u64,
    /// The number of the feed's creation. No change has it.
    #[prost(uint64, tag = "4")]
    pub first_number: u64,
    /// Removals up to this number may have no mark.
    #[prost(uint64, tag = "5")]
    pub forgotten_number: u64,
    /// The encoded key at which the drop continues.
    #[prost(bytes = "bytes", tag = "6")]
    pub cursor: Bytes,
    #[prost(uint64, tag = "7")]
    pub created_at: u64,
    /// The places into which projections have copied the feed. Since level 14.
    #[prost(string, repeated, tag = "9")]
    pub locations: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedChangeRow {
    /// The encoded key in [`FeedSubjects`], or the [`KeyDigest`] of an erased object.
    #[prost(bytes = "bytes", tag = "1")]
    pub subject: Bytes,
    #[prost(bool, tag = "2")]
    pub is_erased: bool,
    /// The log time at which a mark expires; 0 for a subject that exists.
    #[prost(uint64, tag = "3")]
    pub expires_at: u64,
}

/// The place of a subject in [`FeedChanges`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FeedSubjectRow {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// As [`FeedChangeRow::expires_at`]. The copy saves each change a read.
    #[prost(uint64, tag = "2")]
    pub expires_at: u64,
}
