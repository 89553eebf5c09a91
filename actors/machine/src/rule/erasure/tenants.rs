//! Removes erased keys from the tenants of rates.
//!
//! A key can request permits until its own partition begins the erasure, and the limit's partition may have finished by
//! then. A message therefore follows the last request, and its receiver searches the tenants again.

use abide_model::command::OutboxBody;
use abide_model::erasure::{ActiveErasureRow, Erasure, ErasureId, ErasureMessage, ErasurePhase, KeySelection};
use abide_model::id::PartitionId;
use abide_model::permit::LimitId;
use abide_model::table::key::KeyWriter;
use abide_model::table::{ActiveErasures, Erasures, Limits, Table as _, TenantWords, UnauditedErasures};
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;

use crate::rule::{limit, route};
use crate::txn::Txn;

/// Maximum rows that one command reads for a repeated search.
pub(super) const LATE_ROWS_MAX: usize = 1_024;

/// Erases the tenant of the first row from `from` on, if it has one of `keys` as a word. Returns the place of the next
/// candidate, so that other tenants cost nothing.
pub(super) fn erase_next(txn: &mut Txn<'_>, keys: &KeySelection, from: &[u8]) -> Result<Option<RowKey>, ReadError> {
    if from < &TenantWords::whole().0[..] {
        return erase_unindexed(txn, keys, from).map(Some);
    }
    let (first, end) = words_starting_with(&keys.key);
    if from >= &end[..] {
        return Ok(None);
    }
    let Some((word, limit)) = txn.first_keys::<TenantWords>(from, &end, 1)?.pop() else { return Ok(None) };
    Ok(Some(match word.strip_prefix(&keys.key).map(|rest| rest.chars().next()) {
        None if !word.is_empty() => first,
        Some(Some(next)) if !keys.is_prefix && next.is_alphanumeric() => {
            words_starting_with(&format!("{}{next}", keys.key)).1
        }
        _ => {
            if keys.find_word(&limit.tenant).is_some() {
                limit::erase_tenant(txn, &limit)?;
            }
            TenantWords::encode_key(&(word, LimitId { window: limit.window + 1, ..limit }))
        }
    }))
}

/// Like [`erase_next`], for the tenants in [`Limits`] that begin with one of `keys`. A rate that was last written before
/// feature level 14 has no words. The words follow the last limit.
fn erase_unindexed(txn: &mut Txn<'_>, keys: &KeySelection, from: &[u8]) -> Result<RowKey, ReadError> {
    let Some(limit) = txn.first_keys::<Limits>(from, &Limits::whole().1, 1)?.pop() else {
        return Ok(TenantWords::whole().0);
    };
    let tenants = |start: &str| KeySelection::prefix(&limit.name, start).bounds::<Limits>();
    Ok(match limit.tenant.strip_prefix(&keys.key).map(|rest| rest.chars().next()) {
        None if limit.tenant < keys.key => tenants(&keys.key).0,
        None => tenants("").1,
        Some(Some(next)) if !keys.is_prefix && next.is_alphanumeric() => tenants(&format!("{}{next}", keys.key)).1,
        Some(_) => {
            limit::erase_tenant(txn, &limit)?;
            Limits::encode_key(&LimitId { window: limit.window + 1, ..limit })
        }
    })
}

fn words_starting_with(start: &str) -> (RowKey, RowKey) {
    let mut prefix = KeyWriter::new(TenantWords::TAG);
    prefix.text_start(start);
    prefix.prefix_bounds()
}

/// Sends that message to the other partitions, unless this one sends them the erasure itself or a marker.
pub(super) fn echo(txn: &mut Txn<'_>, id: ErasureId, active: &ActiveErasureRow) -> Result<(), ReadError> {
    let sends_markers = active.erasure.keys.is_prefix && !active.spread.is_empty();
    if sends_markers || txn.get::<UnauditedErasures>(&id)?.is_some() {
        return Ok(());
    }
    let own = txn.partition();
    for partition in (0..txn.partitions()).map(PartitionId).filter(|partition| *partition != own) {
        let message = echo_to(txn, partition, &active.erasure, Bytes::new());
        route::send(txn, message)?;
    }
    Ok(())
}

fn echo_to(txn: &Txn<'_>, partition: PartitionId, erasure: &Erasure, cursor: Bytes) -> OutboxBody {
    let to = partition.first_key(txn.partitions()).0;
    OutboxBody::Erase(Box::new(ErasureMessage { to, erasure: erasure.clone(), marker: None, is_echo: true, cursor }))
}

/// Repeats the search of the words, from `cursor` on and as far as the chunks have come.
pub(super) fn erase_late(txn: &mut Txn<'_>, erasure: &Erasure, cursor: &[u8]) -> Result<(), ReadError> {
    let Some(id) = ErasureId::from_bytes(&erasure.id) else { return Ok(()) };
    if txn.get::<Erasures>(&id)?.is_none() {
        return Ok(());
    }
    let keys = &erasure.keys;
    let (first, mut to) = TenantWords::whole();
    let mut from = first.max(RowKey::from(cursor));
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
            return Ok(());
        }
        let Some(next) = erase_next(txn, keys, &from)? else { return Ok(()) };
        from = next;
    }
    let rest = echo_to(txn, txn.partition(), erasure, Bytes::copy_from_slice(&from));
    route::send_later(txn, rest)
}
