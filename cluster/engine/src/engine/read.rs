//! Reads the tables of any partition: from the local replica if there is one, and otherwise through the leader.

mod decisions;
mod leader;

use std::any::Any;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_host::Refusal;
use abide_inspect as inspect;
use abide_macros::boxed;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Completions, Invocations, Objects, Table as _};
use abide_model::view::{RawView, ReadError};
use abide_storage::TableSnapshot;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub(super) use self::leader::LeaderRead;
use super::route::RequestRouter;
use crate::cluster::Route;
use crate::cluster::wire::{Rows, RowsFound};
use crate::driver::Query;
use crate::request::{EngineError, Freshness};

/// Rows per request to another node.
const REMOTE_ROWS: u32 = 200;
/// Maximum time a query waits for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a read is tried again during a failover.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Tables of one partition. Reads block, so they must run outside of the async runtime.
pub struct PartitionTables {
    pub view: Box<dyn RawView + Send>,
    /// Whether `view` is a snapshot of a local replica. Otherwise each read is a request to the leader.
    pub is_local: bool,
}

/// Reads the tables of partitions.
#[derive(Clone)]
pub struct PartitionReader {
    router: RequestRouter,
    hops: Arc<decisions::HopWaits>,
}

impl PartitionReader {
    pub(super) fn new(router: RequestRouter) -> Self {
        Self { router, hops: Arc::default() }
    }

    /// Opens the tables with these `tags` for a long scan outside of the driver. Drop the result soon, because it keeps
    /// overwritten rows on disk.
    #[boxed]
    pub async fn tables(
        &self,
        partition: PartitionId,
        tags: &'static [u8],
        freshness: Freshness,
    ) -> Result<PartitionTables, EngineError> {
        if freshness == Freshness::Linear && tags.contains(&Objects::TAG) {
            self.await_decisions(self.inspect(partition, inspect::unapplied_parts).await?).await?;
        }
        let open = move || async move {
            if !self.reads_locally(partition) {
                let view = RemoteView { retries: true, ..RemoteView::new(self, partition) };
                return Ok(PartitionTables { view: Box::new(view), is_local: false });
            }
            Ok(PartitionTables { view: Box::new(self.local_tables(partition, tags, freshness).await?), is_local: true })
        };
        Ok(self.retrying(open).await?)
    }

    /// Repeats `read` during a failover, until [`READ_TIMEOUT`] after its first try began.
    ///
    /// Unlike [`Self::at_leader`], this keeps the known leader, because a follower's refusal is no evidence against it.
    async fn retrying<T, F>(&self, mut read: impl FnMut() -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let deadline = Instant::now() + READ_TIMEOUT;
        let mut result = read().await;
        while matches!(result, Err(Refusal::NotLeader)) && self.router.peers().is_some() && Instant::now() < deadline {
            sleep(RETRY_PAUSE).await;
            result = timeout_at(deadline, read()).await.unwrap_or(Err(Refusal::NotLeader));
        }
        result
    }

    pub(super) async fn local_tables(
        &self,
        partition: PartitionId,
        tags: &'static [u8],
        freshness: Freshness,
    ) -> Result<TableSnapshot, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.router.driver().query(Query::Tables { partition, tags, freshness, responder })?;
        // A timeout means that no quorum confirmed the read.
        let snapshot = timeout(READ_TIMEOUT, receiver).await.map_err(|_| Refusal::NotLeader)?;
        snapshot.unwrap_or(Err(Refusal::ShuttingDown))
    }

    /// Reads a partition's tables from the local replica, or else through its leader. During a failover, it starts
    /// over for up to [`READ_TIMEOUT`].
    pub(super) async fn inspect<T: Send + 'static>(
        &self,
        partition: PartitionId,
        inspection: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Clone + Send + 'static,
    ) -> Result<T, EngineError> {
        Ok(downcast(self.inspect_any(partition, Box::new(move || untyped(inspection.clone()))).await?))
    }

    #[boxed]
    async fn inspect_any(
        &self,
        partition: PartitionId,
        inspection: Box<dyn Fn() -> AnyInspection + Send>,
    ) -> Result<AnyValue, Refusal> {
        self.retrying(move || self.inspect_once(partition, inspection())).await
    }

    async fn inspect_once(&self, partition: PartitionId, inspection: AnyInspection) -> Result<AnyValue, Refusal> {
        if self.reads_locally(partition) {
            return self.read_local_any(partition, inspection).await;
        }
        let view = RemoteView::new(self, partition);
        // Remote rows share no snapshot, so an inspection that fails without a refusal starts over.
        let read = move || inspection(&view).map_err(|_| view.refusal.into_inner().unwrap_or(Refusal::NotLeader));
        tokio::task::spawn_blocking(read).await.map_err(|_| Refusal::OutcomeUnknown)?
    }

    pub(crate) fn reads_locally(&self, partition: PartitionId) -> bool {
        let cluster = self.router.cluster();
        // A follower with critically low space stops taking entries, so a read of its replica would time out.
        let lacks_space = cluster.space().is_critical() && matches!(cluster.route(partition), Route::There(_));
        let is_stalled = partition != PartitionId::META && (lacks_space || cluster.has_moving_replica(partition));
        self.router.peers().is_none() || (cluster.hosts(partition) && !is_stalled)
    }

    /// Reads the local replica on the driver's thread, once it has applied all acknowledged writes.
    pub(super) async fn read_local<T: Send + 'static>(
        &self,
        partition: PartitionId,
        inspection: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.read_local_any(partition, untyped(inspection)).await.map(downcast)
    }

    #[boxed]
    async fn read_local_any(&self, partition: PartitionId, inspection: AnyInspection) -> Result<AnyValue, Refusal> {
        let (responder, receiver) = oneshot::channel();
        let inspection = Box::new(move |view: Result<&dyn RawView, Refusal>| {
            let seen = match view {
                Ok(view) => Ok(inspection(view)?),
                Err(refusal) => Err(refusal),
            };
            // The caller may have stopped waiting.
            let _ = responder.send(seen);
            Ok(())
        });
        let waiting = Arc::new(());
        self.router.driver().query(Query::Inspect { partition, inspection, caller: Arc::downgrade(&waiting) })?;
        match timeout(READ_TIMEOUT, receiver).await {
            Ok(seen) => seen.unwrap_or(Err(Refusal::OutcomeUnknown)),
            // No quorum confirmed the read.
            Err(_) => Err(Refusal::NotLeader),
        }
    }

    /// Reads up to `limit` rows from the partition's current leader. An empty `to` selects the row `from`.
    async fn remote_rows(
        &self,
        partition: PartitionId,
        from: &[u8],
        to: &[u8],
        limit: u32,
    ) -> Result<RowsFound, Refusal> {
        let rows =
            Rows { partition: partition.0, from: Bytes::copy_from_slice(from), to: Bytes::copy_from_slice(to), limit };
        match self.router.cluster().route(partition) {
            Route::There(node) => match self.clone().at_node(partition, node, rows).await {
                // A read changes nothing, so the next leader can repeat it.
                Err(Refusal::Interrupted | Refusal::ShuttingDown) => Err(Refusal::NotLeader),
                found => found,
            },
            Route::Here => self.local_rows(rows).await,
            Route::NoLeader => Err(Refusal::NotLeader),
        }
    }

    /// Returns whether an invocation is active or retained. Unlike an inspection, it blocks no thread, so it suits
    /// polling.
    pub(super) async fn is_known(&self, id: InvocationId) -> Result<bool, EngineError> {
        let partition = self.router.partition(id);
        if self.reads_locally(partition) {
            return Ok(self.read_local(partition, move |view| inspect::target(view, id)).await?.is_some());
        }
        // An invocation moves from the first table to the second, so this order cannot miss it.
        for key in [Invocations::encode_key(&id), Completions::encode_key(&id)] {
            let found = self.remote_rows(partition, &key, &[], 1).await?;
            if !found.rows.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the next partition to scan, unless the scan is restricted to `only`.
    pub(super) fn next_partition(&self, partition: PartitionId, only: Option<PartitionId>) -> Option<PartitionId> {
        let next = PartitionId(partition.0 + 1);
        (only.is_none() && next.0 < self.router.partitions()).then_some(next)
    }

    pub(super) fn check_partition(&self, partition: PartitionId) -> Result<(), EngineError> {
        if partition.0 < self.router.partitions() {
            return Ok(());
        }
        Err(EngineError::invalid(format!(
            "the cursor names partition {partition}, but the cluster has {} partitions",
            self.router.partitions()
        )))
    }
}

type AnyValue = Box<dyn Any + Send>;
/// An inspection without its type, so that all inspections share the compiled channels, timers and tasks.
type AnyInspection = Box<dyn FnOnce(&dyn RawView) -> Result<AnyValue, ReadError> + Send>;

fn untyped<T: Send + 'static>(
    inspection: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Send + 'static,
) -> AnyInspection {
    Box::new(move |view| Ok(Box::new(inspection(view)?)))
}

fn downcast<T: 'static>(value: AnyValue) -> T {
    *value.downcast().expect("the value is the result of the caller's inspection")
}

/// Reads the tables of a partition without a local replica through other nodes. Reads block the thread and do not share
/// a snapshot.
struct RemoteView {
    reader: PartitionReader,
    partition: PartitionId,
    runtime: Handle,
    /// Whether each read waits out a failover. An inspection starts over instead, so it frees its thread meanwhile.
    retries: bool,
    /// The cause of the first failed read.
    refusal: OnceLock<Refusal>,
}

impl RemoteView {
    fn new(reader: &PartitionReader, partition: PartitionId) -> Self {
        Self { reader: reader.clone(), partition, runtime: Handle::current(), retries: false, refusal: OnceLock::new() }
    }

    fn rows(&self, from: &[u8], to: &[u8], limit: u32) -> Result<RowsFound, ReadError> {
        let Self { reader, partition, runtime, retries, refusal } = self;
        let read = || reader.remote_rows(*partition, from, to, limit);
        let found = if *retries { runtime.block_on(reader.retrying(read)) } else { runtime.block_on(read()) };
        found.map_err(|cause| ReadError(format!("cannot read {partition}: {}", refusal.get_or_init(|| cause))))
    }
}

impl RawView for RemoteView {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.rows(key, &[], 1)?.rows.into_iter().next().map(|row| row.value))
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let mut from = from.to_vec();
        loop {
            let found = self.rows(&from, to, REMOTE_ROWS)?;
            for row in &found.rows {
                if visit(&row.key, &row.value).is_break() {
                    return Ok(());
                }
            }
            match found.rows.last() {
                // Appending a zero byte yields the next possible key.
                Some(last) if found.more => from = [&last.key, &[0][..]].concat(),
                _ => return Ok(()),
            }
        }
    }
}

#[cfg(test)]
mod tests;
