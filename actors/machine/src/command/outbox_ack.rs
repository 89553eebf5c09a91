//! Removes messages from the outbox once their target partition has acknowledged them.

use std::ops::Range;

use abide_model::command::OutboxAck;
use abide_model::id::PartitionId;
use abide_model::table::{Direction, Outbox, Sequences, Table};
use abide_model::view::ReadError;

use crate::txn::Txn;

/// Maximum number of messages that an acknowledgement looks up by key.
///
/// A lookup usually finds a new row in memory. A scan always searches the store.
const LOOKUPS_MAX: u64 = 64;

pub(super) fn apply(txn: &mut Txn<'_>, ack: OutboxAck) -> Result<(), ReadError> {
    let to = PartitionId(ack.by);
    let Some(sent) = txn.get::<Sequences>(&(Direction::Sent, to))? else { return Ok(()) };
    // The floor must not pass unassigned numbers.
    let end = ack.up_to.min(sent.last).saturating_add(1);
    let floor = txn.outbox_floors.get(&to).copied().unwrap_or_default();
    if floor < end {
        remove(txn, to, floor..end)?;
        txn.outbox_floors.insert(to, end);
    }
    Ok(())
}

fn remove(txn: &mut Txn<'_>, to: PartitionId, numbers: Range<u64>) -> Result<(), ReadError> {
    let key_of = |number| Outbox::encode_key(&(to, number));
    if numbers.end - numbers.start > LOOKUPS_MAX {
        for key in txn.keys::<Outbox>(&key_of(numbers.start), &key_of(numbers.end))? {
            txn.delete::<Outbox>(&key);
        }
        return Ok(());
    }
    for key in numbers.map(key_of) {
        if txn.contains(&key)? {
            txn.delete_at::<Outbox>(key);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
