//! The access to the log and the tables that Kafka subscriptions need. abide-kafka reads the topics.

mod brokers;
mod handler;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_host::Refusal;
use abide_model::command::{Body, MetaAction, MetaCommand};
use abide_model::effect::Answer;
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::subscription::{Ingest, SourceId, SourceRow, SourceStart, SourceStatus, SubscriptionsRow};
use abide_model::table::{self, Direction, Sequences};
use abide_model::view::View as _;
use abide_sdk::Registry;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use tokio::sync::oneshot;
use tokio::time::timeout;

pub use self::brokers::{BrokerError, Brokers, SeekTarget};
pub use self::handler::RecordHandler;
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::clock;
use crate::cluster::Route;
use crate::driver::Query;
use crate::request::{EngineError, Retention};

/// Time that a home partition has to return its rows.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Repeats of a change of the definitions that another change has overtaken.
const REPEATS_MAX: usize = 8;
const CONFLICT_STATUS: u32 = 409;

/// The definitions of subscriptions, and the positions of their sources.
pub struct SubscriptionSources {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
    retention: Retention,
    brokers: OnceLock<Arc<dyn Brokers>>,
}

/// The rows of some home partitions.
pub struct StoredSources {
    partitions: u32,
    /// Lacks the partitions that did not respond.
    homes: BTreeMap<PartitionId, BTreeMap<SourceId, SourceRow>>,
}

impl StoredSources {
    /// Returns the row of a source, if it has one.
    ///
    /// # Errors
    /// Fails if its home partition did not respond.
    pub fn get(&self, source: &SourceId) -> Result<Option<&SourceRow>, EngineError> {
        let home = self.homes.get(&PartitionId::of(source.partition_key(), self.partitions));
        Ok(home.ok_or(Refusal::NotLeader)?.get(source))
    }
}

impl SubscriptionSources {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        registry: Registry,
        retention: Retention,
    ) -> Self {
        Self { router, reader, registry, retention, brokers: OnceLock::new() }
    }

    /// Installs the Kafka client. Only the first call has an effect.
    pub fn set_brokers(&self, brokers: Arc<dyn Brokers>) {
        let _ = self.brokers.set(brokers);
    }

    /// Returns `None` in a program without the feature `kafka`.
    pub fn brokers(&self) -> Option<Arc<dyn Brokers>> {
        self.brokers.get().cloned()
    }

    /// Returns the definitions with all acknowledged changes.
    pub async fn definitions(&self) -> Result<SubscriptionsRow, EngineError> {
        let read = self.reader.read_local(PartitionId::META, |view| view.get::<table::Subscriptions>(&()));
        Ok(read.await?.unwrap_or_default())
    }

    /// Stores the changes that `edit` makes to the current definitions, and returns the new ones. `edit` runs again
    /// after a concurrent change.
    pub async fn change<E: From<EngineError>>(
        &self,
        mut edit: impl FnMut(&mut SubscriptionsRow) -> Result<(), E>,
    ) -> Result<SubscriptionsRow, E> {
        let mut repeats = 0;
        loop {
            let before = self.definitions().await?;
            let mut row = before.clone();
            edit(&mut row)?;
            if row == before {
                return Ok(row);
            }
            row.version += 1;
            let command = MetaCommand::new(MetaAction::Subscriptions(Box::new(row.clone())));
            match self.router.propose_in(PartitionId::META, Body::Meta(command)).await? {
                Answer::Refused(failure) if failure.code == CONFLICT_STATUS && repeats < REPEATS_MAX => repeats += 1,
                Answer::Refused(failure) => return Err(EngineError::from(failure).into()),
                _ => return Ok(row),
            }
        }
    }

    #[must_use]
    pub fn partition_of(&self, key: PartitionKey) -> PartitionId {
        self.router.partition_of(key)
    }

    /// Returns the sources of the subscription `id` whose home partitions this node leads.
    #[must_use]
    pub fn led(&self, definitions: &SubscriptionsRow, id: &str) -> BTreeMap<SourceId, SourceStart> {
        let is_led = |key| self.router.cluster().route(self.partition_of(key)) == Route::Here;
        let all = definitions.subscriptions.get(id).into_iter().flat_map(|subscription| subscription.sources(id));
        all.filter(|(source, _)| is_led(source.partition_key())).map(|(id, start)| (id, start.clone())).collect()
    }

    /// Reads the home partitions of `sources` at their leaders.
    pub fn stored<'s>(&self, sources: impl Iterator<Item = &'s SourceId>) -> BoxFuture<'_, StoredSources> {
        let homes: BTreeSet<_> = sources.map(|source| self.partition_of(source.partition_key())).collect();
        let read = move |home| async move {
            let rows = timeout(READ_TIMEOUT, self.reader.leader_rows::<table::Sources>(home)).await.ok()?.ok()?;
            Some((home, BTreeMap::from_iter(rows)))
        };
        Box::pin(async move {
            let homes = join_all(homes.into_iter().map(read)).await.into_iter().flatten().collect();
            StoredSources { partitions: self.router.partitions(), homes }
        })
    }

    /// Proposes `ingest` on this node before it returns, so consecutive calls enter the log in their order.
    pub fn submit(&self, ingest: Ingest) -> BoxFuture<'static, Result<Answer, EngineError>> {
        let partition = self.partition_of(ingest.source.partition_key());
        let (responder, receiver) = oneshot::channel();
        let queued =
            self.router.driver().query(Query::Control { partition, body: Body::Ingest(Box::new(ingest)), responder });
        Box::pin(async move {
            queued?;
            Ok(receiver.await.unwrap_or(Err(Refusal::Interrupted))?)
        })
    }

    /// Marks sources that this node leads as failing. The caller repeats the report, so errors are ignored.
    pub async fn report_failure(&self, sources: &BTreeMap<SourceId, SourceStart>, error: &str) {
        let stored = self.stored(sources.keys()).await;
        for (source, start) in sources {
            let Ok(before) = stored.get(source) else { continue };
            let mut row = start.current(before);
            row.halt(SourceStatus::Failing, error, clock::now());
            if before != Some(&row) {
                let previous = before.map(|row| row.position);
                let _ = self.submit(Ingest { source: source.clone(), previous, row, ..Ingest::default() }).await;
            }
        }
    }

    /// Finds the handler of a subscription.
    ///
    /// # Errors
    /// Fails if this node does not know it.
    pub fn handler(&self, service: &str, handler: &str) -> Result<RecordHandler, EngineError> {
        RecordHandler::new(&self.registry, service, handler, self.retention, self.router.tracer().cloned())
    }

    /// Counts the due work of `handler` in `partition`, and the messages that `homes` still have for that partition.
    /// The count may end at `limit`.
    pub async fn backlog(
        &self,
        handler: &RecordHandler,
        partition: PartitionId,
        homes: &BTreeSet<PartitionId>,
        limit: u64,
    ) -> Result<u64, EngineError> {
        let sent = homes.iter().map(|home| async move {
            let row = self.reader.leader_row::<Sequences>(*home, &(Direction::Sent, partition)).await?;
            Ok::<_, Refusal>((*home, row.unwrap_or_default().last))
        });
        let sent = try_join_all(sent).await?;
        let service = handler.service().to_owned();
        let name = handler.name().to_owned();
        let wanted = self.router.cluster().wanted();
        let scopes = wanted.holds.holds.iter().map(|hold| &hold.scope);
        let of_keys = scopes.filter(|scope| scope.service == service && !scope.key.is_empty());
        let held_keys: Vec<_> = of_keys.map(|scope| scope.key.clone()).collect();
        self.reader
            .inspect(partition, move |view| {
                let mut count = abide_inspect::due_invocations(view, &service, &name, &held_keys, limit)?;
                for (home, last) in sent {
                    count +=
                        last.saturating_sub(view.get::<Sequences>(&(Direction::Taken, home))?.unwrap_or_default().last);
                }
                Ok(count)
            })
            .await
    }

    /// Fails if some partition has no room on its disks for new invocations.
    pub fn check_space(&self) -> Result<(), EngineError> {
        let mut partitions = (0..self.router.partitions()).map(PartitionId);
        Ok(partitions.try_for_each(|partition| self.router.cluster().check_space(partition))?)
    }
}
