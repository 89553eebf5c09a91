//! Chooses the failure that an ended invocation keeps for operators.
//!
//! The history of failures ends with the invocation, and the outcome of a timeout or a cancellation names no cause.

use abide_model::command::{Outcome, OutcomeKind};
use abide_model::concealment::unmarked;
use abide_model::level;
use abide_model::limits::LAST_FAILURE_BYTES_MAX;
use abide_model::protocol::Failure;
use abide_model::table::InvocationRow;

use super::accept;
use crate::history;
use crate::txn::Txn;

/// The code with which an attempt reports the failure of a step.
const STEP_FAILURE_CODE: u32 = 500;

/// Returns the failure that the invocation has not overcome, unless `outcome` repeats it.
#[inline]
pub(super) fn of(txn: &Txn<'_>, row: &InvocationRow, outcome: &Outcome) -> Option<Box<Failure>> {
    let has_failed = row.retries.is_some() || row.last_failure.is_some();
    if has_failed && txn.has_level(history::LAST_FAILURES) { hidden_by(txn, outcome, row) } else { None }
}

#[cold]
fn hidden_by(txn: &Txn<'_>, outcome: &Outcome, row: &InvocationRow) -> Option<Box<Failure>> {
    // A step leaves this list with its result.
    let failed_steps = row.retries.iter().flat_map(|retries| &retries.steps);
    let open_step = failed_steps.rev().find(|step| !step.message.is_empty());
    // The output of a deployment resets the count, and its steps have no counts of their own.
    let is_failing = outcome.is_failure() && (row.failures > 0 || accept::runs_on_deployment(row));

    let (code, message) = match (open_step, &row.last_failure) {
        (_, Some(last)) if is_failing => (last.code, &last.message),
        (Some(step), _) => (STEP_FAILURE_CODE, &step.message),
        _ => return None,
    };
    let cause = if txn.has_level(level::MARKED_ERRORS) { unmarked(message) } else { message };
    if matches!(&outcome.kind, Some(OutcomeKind::Failure(failure)) if failure.message.contains(cause)) {
        return None;
    }
    let end = message.floor_char_boundary(LAST_FAILURE_BYTES_MAX);
    Some(Box::new(Failure::new(code, &message[..end])))
}

#[cfg(test)]
mod tests;
