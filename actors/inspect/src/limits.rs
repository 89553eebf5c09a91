//! Lists the cluster-wide limits of a partition, with their holders and queues.

use std::fmt;
use std::ops::ControlFlow;
use std::str::FromStr;

use abide_api::{LimitDetails, LimitUsage, PermitHolder};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::permit::{LimitId, LimitRow, LimitSpec, PermitKey, PermitRow};
use abide_model::table::{Invocations, LimitQueues, Limits, Permits, Table};
use abide_model::view::{RawView, ReadError, RowKey, View};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use crate::invocation::time;
use crate::permits::{holder_range, limit};
use crate::{BadCursor, Budget, Page, key_after, visit};

/// Limits of one partition, and the encoded key of the last one if more may follow.
pub type LimitPage = Page<(LimitId, LimitRow), RowKey>;

/// A position in the list of all limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitCursor {
    pub partition: PartitionId,
    /// The encoded key of the last limit returned; `None` at the start.
    pub last: Option<RowKey>,
}

impl fmt::Display for LimitCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.partition, BASE64_URL_SAFE_NO_PAD.encode(self.last.as_deref().unwrap_or_default()))
    }
}

impl FromStr for LimitCursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Self, BadCursor> {
        let parse = || {
            let (partition, last) = text.split_once('.')?;
            let last = BASE64_URL_SAFE_NO_PAD.decode(last).ok()?;
            let last = (!last.is_empty()).then(|| RowKey::from(last.as_slice()));
            Some(Self { partition: partition.parse().ok()?, last })
        };
        parse().ok_or_else(|| BadCursor::of(text))
    }
}

/// Returns up to `max` limits after the encoded key `last`, optionally only those called `name`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn limits(view: &dyn RawView, name: Option<&str>, last: Option<&[u8]>, max: usize) -> Result<LimitPage, ReadError> {
    let first_of = |name| Limits::encode_key(&LimitSpec { name, ..LimitSpec::default() }.id());
    let (start, to) = match name {
        Some(name) => (first_of(name.to_owned()), first_of(format!("{name}\0"))),
        None => Limits::whole(),
    };
    // A client's cursor must not lead into another table.
    let from = last.map(key_after).unwrap_or_default().max(start);
    let mut items = Vec::new();
    let next = visit::<Limits>(view, &from, &to, &mut Budget::default(), |id, row| {
        items.extend((!id.is_alias()).then_some((id, row)));
        Ok(if items.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(Page { items, next })
}

#[must_use]
pub fn limit_usage(id: &LimitId, row: &LimitRow) -> LimitUsage {
    LimitUsage { limit: limit(&id.spec(row)), held: row.held, cooling: row.cooling, waiting: row.waiting }
}

/// Returns the concurrency limit and the rate limits that have the name and tenant of `named`.
fn open_limits(view: &dyn RawView, named: &LimitSpec) -> Result<Vec<(LimitId, LimitRow)>, ReadError> {
    let mut open = Vec::new();
    for per_ms in [0, 1] {
        let kind = LimitSpec { per_ms, ..named.clone() };
        for id in kind.windows() {
            open.extend(view.get::<Limits>(&id)?.map(|row| (id, row)));
        }
    }
    Ok(open)
}

/// Returns up to `max` holders of a limit.
pub(crate) fn holders(view: &dyn RawView, id: &LimitId, max: usize) -> Result<Vec<(PermitKey, PermitRow)>, ReadError> {
    let [from, to] = holder_range(id);
    let mut holders = Vec::new();
    visit::<Permits>(view, &from, &to, &mut Budget::default(), |key, permit| {
        holders.push((key, permit));
        Ok(if holders.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(holders)
}

/// Describes the limits that have the name and tenant of `named`, each with up to `max` holders and waiters. These have
/// no targets.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn limit_details(view: &dyn RawView, named: &LimitSpec, max: usize) -> Result<Vec<LimitDetails>, ReadError> {
    let entry = |invocation: InvocationId, permit: PermitRow| PermitHolder {
        invocation_id: invocation.to_string(),
        target: None,
        since: time(permit.since),
    };
    let mut all = Vec::new();
    for (id, row) in open_limits(view, named)? {
        let held = holders(view, &id, max)?.into_iter().map(|(key, permit)| entry(key.invocation, permit)).collect();
        let [from, to] = [row.head, row.tail].map(|position| LimitQueues::encode_key(&(id.clone(), position)));
        let mut queue = Vec::new();
        visit::<LimitQueues>(view, &from, &to, &mut Budget::default(), |(limit, _), claimant| {
            if let Some(invocation) = claimant.id() {
                let key = PermitKey { limit, is_waiting: true, invocation, ticket: claimant.ticket };
                queue.extend(view.get::<Permits>(&key)?.map(|permit| entry(invocation, permit)));
            }
            Ok(if queue.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        all.push(LimitDetails { usage: limit_usage(&id, &row), holders: held, queue });
    }
    Ok(all)
}

/// Returns the permits that `invocation` holds of the limits that have the name and tenant of `named`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn held_permits(
    view: &dyn RawView,
    named: &LimitSpec,
    invocation: InvocationId,
) -> Result<Vec<PermitKey>, ReadError> {
    let mut held = Vec::new();
    for (id, _) in open_limits(view, named)? {
        let key = |ticket| Permits::encode_key(&PermitKey { limit: id.clone(), is_waiting: false, invocation, ticket });
        visit::<Permits>(view, &key(0), &key(u64::MAX), &mut Budget::default(), |key, _| {
            held.push(key);
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(held)
}

/// Returns a page of the held permits of all limits, after the encoded key `last`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn permit_holders(view: &dyn RawView, last: Option<&[u8]>) -> Result<Page<PermitKey, RowKey>, ReadError> {
    let (start, to) = Permits::whole();
    let mut items = Vec::new();
    let next = visit::<Permits>(view, &last.map_or(start, key_after), &to, &mut Budget::default(), |key, _| {
        if !key.is_waiting {
            items.push(key);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Page { items, next })
}

/// Returns whether the holder of a permit knows of it. `view` is the holder's partition.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn has_claim(view: &dyn RawView, permit: &PermitKey) -> Result<bool, ReadError> {
    let claims = view.get::<Invocations>(&permit.invocation)?.unwrap_or_default().permits;
    Ok(claims.iter().any(|claim| claim.ticket == permit.ticket))
}
