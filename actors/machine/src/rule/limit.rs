//! The queue and the holders of a cluster-wide limit, in the limit's own partition.
//!
//! A returned permit of a rate limit becomes free one period later. Its holder returns it after the step has started, so no period
//! contains more starts than the limit has permits, however long the messages take.
//!
//! A shortened period also applies to the permits that are cooling. No index leads from a limit to their expiries, so one further expiry
//! frees them all after the new period, and their own then have no effect.

use abide_model::codec::LEVEL_13;
use abide_model::id::Millis;
use abide_model::permit::{Claimant, EarlyRelease, LimitId, LimitRow, LimitSpec, PermitAction, PermitKey, PermitRow};
use abide_model::table::{Expiries, Expiry, ExpiryKey, LimitQueues, Limits, Permits, Table as _};
use abide_model::view::{ReadError, View};

use super::{expiry, permit};
use crate::txn::Txn;

/// Maximum permits that one event grants. A raised limit grants the rest in further commands.
const GRANTS_MAX: usize = 256;

pub(crate) fn request<V: View>(txn: &mut Txn<'_, V>, spec: &LimitSpec, claimant: &Claimant) -> Result<(), ReadError> {
    let limit = spec.id();
    let Some(key) = key(&limit, claimant, true).filter(|_| spec.fault().is_none()) else { return Ok(()) };
    // The void expiries of an earlier row may still be due.
    let void_up_to = if txn.has_level(LEVEL_13) { txn.last_incarnation() } else { 0 };
    let mut row = txn.get::<Limits>(&limit)?.unwrap_or(LimitRow { void_up_to, ..LimitRow::default() });
    set_numbers(txn, &limit, &mut row, spec);
    txn.insert::<LimitQueues>(&(limit.clone(), row.tail), claimant);
    txn.put::<Permits>(&key, &PermitRow { position: row.tail, since: txn.now().0 });
    row.tail += 1;
    row.waiting += 1;
    grant(txn, &limit, row)
}

/// Applies the numbers that the code of a claimant now declares.
pub(crate) fn update<V: View>(txn: &mut Txn<'_, V>, spec: &LimitSpec) -> Result<(), ReadError> {
    let limit = spec.id();
    if spec.fault().is_some() {
        return Ok(());
    }
    let Some(mut row) = txn.get::<Limits>(&limit)? else { return Ok(()) };
    set_numbers(txn, &limit, &mut row, spec);
    grant(txn, &limit, row)
}

fn set_numbers<V: View>(txn: &mut Txn<'_, V>, limit: &LimitId, row: &mut LimitRow, spec: &LimitSpec) {
    let is_shortened = spec.per_ms < row.per_ms;
    row.max = spec.max;
    row.per_ms = spec.per_ms;
    if !is_shortened || row.cooling == 0 || !txn.has_level(LEVEL_13) {
        return;
    }
    let expiry_of = |early: EarlyRelease| ExpiryKey {
        due: Millis(early.due),
        what: Expiry::Permit(Box::new(limit.clone()), early.number),
    };
    let due = txn.now().plus(spec.per_ms).0;
    match row.early {
        // Builds that alternate during a deploy must not postpone the release again and again.
        Some(pending) if pending.due <= due => return,
        Some(pending) => txn.delete::<Expiries>(&expiry_of(pending)),
        None => {}
    }
    let early = EarlyRelease { due, number: txn.next_incarnation(), permits: row.cooling };
    expiry::set(txn, expiry_of(early));
    row.early = Some(early);
}

pub(crate) fn release<V: View>(txn: &mut Txn<'_, V>, spec: &LimitSpec, claimant: &Claimant) -> Result<(), ReadError> {
    let limit = spec.id();
    let Some(held) = key(&limit, claimant, false).filter(|_| spec.fault().is_none()) else { return Ok(()) };
    let Some(mut row) = txn.get::<Limits>(&limit)? else { return Ok(()) };
    let waiting = PermitKey { is_waiting: true, ..held.clone() };
    if txn.get::<Permits>(&held)?.is_some() {
        txn.delete::<Permits>(&held);
        row.held = row.held.saturating_sub(1);
        if limit.is_rate {
            let per_ms = row.per_ms;
            cool(txn, &limit, &mut row, per_ms);
        }
    } else if let Some(permit) = txn.get::<Permits>(&waiting)? {
        txn.delete::<Permits>(&waiting);
        txn.delete::<LimitQueues>(&(limit.clone(), permit.position));
        row.waiting = row.waiting.saturating_sub(1);
    }
    grant(txn, &limit, row)
}

/// Frees the permits of the expiry with `number`, whose period has passed.
pub(crate) fn cooled<V: View>(txn: &mut Txn<'_, V>, limit: &LimitId, number: u64) -> Result<(), ReadError> {
    let Some(mut row) = txn.get::<Limits>(limit)?.filter(|row| number > row.void_up_to) else { return Ok(()) };
    let mut freed = 1;
    if let Some(early) = row.early.take_if(|early| early.number == number) {
        freed = early.permits;
        row.void_up_to = number;
    } else if let Some(early) = row.early.as_mut().filter(|early| number < early.number) {
        early.permits = early.permits.saturating_sub(1);
    }
    row.cooling = row.cooling.saturating_sub(freed);
    grant(txn, limit, row)
}

/// Keeps one permit unavailable for `ms`.
fn cool<V: View>(txn: &mut Txn<'_, V>, limit: &LimitId, row: &mut LimitRow, ms: u64) {
    row.cooling += 1;
    let what = Expiry::Permit(Box::new(limit.clone()), txn.next_incarnation());
    expiry::set(txn, ExpiryKey { due: txn.now().plus(ms), what });
}

/// Grants the free permits in the order of the queue, and writes the row.
fn grant<V: View>(txn: &mut Txn<'_, V>, limit: &LimitId, mut row: LimitRow) -> Result<(), ReadError> {
    let mut granted = 0;
    while row.waiting > 0 && row.held.saturating_add(row.cooling) < row.max {
        if granted == GRANTS_MAX {
            cool(txn, limit, &mut row, 0);
            break;
        }
        let (position, claimant) = first(txn, limit, &row)?;
        txn.delete::<LimitQueues>(&(limit.clone(), position));
        if let Some(waiting) = key(limit, &claimant, true) {
            txn.delete::<Permits>(&waiting);
            let held = PermitKey { is_waiting: false, ..waiting };
            txn.put::<Permits>(&held, &PermitRow { position, since: txn.now().0 });
        }
        (row.head, row.waiting, row.held) = (position + 1, row.waiting - 1, row.held + 1);
        let spec =
            LimitSpec { name: limit.name.clone(), tenant: limit.tenant.clone(), max: row.max, per_ms: row.per_ms };
        permit::post(txn, PermitAction::Grant, spec, claimant);
        granted += 1;
    }
    if row.held == 0 && row.cooling == 0 && row.waiting == 0 {
        txn.delete::<Limits>(limit);
    } else {
        txn.put::<Limits>(limit, &row);
    }
    Ok(())
}

/// Returns the first position of a queue that is not empty, and its claimant.
fn first<V: View>(txn: &Txn<'_, V>, limit: &LimitId, row: &LimitRow) -> Result<(u64, Claimant), ReadError> {
    let at = |position| (limit.clone(), position);
    if let Some(claimant) = txn.get::<LimitQueues>(&at(row.head))? {
        return Ok((row.head, claimant));
    }
    let (from, to) = (LimitQueues::encode_key(&at(row.head)), LimitQueues::encode_key(&at(row.tail)));
    let empty = || ReadError(format!("limit `{}` counts waiters, but its queue is empty", limit.name));
    let found = txn.first_keys::<LimitQueues>(&from, &to, 1)?.pop().ok_or_else(empty)?;
    Ok((found.1, txn.get::<LimitQueues>(&found)?.ok_or_else(empty)?))
}

fn key(limit: &LimitId, claimant: &Claimant, is_waiting: bool) -> Option<PermitKey> {
    Some(PermitKey { limit: limit.clone(), is_waiting, invocation: claimant.id()?, ticket: claimant.ticket })
}
