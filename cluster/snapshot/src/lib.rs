//! Snapshots of partition state, from which a replica is rebuilt after its log was trimmed.
//!
//! The crate has three layers, each usable without the next:
//!
//! * **Rows and parts** ([`PartBuilder`], [`PartReader`]): rows in key order are split at content-defined boundaries
//!   into content-addressed parts. This layer does no I/O, and peers exchange the same parts.
//! * **Stores** ([`ObjectStore`]): S3 and compatible services ([`S3Store`]), Google and Azure ([`CloudStore`]), a
//!   folder ([`FolderStore`]) and an in-memory model ([`MemoryStore`]). [`RetryingStore`] adds retries. [`open`] opens
//!   the store at a [`Location`]. One conformance suite covers them all. Programs wrap every store in a
//!   [`SealedStore`], which encrypts it or confirms that it needs no key.
//! * **[`Repository`]**: all snapshots of a cluster in one store. [`create`](Repository::create) uploads missing parts,
//!   [`latest`](Repository::latest) finds the newest sound snapshot, and [`read`](Repository::read) returns its parts.
//!   [`verify`](Repository::verify) detects damage, and [`collect`](Repository::collect) removes obsolete objects.
//!   It also holds the continuous log ([`Segment`]) and the records of erasures ([`ErasureBatch`]).
//!
//! ```
//! # use std::{convert::Infallible, sync::Arc, time::Duration};
//! # use abide_model::id::{Millis, PartitionId};
//! # use abide_snapshot::{Location, Repository, StoreRetryPolicy, S3Credentials, SnapshotKind, SnapshotMeta, open};
//! # use bytes::Bytes;
//! # use futures_util::TryStreamExt as _;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let text = format!("file://{}", folder.path().display());
//! let location: Location = text.parse()?; // or `s3://bucket/prefix?region=eu-central-1`
//! let store = open(&location, S3Credentials::Chain, StoreRetryPolicy::default()).await?;
//! let repository = Repository::open_or_create(store, "cluster-1", 8).await?;
//!
//! let meta = SnapshotMeta {
//!     kind: SnapshotKind::Partition,
//!     partition: PartitionId(3),
//!     index: 1234,
//!     term: 5,
//!     log_time: Millis(1_700_000_000_000),
//!     state_hash: 0xfeed,
//!     node_id: 1,
//!     features: 1,
//!     created_at: Millis(1_700_000_000_100),
//!     cut: 0,
//!     founded_at: 0,
//! };
//! let rows = [("a", "1"), ("b", "2")].map(|(key, value)| Ok::<_, Infallible>((Bytes::from(key), Bytes::from(value))));
//! let created = repository.create(meta, rows.into_iter()).await?;
//!
//! let latest = repository.latest(PartitionId(3)).await?.expect("one was just made");
//! assert_eq!(latest.id, created.id);
//! let parts: Vec<_> = repository.read(&latest.manifest).try_collect().await?;
//! let restored: Vec<(Bytes, Bytes)> = parts.into_iter().flatten().collect();
//! assert_eq!(restored.len(), 2);
//!
//! let now_ms = 1_700_000_000_200;
//! repository.collect(PartitionId(3), 3, Duration::from_hours(24), now_ms).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Callers pass in the time: only retry delays and request signatures use a clock. All futures need a tokio runtime
//! with its timer and are safe to drop at any point.

mod error;
mod id;
pub mod limits;

mod part;

mod envelope;
mod manifest;
mod pointer;
mod segment;

pub mod store;

mod repository;

pub use error::{LocationError, PartError, SnapshotError, StoreError};
pub use id::{ParseNameError, PartHash, SnapshotId};
pub use manifest::{Manifest, SnapshotKind, SnapshotMeta};
pub use part::{PART_FORMAT, Part, PartBuilder, PartDescriptor, PartReader, PartSequence, PartSizes};
pub use pointer::{ClusterDescriptor, REPOSITORY_FORMAT};
pub use repository::{
    BaseSnapshot, CLOCK_STEP_MS_MIN, Collected, Created, CutIndex, ERASURE_SPREAD_MS, ErasureBatch, Heartbeat, LATEST,
    LOG_SEARCH_DEPTH, LOG_SKEW_MS, Latest, Listed, LogEnd, LogGap, LogRange, PointerMove, REUSE_AGE, Repository,
    SegmentName, SegmentTime, Skipped, SnapshotRetention, Timeline, UploadsBeforeStep, Verified, WholeCut,
};
pub use segment::{LogRun, SavedEntry, Segment};
#[cfg(feature = "cloud")]
pub use store::CloudStore;
#[cfg(feature = "s3")]
pub use store::S3Store;
pub use store::{
    BackupKeyError, BackupKeyFile, Depth, FolderStore, Location, MemoryStore, ObjectInfo, ObjectPage, ObjectStore,
    RetryingStore, S3Credentials, S3Settings, SealedStore, StoreRetryPolicy, StoredObject, Tag, open,
};
