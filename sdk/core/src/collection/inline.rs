//! The entries that the field of a collection holds itself.
//!
//! A field that was stored as a plain map or list holds all its entries. Each save that changes the collection moves a
//! chunk of them to rows, and stores the rest beside the collection's id. An entry that exceeds the limits of a row
//! stays there until it is removed or shrinks. The field and the rows change in one commit, so every entry is in
//! exactly one of the two places.
//!
//! The rest of a map has the form of a plain map. The rest of a log maps the first index of each run of entries to
//! their list.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::collection::{CollectionId, entry_excess, index_key};
use abide_model::limits::STATE_VALUE_BYTES_MAX;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::key;
use crate::json::marks::with_mark;

/// Bounds of the bytes that one commit moves to rows. Replay repeats the choice, so journals depend on these three
/// numbers.
const CHUNK_BYTES_MAX: usize = 8 << 20;
const CHUNK_BYTES_MIN: usize = 256 << 10;
/// Bytes that a command needs for an entry beside its key and value, at most.
const ENTRY_OVERHEAD_BYTES: usize = 12;

/// Encoded keys with their values. A removed entry has no value.
pub(super) type PendingEntries = BTreeMap<Bytes, Option<Bytes>>;

/// The treatment of inline entries at the next save.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Conversion {
    /// Moves as many entries as fit in the commit.
    #[default]
    Chunk,
    /// Moves all entries, as the journal did. Builds before feature level 13 had no chunks.
    Whole,
    /// Saves a plain map or list, as the journal did. Its flow began while the field had a plain type.
    Plain,
}

/// The stored field and its use since the last save. The entries themselves are among the pending ones of the
/// collection.
#[derive(Clone)]
pub(super) struct InlineEntries {
    pub(super) json: String,
    /// The keys that the handler has set or removed.
    pub(super) changed: BTreeSet<Bytes>,
    /// The keys of the stored entries that exceed the limits of a row. They may continue to do so.
    pub(super) oversized: BTreeSet<Bytes>,
}

impl InlineEntries {
    /// `entries` are those in `json`.
    pub(super) fn new(json: String, entries: &PendingEntries) -> Self {
        let oversized = entries.iter().filter(|(key, value)| is_oversized(key, value.as_ref()));
        Self { json, changed: BTreeSet::new(), oversized: oversized.map(|(key, _)| key.clone()).collect() }
    }

    /// Removes the changed entries and up to about `budget` bytes of the others from `pending`, and returns them.
    pub(super) fn take_chunk(&self, pending: &mut PendingEntries, budget: &mut usize) -> PendingEntries {
        // An oversized entry never had a row to remove.
        pending.retain(|key, value| value.is_some() || !self.oversized.contains(key));
        let mut moves = |key: &Bytes, value: &Option<Bytes>| {
            if is_oversized(key, value.as_ref()) {
                return false;
            }
            if self.changed.contains(key) {
                return true;
            }
            let has_room = *budget > 0;
            *budget = budget.saturating_sub(key.len() + value.as_ref().map_or(0, Bytes::len) + ENTRY_OVERHEAD_BYTES);
            has_room
        };
        let (chunk, rest): (Vec<_>, Vec<_>) =
            std::mem::take(pending).into_iter().partition(|(key, value)| moves(key, value));
        *pending = rest.into_iter().collect();
        chunk.into_iter().collect()
    }
}

fn is_oversized(key: &[u8], value: Option<&Bytes>) -> bool {
    entry_excess(key, value).is_some()
}

/// Returns the bytes that a commit may move out of fields of `field_bytes` together.
pub(super) fn chunk_bytes(field_bytes: usize) -> usize {
    // A flow journals the old field beside the new one. It never could change a field of more than half the limit.
    let copies = if 2 * field_bytes <= STATE_VALUE_BYTES_MAX { 2 } else { 1 };
    STATE_VALUE_BYTES_MAX.saturating_sub(copies * field_bytes).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX)
}

/// Returns the text of the inline entries in a field that refers to a collection.
pub(super) fn rest_of(field: &str) -> serde_json::Result<&str> {
    #[derive(Deserialize)]
    struct Reference<'a> {
        #[serde(borrow)]
        rest: &'a RawValue,
    }
    serde_json::from_str::<Reference<'_>>(field).map(|reference| reference.rest.get())
}

/// Returns whether two references to one collection hold entries with the same keys. The collection's length counts
/// those entries, so an operator may change only their values.
pub(crate) fn has_same_keys(stored: &[u8], edited: &[u8]) -> bool {
    // The lengths of lists tell the indices of a log.
    let outline = |field: &[u8]| -> Option<BTreeMap<String, Option<usize>>> {
        if CollectionId::referred_with_rest_by(field).is_none() {
            return Some(BTreeMap::new());
        }
        let rest = rest_of(str::from_utf8(field).ok()?).ok()?;
        let entries = serde_json::from_str::<BTreeMap<String, &RawValue>>(rest).ok()?;
        let length = |value: &RawValue| serde_json::from_str::<Vec<&RawValue>>(value.get()).ok().map(|list| list.len());
        Some(entries.into_iter().map(|(key, value)| (key, length(value))).collect())
    };
    outline(stored) == outline(edited)
}

/// Returns the encoded keys and values of the entries that `field` holds beside the id of its collection.
///
/// A plain map writes all keys as strings. `row_key`, the key of any row of the map, shows whether they are numbers or
/// booleans.
#[must_use]
pub fn inline_entries(field: &[u8], is_log: bool, row_key: Option<&[u8]>) -> BTreeMap<Bytes, Bytes> {
    let has_quoted_keys = row_key.is_some_and(key::is_scalar_without_quotes);
    let read_map = |rest| -> Option<PendingEntries> {
        let encode = |name: &str| if has_quoted_keys { key::from_json(name) } else { key::encode(name) };
        let entries = serde_json::from_str::<BTreeMap<String, &RawValue>>(rest).ok()?.into_iter();
        entries
            .map(|(name, value)| Some((encode(&name).ok()?, Some(with_mark(rest, value.get()).to_owned().into()))))
            .collect()
    };
    let rest = CollectionId::referred_with_rest_by(field).and_then(|_| rest_of(str::from_utf8(field).ok()?).ok());
    let entries = rest.and_then(|rest| if is_log { read_runs(rest).ok() } else { read_map(rest) });
    entries.into_iter().flatten().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Reads the rest of a log.
pub(super) fn read_runs(rest: &str) -> serde_json::Result<PendingEntries> {
    let runs = serde_json::from_str::<BTreeMap<u64, Vec<&RawValue>>>(rest)?;
    Ok(runs.into_iter().flat_map(|(first, values)| (first..=u64::MAX).zip(values)).map(log_entry(rest)).collect())
}

/// Returns the function that copies an entry out of `list`.
pub(super) fn log_entry(list: &str) -> impl Fn((u64, &RawValue)) -> (Bytes, Option<Bytes>) {
    move |(index, value)| {
        let json = with_mark(list, value.get());
        (Bytes::copy_from_slice(&index_key(index)), Some(Bytes::copy_from_slice(json.as_bytes())))
    }
}

/// Returns the JSON of a plain list.
pub(super) fn write_list(entries: &PendingEntries) -> String {
    let mut json = String::from("[");
    for (_, value) in present(entries) {
        if json.len() > 1 {
            json.push(',');
        }
        json.push_str(&value);
    }
    json + "]"
}

/// Returns the JSON of a plain map, or `None` if a plain map cannot have one of the keys.
pub(super) fn write_map(entries: &PendingEntries) -> Option<String> {
    let mut json = String::from("{");
    for (key, value) in present(entries) {
        let key = key::to_json(key).filter(|key| !key.starts_with('[') && key != "null")?;
        let quote = if key.starts_with('"') { "" } else { "\"" };
        let separator = if json.len() > 1 { "," } else { "" };
        json.extend([separator, quote, &key, quote, ":", &value]);
    }
    Some(json + "}")
}

/// Returns the JSON of the rest of a log.
pub(super) fn write_runs(entries: &PendingEntries) -> Option<String> {
    let mut json = String::from("{");
    let mut next = None;
    for (key, value) in present(entries) {
        let index = u64::from_be_bytes(*key.last_chunk()?);
        match next {
            Some(next) if next == index => json.push(','),
            Some(_) => json.extend(["],\"", &index.to_string(), "\":["]),
            None => json.extend(["\"", &index.to_string(), "\":["]),
        }
        json.push_str(&value);
        next = Some(index.saturating_add(1));
    }
    Some(json + if next.is_some() { "]}" } else { "}" })
}

fn present(entries: &PendingEntries) -> impl Iterator<Item = (&Bytes, std::borrow::Cow<'_, str>)> {
    entries.iter().filter_map(|(key, value)| Some((key, String::from_utf8_lossy(value.as_ref()?))))
}

#[cfg(test)]
mod tests {
    use abide_model::collection::{CollectionChange, EntryChange, WriteEntries};
    use abide_model::limits::TURN_BYTES_MAX;
    use abide_model::protocol::{Code, RawMessage};

    use super::*;

    #[test]
    fn chunk_of_tiny_entries_fits_in_a_turn_beside_the_largest_field() {
        let value = RawValue::from_string("0".to_owned()).unwrap();
        let mut pending: PendingEntries = (0..20_000).map(|index| log_entry(value.get())((index, &value))).collect();
        let inline = InlineEntries::new(String::new(), &pending);
        let chunk = inline.take_chunk(&mut pending, &mut chunk_bytes(STATE_VALUE_BYTES_MAX));
        assert!(!pending.is_empty());
        assert_eq!(chunk.len() + pending.len(), 20_000);
        assert_eq!(read_runs(&write_runs(&pending).unwrap()).unwrap(), pending);

        let entries = chunk.into_iter().map(|(key, value)| EntryChange { key, value }).collect();
        let changes = vec![CollectionChange { entries, ..CollectionChange::default() }];
        let bytes = RawMessage::new(Code::WRITE_ENTRIES, &WriteEntries { changes }).payload.len();
        assert!(bytes <= CHUNK_BYTES_MIN && bytes + STATE_VALUE_BYTES_MAX < TURN_BYTES_MAX, "{bytes}");
    }

    #[test]
    fn chunk_fits_in_a_flow_beside_the_old_and_the_new_field() {
        for field in (1..=16).map(|mebibytes| mebibytes << 20) {
            assert!(2 * field + chunk_bytes(field) < TURN_BYTES_MAX, "{field}");
        }
    }
}
