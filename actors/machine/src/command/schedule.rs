//! Changes or fires a schedule. See [`crate::rule::schedule`].

use abide_model::command::ScheduleCommand;
use abide_model::effect::Effect;
use abide_model::view::ReadError;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, mut command: ScheduleCommand) -> Result<(), ReadError> {
    let receipt = command.receipt.take();
    let answer = rule::receipt::once(txn, receipt.as_deref(), |txn| rule::schedule::carry_out(txn, command))?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
