//! Packs the retained journal of an invocation that ends. Since [`history::PACKED_JOURNALS`].

use abide_model::id::InvocationId;
use abide_model::journal::{self, EncodedEntry};
use abide_model::quota::JOURNAL_ENTRY_OVERHEAD_BYTES;
use abide_model::table::{InvocationRow, JournalRow, Journals, Table as _};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::expiry;
use crate::history;
use crate::txn::Txn;

/// The journal that a completed invocation keeps. The default is none.
#[derive(Default)]
pub(super) struct RetainedJournal {
    pub(super) len: u32,
    /// Empty if the entries keep their rows.
    pub(super) packed: Bytes,
}

/// Removes the rows of a small journal and returns them packed. A larger journal keeps its rows.
pub(super) fn pack(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<RetainedJournal, ReadError> {
    let len = row.journal_len;
    let in_rows = RetainedJournal { len, packed: Bytes::new() };
    // The recorded size rules out most large journals without a read. Turns and old flows have none.
    let recorded_bytes = row.journal_bytes.saturating_sub(u64::from(len) * JOURNAL_ENTRY_OVERHEAD_BYTES);
    if !txn.has_level(history::PACKED_JOURNALS) || !is_packable(txn, len, recorded_bytes) {
        return Ok(in_rows);
    }

    let mut packed = Vec::with_capacity(journal::packed_bytes(len, recorded_bytes) as usize);
    let mut payload_bytes = 0;
    for index in 0..len {
        let Some(stored) = txn.get_raw(&Journals::encode_key(&(id, index)))? else { return Ok(in_rows) };
        let entry = EncodedEntry::parse(&stored)?;
        payload_bytes += entry.payload.len() as u64;
        if !is_packable(txn, len, payload_bytes) {
            return Ok(in_rows);
        }
        entry.pack_into(&mut packed);
    }

    expiry::drop_journal(txn, id, len);
    Ok(RetainedJournal { len, packed: packed.into() })
}

/// Retains a journal that has no rows yet and consists of `input`.
pub(super) fn retain_input(txn: &mut Txn<'_>, id: InvocationId, input: JournalRow) -> RetainedJournal {
    if is_packable(txn, 1, input.payload.len() as u64) {
        return RetainedJournal { len: 1, packed: journal::pack(vec![input]) };
    }
    txn.insert::<Journals>(&(id, 0), &input);
    RetainedJournal { len: 1, packed: Bytes::new() }
}

fn is_packable(txn: &Txn<'_>, entry_count: u32, payload_bytes: u64) -> bool {
    journal::packed_bytes(entry_count, payload_bytes) <= txn.packed_journal_bytes_max()
}

#[cfg(test)]
mod tests;
