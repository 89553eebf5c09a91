//! Counts a partition's unfinished invocations and finds those that need an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_api::{HandlerNow, Status, Time, TroubleKind};
use abide_model::error::NO_CODE;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::{Counts, Failures, Group, Invocations, Listing, Listings, StatusKind, Table};
use abide_model::view::{RawView, ReadError, RowKey, View};

use crate::hindrance::keeps_failing;
use crate::invocation::{status, time};
use crate::transaction::passing_obstacle;
use crate::{Budget, key_after, visit};

/// Maximum number of distinct causes, apart from each handler's first. Invocations with further causes are only counted.
const CAUSES_MAX: usize = 500;
/// Maximum keys whose queue lengths are tracked.
const QUEUES_MAX: usize = 10_000;

/// Retrying invocations per group that are searched for the earliest failure.
const HISTORIES_MAX: usize = 32;

/// Counts of unfinished invocations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tally {
    handlers: BTreeMap<(String, String), BTreeMap<Status, u64>>,
    causes: BTreeMap<Cause, Affected>,
    queues: BTreeMap<ObjectId, u64>,
}

/// A cause of trouble that invocations share: the same handler fails in the same way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    /// [`TroubleKind::Held`] stands for postponed transactions.
    pub kind: TroubleKind,
    pub service: String,
    pub handler: String,
    /// The stable part of the failure message.
    pub failure: String,
}

impl Cause {
    fn group(&self) -> (TroubleKind, &str, &str) {
        (self.kind, &self.service, &self.handler)
    }
}

/// The invocations that share one cause of trouble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Affected {
    pub count: u64,
    /// The invocation that has had the problem longest.
    pub oldest: InvocationId,
    pub since: Time,
    /// Whether one of the inspected invocations [keeps failing](keeps_failing).
    pub keeps_failing: bool,
}

impl Tally {
    /// Reads a bounded number of counts after the encoded key `last`, or from the start. Returns the last key if more
    /// may follow. Counts exist only with the index ([`crate::is_listed`]).
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn add(&mut self, view: &dyn RawView, last: Option<&[u8]>) -> Result<Option<RowKey>, ReadError> {
        let (mut from, to) = Counts::whole();
        if let Some(last) = last {
            from = key_after(last);
        }
        let mut histories = Budget::default();
        visit::<Counts>(view, &from, &to, &mut Budget::default(), |group, row| {
            self.count(view, group, row.count, &mut histories)?;
            Ok(ControlFlow::Continue(()))
        })
    }

    fn count(&mut self, view: &dyn RawView, group: Group, count: u64, histories: &mut Budget) -> Result<(), ReadError> {
        if group.status == StatusKind::Failed {
            return Ok(());
        }
        let trouble = match group.status {
            StatusKind::Paused => Some(TroubleKind::Paused),
            StatusKind::BackingOff if group.code == u32::from(NO_CODE.0) => Some(TroubleKind::Version),
            StatusKind::BackingOff => Some(TroubleKind::Failing),
            _ => None,
        };
        if let Some(kind) = trouble
            && let Some(oldest) = oldest(view, &group)?
        {
            let service = group.service.clone();
            let handler = group.handler.clone();
            let row = view.get::<Invocations>(&oldest.invocation)?;
            let cause = match row.as_ref().and_then(passing_obstacle) {
                Some(_) => Cause { kind: TroubleKind::Held, service, handler, failure: String::new() },
                None => Cause { kind, service, handler, failure: group.detail.clone() },
            };
            let failed = if kind == TroubleKind::Paused { None } else { first_failed(view, &group, histories)? };
            let (since, oldest) = failed.unwrap_or((oldest.at.0, oldest.invocation));
            let keeps_failing = view.get::<Invocations>(&oldest)?.as_ref().is_some_and(keeps_failing);
            self.affect(cause, Affected { count, oldest, since: time(since), keeps_failing });
        }
        if group.status == StatusKind::Queued {
            let object = ObjectId { service: group.service.clone(), key: group.detail };
            if self.queues.len() < QUEUES_MAX || self.queues.contains_key(&object) {
                *self.queues.entry(object).or_default() += count;
            }
        }
        let counts = self.handlers.entry((group.service, group.handler)).or_default();
        *counts.entry(status(group.status)).or_default() += count;
        Ok(())
    }

    fn affect(&mut self, cause: Cause, more: Affected) {
        if let Some(known) = self.causes.get_mut(&cause) {
            let count = known.count + more.count;
            let keeps_failing = known.keeps_failing || more.keeps_failing;
            if more.since < known.since {
                *known = more;
            }
            known.keeps_failing = keeps_failing;
            known.count = count;
        } else if self.causes.len() < CAUSES_MAX || !self.has_cause_like(&cause) {
            self.causes.insert(cause, more);
        }
    }

    fn has_cause_like(&self, cause: &Cause) -> bool {
        let lowest = Cause { failure: String::new(), ..cause.clone() };
        self.causes.range(lowest..).next().is_some_and(|(known, _)| known.group() == cause.group())
    }

    /// Adds the counts of another partition or page.
    pub fn merge(&mut self, other: Self) {
        for (handler, counts) in other.handlers {
            let all = self.handlers.entry(handler).or_default();
            for (status, count) in counts {
                *all.entry(status).or_default() += count;
            }
        }
        for (cause, affected) in other.causes {
            self.affect(cause, affected);
        }
        for (object, waiting) in other.queues {
            *self.queues.entry(object).or_default() += waiting;
        }
    }

    /// Returns the counts by handler and status.
    #[must_use]
    pub fn handlers(&self) -> Vec<HandlerNow> {
        let handlers = self.handlers.iter().map(|((service, handler), counts)| HandlerNow {
            service: service.clone(),
            handler: handler.clone(),
            counts: counts.clone(),
            ..HandlerNow::default()
        });
        handlers.collect()
    }

    /// Returns the causes that need an operator, most severe first.
    #[must_use]
    pub fn causes(&self) -> Vec<(Cause, Affected)> {
        let mut all: Vec<_> = self.causes.iter().map(|(cause, affected)| (cause.clone(), affected.clone())).collect();
        all.sort_by_key(|(cause, affected)| (cause.kind, std::cmp::Reverse(affected.count)));
        all
    }

    /// Returns up to `limit` of the [`Self::causes`], and the number of the others. Each handler's worst cause of each
    /// kind has precedence, so that a handler with many error texts hides no other one.
    #[must_use]
    pub fn main_causes(&self, limit: usize) -> (Vec<(Cause, Affected)>, usize) {
        let all = self.causes();
        let mut places: Vec<_> = (0..all.len()).collect();
        places.sort_by_key(|place| (all[*place].0.kind, !all[*place].1.keeps_failing, all[*place].1.since));
        let mut groups = BTreeSet::new();
        let (mut kept, mut others): (Vec<_>, Vec<_>) =
            places.into_iter().partition(|place| groups.insert(all[*place].0.group()));
        others.sort_unstable();
        kept.append(&mut others);
        kept.truncate(limit);
        kept.sort_unstable();
        (kept.iter().map(|place| all[*place].clone()).collect(), all.len() - kept.len())
    }

    /// Returns the number of invocations that have `cause`.
    #[must_use]
    pub fn affected_by(&self, cause: &Cause) -> u64 {
        self.causes.get(cause).map_or(0, |affected| affected.count)
    }

    /// Returns up to `limit` keys with the longest queues, and their lengths.
    #[must_use]
    pub fn queues(&self, limit: usize) -> Vec<(ObjectId, u64)> {
        let mut all: Vec<_> = self.queues.iter().map(|(object, waiting)| (object.clone(), *waiting)).collect();
        all.sort_by_key(|(_, waiting)| std::cmp::Reverse(*waiting));
        all.truncate(limit);
        all
    }
}

/// Returns the group's invocation that has been unchanged longest.
pub(crate) fn oldest(view: &dyn RawView, group: &Group) -> Result<Option<Listing>, ReadError> {
    let (from, to) = group.bounds();
    Ok(view.first::<Listings>(&from, &to)?.map(|(listing, _)| listing))
}

/// Returns the earliest failure among the group's first invocations. The index has only the time of the latest retry.
fn first_failed(
    view: &dyn RawView,
    group: &Group,
    budget: &mut Budget,
) -> Result<Option<(u64, InvocationId)>, ReadError> {
    let (from, to) = group.bounds();
    let mut found = Vec::new();
    let mut listings = Budget { rows: HISTORIES_MAX, ..Budget::default() };
    visit::<Listings>(view, &from, &to, &mut listings, |listing, _| {
        let stored = view.get_raw(&Failures::encode_key(&listing.invocation))?;
        if let Some(stored) = &stored {
            found.push((Failures::decode_value(stored)?.since(), listing.invocation));
        }
        let has_budget = budget.take(stored.map_or(0, |stored| stored.len()));
        Ok(if has_budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found.into_iter().min())
}

#[cfg(test)]
mod tests {
    use abide_model::id::PartitionKey;

    use super::*;

    #[test]
    fn handler_with_many_error_texts_hides_no_other_handler() {
        let mut tally = Tally::default();
        let mut fail = |kind, handler: &str, failure: String| {
            let oldest = InvocationId { partition_key: PartitionKey(1), unique: 1 };
            let affected = Affected { count: 1, oldest, since: time(1), keeps_failing: true };
            tally.affect(Cause { kind, service: "S".into(), handler: handler.into(), failure }, affected);
        };
        (0..2 * CAUSES_MAX).for_each(|number| fail(TroubleKind::Paused, "mail", format!("mailbox {number}")));
        fail(TroubleKind::Paused, "pay", "no".into());
        fail(TroubleKind::Failing, "mail", "no".into());

        let (causes, omitted) = tally.main_causes(5);
        let groups: BTreeSet<_> = causes.iter().map(|(cause, _)| cause.group()).collect();
        assert_eq!((groups.len(), causes.len(), omitted), (3, 5, CAUSES_MAX - 3));
    }
}
