//! The two stored forms of a journal.
//!
//! An unfinished invocation has one row of [`Journals`] per entry. A small journal moves into its
//! [`CompletionRow`](crate::table::CompletionRow) at the end, usually before a checkpoint has written those rows. It
//! stays encoded there, so lists and lookups of results do not decode its entries.
//!
//! One command removes a whole journal, so its work grows with the journal.

use bytes::Bytes;
use prost::Message;

use crate::codec;
use crate::id::InvocationId;
use crate::table::{JournalRow, Journals, Table as _};
use crate::view::{RawView, ReadError, View};
use crate::wire::WireFields;

/// Upper bound of the bytes that a packed entry takes beside its payload.
const PACKED_ENTRY_OVERHEAD_BYTES: u64 = 32;
/// The protobuf key of [`PackedJournal::entries`]: field 1, with a length.
const ENTRY_KEY: u8 = 1 << 3 | 2;
/// The tag of [`JournalRow::payload`].
const PAYLOAD_TAG: u32 = 2;

#[derive(Clone, PartialEq, Message)]
struct PackedJournal {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<JournalRow>,
}

/// Returns an upper bound of the bytes that [`pack`] produces for a journal of this size.
#[must_use]
pub fn packed_bytes(entry_count: u32, payload_bytes: u64) -> u64 {
    payload_bytes + u64::from(entry_count) * PACKED_ENTRY_OVERHEAD_BYTES
}

#[must_use]
pub fn pack(entries: Vec<JournalRow>) -> Bytes {
    PackedJournal { entries }.encode_to_vec().into()
}

/// A row of [`Journals`] that stays encoded.
#[derive(Clone, Copy, Debug)]
pub struct EncodedEntry<'a> {
    fields: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> EncodedEntry<'a> {
    /// # Errors
    /// [`ReadError`] for an unknown version or malformed bytes.
    pub fn parse(stored: &'a [u8]) -> Result<Self, ReadError> {
        let fields = codec::content(Journals::NAME, stored)?;
        let payload = WireFields(fields).find(PAYLOAD_TAG)?.unwrap_or_default();
        Ok(Self { fields, payload })
    }

    /// Appends the bytes that [`pack`] produces for this entry.
    pub fn pack_into(self, packed: &mut Vec<u8>) {
        packed.push(ENTRY_KEY);
        prost::encoding::encode_varint(self.fields.len() as u64, packed);
        packed.extend_from_slice(self.fields);
    }
}

/// Returns the inverse of [`pack`]. Empty bytes have no entries.
///
/// # Errors
/// [`ReadError`] for malformed bytes.
pub fn unpack(packed: &Bytes) -> Result<Vec<JournalRow>, ReadError> {
    match PackedJournal::decode(packed.clone()) {
        Ok(journal) => Ok(journal.entries),
        Err(error) => Err(ReadError(format!("a packed journal does not decode: {error}"))),
    }
}

/// Reads the entries of one journal in either form.
#[derive(Debug)]
pub struct JournalReader {
    id: InvocationId,
    /// Empty if the entries have their own rows.
    packed: Vec<JournalRow>,
}

impl JournalReader {
    /// Returns the reader of a journal that is not packed.
    #[must_use]
    pub fn of_rows(id: InvocationId) -> Self {
        Self { id, packed: Vec::new() }
    }

    /// Returns the reader of a completed invocation whose row has this `packed_journal`.
    ///
    /// # Errors
    /// As [`unpack`].
    pub fn of_completed(id: InvocationId, packed_journal: &Bytes) -> Result<Self, ReadError> {
        Ok(Self { id, packed: unpack(packed_journal)? })
    }

    /// Returns the entry at `index`, if the journal has one.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn get(&self, view: &dyn RawView, index: u32) -> Result<Option<JournalRow>, ReadError> {
        self.get_with(index, |key| view.get::<Journals>(key))
    }

    /// As [`JournalReader::get`], with a function that reads [`Journals`].
    ///
    /// # Errors
    /// The error of `read_row`.
    pub fn get_with(
        &self,
        index: u32,
        read_row: impl FnOnce(&(InvocationId, u32)) -> Result<Option<JournalRow>, ReadError>,
    ) -> Result<Option<JournalRow>, ReadError> {
        if self.packed.is_empty() { read_row(&(self.id, index)) } else { Ok(self.packed.get(index as usize).cloned()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These persisted bytes must never change.
    #[test]
    fn packed_journal_has_golden_bytes() {
        let entry = JournalRow { code: 5, payload: "a".into(), appended_at: 6, took_ms: 7 };
        let entries = vec![entry, JournalRow::default()];
        let packed = pack(entries.clone());
        assert_eq!(packed[..], [10, 9, 8, 5, 18, 1, b'a', 24, 6, 32, 7, 10, 0]);
        assert_eq!(unpack(&packed).unwrap(), entries);
        assert!(unpack(&packed.slice(..5)).is_err());
    }

    #[test]
    fn encoded_entries_pack_like_decoded_ones() {
        let entry = |bytes| JournalRow { code: 5, payload: vec![7; bytes].into(), appended_at: 6, took_ms: 0 };
        let entries = vec![entry(0), entry(1), JournalRow::default(), entry(200), entry(20_000)];

        let mut packed = Vec::new();
        for entry in &entries {
            let stored = Journals::encode_value(entry);
            let encoded = EncodedEntry::parse(&stored).unwrap();
            assert_eq!(encoded.payload, entry.payload);
            encoded.pack_into(&mut packed);
        }

        assert_eq!(packed, pack(entries));
    }
}
