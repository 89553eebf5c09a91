//! Starts a leadership. All due and running work starts again, because the previous host is gone or its results are now
//! ignored. Draining attempts are the exception.

use abide_model::command::LeaderStart;
use abide_model::effect::Effect;
use abide_model::id::PartitionId;
use abide_model::table::{ActiveBuilds, Direction, Outbox, Sequences, Table, Timers};
use abide_model::view::{ReadError, View as _};
use prost::Message as _;

use crate::rule::{deploy_wakeup, expiry, takeover};
use crate::txn::Txn;

/// Maximum messages that the command reads from the outbox, besides the first one for each target.
const SHIPPED_MESSAGES_MAX: usize = 256;
/// Bytes of messages after which the command reads only the first one for each target.
const SHIPPED_BYTES_SOFT_MAX: usize = 8 << 20;

pub(super) fn apply(txn: &mut Txn<'_>, start: &LeaderStart) -> Result<(), ReadError> {
    // A leader with another build hands over, or repeats this command once it has activated its own.
    if let Some(build) = start.build
        && !txn.get::<ActiveBuilds>(&())?.unwrap_or_default().admits(build)
    {
        return Ok(());
    }
    takeover::begin(txn)?;
    deploy_wakeup::wake_all(txn, start.started_build)?;
    ship_outbox(txn)?;
    let (from, to) = Timers::whole();
    if let Some((key, _)) = txn.view_before().first::<Timers>(&from, &to)? {
        txn.emit(Effect::TimerSet { due: key.due });
    }
    if let Some(due) = expiry::first_due(txn)? {
        txn.emit(Effect::TimerSet { due });
    }
    Ok(())
}

/// Ships the start of the outbox, and reports the range of the remaining messages for each target.
fn ship_outbox(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    let (mut from, end) = Outbox::whole();
    let mut messages = 0;
    let mut bytes = 0;
    while let Some(((to, seq), message)) = txn.view_before().first::<Outbox>(&from, &end)? {
        if messages < SHIPPED_MESSAGES_MAX && bytes < SHIPPED_BYTES_SOFT_MAX {
            messages += 1;
            bytes += message.encoded_len();
            txn.emit(Effect::Ship { to, seq, message });
            from = Outbox::encode_key(&(to, seq + 1));
        } else {
            let last = txn.get::<Sequences>(&(Direction::Sent, to))?.map_or(seq, |sent| sent.last);
            txn.emit(Effect::ShipStored { to, first: seq, last });
            from = Outbox::encode_key(&(PartitionId(to.0 + 1), 0));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
