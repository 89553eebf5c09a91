//! Runs the due entries of the expiry index, and removes results that an operator purges.
//!
//! Some entries continue work that is too large for one command: erasures, the chunks of indexes and feeds, and the
//! waking of waiters. Others end the cooling of a permit. The rest remove retained data:
//!
//! | data | removed with |
//! |---|---|
//! | a result | its journal |
//! | the result of a workflow's `run` | its journal, and the workflow's promises, state and row; many promises are removed in chunks, and the result with the last chunk |
//! | a journal | nothing; the result stays |
//! | the state of an object | see [`super::state`] |
//! | a range of a collection's entries | nothing; the range is removed in chunks |
//! | a receipt, the record of an erasure, an erased request or a feed's mark | nothing |

use abide_model::command::Target;
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis};
use abide_model::limits::{EXPIRED_ROWS_PER_COMMAND_SOFT_MAX, EXPIRIES_PER_COMMAND_MAX};
use abide_model::table::key::KeyWriter;
use abide_model::table::{
    CompletionRow, Completions, Empty, Erasures, Expiries, Expiry, ExpiryKey, Journals, Objects, Receipts, Table,
};
use abide_model::view::{ReadError, View as _};

use super::{collection, erasure, feed, limit, promise, state, waiters};
use crate::txn::Txn;

/// The number of waiting entries at which a pause ends. Calls wait while the command reads their results.
const PAUSED_ENTRIES_MAX: usize = 64;

/// Adds `key` to the expiry index and notifies the leader.
pub(crate) fn set(txn: &mut Txn<'_>, key: ExpiryKey) {
    txn.insert::<Expiries>(&key, &Empty {});
    txn.emit(Effect::TimerSet { due: key.due });
}

/// Removes a bounded amount of expired data. Returns the time for the next command, or now if expired data remains.
pub(crate) fn forget_due(txn: &mut Txn<'_>) -> Result<Option<Millis>, ReadError> {
    let (from, to) = txn.floors.due::<Expiries>(txn.now());
    let due = txn.view_before().page::<Expiries>(&from, &to, EXPIRIES_PER_COMMAND_MAX)?;
    let next = match due.last() {
        Some((last, _)) if due.len() == EXPIRIES_PER_COMMAND_MAX => {
            txn.floors.raise::<Expiries>(last.due);
            Some(txn.now())
        }
        _ => {
            let pause_ms = if due.iter().any(|(key, _)| can_wait(key)) { txn.expiry_pause_ms } else { 0 };
            let upcoming = upcoming(txn, txn.now().plus(pause_ms))?;
            txn.floors.raise::<Expiries>(upcoming.map_or(Millis(u64::MAX), |upcoming| upcoming.first_due));
            // The scan missed the entries that this command wrote.
            txn.note_written::<Expiries>();
            upcoming.map(|upcoming| upcoming.next_command)
        }
    };
    let mut rows = 0;
    for (key, _) in due {
        if rows >= EXPIRED_ROWS_PER_COMMAND_SOFT_MAX {
            txn.floors.note(&Expiries::encode_key(&key));
            return Ok(Some(txn.now()));
        }
        rows += 1 + forget(txn, &key)?;
        txn.delete::<Expiries>(&key);
    }
    Ok(next)
}

/// Returns whether `key` may wait for the end of a pause.
///
/// Results expire as often as calls arrive, and a command for each would take its own sync on a lightly loaded node.
fn can_wait(key: &ExpiryKey) -> bool {
    matches!(key.what, Expiry::Completion(_) | Expiry::Journal(_))
}

/// The entries that are due after now.
#[derive(Clone, Copy)]
struct Upcoming {
    first_due: Millis,
    next_command: Millis,
}

/// Results and journals that become due before `pause_end` wait for it. Other entries keep their time.
fn upcoming(txn: &Txn<'_>, pause_end: Millis) -> Result<Option<Upcoming>, ReadError> {
    let floor = txn.floors.get::<Expiries>();
    let mut from = KeyWriter::new(Expiries::TAG);
    from.u64(txn.now().plus(1).max(floor).0);
    let (_, to) = Expiries::whole();
    let mut found: Option<Upcoming> = None;
    let mut entries = 0;
    txn.visit_before::<Expiries>(&from.finish(), &to, |key, _| {
        let upcoming = found.get_or_insert(Upcoming { first_due: key.due, next_command: key.due.max(pause_end) });
        entries += 1;
        let waits = key.due < pause_end && can_wait(&key) && entries < PAUSED_ENTRIES_MAX;
        if !waits {
            upcoming.next_command = upcoming.next_command.min(key.due);
        }
        waits
    })?;
    Ok(found)
}

/// Removes the subject of `key` unless the entry is stale. Returns the number of rows removed.
fn forget(txn: &mut Txn<'_>, key: &ExpiryKey) -> Result<usize, ReadError> {
    match &key.what {
        Expiry::Completion(id) => match txn.get_for_change::<Completions>(id)? {
            Some(row) if row.expires_at == key.due.0 => forget_completion(txn, *id, &row),
            _ => Ok(0),
        },
        Expiry::Journal(id) => match txn.get_for_change::<Completions>(id)? {
            Some(row) if row.journal_expires_at == key.due.0 => {
                let rows = drop_retained_rows(txn, *id, &row);
                txn.put::<Completions>(id, &row.without_journal());
                Ok(rows)
            }
            _ => Ok(0),
        },
        Expiry::State(object) => state::expire(txn, object, key.due),
        Expiry::Receipt(key) => {
            txn.delete::<Receipts>(key);
            Ok(1)
        }
        Expiry::Entries(range) => collection::sweep(txn, range),
        Expiry::Permit(id, number) => limit::cooled(txn, id, *number).map(|()| 1),
        Expiry::Waiters(first) => waiters::wake_from(txn, *first),
        Expiry::Erasure { number, .. } => erasure::chunk::proceed(txn, *number),
        Expiry::ErasureRecord(id) => {
            txn.delete::<Erasures>(id);
            Ok(1)
        }
        Expiry::ErasedRequest(id) => erasure::remains::expire(txn, *id, key.due),
        Expiry::Index(id) => Ok(txn.indexes.mark_due(*id)),
        Expiry::Feed(service) => Ok(txn.feeds.mark_due(service)),
        Expiry::FeedMark { service, number } => feed::expire(txn, service, *number).map(|()| 1),
    }
}

/// Removes a completed invocation and its index entries. Returns the number of rows removed.
///
/// If a workflow has too many rows for one command, its record stays and a new expiry removes the rest.
pub(crate) fn forget_completion(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> Result<usize, ReadError> {
    let workflow = row.target.as_ref().and_then(Target::run_object);
    let mut rows = drop_journal_and_expiries(txn, id, row);
    if let Some(workflow) = workflow {
        rows += promise::forget(txn, &workflow, EXPIRED_ROWS_PER_COMMAND_SOFT_MAX)?;
        if promise::any(txn, &workflow)? {
            postpone(txn, id, row);
            return Ok(rows);
        }
        rows += state::clear(txn, &workflow)?;
        if let Some(object) = txn.get::<Objects>(&workflow)? {
            state::forget_row(txn, &workflow, &object);
            txn.emit(Effect::StateChanged { object: workflow });
        }
    }
    txn.delete::<Completions>(&id);
    erasure::results::on_removed(txn, id, row.target.as_ref())?;
    Ok(rows + 1)
}

/// Removes the journal and the index entries of a completed invocation. Returns the number of journal rows.
pub(crate) fn drop_journal_and_expiries(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> usize {
    let rows = drop_retained_rows(txn, id, row);
    if row.journal_expires_at != 0 {
        let what = Expiry::Journal(id);
        txn.delete::<Expiries>(&ExpiryKey { due: Millis(row.journal_expires_at), what });
    }
    txn.delete::<Expiries>(&ExpiryKey { due: Millis(row.expires_at), what: Expiry::Completion(id) });
    rows
}

/// Defers the removal of a record to the next command.
fn postpone(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) {
    // The new entry needs a different key, because the caller removes the old one.
    let due = if row.expires_at == txn.now().0 { txn.now().plus(1) } else { txn.now() };
    let record = CompletionRow { expires_at: due.0, ..row.clone().without_journal() };
    txn.put::<Completions>(&id, &record);
    set(txn, ExpiryKey { due, what: Expiry::Completion(id) });
}

/// Removes the rows of a retained journal, and returns their number. A packed journal has none.
pub(crate) fn drop_retained_rows(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> usize {
    if row.packed_journal.is_empty() { drop_journal(txn, id, row.journal_len) } else { 0 }
}

/// Removes the first `len` entries of a journal. Returns the number of rows removed.
pub(crate) fn drop_journal(txn: &mut Txn<'_>, id: InvocationId, len: u32) -> usize {
    for index in 0..len {
        txn.delete::<Journals>(&(id, index));
    }
    len as usize
}

#[cfg(test)]
mod tests;
