//! Creates, lists and drops feeds. Each partition stores its own share of a feed.
//!
//! | module | duty |
//! |---|---|
//! | `scan` | reads one partition at its leader |
//! | `page` | joins the partitions into pages for the admin API |

#[cfg(feature = "testing")]
mod outdated;
mod page;
mod scan;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_api::{FeedList, FeedSummary, IndexStatus, Time};
use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::command::Body;
use abide_model::effect::Answer;
use abide_model::error;
use abide_model::feed::{FeedCommand, FeedPhase, FeedRow};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::FeedDefinitions;
use abide_sdk::Registry;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;

pub(super) use self::scan::{BacklogSnapshot, entry_key_json, unreadable};
use super::indexes::refused;
use super::projections::ProjectionBoard;
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::request::EngineError;

/// Requests for pages in flight on one node, including those that wait.
const READERS_MAX: usize = 64;
/// The partition whose [`FeedRow::locations`] count.
const MARKED_PARTITION: PartitionId = PartitionId(0);

/// The feeds of a cluster. Clones share them.
#[derive(Clone)]
pub struct Feeds {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
    board: ProjectionBoard,
    readers: Arc<Semaphore>,
    #[cfg(feature = "testing")]
    outdated: outdated::OutdatedReplicas,
}

impl Feeds {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        registry: Registry,
        board: ProjectionBoard,
    ) -> Self {
        Self {
            router,
            reader,
            registry,
            board,
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            #[cfg(feature = "testing")]
            outdated: Arc::default(),
        }
    }

    /// Creates the feed of a service. Repeating it completes the feed, and forgets former projections.
    ///
    /// # Errors
    /// Fails for a service that is unknown or has no state. [`Refusal::Invalid`] has the status 409 at the limit of
    /// feeds, and during a drop.
    #[boxed]
    pub async fn create(&self, name: &str) -> Result<(), EngineError> {
        let service = self.keyed_name(name)?;
        let running = self.board.survey().await.into_iter().filter(|it| it.summary.service == service);
        let locations = running.flat_map(|it| it.locations).collect();
        self.propose(FeedCommand { service, locations, ..FeedCommand::default() }, self.partitions()).await
    }

    /// Creates one partition's share of a feed for the projection into `location`.
    pub(super) async fn create_in(
        &self,
        name: &str,
        location: String,
        partition: PartitionId,
    ) -> Result<(), EngineError> {
        let command = FeedCommand {
            service: self.keyed_name(name)?,
            drops: false,
            locations: vec![location],
            keeps_locations: true,
        };
        self.propose(command, vec![partition]).await
    }

    fn keyed_name(&self, name: &str) -> Result<String, EngineError> {
        let service = self.registry.get(name).ok_or_else(|| EngineError::UnknownService { service: name.into() })?;
        if !service.descriptor().kind.is_keyed() {
            return Err(EngineError::invalid(format!("`{name}` is a service: it has no state")));
        }
        Ok(self.stored_name(name))
    }

    /// Returns [`FeedRow::locations`] by service.
    pub(super) async fn locations(&self) -> Result<BTreeMap<String, Vec<String>>, EngineError> {
        let rows = self.reader.leader_table::<FeedDefinitions>(MARKED_PARTITION).await?.into_iter();
        Ok(rows.filter(|row| !row.locations.is_empty()).map(|row| (row.service, row.locations)).collect())
    }

    /// Adds the location of this node's projection. Returns whether the feed already had it.
    pub(super) async fn mark_projected(&self, service: &str, location: String) -> Result<bool, EngineError> {
        if !self.locations().await?.get(service).is_some_and(|known| known.contains(&location)) {
            self.create_in(service, location, MARKED_PARTITION).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Starts to drop the feed of a service.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] has the status 404 without a feed, and 409 while a running node projects it.
    #[boxed]
    pub async fn remove(&self, name: &str) -> Result<(), EngineError> {
        let service = self.stored_name(name);
        self.status(&service).await?;
        if self.board.node_with(&service).await.is_some() {
            let text = format!("a running node projects `{name}`: remove the projection first");
            return Err(refused(409, error::CONFLICT, text));
        }
        self.propose(FeedCommand { service, drops: true, ..FeedCommand::default() }, self.partitions()).await
    }

    #[boxed]
    pub async fn list(&self) -> Result<FeedList, EngineError> {
        let read = |partition| self.reader.leader_table::<FeedDefinitions>(partition);
        let reads: Vec<_> = self.partitions().into_iter().map(read).collect();
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for row in try_join_all(reads).await?.into_iter().flatten().filter(|row| row.phase() != FeedPhase::Absent) {
            by_service.entry(row.service.clone()).or_default().push(row);
        }
        let feeds = by_service.into_iter().map(|(service, rows)| summary(service, &rows, self.router.partitions()));
        Ok(FeedList { feeds: feeds.collect() })
    }

    async fn status(&self, service: &str) -> Result<IndexStatus, EngineError> {
        let feed = self.list().await?.feeds.into_iter().find(|feed| feed.service == service);
        feed.map(|feed| feed.status).ok_or_else(|| unknown(service))
    }

    /// Identifies the history of the feeds. A restore founds the cluster again, so it changes the origin.
    pub(super) fn origin(&self) -> Result<String, Refusal> {
        let wanted = self.router.cluster().wanted();
        if wanted.cluster.cluster_id.is_empty() {
            return Err(Refusal::NotLeader);
        }
        Ok(format!("{}@{}", wanted.cluster.cluster_id, wanted.cluster.created_at))
    }

    pub(super) fn stored_name(&self, service: &str) -> String {
        self.registry.stored_name(service).to_owned()
    }

    pub(super) fn partitions(&self) -> Vec<PartitionId> {
        (0..self.router.partitions()).map(PartitionId).collect()
    }

    /// Applies a command to one partition after the other, so the first one decides at the limit of feeds.
    async fn propose(&self, command: FeedCommand, partitions: Vec<PartitionId>) -> Result<(), EngineError> {
        for (done, partition) in partitions.into_iter().enumerate() {
            let answer = self.router.route_control(partition, Body::Feed(command.clone())).await;
            let answer = answer.map_err(|refusal| if done == 0 { refusal } else { refusal.after_write() })?;
            if let Answer::Refused(failure) = answer {
                return Err(failure.into());
            }
        }
        Ok(())
    }
}

fn summary(service: String, rows: &[FeedRow], partitions: u32) -> FeedSummary {
    let count = |phase| rows.iter().map(|row| u32::from(row.phase() == phase)).sum::<u32>();
    let ready_partitions = count(FeedPhase::Ready);
    let status = if count(FeedPhase::Dropping) > 0 {
        IndexStatus::Dropping
    } else if ready_partitions == partitions {
        IndexStatus::Ready
    } else {
        IndexStatus::Missing
    };
    let changes = rows.iter().map(|row| row.last_number - row.first_number).sum();
    let created_at = rows.iter().map(|row| Millis(row.created_at)).min().map(Time);
    FeedSummary { service, status, partitions, ready_partitions, changes, created_at }
}

fn unknown(service: &str) -> EngineError {
    refused(404, error::NOT_FOUND, format!("`{service}` has no feed: see `abide feeds create`"))
}
