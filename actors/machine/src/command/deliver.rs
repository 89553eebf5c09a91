//! Applies messages from another partition exactly once and in order.
//!
//! | case | result |
//! |---|---|
//! | the next sequence numbers | applied and acknowledged |
//! | duplicates | skipped and acknowledged again |
//! | a gap | not applied; the last applied number is acknowledged, so the sender resumes after it |

use abide_model::command::Deliver;
use abide_model::effect::Effect;
use abide_model::table::{Direction, SequenceRow, Sequences};
use abide_model::view::ReadError;

use crate::rule::{erasure, route};
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, delivery: Deliver) -> Result<(), ReadError> {
    let from = delivery.from_partition();
    let key = (Direction::Taken, from);
    let before = txn.get::<Sequences>(&key)?.unwrap_or_default().last;
    let mut last = before;
    // A number that overflows counts as a gap.
    for (offset, message) in (0..).zip(delivery.messages) {
        let Some(seq) = delivery.first.checked_add(offset).filter(|seq| *seq <= last.saturating_add(1)) else { break };
        if seq > last {
            if txn.erasures.is_empty() || !erasure::spread::erase_in_flight(txn, from, &message)? {
                route::take(txn, message)?;
            }
            last = seq;
        }
    }
    if last > before {
        txn.put::<Sequences>(&key, &SequenceRow { last });
    }
    // Duplicates are acknowledged too, because the first acknowledgement may have been lost.
    txn.emit(Effect::Acknowledge { to: from, up_to: last });
    Ok(())
}

#[cfg(test)]
mod tests;
