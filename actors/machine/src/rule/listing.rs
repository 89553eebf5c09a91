//! Maintains the index and the counts of unfinished and failed invocations.
//!
//! Operators query paused, failing and waiting invocations while a million others may be scheduled. A full scan would
//! block the driver for seconds. An in-memory index would take about 100 bytes per invocation and a full scan at
//! startup, so the index is a table. It omits successful invocations, which are the vast majority and are found by key,
//! id or time.
//!
//! An invocation's index entry derives from its row alone, so no other rule maintains the index. After each command,
//! this module compares the changed rows with their old values and updates it. Turns that run at once have no
//! invocation row to index.

use abide_model::table::{
    Completions, CountRow, Counts, Empty, Invocations, Listing, Listings, Results, Table, count_key, result,
};
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;

use crate::history;
use crate::txn::Txn;

/// Updates the index from the command's writes. The first command at level 8 or above indexes all existing invocations.
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    if !txn.lists() {
        return Ok(());
    }
    if !*txn.listed {
        let unfinished =
            txn.pick_before::<Invocations, _>(|id, row| Some(Listings::encode_key(&Listing::of(id, &row))))?;
        let failed = txn.pick_before::<Completions, _>(|id, row| {
            Listing::of_completion(id, &row).as_ref().map(Listings::encode_key)
        })?;
        for listing in unfinished.into_iter().chain(failed) {
            enter(txn, listing)?;
        }
        *txn.listed = true;
    }
    if txn.may_relist {
        settle_invocations(txn)?;
    }
    if txn.may_have_written::<Completions>() || txn.may_have_written::<Results>() {
        settle_results(txn)?;
    }
    Ok(())
}

fn settle_invocations(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    for (key, before, after) in txn.changed::<Invocations>()? {
        if let (Some(before), Some(after)) = (&before, &after)
            && Listing::both_run(before, after)?
            // Older replicas keep the listing when an invocation replaces another.
            && (!txn.has_level(history::RELISTED_REPLACEMENTS) || Listing::same_origin(before, after)?)
        {
            continue;
        }
        let id = Invocations::decode_key(&key)?;
        let listing = |row: Option<Bytes>| row.map(|row| Listing::key_of_stored(id, &row)).transpose();
        change(txn, listing(before)?, listing(after)?)?;
    }
    Ok(())
}

fn settle_results(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    let mut entered = Vec::new();
    for (key, before, after) in txn.changed::<Completions>()?.into_iter().chain(txn.changed::<Results>()?) {
        let before = result_listing(&key, before)?;
        let after = result_listing(&key, after)?;
        if before != after {
            change(txn, before, None)?;
            entered.extend(after);
        }
    }
    // A result that moves to the other table keeps its listing, so removals go first.
    entered.into_iter().try_for_each(|listing| enter(txn, listing))
}

/// Returns the listing of a row that holds a failed result.
fn result_listing(key: &RowKey, value: Option<Bytes>) -> Result<Option<RowKey>, ReadError> {
    let Some(value) = value else { return Ok(None) };
    let Some(id) = result::held_by(key, &value)? else { return Ok(None) };
    Listing::key_of_stored_completion(id, &value)
}

/// Adds, moves or removes a listing.
fn change(txn: &mut Txn<'_>, before: Option<RowKey>, after: Option<RowKey>) -> Result<(), ReadError> {
    if before == after {
        return Ok(());
    }
    if let Some(before) = before {
        leave(txn, before)?;
    }
    if let Some(after) = after {
        enter(txn, after)?;
    }
    Ok(())
}

fn enter(txn: &mut Txn<'_>, listing: RowKey) -> Result<(), ReadError> {
    let (key, count) = count(txn, &listing)?;
    txn.insert_at::<Listings>(listing, &Empty {});
    match count {
        0 => txn.insert_at::<Counts>(key, &CountRow { count: 1 }),
        count => txn.put_at::<Counts>(key, &CountRow { count: count + 1 }),
    }
    Ok(())
}

fn leave(txn: &mut Txn<'_>, listing: RowKey) -> Result<(), ReadError> {
    let (key, count) = count(txn, &listing)?;
    txn.delete_at::<Listings>(listing);
    match count {
        0 | 1 => txn.delete_at::<Counts>(key),
        count => txn.put_at::<Counts>(key, &CountRow { count: count - 1 }),
    }
    Ok(())
}

/// Returns the encoded key and the value of the count for `listing`.
fn count(txn: &Txn<'_>, listing: &RowKey) -> Result<(RowKey, u64), ReadError> {
    let key = count_key(listing);
    let count = txn.get_at::<Counts>(&key)?.map_or(0, |row| row.count);
    Ok((key, count))
}

#[cfg(test)]
mod tests;
