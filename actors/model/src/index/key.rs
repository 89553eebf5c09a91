//! The keys of index rows: the tag, the index, the scope, each value, and the object's key.
//!
//! The scope and the values are *parts*, escaped and terminated like the texts of [`crate::table::key`]. A reader can
//! therefore split a key without its definition.

use xxhash_rust::xxh3::xxh3_64;

use super::value::FieldValue;
use super::{IndexDefinition, IndexId, IndexRow};
use crate::id::PartitionKey;
use crate::protocol::scope::Scope;
use crate::raw::RowKey;
use crate::table::{IndexCounts, IndexDefinitions, IndexRows, Table as _};

/// Sorts after every part and object key, because neither starts with this byte.
pub const AFTER_ALL: u8 = 0xFF;
/// Bytes of the tag and the index.
const HEAD_BYTES: usize = 9;
/// Recent topics that are searched for a duplicate.
const COMPARED_TOPICS: usize = 16;

/// Returns the row of an object. `stored` yields the stored JSON of each field of the index.
pub fn row<'a>(
    id: IndexId,
    definition: &'a IndexDefinition,
    object_key: &str,
    stored: impl Iterator<Item = Option<&'a [u8]>>,
) -> (RowKey, IndexRow) {
    let (scope, plain_key) = Scope::split(object_key).map_or(("", object_key), |(scope, key)| (scope.name(), key));
    let mut key = prefix(id, scope);
    let mut row = IndexRow { values: String::with_capacity(48), is_partial: false };
    for (field, json) in definition.fields.iter().zip(stored) {
        let value = FieldValue::parse(json.unwrap_or(field.default.as_bytes()));
        value.write_part(field, &mut key);
        row.values.push(if row.values.is_empty() { '[' } else { ',' });
        value.write_json(&mut row.values);
        row.is_partial |= value.is_partial();
    }
    row.values.push(']');
    key.extend(plain_key.as_bytes());
    (RowKey::from(&*key), row)
}

/// Returns the hash of the object that has `row`, or `None` for a malformed key.
#[must_use]
pub fn object_hash(row: &[u8], definition: &IndexDefinition) -> Option<PartitionKey> {
    object_key(row, definition).map(|key| PartitionKey::of(&key))
}

/// Returns the key, with its scope, of the object that has `row`.
pub(super) fn object_key(row: &[u8], definition: &IndexDefinition) -> Option<String> {
    let values = skip_parts(row, HEAD_BYTES, 1);
    let scope = str::from_utf8(row.get(HEAD_BYTES..values)?.strip_suffix(&[0, 0])?).ok()?;
    let plain_key = str::from_utf8(&row[skip_parts(row, values, definition.fields.len())..]).ok()?;
    if scope.is_empty() {
        return Some(plain_key.to_owned());
    }
    Some(Scope::new(scope).ok()?.qualify(plain_key))
}

/// Returns the key of the count that includes `row`.
#[must_use]
pub fn count_key(row: &[u8]) -> RowKey {
    let mut key = RowKey::from(&[IndexCounts::TAG][..]);
    key.extend(&row[1..group_len(row)]);
    key
}

/// Adds the topics that a write of `key` changes. Live queries subscribe to them ([`super::IndexScan::topics`]).
pub fn add_topics(key: &[u8], topics: &mut Vec<u64>) {
    // Neighbouring writes mostly share their topics, and the history for other nodes is bounded.
    let mut add = |prefix: &[u8]| {
        let topic = xxh3_64(prefix);
        if !topics.iter().rev().take(COMPARED_TOPICS).any(|recent| *recent == topic) {
            topics.push(topic);
        }
    };
    match key.first() {
        Some(&IndexDefinitions::TAG) => add(key),
        Some(&IndexRows::TAG) => {
            add(&key[..skip_parts(key, HEAD_BYTES, 1)]);
            add(&key[..group_len(key)]);
        }
        _ => {}
    }
}

/// Returns the common start of an index's rows in one scope.
pub(super) fn prefix(id: IndexId, scope: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(96);
    key.push(IndexRows::TAG);
    key.extend(id.0.to_be_bytes());
    escape(scope.as_bytes(), &mut key);
    end_part(&mut key);
    key
}

pub(super) fn escape(bytes: &[u8], out: &mut Vec<u8>) {
    for &byte in bytes {
        out.push(byte);
        if byte == 0 {
            out.push(0xFF);
        }
    }
}

pub(super) fn end_part(out: &mut Vec<u8>) {
    out.extend([0, 0]);
}

/// Returns the length of a key up to the end of its first value.
pub(super) fn group_len(key: &[u8]) -> usize {
    skip_parts(key, HEAD_BYTES, 2)
}

/// Returns the offset after `count` parts from `start`, or the length of a key that has fewer.
#[must_use]
pub fn skip_parts(key: &[u8], start: usize, count: usize) -> usize {
    (0..count).fold(start.min(key.len()), |offset, _| {
        key[offset..].windows(2).position(|pair| pair == [0, 0]).map_or(key.len(), |end| offset + end + 2)
    })
}
