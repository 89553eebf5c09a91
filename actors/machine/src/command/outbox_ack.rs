//! Removes messages from the outbox once their target partition has acknowledged them.

use abide_model::command::OutboxAck;
use abide_model::id::PartitionId;
use abide_model::table::{Direction, Outbox, Sequences, Table};
use abide_model::view::ReadError;

use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, ack: OutboxAck) -> Result<(), ReadError> {
    let to = PartitionId(ack.by);
    let Some(sent) = txn.get::<Sequences>(&(Direction::Sent, to))? else { return Ok(()) };
    // The floor must not pass unassigned numbers.
    let end = ack.up_to.min(sent.last).saturating_add(1);
    let floor = txn.outbox_floors.get(&to).copied().unwrap_or_default();
    if floor < end {
        for key in txn.keys::<Outbox>(&Outbox::encode_key(&(to, floor)), &Outbox::encode_key(&(to, end)))? {
            txn.delete::<Outbox>(&key);
        }
        txn.outbox_floors.insert(to, end);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
