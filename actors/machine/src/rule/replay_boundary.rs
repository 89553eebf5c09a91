//! Records how far a flow's code has come when it stops to wait.
//!
//! The journal alone cannot show that, because neither a failed step nor a wait for a signal leaves a command. The next
//! attempt drops the metrics and log lines of the code up to this point. A length that is too small repeats them, and
//! one that is too large loses them.

use abide_model::id::InvocationId;
use abide_model::protocol::Code;
use abide_model::table::{InvocationRow, Journals};
use abide_model::view::ReadError;

use crate::history;
use crate::txn::Txn;

/// Records a stop at which no awaited result has arrived. The caller writes the row.
pub(crate) fn record_all(txn: &Txn<'_>, row: &mut InvocationRow) {
    if txn.has_level(history::HANDLED_ENTRIES) {
        row.handled_len = row.journal_len;
    }
}

/// Records a stop that a result has overtaken. The attempt has received the notifications among the first `seen`
/// entries, and knows the results of its own steps without one. The caller writes the row.
pub(crate) fn record_seen(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    seen: u32,
) -> Result<(), ReadError> {
    if !txn.has_level(history::HANDLED_ENTRIES) {
        return Ok(());
    }
    row.handled_len = row.journal_len;
    for index in seen.max(1)..row.journal_len {
        let Some(entry) = txn.get::<Journals>(&(id, index))? else { continue };
        if entry.code().is_notification() && entry.code() != Code::RUN_DONE {
            row.handled_len = index;
            break;
        }
    }
    Ok(())
}
