//! Runs a scan in partitions. The driver only takes the snapshots, and another thread reads them.

use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::error;
use abide_model::id::PartitionId;
use abide_model::index::{IndexScan, RenamedVariant, ScanResult, ScanSource};
use abide_model::protocol::Failure;
use futures_util::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::{Indexes, count_rejection, refused};
use crate::cluster::wire::{PartitionScan, PeerRequest, PeerResponse};
use crate::cluster::{ObjectSignal, Symptom};
use crate::driver::{IndexView, Query};
use crate::engine::read::LeaderRead;
use crate::request::{EngineError, Freshness};
use crate::tasks;

/// Time that a quorum may take to confirm the local replica.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that another node may take to answer.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a query waits for its index, so that the first query after a start succeeds on small data.
const READY_PATIENCE: Duration = Duration::from_secs(2);
/// Delay before an index that is not ready is read again.
const READY_PAUSE: Duration = Duration::from_millis(50);
/// Queries do not wait for a backfill that has passed this many objects, because they would crowd out other queries.
const LONG_BACKFILL: u64 = 10_000;

pub(super) struct PartitionRead {
    pub(super) partition: PartitionId,
    pub(super) freshness: Freshness,
    /// The signal of a live query. It tracks whether the local replica may be older than an earlier result.
    pub(super) signal: Option<Arc<ObjectSignal>>,
}

pub(in crate::engine) enum OpenedPartition {
    Local(IndexView),
    Remote(ScanResult),
}

impl LeaderRead for PartitionScan {
    type Output = OpenedPartition;
    const TIMEOUT: Duration = PEER_TIMEOUT;
    const REQUEST: fn(Self) -> PeerRequest = PeerRequest::Scan;

    fn output(response: PeerResponse) -> Option<OpenedPartition> {
        if let PeerResponse::Scanned(result) = response { Some(OpenedPartition::Remote(result)) } else { None }
    }
}

impl Indexes {
    fn count_unready(&self) {
        count_rejection("not_ready");
        self.0.router.cluster().observe(Symptom::UnreadyIndex);
    }

    /// Returns the result of each read, once the index is ready in all of them.
    pub(super) async fn read_ready(
        &self,
        scan: &Arc<IndexScan>,
        reads: &[PartitionRead],
    ) -> Result<Vec<ScanResult>, EngineError> {
        let mut deadline = Instant::now() + READY_PATIENCE;
        loop {
            let opens: Vec<_> = reads.iter().map(|read| self.open(scan, read)).collect();
            let results = self.run_scans(scan, try_join_all(opens).await?).await?;
            if let Some(rename) = results.iter().find_map(|result| result.hidden_by.as_ref()) {
                self.count_unready();
                return Err(renamed(scan, rename));
            }
            if results.iter().all(|result| result.source() != ScanSource::Unready) {
                return Ok(results);
            }
            let is_missing = results.iter().any(|result| result.backfilled.is_none());
            if is_missing && self.restore_missing(scan).await? && Instant::now() < deadline {
                continue;
            }
            if results.iter().any(|result| result.backfilled > Some(LONG_BACKFILL)) {
                deadline = Instant::now();
            }
            if Instant::now() >= deadline {
                self.count_unready();
                return Err(not_ready(scan, &results));
            }
            sleep(READY_PAUSE).await;
        }
    }

    /// Adds an index that this node declares, and returns whether it did. Fails if an operator has dropped the index.
    async fn restore_missing(&self, scan: &IndexScan) -> Result<bool, EngineError> {
        let definition = &scan.definition;
        if self.is_declared(definition) {
            let Ok(_adding) = self.0.adding.try_acquire() else { return Ok(false) };
            // The query reports the missing partitions, and `declare` logs the cause.
            return Ok(Box::pin(self.add_missing(definition)).await.unwrap_or(false));
        }
        let exists = self.usable_rows().await?.iter().any(|row| row.definition == *definition);
        if exists {
            return Ok(false);
        }
        let text = format!("the index `{}` of `{}` was dropped", definition.name, definition.service);
        Err(refused(404, error::NOT_FOUND, text))
    }

    async fn open(&self, scan: &Arc<IndexScan>, read: &PartitionRead) -> Result<OpenedPartition, Refusal> {
        match self.open_replica(&scan.definition.service, read).await {
            Err(Refusal::NotLeader) => {}
            opened => return opened.map(OpenedPartition::Local),
        }
        let opened = Box::pin(self.open_leader(scan, read.partition)).await;
        if let Some(signal) = &read.signal {
            signal.doubt_replica(self.0.router.cluster().watched().tick());
        }
        opened
    }

    /// Fails with [`Refusal::NotLeader`] if the local replica cannot answer, or may be older than an earlier result.
    async fn open_replica(&self, service: &str, read: &PartitionRead) -> Result<IndexView, Refusal> {
        if !self.0.reader.reads_locally(read.partition) {
            return Err(Refusal::NotLeader);
        }
        let Some(signal) = &read.signal else { return self.snapshot(service, read.partition, read.freshness).await };
        let started = self.0.router.cluster().watched().tick();
        let freshness = if signal.is_replica_current() { read.freshness } else { Freshness::Linear };
        let snapshot = self.snapshot(service, read.partition, freshness).await?;
        if freshness == Freshness::Linear {
            // The rounds of a query are serial, so a confirmed snapshot is newer than all of its earlier results.
            signal.confirm_replica(started);
            return Ok(snapshot);
        }
        if signal.is_replica_current() { Ok(snapshot) } else { Err(Refusal::NotLeader) }
    }

    async fn open_leader(&self, scan: &Arc<IndexScan>, partition: PartitionId) -> Result<OpenedPartition, Refusal> {
        let indexes = self.clone();
        let service = scan.definition.service.clone();
        let here = move |_| async move {
            indexes.snapshot(&service, partition, Freshness::Linear).await.map(OpenedPartition::Local)
        };
        let scan = PartitionScan { partition: partition.0, scan: IndexScan::clone(scan) };
        self.0.reader.at_leader(partition, scan, here).await
    }

    pub(in crate::engine) async fn serve_scan(&self, request: PartitionScan) -> Result<ScanResult, Refusal> {
        let snapshot =
            self.snapshot(&request.scan.definition.service, PartitionId(request.partition), Freshness::Linear).await?;
        let mut results = self.run_scans(&Arc::new(request.scan), vec![OpenedPartition::Local(snapshot)]).await?;
        Ok(results.pop().expect("each partition has a result"))
    }

    async fn snapshot(
        &self,
        service: &str,
        partition: PartitionId,
        freshness: Freshness,
    ) -> Result<IndexView, Refusal> {
        let mut view = self.applied_snapshot(partition, freshness).await?;
        view.unapplied.retain(|part| part.object.service == service);
        if view.unapplied.is_empty() {
            return Ok(view);
        }
        self.0.reader.await_decisions(view.unapplied).await?;
        self.applied_snapshot(partition, freshness).await
    }

    async fn applied_snapshot(&self, partition: PartitionId, freshness: Freshness) -> Result<IndexView, Refusal> {
        let (responder, snapshot) = oneshot::channel();
        self.0.router.driver().query(Query::Indexes { partition, freshness, responder })?;
        let received = match self.0.router.peers() {
            Some(_) => timeout(LOCAL_TIMEOUT, snapshot).await.map_err(|_| Refusal::NotLeader)?,
            // A node without peers always answers, and the clock of a test world must not jump to a timeout.
            None => snapshot.await,
        };
        match received {
            // A read changes nothing, so the next leader can repeat it.
            Ok(Err(Refusal::Interrupted | Refusal::OutcomeUnknown)) => Err(Refusal::NotLeader),
            received => received.unwrap_or(Err(Refusal::ShuttingDown)),
        }
    }

    /// Scans all local snapshots in one job, because a change of thread costs about as much as a page.
    async fn run_scans(&self, scan: &Arc<IndexScan>, opened: Vec<OpenedPartition>) -> Result<Vec<ScanResult>, Refusal> {
        let permit = Arc::clone(&self.0.scans).acquire_owned().await;
        let scan = Arc::clone(scan);
        let scan_count = self.0.scan_count.clone();
        let results = tasks::blocking(move || {
            let _permit = permit;
            let run = |opened| match opened {
                OpenedPartition::Local(snapshot) => {
                    scan_count.increment(1);
                    scan.run(&snapshot.rows, &snapshot.erased)
                }
                OpenedPartition::Remote(result) => Ok(result),
            };
            opened.into_iter().map(run).collect::<Result<Vec<_>, _>>()
        });
        results.await.ok_or(Refusal::ShuttingDown)?.map_err(|error| {
            tracing::error!(%error, "cannot read an index");
            Refusal::Invalid(Failure::coded(503, error::INDEX_NOT_READY, "a node cannot read the index: see its log"))
        })
    }
}

fn renamed(scan: &IndexScan, RenamedVariant { field, known, stored }: &RenamedVariant) -> EngineError {
    let text = format!(
        "another build stores {known} of the field `{field}` as {stored}, so the index `{}` of `{}` would miss objects: \
         finish the deploy, or give the variant this alias",
        scan.definition.name, scan.definition.service
    );
    refused(503, error::INDEX_NOT_READY, text)
}

fn not_ready(scan: &IndexScan, results: &[ScanResult]) -> EngineError {
    let unready = || results.iter().filter(|result| result.source() == ScanSource::Unready);
    let missing = unready().filter(|result| result.backfilled.is_none()).count();
    let objects: u64 = results.iter().filter_map(|result| result.backfilled).sum();
    let progress = match missing {
        0 => format!("is being built: {objects} objects are indexed, and {} partitions are left", unready().count()),
        _ => format!("is missing in {missing} partitions: see `abide indexes list`"),
    };
    let text = format!("the index `{}` of `{}` {progress}", scan.definition.name, scan.definition.service);
    refused(503, error::INDEX_NOT_READY, text)
}
