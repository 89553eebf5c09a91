//! Drops or redrives a dead letter. See [`crate::rule::dead_letter`].

use abide_model::command::LetterCommand;
use abide_model::effect::Effect;
use abide_model::view::ReadError;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: &LetterCommand) -> Result<(), ReadError> {
    let answer =
        rule::receipt::once(txn, command.receipt.as_deref(), |txn| rule::dead_letter::carry_out(txn, command))?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
