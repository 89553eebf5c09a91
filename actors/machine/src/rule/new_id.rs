//! Checks the id of an invocation that a restart or a redrive creates.

use abide_model::effect::Answer;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Completions, Invocations};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::refusal;
use crate::txn::Txn;

/// Parses the id in `bytes`. Returns a refusal unless it is unused and belongs to this partition.
pub(crate) fn parse(txn: &Txn<'_>, bytes: &Bytes) -> Result<Result<InvocationId, Answer>, ReadError> {
    let Some(new) = InvocationId::from_bytes(bytes) else {
        return Ok(Err(refusal::invalid("the id of the new invocation is malformed")));
    };
    if PartitionId::of(new.partition_key, txn.partitions()) != txn.partition() {
        return Ok(Err(refusal::invalid(format!("the new id {new} is not of partition {}", txn.partition()))));
    }
    if txn.get::<Invocations>(&new)?.is_some() || txn.get::<Completions>(&new)?.is_some() {
        return Ok(Err(refusal::conflict(format!("the new id {new} is taken: choose another one"))));
    }
    Ok(Ok(new))
}
