//! Removes erased keys from the tenants of rates.
//!
//! A key can request permits until its own partition begins the erasure, and the limit's partition may have finished by
//! then. A message therefore follows the last request, and its receiver searches the tenants again.

use abide_model::command::OutboxBody;
use abide_model::erasure::{ActiveErasureRow, Erasure, ErasureId, ErasureMessage, ErasurePhase, KeySelection};
use abide_model::id::PartitionId;
use abide_model::permit::LimitId;
use abide_model::table::{ActiveErasures, Erasures, Limits, Table as _, UnauditedErasures};
use abide_model::view::{ReadError, RowKey};

use crate::rule::{limit, route};
use crate::txn::Txn;

/// Maximum rows that one repeated search reads. A late tenant beyond them expires after the period of its rate.
pub(super) const LATE_ROWS_MAX: usize = 1_024;

/// Erases the first tenant from `from` on, if it begins with one of `keys` as a word. Returns the place of the next
/// candidate, so that other tenants cost nothing.
pub(super) fn erase_next(txn: &mut Txn<'_>, keys: &KeySelection, from: &[u8]) -> Result<Option<RowKey>, ReadError> {
    let Some(limit) = txn.first_keys::<Limits>(from, &Limits::whole().1, 1)?.pop() else { return Ok(None) };
    let tenants = |start: &str| KeySelection::prefix(&limit.name, start).bounds::<Limits>();
    Ok(Some(match limit.tenant.strip_prefix(&keys.key).map(|rest| rest.chars().next()) {
        None if limit.tenant < keys.key => tenants(&keys.key).0,
        None => tenants("").1,
        Some(Some(next)) if !keys.is_prefix && next.is_alphanumeric() => tenants(&format!("{}{next}", keys.key)).1,
        Some(_) => {
            limit::erase_tenant(txn, &limit)?;
            Limits::encode_key(&LimitId { window: limit.window + 1, ..limit })
        }
    }))
}

/// Sends that message to the other partitions, unless this one sends them the erasure itself or a marker.
pub(super) fn echo(txn: &mut Txn<'_>, id: ErasureId, active: &ActiveErasureRow) -> Result<(), ReadError> {
    let sends_markers = active.erasure.keys.is_prefix && !active.spread.is_empty();
    if sends_markers || txn.get::<UnauditedErasures>(&id)?.is_some() {
        return Ok(());
    }
    let own = txn.partition();
    for partition in (0..txn.partitions()).map(PartitionId).filter(|partition| *partition != own) {
        let to = partition.first_key(txn.partitions()).0;
        let message = ErasureMessage { to, erasure: active.erasure.clone(), marker: None, is_echo: true };
        route::send(txn, OutboxBody::Erase(Box::new(message)))?;
    }
    Ok(())
}

/// Repeats the search as far as the portions have come. They have left only the tenants that are late or have claimants.
pub(super) fn erase_late(txn: &mut Txn<'_>, erasure: &Erasure) -> Result<(), ReadError> {
    let Some(id) = ErasureId::from_bytes(&erasure.id) else { return Ok(()) };
    if txn.get::<Erasures>(&id)?.is_none() {
        return Ok(());
    }
    let keys = &erasure.keys;
    let (mut from, mut to) = Limits::whole();
    let fence = txn.erasures.of_key(&keys.service, &keys.key).find(|fence| fence.id == id);
    if let Some(fence) = fence
        && let Some(active) = txn.get::<ActiveErasures>(&fence.number)?
    {
        match active.phase() {
            ErasurePhase::Schedules => return Ok(()),
            ErasurePhase::Tenants => to = RowKey::from(&active.cursor[..]),
            _ => {}
        }
    }
    for _ in 0..LATE_ROWS_MAX {
        if from >= to {
            break;
        }
        let Some(next) = erase_next(txn, keys, &from)? else { break };
        from = next;
    }
    Ok(())
}
