//! Copies feeds into sinks. The leader of each partition copies its share.
//!
//! | module | duty |
//! |---|---|
//! | `copier` | the task of one partition: reads, writes and retries |
//! | `copy` | the wait of a copy for tests |
//! | `batch` | turns a slice of a feed into a batch with its position |
//! | `retry` | reads the rows that the sink has refused again |
//! | `upkeep` | the tasks of a whole projection: its views, and its idle periods |
//! | `board` | the progress of this node's tasks, and the reports of all nodes |
//!
//! A sink stores its position in the same commit as its rows, so a crash neither loses nor repeats a change (decision
//! 0037).

mod batch;
mod board;
mod copier;
mod copy;
mod retry;
#[cfg(test)]
#[cfg(feature = "testing")]
mod tests;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_api::{ProjectionList, ProjectionStatus};
use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::error;
use abide_model::hold::is_copy_id;
use abide_model::id::PartitionId;
use abide_model::protocol::Failure;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};

use self::board::LocalProjection;
pub(super) use self::board::{ProjectionBoard, ProjectionHealth};
use self::copier::{PartitionCopier, RETRY_MAX};
use super::feeds::Feeds;
use super::read::PartitionReader;
use super::route::RequestRouter;
use super::{Holds, Validator};
use crate::cluster::Route;
use crate::cluster::wire::{PeerRequest, PeerResponse};
use crate::request::EngineError;
use crate::shutdown::Stop;
use crate::sink::{FolderLineage, Projection, SinkColumns, SinkError};

/// Time between two updates of the gauges, and the longest time between two checks of a leadership.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The lag above which an erasure warns of a projection.
const ERASURE_LAG_MS_MAX: u64 = 5_000;
/// Time that a sink may take for a reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(20);

/// The projections of a cluster. Clones share them.
#[derive(Clone)]
pub struct Projections {
    router: RequestRouter,
    reader: PartitionReader,
    pub(super) feeds: Feeds,
    validator: Validator,
    holds: Holds,
    board: ProjectionBoard,
}

impl Projections {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        feeds: Feeds,
        validator: Validator,
        holds: Holds,
        board: ProjectionBoard,
    ) -> Self {
        Self { router, reader, feeds, validator, holds, board }
    }

    /// Registers the projections of this node. The future creates their feeds, and copies them until `stop`.
    pub fn run(&self, projections: Vec<Projection>, lineage: &FolderLineage, stop: Stop) -> BoxFuture<'static, ()> {
        let local = |it: Projection| {
            Arc::new(LocalProjection::new(self.feeds.stored_name(&it.service), it.sink, lineage.clone()))
        };
        let projections: Vec<_> = projections.into_iter().map(local).collect();
        self.board.register(&projections);
        let runs: Vec<_> = projections.into_iter().map(|projection| self.clone().run_one(projection)).collect();
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                _ = join_all(runs) => {}
            }
        })
    }

    async fn run_one(self, projection: Arc<LocalProjection>) {
        self.await_release(&projection).await;
        let attend = |partition| self.attend(&projection, partition);
        let tasks: Vec<_> = self.feeds.partitions().into_iter().map(attend).collect();
        // The lag must also grow while the tasks wait for the sink.
        let measure = async {
            loop {
                projection.update_gauges();
                sleep(REFRESH_INTERVAL).await;
            }
        };
        // A node that leads nothing also needs a token, or a copy of its folder would be admitted. Copiers report the
        // errors.
        let admit = async {
            while let Err(SinkError::Failed(_)) = projection.admit().await {
                sleep(RETRY_MAX).await;
            }
        };
        let views = self.update_views(&projection);
        let mark = self.mark_feed(&projection);
        tokio::join!(biased; join_all(tasks), measure, admit, views, mark, self.watch_activity(&projection));
    }

    /// Copies a partition whenever this node leads it. The sink's position fences a leader that notices too late.
    async fn attend(&self, projection: &LocalProjection, partition: PartitionId) {
        loop {
            self.await_route(partition, |route| matches!(route, Route::Here)).await;
            tokio::select! {
                biased;
                () = self.await_route(partition, |route| !matches!(route, Route::Here)) => {}
                () = PartitionCopier::new(self, projection, partition).run() => {}
            }
            projection.leave(partition);
        }
    }

    async fn await_route(&self, partition: PartitionId, is_awaited: fn(Route) -> bool) {
        let cluster = self.router.cluster();
        let mut changes = cluster.changes();
        while !is_awaited(cluster.route(partition)) {
            // The view does not announce that it has forgotten a leader.
            let _ = timeout(REFRESH_INTERVAL, changes.changed()).await;
        }
    }

    /// Returns the columns of this node's projections, by the stored names of their types.
    pub(crate) fn columns(&self) -> BTreeMap<String, SinkColumns> {
        self.board
            .all_local()
            .iter()
            .map(|projection| (projection.service.clone(), projection.sink.columns()))
            .collect()
    }

    /// Returns the projections of all nodes that answer.
    #[boxed]
    pub async fn list(&self) -> ProjectionList {
        ProjectionList { projections: self.survey().await.into_iter().map(|health| health.summary).collect() }
    }

    pub(super) async fn survey(&self) -> Vec<ProjectionHealth> {
        self.board.survey().await
    }

    /// Returns the reason why rows of erased objects may outlast their erasure, if there is one.
    #[boxed]
    pub async fn erasure_warning(&self, service: &str) -> Result<Option<String>, EngineError> {
        let found = self.survey().await.into_iter().find(|it| it.summary.service == service);
        if let Some(health) = found {
            let known = self.feeds.locations().await?.remove(service).unwrap_or_default();
            let leftover = health.move_warning(known).or(health.leftover);
            let projection = health.summary;
            if leftover.is_some() {
                return Ok(leftover);
            }
            let is_behind = projection.status != ProjectionStatus::Current || projection.lag_ms > ERASURE_LAG_MS_MAX;
            if is_behind && is_copy_id(&self.router.cluster().wanted().cluster.cluster_id) {
                let sink = projection.sink;
                return Ok(Some(format!(
                    "this copy for tests has not erased rows in {sink}, which may be production's"
                )));
            }
            return Ok(is_behind.then(|| {
                format!(
                    "{} may hold the erased rows until it catches up; see `abide projections list`",
                    projection.sink
                )
            }));
        }
        Ok(self.feeds.list().await?.feeds.iter().any(|feed| feed.service == service).then(|| {
            format!(
                "`{service}` has a feed, but no node projects it. The tables of a removed projection keep the erased \
                 rows: drop them and the feed, or declare the projection again"
            )
        }))
    }

    /// Makes this cluster the owner of a projection's sink, and starts a new pass.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] has the status 404 if no running node has the projection, and 503 if the sink fails.
    #[boxed]
    pub async fn reset(&self, service: &str) -> Result<(), EngineError> {
        let service = self.feeds.stored_name(service);
        let node = self.board.node_with(&service).await.ok_or_else(|| unknown(&service))?;
        if node == self.router.cluster().node() {
            return Ok(self.serve_reset(service).await?);
        }
        match self.router.request(node, PeerRequest::ResetProjection(service), 2 * RESET_TIMEOUT).await? {
            PeerResponse::ProjectionReset(_) => Ok(()),
            _ => Err(Refusal::OutcomeUnknown.into()),
        }
    }

    pub(super) async fn serve_reset(&self, service: String) -> Result<(), Refusal> {
        let projection = self.board.local(&service).ok_or_else(|| unknown(&service))?;
        let origin = self.feeds.origin()?;
        let tokens = self.board.tokens(&service).await;
        within(RESET_TIMEOUT, projection.sink.reset(&origin, &tokens)).await.map_err(|cause| {
            Refusal::Invalid(Failure::coded(503, error::FEED_UNAVAILABLE, format!("the reset failed: {cause}")))
        })?;
        self.holds.release_projection(service).await?;
        projection.note_activity();
        projection.resets.notify_waiters();
        Ok(())
    }

    pub(super) fn serve_reports(&self) -> Bytes {
        self.board.encoded_reports()
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, SinkError>>) -> Result<T, SinkError> {
    let silence = |_| SinkError::Failed(format!("the destination did not respond within {} s", limit.as_secs()));
    timeout(limit, call).await.map_err(silence)?
}

fn unknown(service: &str) -> Refusal {
    Refusal::Invalid(Failure::coded(404, error::NOT_FOUND, format!("no running node projects `{service}`")))
}
