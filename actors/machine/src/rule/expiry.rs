//! Runs the due entries of the expiry index, and removes results that an operator purges.
//!
//! Each row of [`Results`] counts as an entry of the index, so both tables share one order and the limits of a command.
//!
//! Some entries continue work that is too large for one command: erasures, the chunks of indexes and feeds, and the
//! waking of waiters. Others end the cooling of a permit. The rest remove retained data:
//!
//! | data | removed with |
//! |---|---|
//! | a result | its journal |
//! | the result of a workflow's `run` | its journal, and the workflow's promises, state and row; many promises are removed in chunks, and the result with the last chunk |
//! | a promise of a workflow key without a run | see [`early_promise`] |
//! | a journal | nothing; the result stays |
//! | the state of an object | see [`super::state`] |
//! | a range of a collection's entries | nothing; the range is removed in chunks |
//! | a receipt, the record of an erasure, an erased request or a feed's mark | nothing |

use abide_model::command::Target;
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis};
use abide_model::level;
use abide_model::limits::{
    EXPIRED_ROWS_PER_COMMAND_SOFT_MAX, EXPIRIES_PER_COMMAND_MAX, SCANNED_BYTES_PER_COMMAND_SOFT_MAX,
};
use abide_model::table::key::KeyWriter;
use abide_model::table::{
    CompletionRow, Completions, Empty, Erasures, Expiries, Expiry, ExpiryKey, Objects, Receipts, Results, Table,
};
use abide_model::view::ReadError;
use bytes::Bytes;
use prost::Message as _;

use super::{collection, deploy_wakeup, early_promise, erasure, feed, limit, promise, retained_result, state};
use crate::txn::Txn;

/// The number of waiting entries at which a pause ends. Calls wait while the command reads their results.
const PAUSED_ENTRIES_MAX: usize = 64;
/// The bytes of a value that count as one more row, so that the limit of rows also bounds the bytes of a command.
const ROW_BYTES: usize = SCANNED_BYTES_PER_COMMAND_SOFT_MAX / EXPIRED_ROWS_PER_COMMAND_SOFT_MAX;

/// Returns the further rows that a value of `bytes` counts against the limit of a command.
pub(super) fn rows_for_bytes(txn: &Txn<'_>, bytes: usize) -> usize {
    if txn.has_level(level::SCANS_LIMITED_IN_BYTES) { bytes / ROW_BYTES } else { 0 }
}

/// Adds `key` to the expiry index and notifies the leader.
pub(crate) fn set(txn: &mut Txn<'_>, key: ExpiryKey) {
    txn.insert::<Expiries>(&key, &Empty {});
    txn.emit(Effect::TimerSet { due: key.due });
}

/// Returns the time of the first entry.
pub(crate) fn first_due(txn: &Txn<'_>) -> Result<Option<Millis>, ReadError> {
    let mut times = Vec::new();
    for (from, to) in [txn.floors.all::<Expiries>(), txn.floors.all::<Results>()] {
        visit_entries(txn, &from, &to, |key| {
            times.push(key.due);
            false
        })?;
    }
    Ok(times.into_iter().min())
}

/// Removes a bounded amount of expired data. Returns the time for the next command, or now if expired data remains.
pub(crate) fn forget_due(txn: &mut Txn<'_>) -> Result<Option<Millis>, ReadError> {
    let DueEntries { due, is_full } = due_entries(txn)?;
    let next = match due.last() {
        Some(last) if is_full => {
            txn.floors.raise::<Expiries>(last.key.due);
            txn.floors.raise::<Results>(last.key.due);
            Some(txn.now())
        }
        _ => {
            let pause_ms = if due.iter().any(|entry| can_wait(&entry.key)) { txn.expiry_pause_ms } else { 0 };
            next_command(txn, txn.now().plus(pause_ms))?
        }
    };

    let mut rows = 0;
    for DueEntry { key, result } in due {
        if rows >= EXPIRED_ROWS_PER_COMMAND_SOFT_MAX {
            txn.floors.lower::<Expiries>(key.due);
            txn.floors.lower::<Results>(key.due);
            return Ok(Some(txn.now()));
        }
        if let (Expiry::Completion(id), Some(result)) = (&key.what, result) {
            txn.keep_scanned_result(key.due, *id, result);
            rows += 1 + forget(txn, &key)?;
        } else {
            rows += 1 + forget(txn, &key)?;
            txn.delete::<Expiries>(&key);
        }
    }
    Ok(next)
}

struct DueEntry {
    key: ExpiryKey,
    /// The encoded result, if the entry is a row of [`Results`].
    result: Option<Bytes>,
}

struct DueEntries {
    due: Vec<DueEntry>,
    /// Whether a limit has ended the scan, so that more entries may be due.
    is_full: bool,
}

/// Returns the first due entries of both tables, in order.
fn due_entries(txn: &Txn<'_>) -> Result<DueEntries, ReadError> {
    let mut due = Vec::new();
    let (from, to) = txn.floors.due::<Expiries>(txn.now());
    visit_entries(txn, &from, &to, |key| {
        due.push(DueEntry { key, result: None });
        due.len() < EXPIRIES_PER_COMMAND_MAX
    })?;

    // Results are large, so this scan ends as soon as the earlier entries of both tables fill the command.
    let indexed = due.len();
    let (from, to) = txn.floors.due::<Results>(txn.now());
    let mut bytes = 0;
    txn.visit_raw_before(&from, &to, |key, value| {
        let key = decode_entry(key)?;
        bytes += value.len();
        let earlier_indexed = due[..indexed].partition_point(|entry| entry.key < key);
        due.push(DueEntry { key, result: Some(value.clone()) });
        Ok(earlier_indexed + (due.len() - indexed) < EXPIRIES_PER_COMMAND_MAX && !txn.is_scan_full(bytes))
    })?;

    // Other entries keep their stored order, which differs from that of `ExpiryKey`.
    due.sort_by_key(|entry| match entry.key.what {
        Expiry::Completion(id) => (entry.key.due, 0, Some(id)),
        _ => (entry.key.due, 1, None),
    });
    if txn.is_scan_full(bytes) {
        // Unread results may precede the entries that follow the last one read.
        while due.pop_if(|entry| entry.result.is_none()).is_some() {}
    }
    due.truncate(EXPIRIES_PER_COMMAND_MAX);
    let is_full = due.len() == EXPIRIES_PER_COMMAND_MAX || txn.is_scan_full(bytes);
    Ok(DueEntries { due, is_full })
}

/// Visits the keys in a range of [`Expiries`] or [`Results`] as it was before this command, until `visit` returns
/// `false`.
fn visit_entries(
    txn: &Txn<'_>,
    from: &[u8],
    to: &[u8],
    mut visit: impl FnMut(ExpiryKey) -> bool,
) -> Result<(), ReadError> {
    txn.visit_keys_before(from, to, |key| Ok(visit(decode_entry(key)?)))
}

fn decode_entry(key: &[u8]) -> Result<ExpiryKey, ReadError> {
    if key.first() != Some(&Results::TAG) {
        return Expiries::decode_key(key);
    }
    let (due, id) = Results::decode_key(key)?;
    Ok(ExpiryKey { due, what: Expiry::Completion(id) })
}

/// Returns whether `key` may wait for the end of a pause.
///
/// Results expire as often as calls arrive, and a command for each would take its own sync on a lightly loaded node.
fn can_wait(key: &ExpiryKey) -> bool {
    matches!(key.what, Expiry::Completion(_) | Expiry::Journal(_))
}

/// Returns the time of the command for the entries that are due after now.
///
/// Results and journals that become due before `pause_end` wait for it. Other entries keep their time.
fn next_command(txn: &mut Txn<'_>, pause_end: Millis) -> Result<Option<Millis>, ReadError> {
    let mut entries = upcoming::<Expiries>(txn, pause_end)?;
    entries.extend(upcoming::<Results>(txn, pause_end)?);
    entries.sort_by_key(|key| key.due);

    let Some(first) = entries.first() else { return Ok(None) };
    let planned = first.due.max(pause_end);
    let urgent = (1..).zip(&entries).find(|(place, key)| !waits(key, *place, pause_end));
    Ok(Some(urgent.map_or(planned, |(_, key)| planned.min(key.due))))
}

/// Returns whether an entry waits for `pause_end`. `place` counts the upcoming entries from 1.
fn waits(key: &ExpiryKey, place: usize, pause_end: Millis) -> bool {
    key.due < pause_end && can_wait(key) && place < PAUSED_ENTRIES_MAX
}

/// Returns the entries of `T` that are due after now, up to the first that does not wait. Raises the floor to them.
fn upcoming<T: Table>(txn: &mut Txn<'_>, pause_end: Millis) -> Result<Vec<ExpiryKey>, ReadError> {
    let mut from = KeyWriter::new(T::TAG);
    from.u64(txn.now().plus(1).max(txn.floors.get::<T>()).0);
    let (_, to) = T::whole();
    let mut entries = Vec::new();
    visit_entries(txn, &from.finish(), &to, |key| {
        let continues = waits(&key, entries.len() + 1, pause_end);
        entries.push(key);
        continues
    })?;

    txn.floors.raise::<T>(entries.first().map_or(Millis(u64::MAX), |first| first.due));
    // The scan missed the entries that this command wrote.
    txn.note_written::<T>();
    Ok(entries)
}

/// Removes the subject of `key` unless the entry is stale. Returns the rows that count against the limit of a command.
fn forget(txn: &mut Txn<'_>, key: &ExpiryKey) -> Result<usize, ReadError> {
    match &key.what {
        Expiry::Completion(id) => match txn.get_for_change::<Completions>(id)? {
            Some(row) if row.expires_at == key.due.0 => {
                Ok(rows_for_bytes(txn, row.encoded_len()) + forget_completion(txn, *id, &row)?)
            }
            _ => Ok(0),
        },
        Expiry::Journal(id) => match txn.get_for_change::<Completions>(id)? {
            Some(row) if row.journal_expires_at == key.due.0 => {
                let rows = rows_for_bytes(txn, row.encoded_len()) + drop_retained_rows(txn, *id, &row);
                retained_result::update(txn, *id, &row.without_journal())?;
                Ok(rows)
            }
            _ => Ok(0),
        },
        Expiry::State(object) => state::expire(txn, object, key.due),
        Expiry::Promise(promise) => early_promise::expire(txn, promise, key.due),
        Expiry::Receipt(key) => {
            txn.delete::<Receipts>(key);
            Ok(1)
        }
        Expiry::Entries(range) => collection::sweep(txn, range),
        Expiry::Permit(id, number) => limit::cooled(txn, id, *number).map(|()| 1),
        Expiry::Waiters(first) => deploy_wakeup::wake_from(txn, *first),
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
    let mut rows = drop_journal_and_expiries(txn, id, row)?;
    if let Some(workflow) = workflow {
        rows += promise::forget(txn, &workflow, EXPIRED_ROWS_PER_COMMAND_SOFT_MAX)?;
        if promise::any(txn, &workflow)? {
            postpone(txn, id, row)?;
            return Ok(rows);
        }
        rows += state::clear(txn, &workflow)?;
        super::removal::note_end(txn, &workflow);
        if let Some(object) = txn.get::<Objects>(&workflow)? {
            state::forget_row(txn, &workflow, &object);
            txn.emit(Effect::StateChanged { object: workflow });
        }
    }
    retained_result::remove(txn, id)?;
    erasure::results::on_removed(txn, id, row.target.as_ref())?;
    Ok(rows + 1)
}

/// Removes the journal and the index entries of a completed invocation. Returns the number of journal rows.
pub(crate) fn drop_journal_and_expiries(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &CompletionRow,
) -> Result<usize, ReadError> {
    let rows = drop_retained_rows(txn, id, row);
    if row.journal_expires_at != 0 {
        let what = Expiry::Journal(id);
        txn.delete::<Expiries>(&ExpiryKey { due: Millis(row.journal_expires_at), what });
    }
    retained_result::cancel_expiry(txn, id, row)?;
    Ok(rows)
}

/// Defers the removal of a record to the next command.
fn postpone(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> Result<(), ReadError> {
    // The new entry needs a different key, because the caller removes the old one.
    let due = if row.expires_at == txn.now().0 { txn.now().plus(1) } else { txn.now() };
    let record = CompletionRow { expires_at: due.0, ..row.clone().without_journal() };
    retained_result::postpone(txn, id, &record)
}

/// Removes the rows of a retained journal, and returns their number. A packed journal has none.
pub(crate) fn drop_retained_rows(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> usize {
    if row.packed_journal.is_empty() { drop_journal(txn, id, row.journal_len) } else { 0 }
}

/// Removes the first `len` entries of a journal. Returns the number of rows removed.
pub(crate) fn drop_journal(txn: &mut Txn<'_>, id: InvocationId, len: u32) -> usize {
    txn.delete_journal(id, len);
    len as usize
}

#[cfg(test)]
mod tests;
