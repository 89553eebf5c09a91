//! Keeps a [`SummaryIndex`] of each local partition while operators list its invocations.
//!
//! One task owns each index. It reads the tables once and then follows the replica's change feed. The log and the
//! tables gain nothing, so data of every feature level can be indexed, and a node without such queries has no cost.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_inspect::{Filter, ListCursor, ScanPlan, Selection, Selector, SortedQuery, SummaryIndex};
use abide_model::id::PartitionId;
use abide_model::view::RawView;
use abide_partition::{ChangedRows, FeedRequest};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::{STEP_ROWS, Search};
use crate::clock;
use crate::config::LIST_INDEX;
use crate::tasks::blocking;

/// Time without a query after which an index is dropped.
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// Time after a query during which an index is kept under any load. It spans the refresh of an open page.
const IDLE_MIN: Duration = Duration::from_secs(40);
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// Time before an index that did not fit is built again.
const REBUILD_PAUSE: Duration = Duration::from_secs(5 * 60);
/// Changes without a query that even a small index follows.
const UNUSED_CHANGES_MIN: usize = 10_000;
/// Queries in the queue of one index. Further queries wait for room until their timeout.
const QUERIES_MAX: usize = 16;
/// Steps of builds and scans in flight on a node. The limit leaves the driver time for other work.
const STEPS_MAX: usize = 2;

type IndexQuery = (Selector, oneshot::Sender<Selection>);

/// The indexes of a node and their shared limits.
pub(super) struct Indexes {
    states: Mutex<BTreeMap<PartitionId, IndexState>>,
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    pub(super) steps: Semaphore,
}

enum IndexState {
    /// The queue closes when the task ends.
    Running(mpsc::Sender<IndexQuery>),
    TooLarge {
        at: Instant,
    },
}

impl Default for Indexes {
    fn default() -> Self {
        let bytes = 0.into();
        let bytes_max = LIST_INDEX.bytes().into();
        Self { states: Mutex::default(), bytes, bytes_max, steps: Semaphore::new(STEPS_MAX) }
    }
}

impl Indexes {
    fn states(&self) -> MutexGuard<'_, BTreeMap<PartitionId, IndexState>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn exists(&self, partition: PartitionId) -> bool {
        matches!(self.states().get(&partition), Some(IndexState::Running(queue)) if !queue.is_closed())
    }
}

impl Search {
    /// Sets the memory for the indexes of sorted lists. With 0, every list reads the tables.
    pub fn set_index_bytes(&self, bytes: usize) {
        self.indexes.bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Returns the estimated memory of the indexes of sorted lists.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        self.indexes.bytes.load(Ordering::Relaxed)
    }

    /// Returns `None` if the index does not fit, or if its task ends first.
    pub(super) async fn select_indexed(&self, partition: PartitionId, query: &Arc<SortedQuery>) -> Option<Selection> {
        let (responder, selection) = oneshot::channel();
        self.index_queue(partition)?.send((Selector::new(Arc::clone(query)), responder)).await.ok()?;
        selection.await.ok()
    }

    fn index_queue(&self, partition: PartitionId) -> Option<mpsc::Sender<IndexQuery>> {
        let mut states = self.indexes.states();
        match states.get(&partition) {
            Some(IndexState::Running(queue)) if !queue.is_closed() => return Some(queue.clone()),
            Some(IndexState::TooLarge { at }) if at.elapsed() < REBUILD_PAUSE => return None,
            _ if self.indexes.bytes_max.load(Ordering::Relaxed) == 0 => return None,
            _ => {}
        }
        let (queue, queries) = mpsc::channel(QUERIES_MAX);
        states.insert(partition, IndexState::Running(queue.clone()));
        let task = IndexTask { search: self.clone(), partition, index: SummaryIndex::default(), bytes: 0, queries };
        let tasks = self.router.peers().map_or_else(|| Handle::current().into(), |peers| peers.runtime.clone());
        tasks.spawn(task.run());
        Some(queue)
    }
}

/// The only reader of a replica's feed. A method that returns `None` ends the task.
struct IndexTask {
    search: Search,
    partition: PartitionId,
    index: SummaryIndex,
    /// This task's part of [`Indexes::bytes`].
    bytes: usize,
    queries: mpsc::Receiver<IndexQuery>,
}

impl IndexTask {
    async fn run(mut self) {
        if self.build().await.is_some() {
            self.serve().await;
        }
        let index = std::mem::take(&mut self.index);
        drop(self);
        blocking(move || drop(index)).await;
    }

    async fn build(&mut self) -> Option<()> {
        let search = self.search.clone();
        let mut place = Some(ListCursor::Start);
        let plan = ScanPlan::new(Filter::default(), clock::now());
        self.feed(FeedRequest::Start).await?;
        while let Some(after) = place {
            let _permit = search.indexes.steps.acquire().await.ok()?;
            // Only the local replica has the results whose pointers the earlier steps have skipped.
            let plan = plan.clone();
            let read = move |view: &dyn RawView| abide_inspect::rows(view, &plan, &after, STEP_ROWS);
            let step = search.reader.read_local(self.partition, read).await.ok()?;
            // The changes are collected after the rows, so the last change of a row is at least as new as the row.
            self.update(step.found.into_iter().map(|(key, row)| (key, Some(row))).collect()).await?;
            place = step.next;
        }
        Some(())
    }

    /// Serves queries until the index is idle, or until following the feed has cost more than another build.
    async fn serve(&mut self) -> Option<()> {
        let mut used_at = Instant::now();
        let mut changes_left = self.index.len().max(UNUSED_CHANGES_MIN);
        while used_at.elapsed() < if changes_left > 0 { IDLE_MAX } else { IDLE_MIN } {
            let query = timeout(COLLECT_INTERVAL, self.queries.recv()).await;
            let changes = self.update(Vec::new()).await?;
            let Ok(query) = query else {
                changes_left = changes_left.saturating_sub(changes);
                continue;
            };
            let (mut selector, responder) = query?;
            used_at = Instant::now();
            changes_left = self.index.len().max(UNUSED_CHANGES_MIN);
            if !responder.is_closed() {
                let select = move |index: &mut SummaryIndex| {
                    selector.add_index(index);
                    let _ = responder.send(selector.finish());
                };
                self.with_index(select).await?;
            }
        }
        Some(())
    }

    /// Stores `rows` and then the feed's changes. Returns the number of distinct rows.
    async fn update(&mut self, mut rows: ChangedRows) -> Option<usize> {
        rows.extend(self.feed(FeedRequest::Collect).await?);
        if rows.is_empty() {
            return Some(0);
        }
        let store = move |index: &mut SummaryIndex| {
            // Most unfinished invocations change several times and end between two updates.
            let mut latest = BTreeMap::new();
            latest.extend(rows);
            latest.iter().try_for_each(|(key, row)| index.set(key, row.as_ref())).map(|()| latest.len())
        };
        let stored = self.with_index(store).await?.ok()?;
        let indexes = &self.search.indexes;
        indexes.bytes.fetch_sub(std::mem::replace(&mut self.bytes, self.index.bytes()), Ordering::Relaxed);
        if indexes.bytes.fetch_add(self.bytes, Ordering::Relaxed) + self.bytes
            > indexes.bytes_max.load(Ordering::Relaxed)
        {
            tracing::warn!(partition = %self.partition, "the list index exceeds `limits.list_index`, so sorted lists are slow");
            indexes.states().insert(self.partition, IndexState::TooLarge { at: Instant::now() });
            return None;
        }
        Some(stored)
    }

    async fn feed(&self, request: FeedRequest) -> Option<ChangedRows> {
        self.search.router.driver().feed(self.partition, request).ok()?.await.ok()?
    }

    async fn with_index<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut SummaryIndex) -> T + Send + 'static,
    ) -> Option<T> {
        let mut index = std::mem::take(&mut self.index);
        let (result, index) = blocking(move || (work(&mut index), index)).await?;
        self.index = index;
        Some(result)
    }
}

impl Drop for IndexTask {
    fn drop(&mut self) {
        // The queue closes after this, so the next task's start follows the stop. A feed that misses the stop ends when
        // it is full.
        drop(self.search.router.driver().feed(self.partition, FeedRequest::Stop));
        self.search.indexes.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
