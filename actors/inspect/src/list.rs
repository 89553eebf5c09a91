//! Lists invocations partition by partition: unfinished ones first, then completed ones.
//!
//! A filter by status or failure reads the index, so it finds a few paused invocations among a million scheduled ones.
//! The index orders scheduled invocations by time. A filter by key or full id reads only the rows of that key or id.
//! Other filters scan in id order.

use std::fmt;
use std::ops::ControlFlow;
use std::str::FromStr;

use abide_api::{Finish, Invocation, Status};
use abide_model::id::{InvocationId, Millis, PartitionId, PartitionKey};
use abide_model::table::{
    Applied, Completions, Group, Invocations, Listings, Results, StatusKind, Table, TimerKind, Timers, result,
};
use abide_model::view::{RawView, ReadError, RowKey, View};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use crate::cancelled::has_failed_after_cancel;
use crate::{BadCursor, Budget, Filter, invocation, key_after, visit, waits};

/// Maximum invocations per query, because finding the reason for each wait takes further reads.
const FOUND_MAX: usize = 100;
/// Maximum results that one step of a list reads. Each lies at a random place of the disk, and the driver waits for it.
pub(crate) const RESULTS_PER_STEP_MAX: usize = 128;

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
        parse().ok_or_else(|| BadCursor::of(text))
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
        let of_id = filter.ids.first().filter(|_| filter.ids.len() == 1).map(|id| id.partition_key);
        let partition_key = of_id.or_else(|| filter.value("key").map(PartitionKey::of));
        Self { filter, now, partition_key, by_id: false }
    }

    /// Reads in id order for every filter. A caller that changes invocations while it pages, for example by
    /// rescheduling them, then sees each only once.
    #[must_use]
    pub fn by_id(self) -> Self {
        Self { by_id: true, ..self }
    }

    /// Returns the single partition that can match, out of `count`.
    #[must_use]
    pub fn partition(&self, count: u32) -> Option<PartitionId> {
        self.partition_key.map(|key| PartitionId::of(key, count))
    }

    /// Returns the plan for one of `count` partitions, or `None` if nothing in it can match.
    #[must_use]
    pub fn within(mut self, partition: PartitionId, count: u32) -> Option<Self> {
        let has_ids = !self.filter.ids.is_empty();
        self.filter.ids.retain(|id| PartitionId::of(id.partition_key, count) == partition);
        let is_elsewhere = self.partition(count).is_some_and(|only| only != partition);
        if is_elsewhere || (has_ids && self.filter.ids.is_empty()) { None } else { Some(self) }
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
    /// `listed` is whether the index exists: the data of an old folder has none until its partition has built it.
    fn ranges(&self, listed: bool) -> Vec<Range> {
        let statuses = &self.filter.statuses;
        let service = self.filter.value("service");
        let handler = self.filter.value("handler");
        let in_order = !self.by_id && self.partition_key.is_none() && self.filter.ids.is_empty();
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
            ranges.extend(self.bounds::<Invocations>());
        }
        if by_status && listed && self.filter.excludes_successes() {
            ranges.push(Group::listed(StatusKind::Failed, service, handler).into());
        } else if self.wants(|status| status == Status::Completed) {
            ranges.extend(self.bounds::<Completions>());
        }
        ranges
    }

    /// Returns the ranges of the ids that can match, in a table whose keys are ids.
    fn bounds<T: Table<Key = InvocationId>>(&self) -> Vec<Range> {
        let range = |first, last| Range { from: T::encode_key(&first), to: key_after(&T::encode_key(&last)) };
        if !self.filter.ids.is_empty() {
            return self.filter.ids.iter().map(|id| range(*id, *id)).collect();
        }
        let Some(partition_key) = self.partition_key else { return vec![T::whole().into()] };
        let id = |unique| InvocationId { partition_key, unique };
        vec![range(id(0), id(u128::MAX))]
    }
}

/// Returns the parts of `ranges` that remain after `place`.
fn remaining(mut ranges: Vec<Range>, place: &ListCursor) -> Vec<Range> {
    if let ListCursor::Behind(last) = place {
        // Find the range that contains the cursor. If the index was built meanwhile, none does and the scan restarts.
        let here = |range: &Range| Some(&range.table()) == last.first() && range.from <= *last;
        let at = ranges.iter().rposition(here).unwrap_or_default();
        ranges.drain(..at);
        if let Some(range) = ranges.first_mut().filter(|range| here(range)) {
            range.from = key_after(last);
        }
    }
    ranges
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
        mut keep: impl FnMut(InvocationId, Invocation) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<Option<RowKey>, ReadError> {
        let from = &self.from;
        let to = &self.to;
        let on = Ok(ControlFlow::Continue(()));
        let mut find = |id, ended| {
            let found = if ended {
                view.get::<Completions>(&id)?.map(|row| invocation::completed(id, row))
            } else {
                view.get::<Invocations>(&id)?.map(|row| invocation::active(id, row))
            };
            found.map_or(Ok(ControlFlow::Continue(())), |found| keep(id, found))
        };
        match self.table() {
            Timers::TAG => visit::<Timers>(view, from, to, budget, |timer, _| {
                if timer.kind == TimerKind::Start { find(timer.invocation, false) } else { on.clone() }
            }),
            Listings::TAG => visit::<Listings>(view, from, to, budget, |listing, _| {
                find(listing.invocation, listing.group.status == StatusKind::Failed)
            }),
            Completions::TAG => {
                visit::<Completions>(view, from, to, budget, |id, row| keep(id, invocation::completed(id, row)))
            }
            _ => visit::<Invocations>(view, from, to, budget, |id, row| keep(id, invocation::active(id, row))),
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

/// Reads up to `limit` rows after `place`, and returns the rows of [`Invocations`] and [`Completions`] that may match.
/// They stay encoded, so that another thread than the driver's decodes them. Results are whole, and in no given order.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn rows(
    view: &dyn RawView,
    plan: &ScanPlan,
    place: &ListCursor,
    limit: usize,
) -> Result<ScanStep<(RowKey, Bytes)>, ReadError> {
    let mut budget = Budget::default();
    let mut found = Vec::new();
    let mut next = Ok(None);
    let mut ranges = plan.ranges(is_listed(view)?);
    // Each pointer leads to a random place, so a scan of all results reads their table instead.
    let skips_pointers = ranges.last().is_some_and(|range| range.from == Completions::whole().0);
    ranges.extend(skips_pointers.then(|| Range::from(Results::whole())));
    for range in remaining(ranges, place).into_iter().filter(|range| range.from < range.to) {
        view.scan_raw(&range.from, &range.to, &mut |key, value| {
            let is_skipped = skips_pointers && result::pointee(key, value).is_some();
            let row = if is_skipped { Ok(None) } else { named_row(view, key, value) };
            next = row.map(|row| {
                let has_room = budget.take(row.as_ref().map_or(0, |(_, value)| value.len())) && budget.used() < limit;
                found.extend(row);
                (!has_room).then(|| ListCursor::Behind(key.into()))
            });
            if matches!(next, Ok(None)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !matches!(next, Ok(None)) {
            break;
        }
    }
    Ok(ScanStep { found, next: next?, rows: budget.used() })
}

/// Returns the invocation's row that a row of a [`Range`] is or refers to.
fn named_row(view: &dyn RawView, key: &[u8], value: &Bytes) -> Result<Option<(RowKey, Bytes)>, ReadError> {
    let key = match key.first() {
        Some(&Timers::TAG) => match Timers::decode_key(key)? {
            timer if timer.kind == TimerKind::Start => Invocations::encode_key(&timer.invocation),
            _ => return Ok(None),
        },
        Some(&Listings::TAG) => match Listings::decode_key(key)? {
            listing if listing.group.status == StatusKind::Failed => Completions::encode_key(&listing.invocation),
            listing => Invocations::encode_key(&listing.invocation),
        },
        Some(&Results::TAG) => return Ok(Some((Completions::encode_key(&Results::decode_key(key)?.1), value.clone()))),
        _ => return Ok(Some((key.into(), view.resolve(key, value)?))),
    };
    Ok(view.get_resolved(&key)?.map(|value| (key, value)))
}

/// Returns the documents of the first `ids`, at least one. An invocation that no longer matches has none.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn documents(
    view: &dyn RawView,
    plan: &ScanPlan,
    ids: &[InvocationId],
) -> Result<Vec<Option<Invocation>>, ReadError> {
    let mut budget = Budget::default();
    let mut found = Vec::new();
    for &id in ids.iter().take(FOUND_MAX) {
        let (document, bytes) = if let Some(row) = view.get_raw(&Invocations::encode_key(&id))? {
            let active = invocation::active(id, Invocations::decode_value(&row)?);
            (Some(Invocation { why: waits::briefly(view, id)?, ..active }), row.len())
        } else if let Some(row) = view.get_resolved(&Completions::encode_key(&id))? {
            (Some(invocation::completed(id, Completions::decode_value(&row)?)), row.len())
        } else {
            (None, 0)
        };
        found.push(document.filter(|document| plan.filter.matches(id, document, plan.now)));
        if !budget.take(bytes) {
            break;
        }
    }
    Ok(found)
}

fn walk(
    view: &dyn RawView,
    plan: &ScanPlan,
    place: &ListCursor,
    limit: usize,
    found: &mut Vec<(InvocationId, Invocation)>,
    budget: &mut Budget,
) -> Result<Option<ListCursor>, ReadError> {
    let mut journal_budget = Budget::default();
    let mut results = 0;
    for range in remaining(plan.ranges(is_listed(view)?), place) {
        let last = range.scan_matches(view, budget, |id, invocation| {
            results += usize::from(invocation.status == Status::Completed);
            if plan.filter.matches(id, &invocation, plan.now) {
                let is_successful_repeat =
                    invocation.restarted_from.is_some() && invocation.completion_result == Some(Finish::Success);
                let is_skipped = (plan.filter.skips_repeated && invocation.repeated_as.is_some())
                    || (plan.filter.skips_repeated && plan.filter.ids.is_empty() && is_successful_repeat)
                    || (plan.filter.skips_cancelled && has_failed_after_cancel(view, id, &mut journal_budget)?);
                if !is_skipped {
                    found.push((id, invocation));
                }
            }
            let has_room = found.len() < limit && results < RESULTS_PER_STEP_MAX && journal_budget.remains();
            Ok(if has_room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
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
