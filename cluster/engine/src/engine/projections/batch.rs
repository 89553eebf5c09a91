//! The contents of a batch, and the position that a sink stores with it.

use std::ops::RangeInclusive;

use abide_host::Refusal;
use abide_model::collection::{KEY_END, index_key};
use abide_model::feed::{FeedItem, FeedItemKind, FeedPosition};
use abide_model::id::PartitionId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::engine::feeds::{entry_key_json, unreadable};
use crate::random;
use crate::sink::{ProjectedEntry, ProjectedObject, SinkBatch, TruncatedCollection};

/// Sinks store this as JSON, so the names of the fields must not change.
#[derive(Serialize, Deserialize)]
pub(super) struct PassPosition {
    /// Random, because a restore or a reset would repeat the values of a counter.
    pub(super) pass: i64,
    pub(super) number: u64,
    pub(super) walk_key: Vec<u8>,
    /// Whether the pass has caught up once, and has removed the rows of other passes.
    pub(super) has_swept: bool,
    /// The fingerprint of the program that has converted the objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) converter: Option<u64>,
    /// Gives each retry of refused rows another position, which fences a late one.
    #[serde(default)]
    pub(super) retries: u64,
}

impl PassPosition {
    pub(super) fn new_pass(converter: Option<u64>) -> Self {
        Self {
            pass: random::u64().cast_signed(),
            number: 0,
            walk_key: Vec::new(),
            has_swept: false,
            converter,
            retries: 0,
        }
    }

    pub(super) fn in_feed(&self) -> FeedPosition {
        FeedPosition { number: self.number, walk_key: Bytes::copy_from_slice(&self.walk_key) }
    }
}

/// Returns the hashes of the keys that a partition owns.
pub(super) fn hash_range(partition: PartitionId, partitions: u32) -> RangeInclusive<u64> {
    let next = PartitionId(partition.0 + 1);
    let last = if next.0 == partitions { u64::MAX } else { next.first_key(partitions).0 - 1 };
    partition.first_key(partitions).0..=last
}

/// Sorts items into the lists of a batch. All items show one moment, so only their removals need to come first.
pub(super) fn fill(batch: &mut SinkBatch, items: Vec<FeedItem>) -> Result<(), Refusal> {
    for item in items {
        let collection = item.collection.unwrap_or_default();
        let truncated =
            |key, below: &[u8]| TruncatedCollection { key, collection, below: Bytes::copy_from_slice(below) };
        match item.kind() {
            FeedItemKind::Object => batch.objects.push(ProjectedObject { key: item.key, fields: item.fields }),
            FeedItemKind::RemovedObject => batch.removed.push(item.key),
            FeedItemKind::ErasedObject => batch.erased.push(item.digest[..].try_into().map_err(unreadable)?),
            FeedItemKind::TrimmedLog => batch.truncated.push(truncated(item.key, &index_key(item.first))),
            FeedItemKind::RemovedCollection => batch.truncated.push(truncated(item.key, KEY_END)),
            FeedItemKind::Entry => {
                let json_key = entry_key_json(&item)?;
                let FeedItem { key, entry_key: encoded_key, value, .. } = item;
                batch.entries.push(ProjectedEntry { key, collection, encoded_key, json_key, value });
            }
        }
    }
    Ok(())
}
