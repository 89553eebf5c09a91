//! The check before a deploy: compares stored data and unfinished work with a new build. It runs no step and changes
//! nothing.
//!
//! | file | contents |
//! |---|---|
//! | `export` | turns the tables of a partition into pages, on a node or from a snapshot |
//! | `snapshot` | reads snapshots as tables |
//! | `checker`, `state`, `work`, `losses`, `indexes`, `unique`, `leftovers` | check the pages against the new code |
//! | `code`, `rollback`, `interfaces` | describe a build, and compare the new one with the running one |
//! | `tally`, `report`, `render` | count the findings and present them |
//! | [`admission`] | the part that every node runs by itself before it serves; it records the accepted types |

pub mod admission;
mod checker;
mod code;
mod export;
mod indexes;
mod interfaces;
mod leftovers;
mod losses;
mod render;
mod report;
mod rollback;
mod snapshot;
mod state;
mod tally;
mod unique;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use abide_macros::boxed;
use abide_model::id::PartitionId;
use abide_model::table::NodeState;
use abide_sdk::Registry;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::checker::Checker;
use self::code::BuildCode;
#[cfg(feature = "testing")]
pub(crate) use self::export::page_between;
pub use self::export::{EXPORT_PAGE_BYTES_MAX, ExportPage};
pub use self::report::{CheckReport, Finding, FindingKind, ReadCounts, Rollback, Verdict};
pub use self::snapshot::SnapshotSource;
use self::tally::Tally;
use crate::cluster::Cluster;
use crate::cluster::wire::ReplicaStatus;
use crate::engine::Engine;
use crate::request::Freshness;
use crate::sink::SinkColumns;

/// Maximum number of partitions that are checked at once. Each holds one page in memory.
const WORKERS_MAX: usize = 8;

/// The reason why a check could not read everything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// Two types of the new build have one name.
    #[error("{0}")]
    Conflict(String),
    /// The cluster or the snapshot store cannot be used.
    #[error("{0}")]
    Source(String),
    /// A partition cannot be read to its end.
    #[error("cannot read {partition}: {reason}")]
    Partition {
        /// The partition.
        partition: PartitionId,
        /// The cause.
        reason: String,
    },
}

impl CheckError {
    /// Creates the error for a partition that cannot be read.
    pub fn partition(partition: PartitionId, reason: impl ToString) -> Self {
        Self::Partition { partition, reason: reason.to_string() }
    }
}

/// The build that is about to be deployed.
#[derive(Clone, Debug)]
pub struct NewBuild {
    pub registry: Registry,
    /// The names of the schedules that it declares, or `None` if they are not known.
    pub schedules: Option<BTreeSet<String>>,
    /// The columns that a projection of each type would fill, or `None` if they are not known.
    pub columns: Option<BTreeMap<String, SinkColumns>>,
    /// Identifies the program's file.
    pub fingerprint: Option<u64>,
    /// Whether the messages of its findings omit stored values.
    pub hides_values: bool,
}

impl NewBuild {
    /// Describes a build of which only the bound types are known.
    #[must_use]
    pub fn of(registry: Registry) -> Self {
        Self { registry, schedules: None, columns: None, fingerprint: None, hides_values: false }
    }
}

/// The facts about a cluster that a check needs besides its rows. `GET /export` returns them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExportIndex {
    partitions: u32,
    /// The services of deployments, which the check skips.
    deployed: BTreeSet<String>,
    /// The code of the node that answered. A snapshot has none.
    code: Option<BuildCode>,
    /// The ids of the indexes that this code declares.
    declared_indexes: BTreeSet<u64>,
    /// The number of nodes that have not been removed. `None` for a snapshot.
    pub(crate) nodes: Option<usize>,
    /// Identifies the program of the node that answered.
    fingerprint: Option<u64>,
    /// Whether a running node has another program.
    has_other_builds: bool,
    /// Whether no failover can return a partition to the running build. A pinned node can.
    switches_once: bool,
    /// The columns of that node's projections, by type.
    columns: BTreeMap<String, SinkColumns>,
}

impl ExportIndex {
    /// Returns whether both builds may run at once during a deploy. A node that is still joining counts no nodes.
    fn has_rolling_deploys(&self) -> bool {
        self.nodes != Some(1)
    }
}

/// A cluster or its snapshots.
pub trait CheckSource: Sync {
    fn index(&self) -> &ExportIndex;

    /// Passes all pages of `partition` to `visit`. It runs on a thread of its own, and may block.
    ///
    /// # Errors
    /// [`CheckError`] unless the last page was visited.
    fn read(&self, partition: PartitionId, visit: &mut dyn FnMut(ExportPage)) -> Result<(), CheckError>;

    /// Returns the page at the cursor `from`, or `None` if the source cannot change during the check.
    ///
    /// # Errors
    /// [`CheckError`] if the partition cannot be read.
    fn live_page(&self, _partition: PartitionId, _from: &[u8]) -> Result<Option<ExportPage>, CheckError> {
        Ok(None)
    }
}

/// The progress of a check.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckProgress {
    pub partitions: u32,
    pub partitions_done: u32,
    /// The number of objects, entries, messages and flows so far.
    pub items: u64,
}

/// Checks all partitions of `source` on several threads, and blocks until they finish.
///
/// # Errors
/// [`CheckError`] if any part cannot be read.
pub fn check_source(
    build: &NewBuild,
    source: &dyn CheckSource,
    show: &(dyn Fn(CheckProgress) + Sync),
) -> Result<CheckReport, CheckError> {
    let index = source.index();
    let mut checker = Checker::new(build, index)?;
    let mut total = Tally::default();
    for partition in (0..index.partitions).map(PartitionId) {
        let mut from = Some(Bytes::from_static(ExportPage::OUTBOX));
        while let Some(cursor) = from
            && let Some(page) = source.live_page(partition, &cursor)?.map(ExportPage::into_outbox)
        {
            from = page.next();
            checker.check_outbox(page, &mut total);
        }
    }
    let next = AtomicU32::new(0);
    let has_failed = AtomicBool::new(false);
    let progress = Mutex::new(CheckProgress { partitions: index.partitions, ..CheckProgress::default() });
    let advance = |partitions: u32, items: u64| {
        let mut progress = progress.lock();
        progress.partitions_done += partitions;
        progress.items += items;
        show(*progress);
    };
    let work = || -> Result<Tally, CheckError> {
        let mut tally = Tally::default();
        loop {
            let partition = PartitionId(next.fetch_add(1, Ordering::Relaxed));
            if partition.0 >= index.partitions || has_failed.load(Ordering::Relaxed) {
                return Ok(tally);
            }
            let read = source.read(partition, &mut |page| {
                let before = tally.read.total();
                checker.check(page, &mut tally);
                advance(0, tally.read.total() - before);
            });
            read.inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
            advance(1, 0);
        }
    };
    // A worker waits for its next page about half of the time.
    let workers = std::thread::available_parallelism().map_or(2, |cores| 2 * cores.get()).min(WORKERS_MAX);
    let tallies: Vec<Result<Tally, CheckError>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        let panicked = |_| Err(CheckError::Source("a thread of the check panicked".to_owned()));
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
    });
    for tally in tallies {
        total.merge(tally?);
    }
    Ok(checker.finish(total))
}

/// Like [`check_build`], for a build whose declared schedules are unknown.
///
/// # Errors
/// [`CheckError`] if a partition cannot be read.
pub async fn check_registry(engine: &Engine, registry: Registry) -> Result<CheckReport, CheckError> {
    check_build(engine, &NewBuild::of(registry)).await
}

/// Checks `build` against the data of the engine's cluster, and against the engine's code for a rollback.
///
/// # Errors
/// [`CheckError`] if a partition cannot be read.
pub async fn check_build(engine: &Engine, build: &NewBuild) -> Result<CheckReport, CheckError> {
    check_engine(engine, &export_index(engine), build).await
}

pub(crate) async fn check_engine(
    engine: &Engine,
    index: &ExportIndex,
    build: &NewBuild,
) -> Result<CheckReport, CheckError> {
    let mut checker = Checker::new(build, index)?;
    let mut tally = Tally::default();
    for partition in (0..index.partitions).map(PartitionId) {
        let mut from = Some(Bytes::from_static(ExportPage::OUTBOX));
        while let Some(cursor) = from {
            let page = read_page(engine, partition, cursor, Reader::Caller).await?.into_outbox();
            from = page.next();
            checker.check_outbox(page, &mut tally);
        }
    }
    for partition in (0..index.partitions).map(PartitionId) {
        let mut from = Some(Bytes::new());
        while let Some(cursor) = from {
            let page = read_page(engine, partition, cursor, Reader::Caller).await?;
            from = page.next();
            checker.check(page, &mut tally);
        }
    }
    Ok(checker.finish(tally))
}

/// Describes the cluster and this node's code. Runs the `Deserialize` of the bound types.
#[must_use]
pub fn export_index(engine: &Engine) -> ExportIndex {
    let registry = engine.registry();
    let remote = registry.services().chain(registry.kept()).filter(|service| service.remote().is_some());
    let wanted = engine.cluster().wanted();
    ExportIndex {
        partitions: engine.partitions(),
        deployed: remote.map(|service| service.descriptor().name.clone()).collect(),
        code: Some(BuildCode::of(registry)),
        declared_indexes: engine.indexes().declared().iter().map(|index| index.definition.id().0).collect(),
        nodes: Some(wanted.nodes.values().filter(|node| node.state() != NodeState::Removed).count()),
        fingerprint: engine.holds().fingerprint(),
        has_other_builds: engine.holds().has_other_builds(),
        switches_once: switches_once(engine.cluster()),
        columns: engine.projections().columns(),
    }
}

/// Returns whether old code stays out of a partition once new code has run it. Nodes that all have different files, for
/// example, leave a partition without an active build.
fn switches_once(cluster: &Cluster) -> bool {
    let wanted = cluster.wanted();
    let reports = cluster.statuses();
    let alive = reports.iter().filter(|(node, _)| cluster.is_alive(**node));
    let mut replicas = alive.flat_map(|(_, report)| &report.status.replicas);
    let admits_any_build = |replica: &ReplicaStatus| {
        let has_peers = replica.members.as_ref().is_some_and(|members| members.voters.len() > 1);
        has_peers && replica.partition != PartitionId::META.0 && replica.active_build == 0
    };
    let has_pins = wanted.placements.values().any(|row| row.pinned_node().is_some());
    wanted.runs_one_build() && !has_pins && !replicas.any(admits_any_build)
}

/// Returns the page of `partition` that starts at the cursor `from`, which is empty for the first page.
///
/// # Errors
/// [`CheckError`] if the partition has no leader or cannot be read.
#[boxed]
pub async fn export_page(engine: &Engine, partition: PartitionId, from: Bytes) -> Result<ExportPage, CheckError> {
    read_page(engine, partition, from, Reader::BlockingThread).await
}

async fn read_page(
    engine: &Engine,
    partition: PartitionId,
    from: Bytes,
    reader: Reader,
) -> Result<ExportPage, CheckError> {
    read_page_between(engine, partition, from, Bytes::from_static(export::END), reader).await
}

async fn read_page_between(
    engine: &Engine,
    partition: PartitionId,
    from: Bytes,
    to: Bytes,
    reader: Reader,
) -> Result<ExportPage, CheckError> {
    let tables = engine.reader().tables(partition, export::TABLES, Freshness::Linear).await;
    let tables = tables.map_err(|error| CheckError::partition(partition, error))?;
    let is_inline = reader == Reader::Caller && tables.is_local;
    let read = move || {
        export::page_between(&*tables.view, &from, &to).map_err(|error| CheckError::partition(partition, error.0))
    };
    if is_inline {
        return read();
    }
    tokio::task::spawn_blocking(read).await.map_err(|error| CheckError::partition(partition, error))?
}

/// The thread that reads a local replica. A simulation must not start other threads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Caller,
    BlockingThread,
}
