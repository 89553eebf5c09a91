//! Reads the edges of the graph of waits.
//!
//! The journal does not show whether a flow joins or races its operations, so any one of them counts as enough to
//! continue. A flow with a timeout or an awaited signal is therefore never blocked.

use std::ops::ControlFlow;

use abide_api::Cause;
use abide_model::command::Form;
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionKey};
use abide_model::permit::{LimitId, LimitSpec, PermitClaim};
use abide_model::table::{Awaiting, Counts, InvocationRow, Invocations, Limits, Listings, Status, StatusKind, Table};
use abide_model::view::{RawView, ReadError, View};

use crate::invocation::time;
use crate::waits::{SEARCHED_MAX, SIGNAL_CANCEL, awaited_causes, holder, queue};
use crate::{Budget, limits, permits, visit};

/// A limit with more holders is not searched.
pub const HOLDERS_MAX: usize = 1_000;
/// The number of suspended invocations of each handler from which a search starts.
const OLDEST_SUSPENDED_MAX: usize = 4;

/// A node of the graph of waits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiter {
    Invocation(InvocationId),
    /// A key, which waits for its holder.
    Key(ObjectId),
    /// A full limit, which waits for any of its holders.
    Limit {
        name: String,
        tenant: String,
        per_ms: u64,
    },
}

impl Waiter {
    #[must_use]
    pub fn limit(spec: &LimitSpec) -> Self {
        Self::Limit { name: spec.name.clone(), tenant: spec.tenant.clone(), per_ms: spec.per_ms }
    }

    /// Returns the key that selects the partition to read.
    #[must_use]
    pub fn partition_key(&self) -> PartitionKey {
        match self {
            Self::Invocation(id) => id.partition_key,
            Self::Key(object) => PartitionKey::of(&object.key),
            Self::Limit { name, tenant, per_ms } => spec_of(name, tenant, *per_ms).partition_key(),
        }
    }
}

fn spec_of(name: &str, tenant: &str, per_ms: u64) -> LimitSpec {
    LimitSpec { name: name.to_owned(), tenant: tenant.to_owned(), max: 0, per_ms }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WaitEdge {
    pub(crate) to: Waiter,
    pub(crate) cause: Cause,
    /// The ticket of a limit's holder. The edge counts only if the holder has not returned that permit.
    pub(crate) ticket: Option<u64>,
}

impl WaitEdge {
    pub(crate) fn to_invocation(id: InvocationId, cause: Cause) -> Self {
        Self { to: Waiter::Invocation(id), cause, ticket: None }
    }
}

/// A waiter that can continue only after another one has.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Blocked {
    /// The target of an invocation.
    pub(crate) target: String,
    /// Log time of the last change, in ms.
    pub(crate) since: u64,
    pub(crate) edges: Vec<WaitEdge>,
    /// The tickets of the permits that an invocation holds.
    pub(crate) tickets: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reading {
    /// The waiter may continue without the others, or has ended.
    Free,
    /// Only the node that runs the flow knows which events it awaits.
    InMemory,
    Blocked(Blocked),
}

/// Reads the waits of one node of the graph. `reported` holds the notifications that a running flow awaits.
///
/// A waiter that has changed after `settled` is free. The waits of all others were therefore true at the same time,
/// although their partitions are read one after another.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn read_waiter(
    view: &dyn RawView,
    waiter: &Waiter,
    reported: Option<&Awaiting>,
    settled: Millis,
) -> Result<Reading, ReadError> {
    let edges = match waiter {
        Waiter::Invocation(id) => return read_invocation(view, *id, reported, settled),
        Waiter::Key(object) => {
            holder(view, object)?.map(|id| WaitEdge::to_invocation(id, Cause::Unknown)).into_iter().collect()
        }
        Waiter::Limit { name, tenant, per_ms } => limit_edges(view, &spec_of(name, tenant, *per_ms), settled)?,
    };
    Ok(reading(Blocked { edges, ..Blocked::default() }))
}

fn reading(blocked: Blocked) -> Reading {
    if blocked.edges.is_empty() { Reading::Free } else { Reading::Blocked(blocked) }
}

fn read_invocation(
    view: &dyn RawView,
    id: InvocationId,
    reported: Option<&Awaiting>,
    settled: Millis,
) -> Result<Reading, ReadError> {
    let Some(row) = view.get::<Invocations>(&id)?.filter(|row| row.modified_at <= settled.0) else {
        return Ok(Reading::Free);
    };
    let target = row.target.clone().unwrap_or_default();
    let freed = target.exclusive_object().filter(|_| row.has_freed_key());
    let next_holder = freed.map(|object| crate::waits::holder(view, &object)).transpose()?.flatten();
    let edges = match (&row.status, reported) {
        // Whatever ends its wait, the flow continues only with the key.
        (Some(Status::Suspended(_)), _) if let Some(holder) = next_holder => {
            let runs = view.get::<Invocations>(&holder)?.and_then(|row| row.target).map(|it| it.to_string());
            vec![WaitEdge::to_invocation(holder, Cause::Key { holder: runs, ahead: 1 })]
        }
        (Some(Status::Queued(_)), _) => match queue(view, &target, &row)? {
            // A turn at the front of its mailbox is queued and holds the key.
            (cause, Some(holder)) if holder != id => vec![WaitEdge::to_invocation(holder, cause)],
            _ => Vec::new(),
        },
        // The deadline of a later part breaks every cycle through a prepared turn.
        _ if row.is_prepared() => Vec::new(),
        (Some(Status::Suspended(awaiting)), _) | (Some(Status::Running(_)), Some(awaiting)) => {
            flow_edges(view, id, &row, awaiting)?
        }
        (Some(Status::Running(_)), None) if target.form() == Form::Flow => return Ok(Reading::InMemory),
        _ => Vec::new(),
    };
    // The suspension will return the permits of steps that the flow has stopped polling.
    let is_unpolled = |claim: &PermitClaim| {
        claim.for_step && reported.is_some_and(|awaiting| !awaiting.completions.contains(&claim.request.completion))
    };
    let kept = row.permits.iter().filter(|claim| claim.granted && !is_unpolled(claim));
    let tickets = kept.map(|claim| claim.ticket).collect();
    Ok(reading(Blocked { target: target.to_string(), since: row.modified_at, edges, tickets }))
}

/// Returns no edges if the flow awaits an event that does not depend on another invocation.
fn flow_edges(
    view: &dyn RawView,
    id: InvocationId,
    row: &InvocationRow,
    awaiting: &Awaiting,
) -> Result<Vec<WaitEdge>, ReadError> {
    let is_awaited = |claim: &&PermitClaim| awaiting.completions.contains(&claim.request.completion);
    let (granted, waiting): (Vec<_>, Vec<_>) = row.permits.iter().filter(is_awaited).partition(|claim| claim.granted);
    let is_permitted =
        |claim: &&PermitClaim| waiting.iter().all(|other| other.request.completion != claim.request.completion);
    let awaits_signal = !awaiting.names.is_empty() || awaiting.signals.iter().any(|signal| *signal != SIGNAL_CANCEL);
    if awaits_signal || granted.iter().any(is_permitted) {
        return Ok(Vec::new());
    }
    let limit_edge = |claim: &PermitClaim| WaitEdge {
        to: Waiter::limit(&claim.request.limit),
        cause: Cause::Limit { limit: permits::limit(&claim.request.limit), since: time(row.modified_at), queue: None },
        ticket: None,
    };
    let mut edges: Vec<_> = waiting.into_iter().map(limit_edge).collect();
    for awaited in awaited_causes(view, id, row, awaiting)? {
        match awaited {
            (cause @ Cause::Result { .. }, Some(callee)) => edges.push(WaitEdge::to_invocation(callee, cause)),
            (Cause::Limit { .. }, _) => {}
            // The whole journal lacks the operation, so it is a step that cannot start before something else happens.
            (Cause::Unknown, _) if row.journal_len <= SEARCHED_MAX => {}
            _ => return Ok(Vec::new()),
        }
    }
    Ok(edges)
}

/// Returns no edges if a permit is free or will be, if one was granted recently, or if there are too many holders.
fn limit_edges(view: &dyn RawView, spec: &LimitSpec, settled: Millis) -> Result<Vec<WaitEdge>, ReadError> {
    for id in spec.windows() {
        let Some(row) = view.get::<Limits>(&id)?.filter(|row| row.per_ms == spec.per_ms) else { continue };
        // A limit of 0 waits for a release of the code.
        if row.max == 0 || row.held < row.max || row.held as usize > HOLDERS_MAX {
            break;
        }
        let holders = limits::holders(view, &id, HOLDERS_MAX)?;
        if holders.len() < row.held as usize || holders.iter().any(|(_, permit)| permit.since > settled.0) {
            break;
        }
        let edges = holders.into_iter().map(|(key, _)| WaitEdge {
            ticket: Some(key.ticket),
            ..WaitEdge::to_invocation(key.invocation, Cause::Unknown)
        });
        return Ok(edges.collect());
    }
    Ok(Vec::new())
}

/// Returns the time of the latest grant among the first [`HOLDERS_MAX`] holders of a limit.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn latest_grant(view: &dyn RawView, id: &LimitId) -> Result<Option<Millis>, ReadError> {
    Ok(limits::holders(view, id, HOLDERS_MAX)?.iter().map(|(_, permit)| Millis(permit.since)).max())
}

/// Returns the invocations of each handler that have been suspended longest. They lead to cycles that pass no key and
/// no limit, as when two workflows await each other's results.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn long_suspended(view: &dyn RawView) -> Result<Vec<InvocationId>, ReadError> {
    let status = StatusKind::Suspended as u8;
    let mut oldest = Vec::new();
    let mut groups = Budget::default();
    groups.rows /= OLDEST_SUSPENDED_MAX;
    visit::<Counts>(view, &[Counts::TAG, status], &[Counts::TAG, status + 1], &mut groups, |group, _| {
        let (from, to) = group.bounds();
        let mut listings = Budget { rows: OLDEST_SUSPENDED_MAX, ..Budget::default() };
        visit::<Listings>(view, &from, &to, &mut listings, |listing, _| {
            oldest.push(listing.invocation);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(oldest)
}
