//! The progress of projections. It lives in the memory of each leader, so it is known while the sink is down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_api::{ProjectionStatus, ProjectionSummary, Time};
use abide_model::id::{Millis, NodeId, PartitionId};
use bytes::Bytes;
use futures_util::future::join_all;
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::copier::{BATCH_INTERVAL, CALL_TIMEOUT};
use super::within;
use crate::clock;
use crate::cluster::wire::{PeerRequest, PeerResponse};
use crate::engine::route::RequestRouter;
use crate::sink::{FolderLineage, FolderTokens, Sink, SinkError};

/// Batches of one projection that a node holds in memory.
const BATCHES_MAX: usize = 4;
/// Characters of an error that are kept.
const ERROR_CHARS_MAX: usize = 1_000;
/// Time without activity after which a projection stops checking its sink.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// Time that another node may take for its reports.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A projection on this node.
pub(super) struct LocalProjection {
    pub(super) service: String,
    pub(super) sink: Arc<dyn Sink>,
    pub(super) lineage: FolderLineage,
    pub(super) slots: Semaphore,
    /// Wakes the copiers after a reset on this node.
    pub(super) resets: Notify,
    /// Signals that a copier has reached the sink, at its start or after an error.
    pub(super) contacts: Notify,
    views: Mutex<ViewHealth>,
    woken_at: Mutex<Instant>,
    /// The time of this node's last write, reset or error.
    active_at_ms: AtomicU64,
    partitions: Mutex<BTreeMap<PartitionId, CopierProgress>>,
    last_error: Mutex<Option<TimedError>>,
    lag: Gauge,
    attended: Gauge,
    changes: Counter,
    errors: Counter,
}

struct CopierProgress {
    status: ProjectionStatus,
    /// The sink has all changes from before this time. At first, it is the start of the leadership.
    caught_up_at: Instant,
    copied: u64,
    /// Describes a row that is set aside. It names a key, so it is neither logged nor kept afterwards.
    refusal: Option<TimedError>,
}

#[derive(Clone, Copy)]
enum ViewHealth {
    Unchecked,
    Current,
    FailingSince(Instant),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct TimedError {
    at_ms: u64,
    text: String,
}

/// A projection on one node. Nodes exchange it as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ProjectionReport {
    service: String,
    sink: String,
    folder: String,
    token: i64,
    partitions: BTreeMap<u32, ProjectionStatus>,
    lag_ms: u64,
    copied: u64,
    last_error: Option<TimedError>,
    active_at_ms: u64,
    leftover: Option<String>,
    location: String,
}

impl LocalProjection {
    pub(super) fn new(service: String, sink: Arc<dyn Sink>, lineage: FolderLineage) -> Self {
        // The sink increments it.
        counter!("abide_projection_replaced_values_total", "service" => service.clone()).increment(0);
        Self {
            sink,
            lineage,
            slots: Semaphore::new(BATCHES_MAX),
            resets: Notify::new(),
            contacts: Notify::new(),
            views: Mutex::new(ViewHealth::Unchecked),
            woken_at: Mutex::new(Instant::now()),
            active_at_ms: AtomicU64::new(0),
            partitions: Mutex::default(),
            last_error: Mutex::default(),
            lag: gauge!("abide_projection_lag_seconds", "service" => service.clone()),
            attended: gauge!("abide_projection_partitions", "service" => service.clone()),
            changes: counter!("abide_projection_changes_total", "service" => service.clone()),
            errors: counter!("abide_projection_errors_total", "service" => service.clone()),
            service,
        }
    }

    pub(super) async fn admit(&self) -> Result<(), SinkError> {
        within(CALL_TIMEOUT, self.sink.admit(&self.lineage)).await
    }

    fn progress(&self, partition: PartitionId) -> MappedMutexGuard<'_, CopierProgress> {
        let begun = || CopierProgress {
            status: ProjectionStatus::Copying,
            caught_up_at: Instant::now(),
            copied: 0,
            refusal: None,
        };
        MutexGuard::map(self.partitions.lock(), |partitions| partitions.entry(partition).or_insert_with(begun))
    }

    pub(super) fn set_status(&self, partition: PartitionId, status: ProjectionStatus) {
        self.progress(partition).status = status;
    }

    pub(super) fn note_caught_up(&self, partition: PartitionId, at: Instant) {
        let mut progress = self.progress(partition);
        if progress.refusal.is_none() {
            progress.caught_up_at = at;
        }
    }

    pub(super) fn note_copied(&self, partition: PartitionId, changes: u64) {
        self.progress(partition).copied += changes;
        self.changes.increment(changes);
    }

    pub(super) fn note_error(&self, partition: PartitionId, status: ProjectionStatus, text: String) {
        // An outage fails every try of every partition, and needs only one line.
        if self.partitions.lock().values().all(|progress| progress.status != status) {
            tracing::warn!(service = self.service, error = text, "cannot update a projection");
        }
        *self.last_error.lock() = Some(self.count_error(&text));
        self.set_status(partition, status);
    }

    pub(super) fn note_refusal(&self, partition: PartitionId, text: Option<String>) {
        let mut progress = self.progress(partition);
        if text.is_some() && progress.refusal.is_none() {
            tracing::warn!(service = self.service, "a projection has set rows aside; see `abide projections list`");
        }
        progress.refusal = text.map(|text| self.count_error(&text));
    }

    pub(super) fn note_views(&self, error: Option<String>) {
        let Some(text) = error else {
            *self.views.lock() = ViewHealth::Current;
            return;
        };
        *self.last_error.lock() = Some(self.count_error(&text));
        if self.view_failure().is_none() {
            tracing::warn!(service = self.service, error = text, "cannot update the views of a projection");
            *self.views.lock() = ViewHealth::FailingSince(Instant::now());
        }
        self.wake();
    }

    fn count_error(&self, text: &str) -> TimedError {
        self.errors.increment(1);
        TimedError { at_ms: clock::now().0, text: text.chars().take(ERROR_CHARS_MAX).collect() }
    }

    pub(super) fn view_failure(&self) -> Option<Instant> {
        if let ViewHealth::FailingSince(since) = *self.views.lock() { Some(since) } else { None }
    }

    pub(super) fn needs_view_check(&self) -> bool {
        !self.is_idle() && !self.partitions.lock().is_empty()
    }

    /// Wakes the projection on all nodes.
    pub(super) fn note_activity(&self) {
        self.active_at_ms.store(clock::now().0, Ordering::Relaxed);
        self.wake();
    }

    pub(super) fn wake(&self) {
        *self.woken_at.lock() = Instant::now();
    }

    pub(super) fn is_idle(&self) -> bool {
        self.woken_at.lock().elapsed() >= IDLE_AFTER
    }

    fn status(&self, progress: &CopierProgress) -> ProjectionStatus {
        progress.status.max(match *self.views.lock() {
            ViewHealth::Unchecked if progress.refusal.is_none() => ProjectionStatus::Copying,
            ViewHealth::Current if progress.refusal.is_none() => ProjectionStatus::Current,
            _ => ProjectionStatus::Failing,
        })
    }

    pub(super) fn leave(&self, partition: PartitionId) {
        self.partitions.lock().remove(&partition);
    }

    pub(super) fn update_gauges(&self) {
        self.lag.set(self.longest_lag());
        self.attended.set(self.partitions.lock().len() as f64);
    }

    /// The regular pause between two batches does not count, so an idle projection has no lag.
    fn longest_lag(&self) -> Duration {
        let longest = self.partitions.lock().values().map(|progress| progress.caught_up_at.elapsed()).max();
        let of_views = self.view_failure().map(|since| since.elapsed()).unwrap_or_default();
        longest.map_or(Duration::ZERO, |of_rows| of_rows.max(of_views)).saturating_sub(BATCH_INTERVAL)
    }

    fn report(&self) -> ProjectionReport {
        let lag_ms = Millis::of(self.longest_lag());
        let partitions = self.partitions.lock();
        let refusals = partitions.values().filter_map(|progress| progress.refusal.clone());
        ProjectionReport {
            service: self.service.clone(),
            sink: self.sink.describe(),
            folder: self.lineage.folder.clone(),
            token: self.lineage.token,
            partitions: partitions.iter().map(|(partition, progress)| (partition.0, self.status(progress))).collect(),
            lag_ms,
            copied: partitions.values().map(|progress| progress.copied).sum(),
            last_error: refusals.chain(self.last_error.lock().clone()).max(),
            active_at_ms: self.active_at_ms.load(Ordering::Relaxed),
            location: self.sink.location(),
            // Only a node that copies learns of a reset.
            leftover: self.sink.leftover().filter(|_| !partitions.is_empty()),
        }
    }
}

/// A projection on all nodes that answer.
pub(in crate::engine) struct ProjectionHealth {
    pub(in crate::engine) summary: ProjectionSummary,
    /// See [`Sink::leftover`].
    pub(in crate::engine) leftover: Option<String>,
    /// See [`Sink::location`].
    pub(in crate::engine) locations: BTreeSet<String>,
}

impl ProjectionHealth {
    /// Describes the `known` locations to which no node writes any more.
    pub(in crate::engine) fn move_warning(&self, mut known: Vec<String>) -> Option<String> {
        known.retain(|location| !self.locations.contains(location));
        (!known.is_empty()).then(|| {
            format!("the projection has moved, so its tables in {} keep deleted and erased rows", known.join(", "))
        })
    }
}

/// Finds the running projections, on this node and on the others. Clones share it.
#[derive(Clone)]
pub(in crate::engine) struct ProjectionBoard {
    router: RequestRouter,
    local: Arc<Mutex<BTreeMap<String, Weak<LocalProjection>>>>,
}

impl ProjectionBoard {
    pub(in crate::engine) fn new(router: RequestRouter) -> Self {
        Self { router, local: Arc::default() }
    }

    pub(super) fn register(&self, projections: &[Arc<LocalProjection>]) {
        self.local.lock().extend(projections.iter().map(|it| (it.service.clone(), Arc::downgrade(it))));
    }

    pub(super) fn local(&self, service: &str) -> Option<Arc<LocalProjection>> {
        self.local.lock().get(service)?.upgrade()
    }

    pub(super) fn all_local(&self) -> Vec<Arc<LocalProjection>> {
        self.local.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Returns a node that projects the service, and prefers this one.
    pub(in crate::engine) async fn node_with(&self, service: &str) -> Option<NodeId> {
        if self.local(service).is_some() {
            return Some(self.router.cluster().node());
        }
        let mut others = self.reports_of_others().await.into_iter();
        others.find_map(|(node, reports)| reports.iter().any(|report| report.service == service).then_some(node))
    }

    pub(in crate::engine) async fn survey(&self) -> Vec<ProjectionHealth> {
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for report in self.all_reports().await {
            by_service.entry(report.service.clone()).or_default().push(report);
        }
        let summarize = |(service, reports): (_, Vec<ProjectionReport>)| ProjectionHealth {
            summary: summary(service, &reports, self.router.partitions()),
            locations: reports.iter().map(|report| report.location.clone()).collect(),
            leftover: reports.into_iter().find_map(|report| report.leftover),
        };
        by_service.into_iter().map(summarize).collect()
    }

    /// Returns the tokens of the running nodes that project the service.
    pub(super) async fn tokens(&self, service: &str) -> FolderTokens {
        let reports = self.all_reports().await.into_iter().filter(|report| report.service == service);
        reports.map(|report| (report.folder, report.token)).collect()
    }

    /// Returns the time of each other node's last activity, by its folder.
    pub(super) async fn activity_of_others(&self, service: &str) -> BTreeMap<String, u64> {
        let reports = self.reports_of_others().await.into_values().flatten().filter(|report| report.service == service);
        reports.map(|report| (report.folder, report.active_at_ms)).collect()
    }

    async fn all_reports(&self) -> Vec<ProjectionReport> {
        self.reports_of_others().await.into_values().flatten().chain(self.own_reports()).collect()
    }

    pub(super) fn encoded_reports(&self) -> Bytes {
        serde_json::to_vec(&self.own_reports()).expect("a report has only text and numbers").into()
    }

    fn own_reports(&self) -> Vec<ProjectionReport> {
        self.all_local().iter().map(|projection| projection.report()).collect()
    }

    async fn reports_of_others(&self) -> BTreeMap<NodeId, Vec<ProjectionReport>> {
        let cluster = self.router.cluster();
        let mut nodes: Vec<_> = cluster.wanted().nodes.keys().copied().collect();
        nodes.retain(|node| *node != cluster.node() && cluster.is_alive(*node));
        let requests: Vec<_> = nodes.iter().map(|node| self.reports_of(*node)).collect();
        nodes.into_iter().zip(join_all(requests).await).collect()
    }

    /// A silent node has no reports, so its partitions count as unattended.
    async fn reports_of(&self, node: NodeId) -> Vec<ProjectionReport> {
        match self.router.request(node, PeerRequest::Projections(true), PEER_TIMEOUT).await {
            Ok(PeerResponse::Projections(json)) => serde_json::from_slice(&json).unwrap_or_default(),
            _ => Vec::new(),
        }
    }
}

fn summary(service: String, reports: &[ProjectionReport], partitions: u32) -> ProjectionSummary {
    let status_of = |partition| {
        let reported = reports.iter().filter_map(|report| report.partitions.get(&partition).copied());
        reported.max().unwrap_or(ProjectionStatus::Unattended)
    };
    let statuses = (0..partitions).map(status_of);
    // Nodes with different settings would each fill a part of their destination, so operators must see all of them.
    let sinks: BTreeSet<_> = reports.iter().map(|report| report.sink.as_str()).collect();
    let last_error = reports.iter().filter_map(|report| report.last_error.as_ref()).max();
    ProjectionSummary {
        service,
        sink: Vec::from_iter(sinks).join(", "),
        status: statuses.clone().max().unwrap_or_default(),
        lag_ms: reports.iter().map(|report| report.lag_ms).max().unwrap_or_default(),
        partitions,
        current_partitions: statuses.map(|status| u32::from(status == ProjectionStatus::Current)).sum(),
        copied: reports.iter().map(|report| report.copied).sum(),
        last_error: last_error.map(|error| error.text.clone()),
        last_error_at: last_error.map(|error| Time(Millis(error.at_ms))),
    }
}
