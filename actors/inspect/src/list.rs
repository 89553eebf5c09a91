//! Lists invocations partition by partition: unfinished ones first, then completed ones.
//!
//! A filter by status or failure reads the index, so it finds a few paused invocations among a million scheduled ones. The index
//! orders scheduled invocations by time. A filter by key or full id reads only the rows of that key or id. Other filters scan in id
//! order.

use std::fmt;
use std::ops::ControlFlow;
use std::str::FromStr;

use abide_api::{Invocation, Status};
use abide_model::id::{InvocationId, Millis, PartitionId, PartitionKey};
use abide_model::table::{Applied, Completions, Group, Invocations, Listings, StatusKind, Table, TimerKind, Timers};
use abide_model::view::{RawView, ReadError, RowKey, View};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::{BadCursor, Budget, Filter, invocation, key_after, visit, waits};

/// Maximum invocations per query, because finding the reason for each wait takes further reads.
const FOUND_MAX: usize = 100;

/// The position after which the next page begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub partition: PartitionId,
    pub place: ListCursor,
}

/// A position in the list of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListCursor {
    Start,
    /// After the row with this encoded key.
    Behind(RowKey),
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            ListCursor::Start => write!(f, "{}.s", self.partition),
            ListCursor::Behind(key) => write!(f, "{}.b.{}", self.partition, URL_SAFE_NO_PAD.encode(key)),
        }
    }
}

impl FromStr for Cursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Self, BadCursor> {
        let parse = || {
            let parts: Vec<_> = text.split('.').collect();
            let place = match parts.get(1..)? {
                ["s"] => ListCursor::Start,
                ["b", key] => {
                    ListCursor::Behind(RowKey::from(&*URL_SAFE_NO_PAD.decode(key).ok().filter(|key| !key.is_empty())?))
                }
                _ => return None,
            };
            Some(Self { partition: parts[0].parse().ok()?, place })
        };
        parse().ok_or_else(|| BadCursor(text.chars().take(64).collect()))
    }
}

/// The reads needed to evaluate a filter.
#[derive(Clone, Debug)]
pub struct ScanPlan {
    filter: Filter,
    now: Millis,
    /// The only partition key that can match.
    partition_key: Option<PartitionKey>,
    /// Whether scheduled invocations are listed in the same order as the others.
    by_id: bool,
}

impl ScanPlan {
    #[must_use]
    pub fn new(filter: Filter, now: Millis) -> Self {
        let of_id = filter.only().map(|id| id.partition_key);
        let partition_key = of_id.or_else(|| filter.value("key").map(PartitionKey::of));
        Self { filter, now, partition_key, by_id: false }
    }

    /// Reads in id order for every filter. A caller that changes invocations while it pages, for example by rescheduling them,
    /// then sees each only once.
    #[must_use]
    pub fn by_id(self) -> Self {
        Self { by_id: true, ..self }
    }

    /// Returns the single partition that can match, out of `count`.
    #[must_use]
    pub fn partition(&self, count: u32) -> Option<PartitionId> {
        self.partition_key.map(|key| PartitionId::of(key, count))
    }

    /// Returns whether a cursor is valid for this plan and `count` partitions.
    #[must_use]
    pub fn continues(&self, cursor: &Cursor, count: u32) -> bool {
        let is_read = |key: &[u8]| {
            let tables = [true, false].into_iter().flat_map(|listed| self.ranges(listed)).map(|range| range.table());
            tables.into_iter().any(|table| key.first() == Some(&table))
        };
        cursor.partition.0 < count
            && self.partition(count).is_none_or(|only| only == cursor.partition)
            && match &cursor.place {
                ListCursor::Start => true,
                ListCursor::Behind(key) => is_read(key),
            }
    }

    fn wants(&self, status: impl Fn(Status) -> bool) -> bool {
        let statuses = &self.filter.statuses;
        statuses.is_empty() || statuses.iter().any(|wanted| status(*wanted))
    }

    /// Returns the ranges to read, in order. Ranges of one table are sorted by key.
    ///
    /// `listed` is whether the index exists: data of earlier builds has none until all nodes are upgraded.
    fn ranges(&self, listed: bool) -> Vec<Range> {
        let statuses = &self.filter.statuses;
        let (service, handler) = (self.filter.value("service"), self.filter.value("handler"));
        let in_order = !self.by_id && self.partition_key.is_none();
        if in_order && listed && self.filter.value("result") == Some("failure") {
            // Only completed invocations have a result.
            let ended = self.wants(|status| status == Status::Completed);
            return ended.then(|| Group::listed(StatusKind::Failed, service, handler).into()).into_iter().collect();
        }
        let mut ranges = Vec::new();
        let by_status = in_order && !statuses.is_empty();
        if by_status && (listed || *statuses == [Status::Scheduled]) {
            let mut kinds: Vec<_> = statuses.iter().filter_map(|status| kind(*status)).collect();
            kinds.sort_unstable();
            ranges.extend(kinds.into_iter().map(|kind| {
                // The index sorts by time only within a handler, while the timers sort across handlers.
                let by_time = kind == StatusKind::Scheduled && !(listed && service.is_some() && handler.is_some());
                Range::from(if by_time { Timers::whole() } else { Group::listed(kind, service, handler) })
            }));
        } else if self.wants(|status| status != Status::Completed) {
            ranges.push(self.bounds::<Invocations>().into());
        }
        if self.wants(|status| status == Status::Completed) {
            ranges.push(self.bounds::<Completions>().into());
        }
        ranges
    }

    /// Bounds of the ids that can match, in a table whose keys are ids.
    fn bounds<T: Table<Key = InvocationId>>(&self) -> (RowKey, RowKey) {
        if let Some(id) = self.filter.only() {
            let key = T::encode_key(&id);
            let end = key_after(&key);
            return (key, end);
        }
        let Some(partition_key) = self.partition_key else { return T::whole() };
        let id = |unique| T::encode_key(&InvocationId { partition_key, unique });
        (id(0), key_after(&id(u128::MAX)))
    }
}

/// Returns the stored status kind. Completed invocations have none in the index.
fn kind(status: Status) -> Option<StatusKind> {
    StatusKind::ALL.into_iter().find(|kind| invocation::status(*kind) == status && status != Status::Completed)
}

/// A range of rows that refer to invocations.
struct Range {
    from: RowKey,
    to: RowKey,
}

impl From<(RowKey, RowKey)> for Range {
    fn from((from, to): (RowKey, RowKey)) -> Self {
        Self { from, to }
    }
}

impl Range {
    /// Tag of the table.
    fn table(&self) -> u8 {
        self.from.first().copied().unwrap_or_default()
    }

    /// Passes invocations to `keep` until it stops or the budget is spent. Returns the last key if more may follow.
    fn scan_matches(
        &self,
        view: &dyn RawView,
        budget: &mut Budget,
        mut keep: impl FnMut(InvocationId, Invocation) -> ControlFlow<()>,
    ) -> Result<Option<RowKey>, ReadError> {
        let (from, to) = (&self.from, &self.to);
        let on = Ok(ControlFlow::Continue(()));
        let mut find = |id, ended| {
            let found = if ended {
                view.get::<Completions>(&id)?.map(|row| invocation::completed(id, row))
            } else {
                view.get::<Invocations>(&id)?.map(|row| invocation::active(id, row))
            };
            Ok(found.map_or(ControlFlow::Continue(()), |found| keep(id, found)))
        };
        match self.table() {
            Timers::TAG => visit::<Timers>(view, from, to, budget, |timer, _| {
                if timer.kind == TimerKind::Start { find(timer.invocation, false) } else { on.clone() }
            }),
            Listings::TAG => visit::<Listings>(view, from, to, budget, |listing, _| {
                find(listing.invocation, listing.group.status == StatusKind::Failed)
            }),
            Completions::TAG => {
                visit::<Completions>(view, from, to, budget, |id, row| Ok(keep(id, invocation::completed(id, row))))
            }
            _ => visit::<Invocations>(view, from, to, budget, |id, row| Ok(keep(id, invocation::active(id, row)))),
        }
    }
}

/// The result of one bounded read.
pub struct ScanStep<T> {
    /// The matches, up to the limit.
    pub found: Vec<T>,
    /// `None` at the end of the partition.
    pub next: Option<ListCursor>,
    /// Number of rows read.
    pub rows: usize,
}

/// Scans after `place` until it finds `limit` (at least 1) invocations or spends its budget.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn step(
    view: &dyn RawView,
    plan: &ScanPlan,
    place: &ListCursor,
    limit: usize,
) -> Result<ScanStep<Invocation>, ReadError> {
    let mut budget = Budget::default();
    let mut matching = Vec::new();
    let next = walk(view, plan, place, limit.min(FOUND_MAX), &mut matching, &mut budget)?;
    let mut found = Vec::with_capacity(matching.len());
    for (id, mut invocation) in matching {
        invocation.why = waits::briefly(view, id)?;
        found.push(invocation);
    }
    Ok(ScanStep { found, next, rows: budget.used() })
}

/// Like [`step`], but returns only ids.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn ids(
    view: &dyn RawView,
    plan: &ScanPlan,
    place: &ListCursor,
    limit: usize,
) -> Result<ScanStep<InvocationId>, ReadError> {
    let mut budget = Budget::default();
    let mut matching = Vec::new();
    let next = walk(view, plan, place, limit, &mut matching, &mut budget)?;
    Ok(ScanStep { found: matching.into_iter().map(|(id, _)| id).collect(), next, rows: budget.used() })
}

fn walk(
    view: &dyn RawView,
    plan: &ScanPlan,
    place: &ListCursor,
    limit: usize,
    found: &mut Vec<(InvocationId, Invocation)>,
    budget: &mut Budget,
) -> Result<Option<ListCursor>, ReadError> {
    let mut ranges = plan.ranges(is_listed(view)?);
    if let ListCursor::Behind(last) = place {
        // Find the range that contains the cursor. If the index was built meanwhile, none does and the scan restarts.
        let here = |range: &Range| Some(&range.table()) == last.first() && range.from <= *last;
        let at = ranges.iter().rposition(here).unwrap_or_default();
        ranges.drain(..at);
        if let Some(range) = ranges.first_mut().filter(|range| here(range)) {
            range.from = key_after(last);
        }
    }
    for range in ranges {
        let last = range.scan_matches(view, budget, |id, invocation| {
            if plan.filter.matches(&invocation, plan.now) {
                found.push((id, invocation));
            }
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if let Some(last) = last {
            return Ok(Some(ListCursor::Behind(last)));
        }
    }
    Ok(None)
}

/// Returns whether the index of unfinished invocations exists.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn is_listed(view: &dyn RawView) -> Result<bool, ReadError> {
    Ok(view.get::<Applied>(&())?.is_some_and(|row| row.listed))
}
