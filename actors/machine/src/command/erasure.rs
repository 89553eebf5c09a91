//! Applies a node's command about erasures. See [`crate::rule::erasure`].

use abide_model::effect::Effect;
use abide_model::erasure::ErasureCommand;
use abide_model::view::ReadError;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: ErasureCommand) -> Result<(), ReadError> {
    let answer = rule::erasure::carry_out(txn, command)?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
