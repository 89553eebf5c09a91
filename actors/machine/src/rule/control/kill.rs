//! Kills an invocation and all its callees without compensation. [`route::take`] spreads a large call tree over several
//! commands.

use abide_model::command::{Control, OutboxBody, Outcome, Verb};
use abide_model::effect::Answer;
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Failure, Notification, NotificationResult};
use abide_model::table::{InvocationRow, Journals};
use abide_model::view::ReadError;
use abide_model::wording::KILLED_MESSAGE;

use super::has_started;
use crate::history;
use crate::rule::complete::{self, EndCause, Record};
use crate::rule::{accept, idempotency, import_source, prepared, route};
use crate::txn::Txn;

/// The failure code of a killed invocation.
const KILLED: u32 = 409;

pub(super) fn kill(txn: &mut Txn<'_>, id: InvocationId, row: InvocationRow) -> Result<Answer, ReadError> {
    if let Some(refusal) = import_source::refuse_order(txn, id, &row)? {
        return Ok(refusal);
    }
    if prepared::forward(txn, id, &row, Verb::Kill)? {
        return Ok(Answer::Appended);
    }
    txn.killed_entries += row.journal_len as usize;
    // Restate also kills the invocations that a handler only joined, and deployments expect its behaviour.
    let spares_joined = txn.has_level(history::JOINED_CALLS) && !accept::runs_on_deployment(&row);
    for child in children(txn, id, &row)? {
        let creator = spares_joined.then(|| id.to_bytes().to_vec());
        route::send(txn, OutboxBody::Control(Control { creator, ..Control::new(child, Verb::Kill) }))?;
    }
    let outcome = Outcome::failure(Failure::new(KILLED, KILLED_MESSAGE));
    let record = if has_started(&row) { Record::Retained } else { idempotency::record_of_unstarted(txn, &row) };
    complete::complete(txn, id, &row, outcome, EndCause::Order, record)?;
    Ok(Answer::Done)
}

/// Returns the invocations that this one created or joined, as its journal names them.
fn children(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<Vec<InvocationId>, ReadError> {
    let mut children = Vec::new();
    for index in 1..row.journal_len {
        let Some(entry) = txn.get::<Journals>(&(id, index))? else { continue };
        let message = entry.message();
        if message.code == Code::CALL_INVOCATION_ID {
            let notification: Notification = message.decode()?;
            if let Some(NotificationResult::InvocationId(text)) = notification.result {
                children.extend(text.parse::<InvocationId>().ok());
            }
        }
    }
    Ok(children)
}
