//! Runs the queries of [`abide_inspect`] for operators. They run in short steps, so inspection never blocks the driver
//! for long.

mod image;
mod keys;
mod letters;
mod obstacles;
mod prepared;
mod previews;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use abide_api::{
    Binary, Cause, Invocation, InvocationDetails, Journal, PermitHolder, RecordedEntry, Recording, Why, WhyLink,
};
use abide_inspect::{
    self as inspect, Cursor, EntryPage, Filter, JournaledStates, KeyCursor, ListCursor, ObjectState, Page, ScanPlan,
    ScanStep, Wait, Walk,
};
use abide_macros::boxed;
use abide_model::command::Target;
use abide_model::hold::Hold;
use abide_model::id::{InvocationId, ObjectId, PartitionId, PartitionKey};
use abide_model::import;
use abide_model::permit::PermitClaim;
use abide_model::table::{Awaiting, AwayKeys, Objects};
use abide_model::view::{RawView, ReadError, View as _};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

pub use self::keys::KeyCount;
pub(super) use self::prepared::RequestProgress;
use super::read::PartitionReader;
use super::route::RequestRouter;
use super::{Deployments, Holds};
use crate::clock;
use crate::request::EngineError;

/// Timeout of each query that explains a wait. It is short because operators use these queries on unhealthy clusters.
const WHY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of running flows per page whose leaders are queried for the awaited events.
const IN_MEMORY_MAX: usize = 100;
/// Maximum invocations that one query, or one round of concurrent queries, reads.
pub(super) const INVOCATIONS_PER_READ: usize = 100;
/// Largest journal that is recorded for a test.
const RECORDING_BYTES_MAX: usize = 64 << 20;
/// A sparse page ends early, with a cursor, once it has scanned this many rows and [`PAGE_TIME`] has passed.
const PAGE_ROWS: usize = 50_000;
/// Time budget for one page: a tolerable wait when an operator searches a million rows.
const PAGE_TIME: Duration = Duration::from_secs(2);

/// Scans one partition after a cursor, up to a limit.
type ScanFn<T> = fn(&dyn RawView, &ScanPlan, &ListCursor, usize) -> Result<ScanStep<T>, ReadError>;

/// Answers queries about invocations, objects and dead letters.
#[derive(Clone)]
pub struct Inspection {
    router: RequestRouter,
    reader: PartitionReader,
    holds: Holds,
    pub(super) deployments: Arc<Deployments>,
}

impl Inspection {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        holds: Holds,
        deployments: Arc<Deployments>,
    ) -> Self {
        Self { router, reader, holds, deployments }
    }

    #[boxed]
    pub async fn describe(&self, id: InvocationId) -> Result<Option<InvocationDetails>, EngineError> {
        self.reader.inspect(self.router.partition(id), move |view| inspect::describe(view, id)).await
    }

    /// Returns the target of an active or completed invocation.
    #[boxed]
    pub async fn target(&self, id: InvocationId) -> Result<Option<Target>, EngineError> {
        self.reader.inspect(self.router.partition(id), move |view| inspect::target(view, id)).await
    }

    /// Returns the chain of causes for an invocation's wait, or `None` if it has ended. An unresponsive partition ends
    /// the chain.
    #[boxed]
    pub async fn why(&self, id: InvocationId) -> Option<Why> {
        let mut walk = Walk::new(id);
        let holds = self.holds.list();
        let mut silent = BTreeSet::new();
        let mut claims = BTreeMap::new();
        while let Some(next) = walk.next() {
            let partition = self.router.partition(next);
            let wait =
                async { if silent.contains(&partition) { None } else { self.wait(partition, next, &holds).await } };
            match wait.await {
                Some(mut wait) => {
                    claims.extend(wait.as_mut().and_then(|wait| Some((next, wait.claim.take()?))));
                    walk.record(wait);
                }
                None => {
                    silent.insert(partition);
                    walk.silent(partition);
                }
            }
        }
        let mut links = walk.finish()?.links;
        // A wait for a limit always ends the chain.
        if let Some(last) = links.last_mut()
            && let Some((id, claim)) = last.invocation_id.parse().ok().and_then(|id| claims.remove_entry(&id))
            && let Some(cause) = self.limit_wait(id, claim).await
        {
            last.cause = cause;
        }
        Some(Why::new(links))
    }

    /// Returns the wait for a permit with the limit's queue and holders, or `None` if they are unknown.
    async fn limit_wait(&self, id: InvocationId, claim: PermitClaim) -> Option<Cause> {
        let partition = self.router.partition_of(claim.request.limit.partition_key());
        let seen = self.reader.inspect(partition, move |view| inspect::limit_queue(view, id, &claim));
        let (limit, since, mut queue) = timeout(WHY_TIMEOUT, seen).await.ok()?.ok()??;
        self.add_targets(&mut queue.holders).await;
        Some(Cause::Limit { limit, since, queue: Some(queue) })
    }

    /// Adds the targets of the invocations whose partitions respond.
    pub(super) async fn add_targets(&self, holders: &mut [PermitHolder]) {
        for some in holders.chunks_mut(INVOCATIONS_PER_READ) {
            let reads = some.iter_mut().map(|holder| async move {
                let Ok(id) = holder.invocation_id.parse() else { return };
                if let Ok(Ok(Some(target))) = timeout(WHY_TIMEOUT, self.target(id)).await {
                    holder.target = Some(target.to_string());
                }
            });
            join_all(reads).await;
        }
    }

    /// Adds holds, full slots and the events that running flows await, which the tables do not record.
    pub(super) async fn add_awaited_events(&self, found: &mut [Invocation]) {
        let holds = &self.holds.list();
        for why in found.iter_mut().filter_map(|found| found.why.as_mut()) {
            if let Some(first) = why.links.first()
                && let Some(cause) = self.hold_wait(holds, first)
            {
                *why = Why::new(vec![WhyLink { cause, ..first.clone() }]);
            }
        }
        let runs = |found: &&mut Invocation| {
            let first = found.why.as_ref().and_then(|why| why.links.first());
            matches!(first.map(|link| &link.cause), Some(Cause::Code { .. }))
        };
        let queries = found.iter_mut().filter(runs).take(IN_MEMORY_MAX).map(|found| async move {
            let Ok(id) = found.id.parse::<InvocationId>() else { return };
            if let Some(Some(wait)) = self.wait(self.router.partition(id), id, holds).await {
                found.why = Some(Why::new(vec![wait.link]));
            }
        });
        join_all(queries).await;
    }

    /// Returns the reason why an invocation waits. The outer `None` means that its partition did not answer in time.
    async fn wait(&self, partition: PartitionId, id: InvocationId, holds: &[Hold]) -> Option<Option<Wait>> {
        let inspection = |awaiting: Option<Awaiting>| async move {
            let seen = self.reader.inspect(partition, move |view| inspect::waits(view, id, awaiting.as_ref()));
            timeout(WHY_TIMEOUT, seen).await.ok()?.ok()
        };
        let Some(mut seen) = inspection(None).await? else { return Some(None) };
        let held = match self.hold_wait(holds, &seen.link) {
            None => self.copy_wait(&seen.link).await,
            held => held,
        };
        if let Some(cause) = held {
            return Some(Some(Wait { link: WhyLink { cause, ..seen.link }, ..Wait::default() }));
        }
        // Only the node that runs the code knows what it awaits. Fall back to the tables if that node does not answer.
        if seen.in_memory
            && let Ok(Some(awaiting)) = timeout(WHY_TIMEOUT, self.waiting(partition, id)).await
        {
            return inspection(Some(awaiting)).await;
        }
        if matches!(seen.link.cause, Cause::Code { .. } | Cause::Step { .. })
            && let Some(cause) = self.slot_wait(id).await
        {
            seen.link.cause = cause;
        }
        Some(Some(seen))
    }

    /// Returns up to `limit` journal entries from index `from`, or `None` for an unknown invocation.
    #[boxed]
    pub async fn journal(&self, id: InvocationId, from: u32, limit: usize) -> Result<Option<Journal>, EngineError> {
        self.reader.inspect(self.router.partition(id), move |view| inspect::journal(view, id, from, limit)).await
    }

    /// Returns an active flow with its journal and its object's state, for rehearsal against other code. Returns `None`
    /// if there is no such flow. The parts are not read atomically.
    ///
    /// # Errors
    /// Returns [`EngineError::Refused`], or [`EngineError::Invalid`] if the recording exceeds `RECORDING_BYTES_MAX`.
    #[boxed]
    pub async fn recording(&self, id: InvocationId) -> Result<Option<Recording>, EngineError> {
        let partition = self.router.partition(id);
        let inspection = |from| self.reader.inspect(partition, move |view| inspect::recording(view, id, from));
        let Some((mut recording, mut next)) = inspection(0).await? else { return Ok(None) };
        let size = |entries: &[RecordedEntry]| entries.iter().map(|entry| entry.payload.0.len()).sum::<usize>();
        let mut bytes = size(&recording.journal);
        while let Some(from) = next {
            if bytes > RECORDING_BYTES_MAX {
                return Err(EngineError::invalid(format!("its journal has more than {RECORDING_BYTES_MAX} bytes")));
            }
            let Some((more, after)) = inspection(from).await? else { return Ok(None) };
            bytes += size(&more.journal);
            recording.journal.extend(more.journal);
            next = after;
        }
        if let Some(key) = &recording.key {
            let state = self.state(ObjectId { service: recording.service.clone(), key: key.clone() }).await?;
            recording.state = state.fields.into_iter().map(|(field, value)| (field, Binary(value.to_vec()))).collect();
        }
        Ok(Some(recording))
    }

    /// Returns up to `limit` matching invocations. A limit of 0 counts as 1. An invocation that completes between two
    /// pages may appear twice or not at all.
    ///
    /// # Errors
    /// Returns [`EngineError::Invalid`] for a cursor of another filter or cluster.
    #[boxed]
    pub async fn list(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> Result<Page<Invocation, Cursor>, EngineError> {
        let plan = ScanPlan::new(self.deployments.resolve(filter), clock::now());
        let mut page = self.pages(plan, limit, after, inspect::step).await?;
        self.add_awaited_events(&mut page.items).await;
        Ok(page)
    }

    /// Like [`Self::list`], but returns only the ids, in order.
    #[boxed]
    pub async fn ids(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> Result<Page<InvocationId, Cursor>, EngineError> {
        self.pages(ScanPlan::new(self.deployments.resolve(filter), clock::now()).by_id(), limit, after, inspect::ids)
            .await
    }

    /// Like [`Self::ids`], but in the order of an index. Later pages include the invocations that match meanwhile.
    #[boxed]
    pub async fn indexed_ids(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> Result<Page<InvocationId, Cursor>, EngineError> {
        self.pages(ScanPlan::new(self.deployments.resolve(filter), clock::now()), limit, after, inspect::ids).await
    }

    /// Scans the partitions until a page is full.
    async fn pages<T: Send + 'static>(
        &self,
        plan: ScanPlan,
        limit: usize,
        after: Option<Cursor>,
        take: ScanFn<T>,
    ) -> Result<Page<T, Cursor>, EngineError> {
        let plan = Arc::new(plan);
        let only = plan.partition(self.router.partitions());
        let first = only.unwrap_or(PartitionId(0));
        let mut at = after.unwrap_or(Cursor { partition: first, place: ListCursor::Start });
        if !plan.continues(&at, self.router.partitions()) {
            return Err(EngineError::invalid("the cursor belongs to another filter; start again without `after`"));
        }
        let mut items = Vec::new();
        let mut rows = 0;
        let begun = Instant::now();
        loop {
            let plan = Arc::clone(&plan);
            let place = at.place.clone();
            let left = limit.max(1) - items.len();
            let step = self.reader.inspect(at.partition, move |view| take(view, &plan, &place, left)).await?;
            items.extend(step.found);
            rows += step.rows;
            match (step.next, self.reader.next_partition(at.partition, only)) {
                (Some(place), _) => at.place = place,
                (None, Some(partition)) => at = Cursor { partition, place: ListCursor::Start },
                (None, None) => return Ok(Page { items, next: None }),
            }
            if items.len() >= limit || (rows >= PAGE_ROWS && begun.elapsed() >= PAGE_TIME) {
                return Ok(Page { items, next: Some(at) });
            }
        }
    }

    /// Returns the applied state of an object. An unknown key has empty state.
    #[boxed]
    pub async fn state(&self, object: ObjectId) -> Result<ObjectState, EngineError> {
        let partition = self.router.partition_of(PartitionKey::of(&object.key));
        let id = object.clone();
        let read = move |view: &dyn RawView| {
            let is_away = view.get::<AwayKeys>(&(object.clone(), import::MARK))?.is_some();
            (!is_away).then(|| inspect::object_state(view, &object)).transpose()
        };
        let state = self.reader.inspect_state(partition, |other| *other == id, read).await?;
        state.ok_or_else(|| abide_host::Refusal::Invalid(import::refusal("the key")).into())
    }

    /// Returns the earlier fields of `object` that its flows load in a replay.
    #[boxed]
    pub async fn journaled_states(&self, object: ObjectId) -> Result<Vec<JournaledStates>, EngineError> {
        let partition = self.router.partition_of(PartitionKey::of(&object.key));
        let read = move |view: &dyn RawView| {
            let row = view.get::<Objects>(&object)?.unwrap_or_default();
            inspect::journaled_states(view, &row)
        };
        self.reader.inspect(partition, read).await
    }

    /// Returns up to `limit` entries of a map or log from the encoded key `from` on, or `None` unless `field` is a
    /// collection.
    #[boxed]
    pub async fn entries(
        &self,
        object: ObjectId,
        field: String,
        from: Vec<u8>,
        limit: usize,
    ) -> Result<Option<EntryPage>, EngineError> {
        let partition = self.router.partition_of(PartitionKey::of(&object.key));
        let id = object.clone();
        self.reader
            .inspect_state(
                partition,
                |other| *other == id,
                move |view| inspect::entries(view, &object, &field, &from, limit),
            )
            .await
    }

    /// Returns up to `limit` keys of `service` that have state and start with `prefix`.
    #[boxed]
    pub async fn keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        after: Option<&str>,
    ) -> Result<Page<String, String>, EngineError> {
        let mut at = parse_cursor(after)?.unwrap_or(KeyCursor { partition: PartitionId(0), key: None });
        self.reader.check_partition(at.partition)?;
        let limit = limit.max(1);
        let mut items: Vec<String> = Vec::new();
        let begun = Instant::now();
        loop {
            let found = self.read_keys(at.partition, service, prefix, at.key.take(), limit - items.len()).await?;
            items.extend(found.items);
            if found.next.is_some() {
                at.key = found.next;
            } else {
                match self.reader.next_partition(at.partition, None) {
                    Some(partition) => at = KeyCursor { partition, key: None },
                    None => return Ok(Page { items, next: None }),
                }
            }
            // The scan may skip many objects without state, so limit its time too.
            if items.len() >= limit || begun.elapsed() >= PAGE_TIME {
                return Ok(Page { items, next: Some(at.to_string()) });
            }
        }
    }
}

/// Parses the cursor that a client received with its previous page.
pub(super) fn parse_cursor<C: FromStr<Err: Display>>(text: Option<&str>) -> Result<Option<C>, EngineError> {
    text.map(str::parse::<C>).transpose().map_err(|error| EngineError::invalid(error.to_string()))
}
