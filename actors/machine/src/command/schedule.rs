//! Changes or fires a schedule. See [`crate::rule::schedule`].

use abide_model::command::ScheduleOrder;
use abide_model::effect::Effect;
use abide_model::view::ReadError;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, mut order: ScheduleOrder) -> Result<(), ReadError> {
    let receipt = order.receipt.take();
    let answer = rule::receipt::once(txn, receipt.as_deref(), |txn| rule::schedule::carry_out(txn, order))?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
