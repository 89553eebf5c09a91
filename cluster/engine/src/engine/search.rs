//! Lists invocations in one order across all partitions, with exact counts.
//!
//! Each partition is selected on a node that hosts it. A few rows are read directly, and more come from an [`index`].
//! If the index does not fit in memory or lacks a column, all rows are read. The driver only copies rows, and other
//! threads decode them.

mod gather;
mod index;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_api::{Invocation, Invocations, Sort};
use abide_host::Refusal;
use abide_inspect::{
    self as inspect, Filter, ListCursor, ScanPlan, ScanStep, Selection, Selector, SortCursor, SortedPage, SortedQuery,
};
use abide_macros::boxed;
use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::table::{self, Applied, Completions, Listings, Table as _, Timers};
use abide_model::view::RowKey;
use bytes::Bytes;
use futures_util::future::{join, join_all, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use self::gather::ShareRequest;
use self::index::Indexes;
use super::Inspection;
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::clock;
use crate::cluster::Route;
use crate::request::{EngineError, Freshness};
use crate::tasks::blocking;

const SCANNED_TABLES: &[u8] = &[Applied::TAG, table::Invocations::TAG, Completions::TAG, Listings::TAG, Timers::TAG];
/// Rows of all partitions that a query reads before it builds indexes.
const DIRECT_ROWS: usize = 4_000;
/// Rows that the driver copies at a time.
const STEP_ROWS: usize = 1_000;
/// Time after which a partition without a quorum counts as missing.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a partition that is still being read counts as missing.
const SELECT_TIMEOUT: Duration = Duration::from_secs(20);

/// A [`SortedQuery`] as nodes exchange it.
#[derive(Clone, Serialize, Deserialize)]
struct ListRequest {
    filter: String,
    /// The previous release omits it.
    #[serde(default)]
    conceals_causes: bool,
    now: Millis,
    sort: String,
    cursor: Option<String>,
    limit: usize,
}

impl ListRequest {
    fn query(&self, search: &Search) -> Result<Arc<SortedQuery>, String> {
        let filter = Filter::parse(&self.filter).map_err(|error| error.to_string())?;
        let filter = search.inspection.deployments.resolve(filter.concealing_causes(self.conceals_causes));
        let sort = self.sort.parse::<Sort>().map_err(|error| error.to_string())?;
        let cursor =
            self.cursor.as_deref().map(str::parse::<SortCursor>).transpose().map_err(|error| error.to_string())?;
        if cursor.as_ref().is_some_and(|cursor| cursor.sort != sort) {
            return Err("the cursor belongs to another sort order; start again without `after`".to_owned());
        }
        Ok(Arc::new(SortedQuery::new(filter, self.now, sort, cursor, self.limit)))
    }
}

/// Finds invocations in all partitions and in the recent calls of all nodes. Clones share the indexes.
#[derive(Clone)]
pub struct Search {
    router: RequestRouter,
    reader: PartitionReader,
    inspection: Inspection,
    indexes: Arc<Indexes>,
}

impl Search {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, inspection: Inspection) -> Self {
        Self { router, reader, inspection, indexes: Arc::default() }
    }

    /// Returns a page of the invocations and recent calls that match `filter`, and the counts of all matches.
    ///
    /// # Errors
    /// Returns [`EngineError::Invalid`] for an invalid filter or cursor, and [`EngineError::Refused`] if no partition
    /// responds.
    #[boxed]
    pub async fn find(
        &self,
        filter: &str,
        conceals_causes: bool,
        sort: Sort,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<Invocations, EngineError> {
        let filter = filter.to_owned();
        let sort = sort.to_string();
        let cursor = cursor.map(str::to_owned);
        let list = ListRequest { filter, conceals_causes, now: clock::now(), sort, cursor, limit };
        let query = list.query(self).map_err(EngineError::invalid)?;
        let partitions = (0..self.router.partitions()).map(PartitionId);
        let partitions: Vec<_> =
            partitions.filter(|it| query.plan().within(*it, self.router.partitions()).is_some()).collect();
        let stored = join_all(partitions.iter().map(|partition| self.select(&list, &query, *partition)));
        let (stored, mut all) = join(stored, self.select_all_calls(&list, &query)).await;
        if !stored.is_empty() && stored.iter().all(Option::is_none) {
            return Err(Refusal::NotLeader.into());
        }
        for (partition, selection) in partitions.into_iter().zip(stored) {
            all.merge(selection.unwrap_or_else(|| Selection::missing(partition.to_string())), &query);
        }
        let SortedPage { candidates, matches, previous, next } = all.into_page(&query);

        let mut ids = BTreeMap::<_, Vec<_>>::new();
        for candidate in candidates.iter().filter(|candidate| candidate.document.is_none()) {
            ids.entry(self.router.partition(candidate.id())).or_default().push(candidate.id());
        }
        let documents =
            try_join_all(ids.into_iter().map(|(partition, ids)| self.documents(&query, partition, ids))).await?;
        let mut documents: BTreeMap<_, _> = documents.into_iter().flatten().collect();
        let mut invocations = Vec::new();
        for candidate in candidates {
            let id = candidate.id();
            invocations.extend(candidate.document.map(|it| *it).or_else(|| documents.remove(&id).flatten()));
        }
        self.inspection.add_awaited_events(&mut invocations).await;
        let [previous, next] = [previous, next].map(|cursor| cursor.map(|cursor| cursor.to_string()));
        Ok(Invocations { invocations, next, previous, matches: Some(matches) })
    }

    async fn documents(
        &self,
        query: &SortedQuery,
        partition: PartitionId,
        ids: Vec<InvocationId>,
    ) -> Result<Vec<(InvocationId, Option<Invocation>)>, EngineError> {
        let mut found = Vec::new();
        while found.len() < ids.len() {
            let plan = query.plan();
            let rest = ids[found.len()..].to_vec();
            found.extend(self.reader.inspect(partition, move |view| inspect::documents(view, &plan, &rest)).await?);
        }
        Ok(ids.into_iter().zip(found).collect())
    }

    async fn select(&self, list: &ListRequest, query: &Arc<SortedQuery>, partition: PartitionId) -> Option<Selection> {
        match self.router.cluster().route(partition) {
            Route::There(node) if !self.reader.reads_locally(partition) => {
                let request = ShareRequest::Partition { list: list.clone(), partition: partition.0 };
                self.share(node, &request, SELECT_TIMEOUT + QUORUM_TIMEOUT).await
            }
            _ => self.select_here(query, partition.0).await,
        }
    }

    /// Returns `None` if the partition cannot be read.
    async fn select_here(&self, query: &Arc<SortedQuery>, partition: u32) -> Option<Selection> {
        let partition = PartitionId(partition);
        let plan = query.plan().within(partition, self.router.partitions())?;
        let suits_index = query.suits_index() && self.reader.reads_locally(partition);
        let is_indexed = suits_index && self.indexes.exists(partition);
        let rows = if is_indexed { 1 } else { (DIRECT_ROWS / self.router.partitions() as usize).min(STEP_ROWS) };
        // This read also makes the replica apply all acknowledged writes before its index is used.
        let first = timeout(QUORUM_TIMEOUT, self.rows(partition, &plan, ListCursor::Start, rows)).await.ok()??;
        let selection = async {
            if first.next.is_some()
                && suits_index
                && let Some(selection) = self.select_indexed(partition, query).await
            {
                return Some(selection);
            }
            self.scan(partition, &plan, Selector::new(Arc::clone(query)), first).await
        };
        timeout(SELECT_TIMEOUT, selection).await.unwrap_or_else(|_| Some(Selection::missing(partition.to_string())))
    }

    async fn scan(
        &self,
        partition: PartitionId,
        plan: &ScanPlan,
        mut selector: Selector,
        first: ScanStep<(RowKey, Bytes)>,
    ) -> Option<Selection> {
        if first.next.is_none() {
            if first.found.is_empty() {
                return Some(selector.finish());
            }
            return Some(blocking(move || with_rows(selector, &first.found)).await??.finish());
        }
        // A change of status moves an invocation to another range, so all steps must read one snapshot.
        let mut tables = self.reader.tables(partition, SCANNED_TABLES, Freshness::Stale).await.ok()?;
        let mut next = Some(ListCursor::Start);
        while let Some(place) = next {
            let _permit = self.indexes.steps.acquire().await.ok()?;
            let plan = plan.clone();
            (tables, selector, next) = blocking(move || {
                let step = inspect::rows(&*tables.view, &plan, &place, STEP_ROWS).ok()?;
                Some((tables, with_rows(selector, &step.found)?, step.next))
            })
            .await??;
        }
        Some(selector.finish())
    }

    async fn rows(
        &self,
        partition: PartitionId,
        plan: &ScanPlan,
        place: ListCursor,
        limit: usize,
    ) -> Option<ScanStep<(RowKey, Bytes)>> {
        let plan = plan.clone();
        self.reader.inspect(partition, move |view| inspect::rows(view, &plan, &place, limit)).await.ok()
    }

    async fn select_all_calls(&self, list: &ListRequest, query: &Arc<SortedQuery>) -> Selection {
        let mut all = Selection::default();
        if query.includes_completed() {
            let request = ShareRequest::Calls { list: list.clone() };
            let (mut shares, own) = join(self.gather(&request), self.select_calls(query)).await;
            shares.insert(self.router.cluster().node(), own);
            for (node, share) in shares {
                all.merge(share.unwrap_or_else(|| Selection::missing(node.to_string())), query);
            }
        }
        all
    }

    async fn select_calls(&self, query: &Arc<SortedQuery>) -> Option<Selection> {
        let mut selector = Selector::new(Arc::clone(query));
        let calls = self.router.driver().activity().calls();
        blocking(move || {
            calls.iter().rev().for_each(|call| selector.add_call(call));
            selector.finish()
        })
        .await
    }
}

fn with_rows(mut selector: Selector, rows: &[(RowKey, Bytes)]) -> Option<Selector> {
    rows.iter().try_for_each(|(key, row)| selector.add_row(key, row)).ok()?;
    Some(selector)
}
