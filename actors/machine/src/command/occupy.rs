//! Records whether a presence handler has members. See [`crate::rule::occupancy`].

use abide_model::command::Occupy;
use abide_model::effect::Effect;
use abide_model::view::ReadError;

use crate::rule::occupancy;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: &Occupy) -> Result<(), ReadError> {
    let answer = occupancy::carry_out(txn, command)?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
