//! Adds or removes pauses and quarantines.

use abide_model::effect::Answer;
use abide_model::hold::{HoldAction, HoldCommand};
use abide_model::table::Holds;
use abide_model::view::ReadError;

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: HoldCommand) -> Result<Answer, ReadError> {
    let action = command.action.ok_or_else(super::newer)?;
    if let HoldAction::Put(hold) = &action
        && let Some(fault) = hold.fault()
    {
        return Ok(refusal::invalid(fault));
    }
    let before = txn.get::<Holds>(&())?.unwrap_or_default();
    let mut row = before.clone();
    if let Err(error) = row.apply(action, command.widen_at) {
        return Ok(refusal::conflict(error.to_string()));
    }
    if row != before {
        row.version += 1;
        txn.put::<Holds>(&(), &row);
    }
    Ok(Answer::Done)
}
