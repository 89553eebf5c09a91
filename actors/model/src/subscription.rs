//! Subscriptions, which turn the records of Kafka topics into invocations. Since level 14.
//!
//! The meta group stores the definitions. A *source* is one topic partition of one subscription. Its *home* partition
//! stores its offset, in the same commit as the invocations ([`Ingest`]).
//!
//! The offsets of a deleted subscription stay, in one small row per source.

use std::collections::BTreeMap;
use std::fmt;

use prost::Message;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use crate::base62;
use crate::command::Invoke;
use crate::erasure::KeySelection;
use crate::feed::key_digest;
use crate::id::{InvocationId, Millis, PartitionKey};
use crate::protocol::Failure;

/// Maximum subscriptions of a cluster. Each one takes threads and connections on the nodes that read it.
pub const SUBSCRIPTIONS_MAX: usize = 128;
/// Maximum encoded bytes of a [`SubscriptionsRow`], because every node keeps it in memory.
pub const DEFINITION_BYTES_MAX: usize = 1 << 20;
/// Longest subscription id, in bytes.
const ID_BYTES_MAX: usize = 64;
/// Maximum bytes of a source's last error that are kept.
const ERROR_BYTES_MAX: usize = 512;
const ID_DIGITS: usize = 22;

/// The client properties whose values no response shows.
pub const SECRET_PROPERTIES: [&str; 5] =
    ["sasl.username", "sasl.password", "ssl.key.pem", "ssl.key.password", "ssl.keystore.password"];

/// Properties of the Kafka client, by name.
pub type ClientProperties = BTreeMap<String, String>;

/// Returns the default id of a subscription. If it is created again, it thus finds its earlier offsets.
#[must_use]
pub fn derive_id(source: &str, sink: &str) -> String {
    let mut id = "sub_1".to_owned();
    base62::encode(xxh3_128(format!("{source},{sink}").as_bytes()), ID_DIGITS, &mut id);
    id
}

/// Returns `bytes` if they are a subscription id. Such an id is longer than a binary invocation id, so
/// [`Invoke::invoked_by`] can hold either.
#[must_use]
pub fn as_id(bytes: &[u8]) -> Option<&str> {
    let is_id = (InvocationId::LEN + 1..=ID_BYTES_MAX).contains(&bytes.len())
        && bytes.strip_prefix(b"sub_")?.iter().all(u8::is_ascii_alphanumeric);
    str::from_utf8(bytes).ok().filter(|_| is_id)
}

/// All definitions. As a command, the row replaces the stored one whose version is one less.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionsRow {
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// By name.
    #[prost(btree_map = "string, message", tag = "2")]
    pub clusters: BTreeMap<String, KafkaClusterRow>,
    /// By id.
    #[prost(btree_map = "string, message", tag = "3")]
    pub subscriptions: BTreeMap<String, SubscriptionRow>,
    /// By the id of the subscription. An entry outlives its subscription, as the offsets do.
    #[prost(btree_map = "string, message", tag = "4")]
    pub erased: BTreeMap<String, ErasedKeys>,
}

impl SubscriptionsRow {
    /// Returns the properties of the subscription's cluster, overridden by its options.
    #[must_use]
    pub fn properties_of(&self, subscription: &SubscriptionRow) -> ClientProperties {
        let shared = self.clusters.get(&subscription.cluster).map(|cluster| &cluster.properties.values);
        let all = shared.into_iter().flatten().chain(&subscription.options.values);
        all.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
}

/// The keys whose erasures a restore has repeated. Kafka still has their earlier records, which must not run again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasedKeys {
    /// The start of the latest erasure in ms since the Unix epoch, by the digest of its key or prefix.
    #[prost(btree_map = "fixed64, uint64", tag = "1")]
    times: BTreeMap<u64, u64>,
    /// In bytes.
    #[prost(uint64, repeated, tag = "2")]
    prefix_lengths: Vec<u64>,
    /// The latest of `times`.
    #[prost(uint64, tag = "3")]
    until: u64,
    /// The end of each partition of the topic at some time after the restore. Empty until a reader has measured it.
    #[prost(uint64, repeated, tag = "4")]
    pub ends: Vec<u64>,
}

impl ErasedKeys {
    pub fn insert(&mut self, keys: &KeySelection, erased_at: Millis) {
        let time = self.times.entry(Self::digest(keys.is_prefix, &keys.key)).or_default();
        *time = erased_at.0.max(*time);
        self.until = erased_at.0.max(self.until);
        self.ends.clear();
        let length = keys.key.len() as u64;
        if keys.is_prefix && !self.prefix_lengths.contains(&length) {
            self.prefix_lengths.push(length);
        }
    }

    /// Returns whether an erasure of `key` began at `published_at` or later.
    #[must_use]
    pub fn covers(&self, key: &str, published_at: Millis) -> bool {
        if published_at.0 > self.until {
            return false;
        }
        let prefixes = self.prefix_lengths.iter().filter_map(|length| key.get(..usize::try_from(*length).ok()?));
        let mut digests = prefixes.map(|prefix| Self::digest(true, prefix)).chain([Self::digest(false, key)]);
        digests.any(|digest| self.times.get(&digest).is_some_and(|erased_at| published_at.0 <= *erased_at))
    }

    fn digest(is_prefix: bool, key: &str) -> u64 {
        let digest = key_digest(&format!("{is_prefix} {key}"));
        u64::from_be_bytes(std::array::from_fn(|index| digest[index]))
    }
}

/// [`ClientProperties`] whose debug output omits the values.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct StoredProperties {
    #[prost(btree_map = "string, string", tag = "1")]
    pub values: BTreeMap<String, String>,
}

impl fmt::Debug for StoredProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct KafkaClusterRow {
    #[prost(message, required, tag = "1")]
    pub properties: StoredProperties,
    /// In ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub created_at: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionRow {
    #[prost(string, tag = "1")]
    pub cluster: String,
    #[prost(string, tag = "2")]
    pub topic: String,
    #[prost(string, tag = "3")]
    pub service: String,
    #[prost(string, tag = "4")]
    pub handler: String,
    #[prost(message, required, tag = "5")]
    pub options: StoredProperties,
    #[prost(bool, tag = "6")]
    pub paused: bool,
    /// One for each known partition of the topic.
    #[prost(message, repeated, tag = "7")]
    pub starts: Vec<SourceStart>,
}

impl SubscriptionRow {
    #[must_use]
    pub fn source_uri(&self) -> String {
        format!("kafka://{}/{}", self.cluster, self.topic)
    }

    #[must_use]
    pub fn sink_uri(&self) -> String {
        format!("service://{}/{}", self.service, self.handler)
    }

    /// Returns the sources of the subscription `id`, with their starts.
    pub fn sources<'a>(&'a self, id: &'a str) -> impl Iterator<Item = (SourceId, &'a SourceStart)> {
        (0..).zip(&self.starts).map(move |(partition, start)| {
            (SourceId { subscription: id.to_owned(), topic: self.topic.clone(), partition }, start)
        })
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct SourceId {
    #[prost(string, tag = "1")]
    pub subscription: String,
    #[prost(string, tag = "2")]
    pub topic: String,
    /// The partition of the topic.
    #[prost(uint32, tag = "3")]
    pub partition: u32,
}

impl SourceId {
    /// Returns the hash that selects the home partition. Consecutive sources get hashes that lie far apart, so that a
    /// few of them already spread over the nodes.
    #[must_use]
    pub fn partition_key(&self) -> PartitionKey {
        const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;
        let first = PartitionKey::of(&self.subscription).0;
        PartitionKey(first.wrapping_add(GOLDEN_RATIO.wrapping_mul(self.partition.into())))
    }
}

/// The progress of a source. It only grows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct SourcePosition {
    /// Grows with each seek.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// The offset of the next record.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

/// The place at which a source begins, after the creation of its subscription or a seek.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SourceStart {
    #[prost(message, required, tag = "1")]
    pub row: SourceRow,
    /// The stored position that the seek has found.
    #[prost(message, optional, tag = "2")]
    pub replaces: Option<SourcePosition>,
}

impl SourceStart {
    /// Returns the state of the source, given the row of its home partition.
    #[must_use]
    pub fn current(&self, stored: Option<&SourceRow>) -> SourceRow {
        if let Some(stored) = stored.filter(|stored| stored.position.epoch >= self.row.position.epoch) {
            return stored.clone();
        }
        let mut row = self.row.clone();
        // The snapshot of the meta group can be newer than the restored cut. The seek would then skip other records.
        if stored.map(|stored| stored.position) < self.replaces {
            let error = "a restore has lost records from before the last seek";
            row.halt(SourceStatus::Stopped, error, Millis(row.position.epoch));
        }
        row
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SourceRow {
    #[prost(message, required, tag = "1")]
    pub position: SourcePosition,
    /// The offset after the newest record, when the reader last checked.
    #[prost(uint64, tag = "2")]
    pub end: u64,
    /// Kafka's id of the topic that the offsets belong to; empty while unknown.
    #[prost(string, tag = "3")]
    pub topic_id: String,
    #[prost(enumeration = "SourceStatus", tag = "4")]
    pub status: i32,
    /// The cause of the last halt. It stays after the reading has continued.
    #[prost(string, tag = "5")]
    pub error: String,
    /// The start of that halt, in ms since the Unix epoch.
    #[prost(uint64, tag = "6")]
    pub error_at: u64,
    /// The last record that was read since the start or a seek, while Kafka has it.
    #[prost(message, optional, tag = "7")]
    pub last_record: Option<RecordMark>,
    /// Kafka's number of the leader that returned `last_record`, or else of the leader at the last check.
    #[prost(uint32, optional, tag = "8")]
    pub leader_epoch: Option<u32>,
}

/// Identifies a record. Kafka assigns its offset again if a broker that lacks it becomes the leader.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RecordMark {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(fixed32, tag = "2")]
    checksum: u32,
}

impl RecordMark {
    /// `timestamp` is in ms. The checksum is short, so it reveals little about an erased record.
    #[must_use]
    pub fn new(offset: u64, timestamp: i64, key: &[u8], value: &[u8]) -> Self {
        let of_key = xxh3_64_with_seed(key, timestamp.cast_unsigned());
        Self { offset, checksum: xxh3_64_with_seed(value, of_key) as u32 }
    }
}

impl SourceRow {
    /// Returns the number of offsets that remain to be read.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.end.saturating_sub(self.position.offset)
    }

    /// Records why the source is not read. Only a seek ends [`SourceStatus::Stopped`].
    pub fn halt(&mut self, status: SourceStatus, error: &str, now: Millis) {
        if self.status() == SourceStatus::Stopped {
            return;
        }
        if self.status() != status {
            self.error_at = now.0;
        }
        self.set_status(status);
        error[..error.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut self.error);
    }
}

/// The state of a source, from the best to the worst. The numbers are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum SourceStatus {
    Reading = 0,
    /// The handler is behind, or a disk is almost full.
    Waiting = 1,
    /// The last try failed, and the reader tries again.
    Failing = 2,
    /// Reading on would skip records.
    Stopped = 3,
}

/// Replaces the row of a source, and invokes the handler for the records in between.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Ingest {
    #[prost(message, required, tag = "1")]
    pub source: SourceId,
    /// The command has no effect unless this is the stored position.
    #[prost(message, optional, tag = "2")]
    pub previous: Option<SourcePosition>,
    #[prost(message, required, tag = "3")]
    pub row: SourceRow,
    /// In the order of their records.
    #[prost(message, repeated, tag = "4")]
    pub sends: Vec<Invoke>,
    #[prost(message, repeated, tag = "5")]
    pub rejected: Vec<RejectedRecord>,
}

/// A record that becomes a dead letter without running.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RejectedRecord {
    /// Its id belongs to the home partition. Its target is exclusive and has no key, which prevents a redrive.
    #[prost(message, required, tag = "1")]
    pub invoke: Invoke,
    #[prost(message, required, tag = "2")]
    pub failure: Failure,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(epoch: u64, offset: u64) -> SourceRow {
        SourceRow { position: SourcePosition { epoch, offset }, ..SourceRow::default() }
    }

    #[test]
    fn source_follows_the_later_of_its_start_and_its_row() {
        let created = SourceStart { row: row(0, 7), replaces: None };
        assert_eq!(created.current(None), row(0, 7));
        assert_eq!(created.current(Some(&row(0, 3))), row(0, 3), "a new subscription continues the old one");
        let sought = SourceStart { row: row(5, 100), replaces: Some(row(0, 20).position) };
        assert_eq!(sought.current(Some(&row(0, 25))), row(5, 100));
        assert_eq!(sought.current(Some(&row(5, 101))), row(5, 101));
        for restored in [None, Some(&row(0, 19))] {
            assert_eq!(sought.current(restored).status(), SourceStatus::Stopped);
        }
    }

    #[test]
    fn subscription_id_is_never_an_invocation_id() {
        let id = derive_id("kafka://a/b", "service://C/d");
        assert_eq!(as_id(id.as_bytes()), Some(id.as_str()));
        assert_eq!(as_id(&id.as_bytes()[..InvocationId::LEN]), None);
    }

    #[test]
    fn debug_output_of_properties_omits_the_values() {
        let properties = StoredProperties { values: [("sasl.password".into(), "hunter2".into())].into() };
        assert_eq!(format!("{properties:?}"), r#"{"sasl.password"}"#);
    }
}
