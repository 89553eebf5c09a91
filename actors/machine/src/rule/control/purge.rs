//! Purges a completed invocation, or only its journal, before it expires.

use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{CompletionRow, Expiries, Expiry, ExpiryKey};
use abide_model::view::ReadError;

use crate::rule::{expiry, retained_result};
use crate::txn::Txn;

pub(super) fn purge(txn: &mut Txn<'_>, id: InvocationId, row: CompletionRow) -> Result<Answer, ReadError> {
    expiry::forget_completion(txn, id, &row)?;
    Ok(Answer::Done)
}

/// Succeeds if the journal is already gone.
pub(super) fn purge_journal(txn: &mut Txn<'_>, id: InvocationId, row: CompletionRow) -> Result<Answer, ReadError> {
    if row.journal_len == 0 {
        return Ok(Answer::Done);
    }
    expiry::drop_retained_rows(txn, id, &row);
    if row.journal_expires_at != 0 {
        txn.delete::<Expiries>(&ExpiryKey { due: Millis(row.journal_expires_at), what: Expiry::Journal(id) });
    }
    retained_result::update(txn, id, &row.without_journal())?;
    Ok(Answer::Done)
}
