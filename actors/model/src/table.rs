//! The catalogue of persistent tables of a partition.
//!
//! A key is the table's tag, one byte, then the parts below in an order-preserving form ([`key`]). A value is a
//! protobuf message in the versioned envelope of [`crate::codec`]. Tags are persisted and must never change or be
//! reused.
//!
//! | tag | table | key | value |
//! |---|---|---|---|
//! | 01 | [`Applied`] | – | how far the log is applied |
//! | 02 | [`Invocations`] | invocation | an invocation that is not completed |
//! | 03 | [`Completions`] | invocation | the retained result of a completed invocation, or a [pointer](result) to it |
//! | 04 | [`Journals`] | invocation, index u32 | a journal entry |
//! | 05 | [`Objects`] | service, key | version of the state, bounds of the mailbox, small state |
//! | 06 | [`States`] | service, key, field | the value of a field of larger state |
//! | 07 | [`Mailboxes`] | service, key, seq u64 | an exclusive invocation of normal priority in its order |
//! | 08 | [`Timers`] | due u64, kind u8, invocation, completion u32 | – |
//! | 09 | [`Outbox`] | target partition u32, seq u64 | a message for that partition |
//! | 0A | [`Sequences`] | direction u8, partition u32 | last sequence number |
//! | 0B | [`Ready`] | invocation | the term in which its attempt became due |
//! | 0C | [`Promises`] | workflow, key, name | a promise: its result, or its waiters |
//! | 0D | [`Expiries`] | due u64, kind u8, subject | – (expiry index) |
//! | 0E | [`Failures`] | invocation | the last failed attempts |
//! | 0F | [`Letters`] | service, seq u64 | a dead letter |
//! | 10 | [`LetterBounds`] | service | bounds of its dead letters |
//! | 11 | [`Schedules`] | schedule | a schedule |
//! | 12 | [`Lanes`] | service, key, class u8, seq u64 | an exclusive invocation of another priority in its order |
//! | 13 | [`Cluster`] | – | the cluster; this and all below in [`PartitionId::META`] only |
//! | 14 | [`Nodes`] | node u32 | a node of the cluster, also one that is gone |
//! | 15 | [`Placements`] | partition u32 | where the partition is wanted |
//! | 16 | [`Settings`] | name | a setting of the cluster that is not at its default |
//! | 17 | [`Listings`] | status u8, service, handler, code u32, detail, time u64, invocation | – (where it is listed until it ends) |
//! | 18 | [`Counts`] | status u8, service, handler, code u32, detail | how many are listed there |
//! | 19 | [`Deployments`] | id | services that run elsewhere; in [`PartitionId::META`] only |
//! | 1A | [`CrowdedMailboxes`] | service, key | – (its mailbox is at least half full) |
//! | 1B | [`Takeovers`] | – | how far the leader has searched for the work of earlier ones |
//! | 1C | [`ActiveBuilds`] | – | the build that runs the code |
//! | 1D | [`TypeHistories`] | service | the accepted forms of its state; in [`PartitionId::META`] only |
//! | 1E | [`StartedBuilds`] | – | the build of the latest leader |
//! | 20 | [`AccessPolicy`] | – | whether tokens are required; this and all below in [`PartitionId::META`] only |
//! | 21 | [`AccessTokens`] | name | a token, with the hash of its secret |
//! | 22 | [`AuditEntries`] | class u8, seq u64 | an entry of the audit log |
//! | 23 | [`AuditBounds`] | class u8 | bounds of its entries |
//! | 24 | [`Holds`] | – | pauses and quarantines |
//! | 25 | [`ErasureSpreads`] | erasure | the partitions that may not have begun it |
//! | 26 | [`TrackedServices`] | service | whether all its results are in the next table |
//! | 27 | [`ResultKeys`] | service, key, invocation | – (an erasure of the key removes this result) |
//! | 28 | [`Receipts`] | hash of an idempotency key or of a repeated invocation | the invocation that an order created |
//! | 29 | [`Entries`] | service, key, collection, encoded key | an entry of a map or log |
//! | 2A | [`Limits`] | limit | the counts of a cluster-wide limit |
//! | 2B | [`LimitQueues`] | limit, position u64 | a claimant that waits |
//! | 2C | [`Permits`] | limit, waiting u8, invocation, ticket u64 | a holder or waiter |
//! | 2D | [`FeedDefinitions`] | service | the counters and progress of its feed |
//! | 2E | [`FeedChanges`] | service, number u64 | the object, collection or entry that changed |
//! | 2F | [`FeedSubjects`] | service, key, optionally collection and encoded key | the number of its last change |
//! | 30 | [`RestoredLogs`] | collection | the ends at which restores left a log |
//! | 31 | [`Erasures`] | erasure | its progress in this partition |
//! | 32 | [`ActiveErasures`] | number u64 | an unfinished erasure, with its keys |
//! | 33 | [`AwaitingErasure`] | number u64, position u64 | an invocation that waits for that erasure |
//! | 34 | [`ErasedRequests`] | invocation | the time until which the id stays taken |
//! | 35 | [`UnauditedErasures`] | erasure | the facts for its audit entry |
//! | 36 | [`NamedTimers`] | alias | the invocation that was last set under the name |
//! | 37 | [`TenantWords`] | the tenant from one of its words on, limit | – (an erasure of such a key hides the tenant) |
//! | 38 | [`IndexDefinitions`] | index u64 | its definition and progress |
//! | 39 | [`IndexRows`] | index u64, scope, values, key | the indexed values of an object |
//! | 3A | [`IndexCounts`] | index u64, scope, first value | the number of those rows |
//! | 3B | [`LaterParts`] | invocation | the requests of the parts after it |
//! | 3C | [`Prepared`] | invocation | a turn that waits for its commit |
//! | 3D | [`Claims`] | index u64, hash of a value, key | whether the object has only reserved this unique value |
//! | 3E | [`Duplicates`] | index u64, hash of a value | – (several objects have it) |
//! | 3F | [`Subscriptions`] | – | Kafka clusters and subscriptions; in [`PartitionId::META`] only |
//! | 40 | [`Sources`] | subscription, topic, partition u32 | the offset of a topic partition |
//! | 44 | [`ScopeRules`] | – | the concurrency rules of scopes; in [`PartitionId::META`] only |
//! | 45 | [`ImportLinks`] | invocation | its counterpart on the source of an import |
//! | 46 | [`AwayKeys`] | service, key, position u64 | the mark of a key that is still there, or an invocation that waits for it |
//! | 4A | [`ImportAliases`] | an id on that source | the id of the same invocation here |
//! | 4B | [`TransactionLines`] | invocation, or the anchor of a line | its neighbours among the waiting transactions |
//! | 4C | [`Results`] | expiry u64, invocation | the retained result of a completed invocation |
//! | 52 | [`RepeatingTimers`] | service, key | the object's repeating timers |
//! | 53 | [`Occupancies`] | service, key, presence handler | its `occupied` turn (the handler has members) |
//! | 54 | [`OccupiedTurns`] | service, key | the object's latest `occupied` turns |

mod encoding;
mod fields;
pub mod key;
mod listing;
mod owner;
mod restored;
pub mod result;
mod row;
mod takeover;

use bytes::Bytes;
use prost::Message;

use crate::access::{AccessRow, AuditBoundsRow, AuditClass, AuditRow, TokenRow};
pub use crate::cluster::{
    ClusterRow, DeploymentRow, Incarnation, NodeRow, NodeState, PlacementRow, ServiceOverrides, SettingRow,
    TurnHandlers, TypeHistoryRow,
};
use crate::codec;
use crate::collection::{self, CollectionId, EntryRow};
use crate::command::{OutboxMessage, Priority, Receipt};
use crate::erasure::{
    ActiveErasureRow, AwaitingErasureRow, ErasedRequestRow, ErasureId, ErasureRow, ErasureSpreadRow, TrackedServiceRow,
    UnauditedRow,
};
use crate::feed::{FeedChangeRow, FeedRow, FeedSubjectRow};
use crate::hold::HoldsRow;
use crate::id::{InvocationId, Millis, NodeId, ObjectId, PartitionId, ScheduleId};
use crate::import::{AwayKeyRow, ImportAliasRow, ImportLinkRow};
use crate::index::claim::{ClaimRow, UniqueValue};
use crate::index::{IndexDefinitionRow, IndexId, IndexRow};
use crate::occupancy::OccupiedTurnsRow;
pub use crate::occupancy::{OccupancyKey, OccupancyRow};
use crate::permit::{Claimant, LimitId, LimitRow, PermitKey, PermitRow};
use crate::raw::{ReadError, RowKey};
use crate::scope_rule::ScopeRulesRow;
use crate::subscription::{SourceId, SourceRow, SubscriptionsRow};
use crate::timer::{NamedTimerRow, RepeatingTimersRow};
use crate::transaction::{LaterPartsRow, LineRow, PreparedRow};
pub use fields::*;
pub use listing::*;
pub use owner::RowOwner;
pub use restored::*;
pub use row::*;
pub use takeover::{ReadyRow, TakeoverRow};

/// A table: how its keys and values become bytes.
pub trait Table {
    /// Persisted tag, the first byte of every key.
    const TAG: u8;
    /// Name in error messages.
    const NAME: &'static str;
    type Key;
    type Value: Message + Default;

    /// Appends the parts of `key` after the tag.
    fn write_key(key: &Self::Key, out: &mut key::KeyWriter);

    /// Reads the parts after the tag; `None` when they are not a key of this table.
    fn read_key(parts: &mut key::KeyReader<'_>) -> Option<Self::Key>;

    /// Returns the owner of a row after its partition is divided. The value stays encoded, because few tables need it.
    ///
    /// # Errors
    /// [`ReadError`] if the owner depends on a value that does not decode.
    fn owner(key: &Self::Key, value: &Bytes) -> Result<RowOwner, ReadError>;

    fn encode_key(key: &Self::Key) -> RowKey {
        let mut out = key::KeyWriter::new(Self::TAG);
        Self::write_key(key, &mut out);
        out.finish()
    }

    /// Returns the inverse of [`Table::encode_key`].
    ///
    /// # Errors
    /// [`ReadError`] for bytes of another table or shape.
    fn decode_key(bytes: &[u8]) -> Result<Self::Key, ReadError> {
        let malformed = || ReadError(format!("a key of table {} does not decode: {bytes:02x?}", Self::NAME));
        let mut parts = key::KeyReader::new(bytes, Self::TAG).ok_or_else(malformed)?;
        let key = Self::read_key(&mut parts).ok_or_else(malformed)?;
        if parts.is_empty() { Ok(key) } else { Err(malformed()) }
    }

    /// Versioned bytes of `value`.
    fn encode_value(value: &Self::Value) -> Bytes {
        codec::encode(value)
    }

    /// Returns the inverse of [`Table::encode_value`].
    ///
    /// # Errors
    /// [`ReadError`] for an unknown version or malformed bytes.
    fn decode_value(bytes: &Bytes) -> Result<Self::Value, ReadError> {
        Ok(codec::decode(Self::NAME, bytes)?)
    }

    /// Bounds `[from, to)` of the whole table.
    fn whole() -> (RowKey, RowKey) {
        (RowKey::from(&[Self::TAG][..]), RowKey::from(&[Self::TAG + 1][..]))
    }
}

macro_rules! table {
    ($(#[$doc:meta])* $name:ident, $tag:literal, $label:literal, $key:ty => $value:ty $(as $encode:path)?,
     |$k:ident, $out:ident| $write:block, |$parts:ident| $read:block,
     |$row_key:ident, $row_value:ident| $owner:expr) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name;

        impl Table for $name {
            const TAG: u8 = $tag;
            const NAME: &'static str = $label;
            type Key = $key;
            type Value = $value;

            $(fn encode_value(value: &Self::Value) -> Bytes {
                $encode(value)
            })?

            #[inline]
            fn write_key($k: &Self::Key, $out: &mut key::KeyWriter) $write

            fn read_key($parts: &mut key::KeyReader<'_>) -> Option<Self::Key> $read

            fn owner($row_key: &Self::Key, $row_value: &Bytes) -> Result<RowOwner, ReadError> {
                let owner = $owner;
                Ok(owner)
            }
        }
    };
}

table! {
    /// The applied position of the log. Written in the same batch as the changes that it covers.
    Applied, 0x01, "applied", () => AppliedRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Parent
}
table! {
    /// Invocations from acceptance to completion.
    Invocations, 0x02, "invocations", InvocationId => InvocationRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// Retained results by id. Typed reads follow the [pointers](result) among the rows.
    Completions, 0x03, "completions", InvocationId => CompletionRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// Retained results in the order of their expiry. Since level 16.
    Results, 0x4C, "results", (Millis, InvocationId) => CompletionRow,
    |key, out| { out.u64(key.0.0); out.invocation(key.1); },
    |parts| { Some((Millis(parts.u64()?), parts.invocation()?)) },
    |key, _value| RowOwner::invocation(key.1)
}
table! {
    /// Journal entries, from index 0 (the Input) without gaps.
    Journals, 0x04, "journals", (InvocationId, u32) => JournalRow as encoding::journal_entry,
    |key, out| { out.invocation(key.0); out.u32(key.1); }, |parts| { Some((parts.invocation()?, parts.u32()?)) },
    |key, _value| RowOwner::invocation(key.0)
}
table! {
    /// Objects that have had state or queued invocations.
    Objects, 0x05, "objects", ObjectId => ObjectRow,
    |key, out| { out.text(&key.service); out.text(&key.key); },
    |parts| { Some(ObjectId { service: parts.text()?, key: parts.text()? }) },
    |key, _value| RowOwner::object(key)
}
table! {
    States, 0x06, "states", (ObjectId, String) => StateRow,
    |key, out| { out.text(&key.0.service); out.text(&key.0.key); out.text(&key.1); },
    |parts| { Some((ObjectId { service: parts.text()?, key: parts.text()? }, parts.text()?)) },
    |key, _value| RowOwner::object(&key.0)
}
table! {
    /// Queued and running exclusive invocations of normal priority, in order. [`ObjectRow::holder`] identifies the key
    /// holder.
    Mailboxes, 0x07, "mailboxes", (ObjectId, u64) => MailboxRow,
    |key, out| { out.text(&key.0.service); out.text(&key.0.key); out.u64(key.1); },
    |parts| { Some((ObjectId { service: parts.text()?, key: parts.text()? }, parts.u64()?)) },
    |key, _value| RowOwner::object(&key.0)
}
table! {
    /// Pending timers, ordered by due time.
    Timers, 0x08, "timers", TimerKey => Empty,
    |key, out| {
        out.u64(key.due.0);
        out.u8(key.kind as u8);
        out.invocation(key.invocation);
        out.u32(key.completion);
    },
    |parts| {
        Some(TimerKey {
            due: Millis(parts.u64()?),
            kind: TimerKind::from_tag(parts.u8()?)?,
            invocation: parts.invocation()?,
            completion: parts.u32()?,
        })
    },
    |key, _value| RowOwner::invocation(key.invocation)
}
table! {
    /// Messages that other partitions have not acknowledged yet.
    Outbox, 0x09, "outbox", (PartitionId, u64) => OutboxMessage,
    |key, out| { out.u32(key.0.0); out.u64(key.1); }, |parts| { Some((PartitionId(parts.u32()?), parts.u64()?)) },
    |_key, _value| RowOwner::Parent
}
table! {
    /// Sequence numbers of the exchange with other partitions.
    Sequences, 0x0A, "sequences", (Direction, PartitionId) => SequenceRow,
    |key, out| { out.u8(key.0 as u8); out.u32(key.1.0); },
    |parts| { Some((Direction::from_tag(parts.u8()?)?, PartitionId(parts.u32()?))) },
    |_key, _value| RowOwner::Parent
}
table! {
    /// Invocations whose attempt is due or running. A new leader starts them again.
    Ready, 0x0B, "ready", InvocationId => ReadyRow as encoding::ready,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// The row exists while a new leader has work of earlier ones left to find, or while the leader hands over. Since
    /// level 13.
    Takeovers, 0x1B, "takeovers", () => TakeoverRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Discarded
}
table! {
    /// The row exists while only one build may run the partition's code. Since level 15.
    ActiveBuilds, 0x1C, "active builds", () => crate::active_build::ActiveBuildRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Discarded
}
table! {
    /// Since level 17.
    StartedBuilds, 0x1E, "started builds", () => crate::active_build::StartedBuildRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Discarded
}

table! {
    /// Workflow promises that are completed or awaited.
    Promises, 0x0C, "promises", (ObjectId, String) => PromiseRow,
    |key, out| { out.text(&key.0.service); out.text(&key.0.key); out.text(&key.1); },
    |parts| { Some((ObjectId { service: parts.text()?, key: parts.text()? }, parts.text()?)) },
    |key, _value| RowOwner::object(&key.0)
}
table! {
    /// Retained data, ordered by expiry time.
    Expiries, 0x0D, "expiries", ExpiryKey => Empty,
    |key, out| {
        out.u64(key.due.0);
        match &key.what {
            Expiry::Completion(id) => { out.u8(1); out.invocation(*id); }
            Expiry::Journal(id) => { out.u8(2); out.invocation(*id); }
            Expiry::State(object) => { out.u8(3); out.text(&object.service); out.text(&object.key); }
            Expiry::Receipt(key) => { out.u8(4); out.invocation(*key); }
            Expiry::Entries(range) => {
                out.u8(5);
                collection::write_row_key(out, &range.object, range.id, &[]);
                out.sized(&range.from);
                out.sized(&range.to);
            }
            Expiry::Permit(limit, number) => { out.u8(6); write_limit(limit, out); out.u64(*number); }
            Expiry::Waiters(id) => { out.u8(7); out.invocation(*id); }
            Expiry::Erasure { number, step } => { out.u8(8); out.u64(*number); out.u64(*step); }
            Expiry::ErasureRecord(id) => { out.u8(9); out.rest(&id.0.to_be_bytes()); }
            Expiry::ErasedRequest(id) => { out.u8(10); out.invocation(*id); }
            Expiry::Index(id) => { out.u8(11); out.u64(id.0); }
            Expiry::Feed(service) => { out.u8(15); out.text(service); }
            Expiry::FeedMark { service, number } => { out.u8(16); out.text(service); out.u64(*number); }
            Expiry::Promise(key) => { out.u8(17); out.text(&key.0.service); out.text(&key.0.key); out.text(&key.1); }
        }
    },
    |parts| {
        let due = Millis(parts.u64()?);
        let what = match parts.u8()? {
            1 => Expiry::Completion(parts.invocation()?),
            2 => Expiry::Journal(parts.invocation()?),
            3 => Expiry::State(ObjectId { service: parts.text()?, key: parts.text()? }),
            4 => Expiry::Receipt(parts.invocation()?),
            5 => {
                let (object, id) = read_collection(parts)?;
                let from = Bytes::copy_from_slice(parts.sized()?);
                let to = Bytes::copy_from_slice(parts.sized()?);
                Expiry::Entries(Box::new(EntryRange { object, id, from, to }))
            }
            6 => Expiry::Permit(Box::new(read_limit(parts)?), parts.u64()?),
            7 => Expiry::Waiters(parts.invocation()?),
            8 => Expiry::Erasure { number: parts.u64()?, step: parts.u64()? },
            9 => Expiry::ErasureRecord(ErasureId::from_bytes(parts.rest())?),
            10 => Expiry::ErasedRequest(parts.invocation()?),
            11 => Expiry::Index(IndexId(parts.u64()?)),
            15 => Expiry::Feed(parts.text()?),
            16 => Expiry::FeedMark { service: parts.text()?, number: parts.u64()? },
            17 => Expiry::Promise(Box::new((ObjectId { service: parts.text()?, key: parts.text()? }, parts.text()?))),
            _ => return None,
        };
        Some(ExpiryKey { due, what })
    },
    |key, _value| RowOwner::expiry(&key.what)
}
table! {
    /// Failed attempts of invocations that are not completed, for display.
    Failures, 0x0E, "failures", InvocationId => FailuresRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// Dead letters: failed one-way invocations with their requests.
    Letters, 0x0F, "letters", (String, u64) => LetterRow,
    |key, out| { out.text(&key.0); out.u64(key.1); }, |parts| { Some((parts.text()?, parts.u64()?)) },
    |_key, value| RowOwner::binary_id(&Self::decode_value(value)?.invocation)?
}
table! {
    /// The range of each service's dead letter numbers.
    LetterBounds, 0x10, "letter bounds", String => LetterBoundsRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::AllChildren
}
table! {
    Schedules, 0x11, "schedules", ScheduleId => ScheduleRow,
    |key, out| { out.invocation(key.as_invocation()); },
    |parts| { parts.invocation().map(ScheduleId::from_invocation) },
    |key, _value| RowOwner::Hash(key.partition_key())
}

table! {
    /// Queued and running exclusive invocations of other than normal priority, in order. The class byte is the number
    /// of the [`Priority`].
    Lanes, 0x12, "lanes", (ObjectId, Priority, u64) => MailboxRow,
    |key, out| {
        out.text(&key.0.service);
        out.text(&key.0.key);
        out.u8(match key.1 {
            Priority::Normal => 0,
            Priority::High => 1,
            Priority::Low => 2,
        });
        out.u64(key.2);
    },
    |parts| {
        let object = ObjectId { service: parts.text()?, key: parts.text()? };
        let class = Priority::try_from(i32::from(parts.u8()?)).ok()?;
        Some((object, class, parts.u64()?))
    },
    |key, _value| RowOwner::object(&key.0)
}

table! {
    /// The cluster, one row.
    Cluster, 0x13, "cluster", () => ClusterRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Meta
}
table! {
    /// All nodes, including removed ones.
    Nodes, 0x14, "nodes", NodeId => NodeRow,
    |key, out| { out.u32(key.0); }, |parts| { parts.u32().map(NodeId) },
    |_key, _value| RowOwner::Meta
}
table! {
    /// The desired placements of all partitions, including meta.
    Placements, 0x15, "placements", PartitionId => PlacementRow,
    |key, out| { out.u32(key.0); }, |parts| { parts.u32().map(PartitionId) },
    |_key, _value| RowOwner::Meta
}
table! {
    /// Settings of the cluster that are not at their default.
    Settings, 0x16, "settings", String => SettingRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::Meta
}

table! {
    /// The index of unfinished and failed invocations, by status and cause.
    Listings, 0x17, "listings", Listing => Empty,
    |key, out| {
        write_group(&key.group, out);
        out.u64(key.at.0);
        out.invocation(key.invocation);
    },
    |parts| {
        Some(Listing { group: read_group(parts)?, at: Millis(parts.u64()?), invocation: parts.invocation()? })
    },
    |key, _value| RowOwner::invocation(key.invocation)
}
table! {
    /// The number of invocations per group.
    Counts, 0x18, "counts", Group => CountRow as encoding::count,
    |key, out| { write_group(key, out); }, |parts| { read_group(parts) },
    |_key, _value| RowOwner::Derived
}

table! {
    Deployments, 0x19, "deployments", String => DeploymentRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::Meta
}

table! {
    /// Since level 17.
    TypeHistories, 0x1D, "type histories", String => TypeHistoryRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::Meta
}

table! {
    /// Objects whose mailbox was at least half full when it was last used. Reports read this index instead of all
    /// objects.
    CrowdedMailboxes, 0x1A, "crowded mailboxes", ObjectId => Empty,
    |key, out| { out.text(&key.service); out.text(&key.key); },
    |parts| { Some(ObjectId { service: parts.text()?, key: parts.text()? }) },
    |key, _value| RowOwner::object(key)
}

table! {
    AccessPolicy, 0x20, "access policy", () => AccessRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Meta
}
table! {
    Holds, 0x24, "holds", () => HoldsRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Meta
}
table! {
    AccessTokens, 0x21, "access tokens", String => TokenRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::Meta
}
table! {
    AuditEntries, 0x22, "audit entries", (AuditClass, u64) => AuditRow,
    |key, out| { out.u8(key.0 as u8); out.u64(key.1); },
    |parts| { Some((AuditBounds::read_key(parts)?, parts.u64()?)) },
    |_key, _value| RowOwner::Meta
}
table! {
    AuditBounds, 0x23, "audit bounds", AuditClass => AuditBoundsRow,
    |key, out| { out.u8(*key as u8); }, |parts| { AuditClass::try_from(i32::from(parts.u8()?)).ok() },
    |_key, _value| RowOwner::Meta
}

table! {
    /// This table and the two after it exist since level 14.
    ErasureSpreads, 0x25, "erasure spreads", ErasureId => ErasureSpreadRow,
    |key, out| { Erasures::write_key(key, out); }, |parts| { Erasures::read_key(parts) },
    |_key, _value| RowOwner::AllChildren
}
table! {
    /// The services that have had an erasure of a prefix.
    TrackedServices, 0x26, "tracked services", String => TrackedServiceRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::AllChildren
}
table! {
    /// The results of tracked services by their key, and those of transactions by the keys of their later parts.
    ResultKeys, 0x27, "result keys", (ObjectId, InvocationId) => Empty,
    |key, out| { Objects::write_key(&key.0, out); out.invocation(key.1); },
    |parts| { Some((Objects::read_key(parts)?, parts.invocation()?)) },
    |key, _value| RowOwner::invocation(key.1)
}

table! {
    /// The idempotency keys of the orders of the last day. Since level 11.
    Receipts, 0x28, "receipts", InvocationId => Receipt,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |_key, _value| RowOwner::AllChildren
}

table! {
    /// The entries of collections. This table and the three after it exist since level 12.
    Entries, 0x29, "entries", (ObjectId, CollectionId, Bytes) => EntryRow,
    |key, out| { collection::write_row_key(out, &key.0, key.1, &key.2); },
    |parts| { read_collection(parts).map(|(object, id)| (object, id, Bytes::copy_from_slice(parts.rest()))) },
    |key, _value| RowOwner::object(&key.0)
}
table! {
    Limits, 0x2A, "limits", LimitId => LimitRow,
    |key, out| { write_limit(key, out); }, |parts| { read_limit(parts) },
    |key, _value| RowOwner::Hash(key.partition_key())
}
table! {
    /// The rates that an erasure finds under each of [`LimitId::words`]. Since level 14.
    TenantWords, 0x37, "tenant words", (String, LimitId) => Empty,
    |key, out| { out.text(&key.0); write_limit(&key.1, out); }, |parts| { Some((parts.text()?, read_limit(parts)?)) },
    |key, _value| RowOwner::Hash(key.1.partition_key())
}
table! {
    LimitQueues, 0x2B, "limit queues", (LimitId, u64) => Claimant,
    |key, out| { write_limit(&key.0, out); out.u64(key.1); }, |parts| { Some((read_limit(parts)?, parts.u64()?)) },
    |key, _value| RowOwner::Hash(key.0.partition_key())
}
table! {
    Permits, 0x2C, "permits", PermitKey => PermitRow,
    |key, out| {
        write_limit(&key.limit, out);
        out.u8(key.is_waiting.into());
        out.invocation(key.invocation);
        out.u64(key.ticket);
    },
    |parts| {
        let limit = read_limit(parts)?;
        let is_waiting = parts.u8()? == 1;
        Some(PermitKey { limit, is_waiting, invocation: parts.invocation()?, ticket: parts.u64()? })
    },
    |key, _value| RowOwner::Hash(key.limit.partition_key())
}

table! {
    /// This table and the two after it exist since level 13.
    FeedDefinitions, 0x2D, "feed definitions", String => FeedRow,
    |key, out| { out.text(key); }, |parts| { parts.text() },
    |_key, _value| RowOwner::AllChildren
}
table! {
    FeedChanges, 0x2E, "feed changes", (String, u64) => FeedChangeRow,
    |key, out| { out.text(&key.0); out.u64(key.1); }, |parts| { Some((parts.text()?, parts.u64()?)) },
    |_key, value| RowOwner::feed_change(&Self::decode_value(value)?)?
}
table! {
    /// After its tag, a key equals that of [`Objects`] or [`Entries`]. See [`crate::feed::subject_key`].
    FeedSubjects, 0x2F, "feed subjects", (ObjectId, Option<CollectionId>, Bytes) => FeedSubjectRow,
    |key, out| {
        match key.1 {
            Some(id) => collection::write_row_key(out, &key.0, id, &key.2),
            None => Objects::write_key(&key.0, out),
        }
    },
    |parts| {
        let object = Objects::read_key(parts)?;
        let id = if parts.is_empty() { None } else { Some(RestoredLogs::read_key(parts)?) };
        Some((object, id, Bytes::copy_from_slice(parts.rest())))
    },
    |key, _value| RowOwner::object(&key.0)
}

table! {
    /// The restores of each log. The row of a deleted log stays until the next restore.
    RestoredLogs, 0x30, "restored logs", CollectionId => RestoredLogRow,
    |key, out| { out.u64(key.created_at); out.u64(key.nonce); },
    |parts| { Some(CollectionId { created_at: parts.u64()?, nonce: parts.u64()? }) },
    |_key, _value| RowOwner::Parent
}

table! {
    /// The erasures of the last days. This table and the four after it exist since level 13.
    Erasures, 0x31, "erasures", ErasureId => ErasureRow,
    |key, out| { out.rest(&key.0.to_be_bytes()); }, |parts| { ErasureId::from_bytes(parts.rest()) },
    |_key, _value| RowOwner::AllChildren
}
table! {
    /// The number of an erasure exceeds the incarnations of all invocations that it erases.
    ActiveErasures, 0x32, "active erasures", u64 => ActiveErasureRow,
    |key, out| { out.u64(*key); }, |parts| { parts.u64() },
    |_key, _value| RowOwner::AllChildren
}
table! {
    /// The invocations that became due during each active erasure, in order.
    AwaitingErasure, 0x33, "held invocations", (u64, u64) => AwaitingErasureRow,
    |key, out| { out.u64(key.0); out.u64(key.1); }, |parts| { Some((parts.u64()?, parts.u64()?)) },
    |_key, value| RowOwner::binary_id(&Self::decode_value(value)?.invocation)?
}
table! {
    ErasedRequests, 0x34, "erased requests", InvocationId => ErasedRequestRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// The erasures that this partition started, until the audit log has them.
    UnauditedErasures, 0x35, "unaudited erasures", ErasureId => UnauditedRow,
    |key, out| { out.rest(&key.0.to_be_bytes()); }, |parts| { ErasureId::from_bytes(parts.rest()) },
    |_key, _value| RowOwner::FirstChild
}
table! {
    /// Since level 15.
    TransactionLines, 0x4B, "transaction lines", InvocationId => LineRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// Since level 14.
    NamedTimers, 0x36, "named timers", InvocationId => NamedTimerRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// Since level 17.
    RepeatingTimers, 0x52, "repeating timers", ObjectId => RepeatingTimersRow,
    |key, out| { out.text(&key.service); out.text(&key.key); },
    |parts| { Some(ObjectId { service: parts.text()?, key: parts.text()? }) },
    |key, _value| RowOwner::object(key)
}

table! {
    /// The presence handlers that have members. This table and the next exist since level 17.
    Occupancies, 0x53, "occupancies", OccupancyKey => OccupancyRow,
    |key, out| { Objects::write_key(&key.object, out); out.text(&key.handler); },
    |parts| { Some(OccupancyKey { object: Objects::read_key(parts)?, handler: parts.text()? }) },
    |key, _value| RowOwner::object(&key.object)
}
table! {
    /// An object has this row from its first row in [`Occupancies`] until its own end.
    OccupiedTurns, 0x54, "occupied turns", ObjectId => OccupiedTurnsRow,
    |key, out| { Objects::write_key(key, out); }, |parts| { Objects::read_key(parts) },
    |key, _value| RowOwner::object(key)
}

table! {
    /// This table and the two after it exist since level 13.
    IndexDefinitions, 0x38, "index definitions", IndexId => IndexDefinitionRow,
    |key, out| { out.u64(key.0); }, |parts| { parts.u64().map(IndexId) },
    |_key, _value| RowOwner::AllChildren
}
table! {
    /// [`crate::index::key`] describes the rest of the key.
    IndexRows, 0x39, "index rows", (IndexId, Bytes) => IndexRow,
    |key, out| { out.u64(key.0.0); out.rest(&key.1); },
    |parts| { Some((IndexId(parts.u64()?), Bytes::copy_from_slice(parts.rest()))) },
    |_key, _value| RowOwner::IndexedObject
}
table! {
    IndexCounts, 0x3A, "index counts", (IndexId, Bytes) => CountRow,
    |key, out| { IndexRows::write_key(key, out); }, |parts| { IndexRows::read_key(parts) },
    |_key, _value| RowOwner::Derived
}

table! {
    /// This table and the three after it exist since level 13.
    LaterParts, 0x3B, "later parts", InvocationId => LaterPartsRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    Prepared, 0x3C, "prepared turns", InvocationId => PreparedRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    /// The keys of the objects that claim each value, in the partition of the value.
    Claims, 0x3D, "claims", (UniqueValue, String) => ClaimRow,
    |key, out| { key.0.write_key(out); out.text(&key.1); },
    |parts| { Some((UniqueValue::read_key(parts)?, parts.text()?)) },
    |key, _value| RowOwner::Hash(key.0.partition_key())
}
table! {
    /// The values that have several rows in [`Claims`].
    Duplicates, 0x3E, "duplicates", UniqueValue => Empty,
    |key, out| { key.write_key(out); }, |parts| { UniqueValue::read_key(parts) },
    |key, _value| RowOwner::Hash(key.partition_key())
}

table! {
    /// This table and the next exist since level 14.
    Subscriptions, 0x3F, "subscriptions", () => SubscriptionsRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Meta
}
table! {
    /// The rows outlive their subscription, so that it continues there if it is created again.
    Sources, 0x40, "sources", SourceId => SourceRow,
    |key, out| { out.text(&key.subscription); out.text(&key.topic); out.u32(key.partition); },
    |parts| { Some(SourceId { subscription: parts.text()?, topic: parts.text()?, partition: parts.u32()? }) },
    |key, _value| RowOwner::Hash(key.partition_key())
}

table! {
    /// Since level 14.
    ScopeRules, 0x44, "scope rules", () => ScopeRulesRow,
    |_key, _out| {}, |_parts| { Some(()) },
    |_key, _value| RowOwner::Meta
}

table! {
    /// This table and the next two exist since level 14.
    ImportLinks, 0x45, "import links", InvocationId => ImportLinkRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}
table! {
    AwayKeys, 0x46, "away keys", (ObjectId, u64) => AwayKeyRow,
    |key, out| { Mailboxes::write_key(key, out); }, |parts| { Mailboxes::read_key(parts) },
    |key, _value| RowOwner::object(&key.0)
}
table! {
    /// The rows stay, because clients and state may keep an id for any time.
    ImportAliases, 0x4A, "import aliases", InvocationId => ImportAliasRow,
    |key, out| { out.invocation(*key); }, |parts| { parts.invocation() },
    |key, _value| RowOwner::invocation(*key)
}

fn read_collection(parts: &mut key::KeyReader<'_>) -> Option<(ObjectId, CollectionId)> {
    let object = ObjectId { service: parts.text()?, key: parts.text()? };
    Some((object, CollectionId { created_at: parts.u64()?, nonce: parts.u64()? }))
}

fn write_limit(limit: &LimitId, out: &mut key::KeyWriter) {
    out.text(&limit.name);
    out.text(&limit.tenant);
    out.u8(u8::from(limit.is_rate) + limit.window);
}

fn read_limit(parts: &mut key::KeyReader<'_>) -> Option<LimitId> {
    let name = parts.text()?;
    let tenant = parts.text()?;
    let kind = parts.u8()?;
    Some(LimitId { name, tenant, is_rate: kind > 0, window: kind.saturating_sub(1) })
}

fn write_group(group: &Group, out: &mut key::KeyWriter) {
    out.u8(group.status as u8);
    out.text(&group.service);
    out.text(&group.handler);
    out.u32(group.code);
    out.text(&group.detail);
}

fn read_group(parts: &mut key::KeyReader<'_>) -> Option<Group> {
    Some(Group {
        status: StatusKind::from_tag(parts.u8()?)?,
        service: parts.text()?,
        handler: parts.text()?,
        code: parts.u32()?,
        detail: parts.text()?,
    })
}

/// An expiry's time and subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiryKey {
    /// Log time at which it is removed, never before.
    pub due: Millis,
    pub what: Expiry,
}

/// The data that an expiry removes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expiry {
    /// The result of a completed invocation, with its journal; of a workflow's `run` also its state and promises.
    /// A row of [`Results`] needs no such entry.
    Completion(InvocationId),
    /// The journal of a completed invocation; its result stays.
    Journal(InvocationId),
    /// The state of an object, unless it was changed meanwhile.
    State(ObjectId),
    /// A row of [`Receipts`].
    Receipt(InvocationId),
    /// Entries that were trimmed, or whose collection was removed.
    Entries(Box<EntryRange>),
    /// The use of a rate limit's permit. The number distinguishes uses that end at the same time.
    Permit(Box<LimitId>, u64),
    /// The pause before the flows that wait for permits are woken, from this id on. Since level 13.
    Waiters(InvocationId),
    /// The next chunk of a row of [`ActiveErasures`]. The step distinguishes chunks that are due at the same time.
    Erasure { number: u64, step: u64 },
    /// A row of [`Erasures`].
    ErasureRecord(ErasureId),
    /// A row of [`ErasedRequests`].
    ErasedRequest(InvocationId),
    /// The pause before the next chunk of an index that is being built or dropped.
    Index(IndexId),
    /// The pause before the next chunk of a service's feed that is being dropped.
    Feed(String),
    /// A row of [`FeedChanges`] that reports a removal.
    FeedMark { service: String, number: u64 },
    /// A row of [`Promises`], unless its workflow has a run by then. Since level 17.
    Promise(Box<(ObjectId, String)>),
}

/// The entries of a collection whose encoded keys are in `from..to`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryRange {
    pub object: ObjectId,
    pub id: CollectionId,
    pub from: Bytes,
    pub to: Bytes,
}

/// A timer's due time, action and invocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimerKey {
    /// Log time at which it fires, never before.
    pub due: Millis,
    pub kind: TimerKind,
    pub invocation: InvocationId,
    /// For sleeps, the completion; otherwise 0.
    pub completion: u32,
}

impl TimerKey {
    /// Returns the timer that starts a delayed invocation.
    #[must_use]
    pub fn start(due: Millis, invocation: InvocationId) -> Self {
        Self { due, kind: TimerKind::Start, invocation, completion: 0 }
    }

    /// Returns the timer that ends the sleep with the id `completion`.
    #[must_use]
    pub fn wake(due: Millis, invocation: InvocationId, completion: u32) -> Self {
        Self { due, kind: TimerKind::Wake, invocation, completion }
    }

    /// Returns the timer that ends a back-off.
    #[must_use]
    pub fn retry(due: Millis, invocation: InvocationId) -> Self {
        Self { due, kind: TimerKind::Retry, invocation, completion: 0 }
    }

    /// Returns the timer for the next run of a schedule.
    #[must_use]
    pub fn schedule(due: Millis, schedule: ScheduleId) -> Self {
        Self { due, kind: TimerKind::Schedule, invocation: schedule.as_invocation(), completion: 0 }
    }
}

/// The action of a due timer. The tags are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum TimerKind {
    /// Starts a delayed invocation.
    Start = 1,
    /// Ends a sleep.
    Wake = 2,
    /// Tries a failed attempt again.
    Retry = 3,
    /// Forgets a retained result. Written by builds before [`Expiries`] only.
    Expire = 4,
    /// A schedule is due; the timer's invocation is the schedule's id.
    Schedule = 5,
    /// Fails a part of a transaction that still waits for its key.
    KeyWait = 6,
    /// Checks the lease of a draining attempt. The timer's completion is the number of the attempt.
    Lease = 7,
}

impl TimerKind {
    fn from_tag(tag: u8) -> Option<Self> {
        [Self::Start, Self::Wake, Self::Retry, Self::Expire, Self::Schedule, Self::KeyWait, Self::Lease]
            .into_iter()
            .find(|kind| *kind as u8 == tag)
    }
}

/// The direction of a message sequence. The tags are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Direction {
    /// Messages put into the outbox for the partition.
    Sent = 1,
    /// Messages applied from the partition, for deduplication.
    Taken = 2,
}

impl Direction {
    fn from_tag(tag: u8) -> Option<Self> {
        [Self::Sent, Self::Taken].into_iter().find(|direction| *direction as u8 == tag)
    }
}

#[cfg(test)]
mod tests;
