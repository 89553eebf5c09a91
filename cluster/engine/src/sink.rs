//! The destination of a projection, such as a set of tables in Postgres.
//!
//! A sink stores the objects of one service, a position for each partition, and its *owner*: the cluster that may
//! write to it. The engine retries after errors, and drops the future of a call that takes too long.

#[cfg(any(test, feature = "testing"))]
pub mod memory;

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::RangeInclusive;
use std::sync::Arc;

use abide_model::collection::CollectionId;
pub use abide_model::feed::{KeyDigest, key_digest};
use abide_model::id::PartitionId;
use abide_model::table::Fields;
pub use abide_storage::FolderLineage;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// The latest token of each data folder.
pub type FolderTokens = BTreeMap<String, i64>;

/// The types of columns, by names such as `cart.total`.
pub type SinkColumns = BTreeMap<String, String>;

/// User code that computes the fields to copy from the stored ones. It returns `None` if it cannot read them.
pub type FieldConversion = Arc<dyn Fn(&Fields) -> Option<Fields> + Send + Sync>;

/// A service and the sink that receives its objects. A node has at most one per service.
#[derive(Clone)]
pub struct Projection {
    /// The current or the stored name.
    pub service: String,
    pub sink: Arc<dyn Sink>,
}

/// Calls for different partitions run concurrently. Two nodes can make calls for the same partition.
pub trait Sink: Send + Sync + 'static {
    /// Names the destination for operators, without secrets.
    fn describe(&self) -> String;

    /// Names the place in which this sink erases rows, including those of earlier sinks.
    fn location(&self) -> String {
        self.describe()
    }

    /// Returns the columns that readers of the destination rely on. The check before a deploy compares them.
    fn columns(&self) -> SinkColumns {
        SinkColumns::new()
    }

    /// The engine runs it on each object, and starts a new pass whenever the program changes.
    fn conversion(&self) -> Option<FieldConversion> {
        None
    }

    /// Brings the views up to date with this build. The engine calls it every few seconds, beside the writes.
    fn update_views<'a>(
        &'a self,
        _origin: &'a str,
        _lineage: &'a FolderLineage,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(ready(Ok(())))
    }

    /// Returns a page of the rows that batches have set aside, starting with the least recently tried.
    fn refused(&self, _partition: PartitionId) -> BoxFuture<'_, Result<Vec<RefusedRow>, SinkError>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Describes deleted rows that may stay until a reset, as of the last write or [`Sink::update_views`].
    fn leftover(&self) -> Option<String> {
        None
    }

    /// Closes unused connections. The engine calls it while the projection is idle.
    fn disconnect(&self) {}

    /// Stores the folder's token, atomically. Fails with [`SinkError::Copied`] if the lineage lacks the stored one.
    fn admit<'a>(&'a self, lineage: &'a FolderLineage) -> BoxFuture<'a, Result<(), SinkError>>;

    /// Returns the position of a partition. Prepares a new destination first, and makes `origin` its owner.
    ///
    /// The engine calls it before the first write, after every error or conflict, and every few seconds until idle.
    fn position<'a>(
        &'a self,
        origin: &'a str,
        partition: PartitionId,
    ) -> BoxFuture<'a, Result<Option<String>, SinkError>>;

    /// Applies a batch atomically, if its origin is the owner and its previous position is the stored one.
    fn write<'a>(&'a self, batch: &'a SinkBatch) -> BoxFuture<'a, Result<BatchOutcome, SinkError>>;

    /// Makes `origin` the owner, replaces all tokens and removes all positions, atomically. The rows stay until
    /// the next pass replaces them.
    fn reset<'a>(&'a self, origin: &'a str, tokens: &'a FolderTokens) -> BoxFuture<'a, Result<(), SinkError>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    Committed,
    /// It has committed without some rows, which [`Sink::refused`] lists.
    Partial,
    /// The owner or the position differs, so nothing was written.
    Conflict,
}

/// Operators see these texts, so they must not contain secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SinkError {
    #[error("the destination belongs to another cluster, or to this one before a restore ({owner})")]
    Foreign { owner: String },
    #[error("the destination belongs to another copy of this node's data folder")]
    Copied,
    /// A write may or may not have committed.
    #[error("{0}")]
    Failed(String),
}

/// Changes of one partition. Apply the lists and the sweep in the order of the fields.
///
/// An object occurs at most once in `objects`, and an entry at most once in `entries`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkBatch {
    /// Identifies the cluster. It changes at every restore.
    pub origin: String,
    pub partition: u32,
    /// `None` if the partition must have no position yet.
    pub previous: Option<String>,
    /// The position to store. It is ASCII text that only the engine interprets.
    pub next: String,
    /// Identifies the pass, and is stored with each written row. Passes have no order.
    pub pass: i64,
    /// Promises that the pass has not written any of these objects and entries before.
    pub is_new_to_pass: bool,
    /// Refused rows that this batch writes or removes. They leave the list, unless they are refused again.
    pub retried: Vec<RowAddress>,
    /// Objects to set aside because their conversion has failed.
    pub unconverted: Vec<String>,
    /// Objects to remove together with all of their entries.
    pub removed: Vec<String>,
    /// The same for erased objects, whose keys are unknown.
    pub erased: Vec<KeyDigest>,
    pub truncated: Vec<TruncatedCollection>,
    pub objects: Vec<ProjectedObject>,
    pub entries: Vec<ProjectedEntry>,
    /// Present when a pass first catches up. Remove the objects and entries of other passes whose
    /// [`PartitionKey`](abide_model::id::PartitionKey) is in this range.
    pub sweep: Option<RangeInclusive<u64>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectedObject {
    pub key: String,
    /// All stored fields. The values of a deployment need not be JSON. A map or log has the value
    /// [`CollectionId::reference`].
    pub fields: Fields,
}

/// An entry belongs to a collection, not to a field, because a handler can move the collection to another field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectedEntry {
    /// The key of its object.
    pub key: String,
    pub collection: CollectionId,
    /// Identifies the entry within its collection. The bytes sort like the indices of a log.
    pub encoded_key: Bytes,
    /// The key in a map or the index in a log, as JSON.
    pub json_key: String,
    /// JSON, or `None` for a removed entry.
    pub value: Option<Bytes>,
}

/// A log that was trimmed, or a collection that was cleared or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncatedCollection {
    /// The key of its object.
    pub key: String,
    pub collection: CollectionId,
    /// Remove the entries whose encoded key is below these bytes.
    pub below: Bytes,
}

/// Identifies the row of an object or of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowAddress {
    pub key: String,
    /// `None` for the object itself.
    pub collection: Option<CollectionId>,
    pub encoded_key: Bytes,
}

/// A row that is outdated or missing in the sink. It holds no state, because a retry reads the latest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRow {
    pub address: RowAddress,
    pub cause: String,
}
