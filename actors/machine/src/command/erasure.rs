//! Applies a node's order about erasures. See [`crate::rule::erasure`].

use abide_model::effect::Effect;
use abide_model::erasure::ErasureOrder;
use abide_model::view::ReadError;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, order: ErasureOrder) -> Result<(), ReadError> {
    let answer = rule::erasure::carry_out(txn, order)?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
