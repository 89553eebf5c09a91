//! Stores the offset of a subscription's source, and sends the invocations of its records.
//!
//! | case | result |
//! |---|---|
//! | the previous position is the stored one | applied |
//! | a repeated batch, or one after a lost batch | 409; nothing changes |
//! | the source has another home, or the position does not cover the records | 400; nothing changes |

use abide_model::command::OutboxBody;
use abide_model::effect::{Answer, Effect};
use abide_model::id::PartitionId;
use abide_model::limits::NAME_BYTES_MAX;
use abide_model::subscription::Ingest;
use abide_model::table::Sources;
use abide_model::view::ReadError;

use crate::rule::{dead_letter, refusal, route};
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, ingest: Ingest) -> Result<(), ReadError> {
    let answer = carry_out(txn, ingest)?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}

fn carry_out(txn: &mut Txn<'_>, ingest: Ingest) -> Result<Answer, ReadError> {
    let Ingest { source, previous, row, sends, rejected } = ingest;
    if source.subscription.len().max(source.topic.len()) > NAME_BYTES_MAX
        || PartitionId::of(source.partition_key(), txn.partitions()) != txn.partition()
    {
        return Ok(refusal::invalid("the source does not belong to this partition"));
    }
    let has_records = !sends.is_empty() || !rejected.is_empty();
    if Some(row.position) < previous || (has_records && Some(row.position) == previous) {
        return Ok(refusal::invalid("the position of the source must advance"));
    }
    if txn.get::<Sources>(&source)?.map(|stored| stored.position) != previous {
        return Ok(refusal::conflict("the source has another position"));
    }
    txn.put::<Sources>(&source, &row);
    for invoke in sends {
        route::send(txn, OutboxBody::Invoke(Box::new(invoke)))?;
    }
    for record in rejected {
        dead_letter::leave_refused(txn, &record.invoke, &record.failure)?;
    }
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests;
