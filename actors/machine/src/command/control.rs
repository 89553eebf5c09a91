//! Applies an operator's order. See [`crate::rule::control`].

use abide_model::command::Control;
use abide_model::effect::{Answer, Effect};
use abide_model::permit::PermitAction;
use abide_model::view::ReadError;

use crate::history;
use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, control: &Control) -> Result<(), ReadError> {
    if let Some(permit) = control.release.as_ref().filter(|_| txn.has_level(history::PERMIT_RECOVERY)) {
        // Nodes order an update only at level 14, so no older build applies one.
        if permit.action() == PermitAction::Update {
            rule::limit::resize(txn, &permit.limit)?;
        } else {
            // The holder keeps its claim, whose later release then has no effect.
            rule::limit::release(txn, &permit.limit, &permit.claimant, rule::limit::PermitUse::Used)?;
        }
        txn.emit(Effect::Answered { request, answer: Answer::Done });
        return Ok(());
    }
    let only_reserves = control.target.is_empty() && control.receipt.is_some() && txn.has_level(history::RECEIPTS);
    let answer = rule::receipt::once(txn, control.receipt.as_deref(), |txn| {
        if only_reserves { Ok(Answer::Done) } else { rule::control::carry_out(txn, control) }
    })?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}

#[cfg(test)]
mod tests;
