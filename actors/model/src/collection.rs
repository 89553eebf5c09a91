//! Durable maps and logs, since level 12.
//!
//! A collection has three parts. A field of the object holds its id, the object's row holds its [`CollectionHead`], and
//! each entry is a row of [`Entries`]. The id never changes, so a collection survives the renaming of its field.

pub mod gaps;

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use crate::error::TOO_LARGE;
use crate::id::{InvocationId, ObjectId};
use crate::limits::{ENTRY_BYTES_MAX, ENTRY_KEY_BYTES_MAX};
use crate::protocol::Failure;
use crate::raw::{ReadError, RowKey};
use crate::table::key::KeyWriter;
use crate::table::{Entries, LogRestore, RestoredLogRow, RestoredLogs, Table};

/// The text around the id in a field that refers to a collection. The two members differ in type, so code that still
/// declares the field as a plain map fails to load it, instead of overwriting it.
const REFERENCE: (&str, &str) = (r#"{"$collection":""#, r#"","format":1}"#);
/// Longest field value that can be a reference, in bytes. It leaves room for the whitespace of an operator's editor.
const REFERENCE_BYTES_MAX: usize = 128;
/// The text after the id in a field that also holds entries, which a conversion has not moved to rows. Since level 13.
const REST: &str = r#"","format":2,"rest":"#;
/// The first byte of an encoded key that is an unsigned integer. Eight bytes follow, big endian.
pub const UNSIGNED_KEY: u8 = 0x11;

/// Identifies a collection within its object. Ids are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct CollectionId {
    /// The time of the first write, in ms since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub created_at: u64,
    #[prost(fixed64, tag = "2")]
    pub nonce: u64,
}

impl CollectionId {
    /// The bits of the nonce that a restore of the object replaces. The others are the [`CollectionId::tag`].
    const RESTORED_BITS: u32 = 40;

    /// Returns a number that distinguishes the collections of one millisecond. A restore keeps it.
    #[must_use]
    pub fn tag(self) -> u64 {
        self.nonce >> Self::RESTORED_BITS
    }

    /// Returns the id of a restored copy. It keeps the time and the tag, because the positions of readers contain them.
    #[must_use]
    pub fn restored(self, random: u64) -> Self {
        Self { nonce: self.nonce ^ (random >> (u64::BITS - Self::RESTORED_BITS)).max(1), ..self }
    }

    /// Returns the inverse of `to_string`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let number = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32)?;
        Some(Self { created_at: u64::try_from(number >> 64).ok()?, nonce: u64::try_from(number << 64 >> 64).ok()? })
    }

    /// Returns the field value that refers to this collection.
    #[must_use]
    pub fn reference(self) -> Bytes {
        format!("{}{self}{}", REFERENCE.0, REFERENCE.1).into()
    }

    /// Returns the field value that refers to this collection and holds the entries `rest`, which is JSON.
    #[must_use]
    pub fn reference_with_rest(self, rest: &str) -> String {
        format!("{}{self}{REST}{rest}}}", REFERENCE.0)
    }

    /// Returns `value`, which refers to another collection, as a reference to this one. Its own entries stay.
    #[must_use]
    pub fn replacing(self, value: &[u8]) -> Bytes {
        if Self::referred_with_rest_by(value).is_none() {
            return self.reference();
        }
        let start = format!("{}{self}", REFERENCE.0);
        let mut places = value.iter().enumerate().filter(|(_, byte)| !byte.is_ascii_whitespace());
        let end = places.nth(start.len()).map_or(value.len(), |(place, _)| place);
        [start.as_bytes(), &value[end..]].concat().into()
    }

    /// Returns the collection that a field value refers to, with or without entries of its own.
    #[must_use]
    pub fn referred_by(value: &[u8]) -> Option<Self> {
        Self::referred_without_rest_by(value).or_else(|| Self::referred_with_rest_by(value))
    }

    /// Returns the collection that a field value refers to, if the value also holds entries.
    #[must_use]
    pub fn referred_with_rest_by(value: &[u8]) -> Option<Self> {
        let mut text = value.iter().take(REFERENCE_BYTES_MAX).copied().filter(|byte| !byte.is_ascii_whitespace());
        if !text.by_ref().take(REFERENCE.0.len()).eq(REFERENCE.0.bytes()) {
            return None;
        }
        let id: String = text.by_ref().take(32).map(char::from).collect();
        Self::parse(&id).filter(|_| text.take(REST.len()).eq(REST.bytes()))
    }

    /// Returns the collection that a field value refers to, if the value holds no entries.
    #[must_use]
    pub fn referred_without_rest_by(value: &[u8]) -> Option<Self> {
        if value.len() > REFERENCE_BYTES_MAX {
            return None;
        }
        let text: String = std::str::from_utf8(value).ok()?.split_ascii_whitespace().collect();
        Self::parse(text.strip_prefix(REFERENCE.0)?.strip_suffix(REFERENCE.1)?)
    }
}

impl fmt::Display for CollectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.created_at, self.nonce)
    }
}

/// The counters of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CollectionHead {
    #[prost(bool, tag = "1")]
    pub is_log: bool,
    #[prost(uint64, tag = "2")]
    pub len: u64,
    /// The index of a log's oldest entry. Rows below it may still exist, but are invisible.
    #[prost(uint64, tag = "3")]
    pub first: u64,
    /// Whether a log is closed. For a map, see [`CollectionHead::is_rekeying`].
    #[prost(bool, tag = "4")]
    pub closed: bool,
    /// The number of entries that the latest execution of a streaming step has appended.
    #[prost(uint64, tag = "5")]
    pub streamed: u64,
    /// Identifies the invocation of that step, together with the end of the log after its last entry. A later append
    /// therefore voids it. Since level 13.
    #[prost(fixed64, tag = "15")]
    pub stream_tag: u64,
}

impl CollectionHead {
    /// Records that a step of `writer` has appended the last entry.
    pub fn tag_stream(&mut self, writer: InvocationId) {
        self.stream_tag = writer.seed().wrapping_add(self.end());
    }

    /// Returns whether a step of `writer` has appended the last entry.
    #[must_use]
    pub fn ends_with_stream_of(&self, writer: InvocationId) -> bool {
        self.stream_tag == writer.seed().wrapping_add(self.end())
    }

    /// Returns the index of a log's next entry.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.first.saturating_add(self.len)
    }

    /// Returns whether the encoded key lies before the oldest entry of a log.
    #[must_use]
    pub fn has_trimmed(&self, key: &[u8]) -> bool {
        self.is_log && *key < index_key(self.first)[..]
    }

    /// Returns whether a migration has changed some keys of a map, but has not reached its end.
    #[must_use]
    pub fn is_rekeying(&self) -> bool {
        !self.is_log && self.closed
    }
}

/// A collection in the row of its object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CollectionRow {
    #[prost(message, required, tag = "1")]
    pub id: CollectionId,
    #[prost(message, required, tag = "2")]
    pub head: CollectionHead,
    /// The field that refers to it. `None` while a restore stages it, or a flow holds it elsewhere or has dropped it.
    #[prost(string, optional, tag = "3")]
    pub field: Option<String>,
    /// Bytes of the keys and values of its rows.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// The restores of a log up to the last restore of its object. Since level 14.
    #[prost(message, repeated, tag = "5")]
    pub restores: Vec<LogRestore>,
    /// While a restore stages the collection, the log time at which it is dropped; otherwise 0. It then has no field,
    /// and its head only counts its rows. Since level 14.
    #[prost(uint64, tag = "6")]
    pub staged_until: u64,
}

impl CollectionRow {
    /// Returns all restores of a log, given its row in [`RestoredLogs`].
    #[must_use]
    pub fn history(&self, of_cluster: RestoredLogRow) -> RestoredLogRow {
        let mut history = RestoredLogRow { restores: self.restores.clone() };
        of_cluster.restores.into_iter().for_each(|restore| history.push(restore));
        history
    }
}

/// The changes of one collection. The first change of an id creates the collection.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CollectionChange {
    #[prost(message, required, tag = "1")]
    pub id: CollectionId,
    /// The counters after the change. The handler has read the old entries anyway, so replicas need not.
    #[prost(message, required, tag = "2")]
    pub head: CollectionHead,
    /// The growth of [`CollectionRow::bytes`], without trimmed entries.
    #[prost(sint64, tag = "3")]
    pub bytes_added: i64,
    #[prost(message, repeated, tag = "4")]
    pub entries: Vec<EntryChange>,
    /// Whether the whole collection is removed. The other fields are then ignored.
    #[prost(bool, tag = "5")]
    pub removed: bool,
}

/// An encoded key and its JSON value, which is absent for a removed entry.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntryChange {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// An operator's changes to the entries of one collection. Since level 13.
///
/// Its encoding follows that of a [`crate::command::StateEdit`] in the input of an edit, so its tags continue that
/// message's.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntryEdit {
    /// The field that refers to the collection.
    #[prost(string, tag = "4")]
    pub field: String,
    #[prost(message, repeated, tag = "5")]
    pub entries: Vec<EntryChange>,
}

/// Returns the failure for an entry that exceeds a limit.
#[must_use]
pub fn entry_excess(key: &[u8], value: Option<&Bytes>) -> Option<Failure> {
    let sizes = [
        ("the key of an entry", key.len(), ENTRY_KEY_BYTES_MAX),
        ("an entry", value.map_or(0, Bytes::len), ENTRY_BYTES_MAX),
    ];
    let (subject, bytes, max) = sizes.into_iter().find(|(_, bytes, max)| bytes > max)?;
    Some(Failure::coded(413, TOO_LARGE, format!("{subject} has {bytes} bytes, more than the limit of {max}")))
}

/// The payload of [`crate::protocol::Code::WRITE_ENTRIES`] and [`crate::protocol::Code::STEP_OUTPUT`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WriteEntries {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<CollectionChange>,
}

/// The payload of [`crate::protocol::Code::READ_ENTRIES`]. Replay returns the recorded answer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadEntries {
    #[prost(message, required, tag = "1")]
    pub query: EntryQuery,
    #[prost(message, required, tag = "2")]
    pub answer: EntryAnswer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum QueryKind {
    /// Allocates an id.
    Create = 0,
    Head = 1,
    /// Reads the entry at `from`.
    Get = 2,
    /// Reads entries from `from` up to `to`.
    Forward = 3,
    /// Reads entries from below `to` down to `from`.
    Backward = 4,
    /// Reads the id, the counters and the inline entries of the field named `from`. The answer omits the entries and
    /// sets `more` if they are those of the flow's start. Only shared flows use it, since level 13.
    Field = 5,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntryQuery {
    #[prost(enumeration = "QueryKind", tag = "1")]
    pub kind: i32,
    #[prost(message, required, tag = "2")]
    pub id: CollectionId,
    #[prost(bytes = "bytes", tag = "3")]
    pub from: Bytes,
    /// Exclusive.
    #[prost(bytes = "bytes", tag = "4")]
    pub to: Bytes,
    #[prost(uint32, tag = "5")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntryAnswer {
    #[prost(message, optional, tag = "1")]
    pub id: Option<CollectionId>,
    #[prost(message, optional, tag = "2")]
    pub head: Option<CollectionHead>,
    #[prost(message, repeated, tag = "3")]
    pub entries: Vec<EntryChange>,
    /// Whether the range may continue after `entries`.
    #[prost(bool, tag = "4")]
    pub more: bool,
}

/// The value of [`Entries`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntryRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub value: Bytes,
}

/// An upper bound for all encoded keys.
pub const KEY_END: &[u8] = &[0xFF];

/// Returns the encoded key of a log's entry.
#[must_use]
pub fn index_key(index: u64) -> [u8; 9] {
    let mut key = [UNSIGNED_KEY; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Returns the key in [`Entries`] for the encoded `key`.
#[must_use]
pub fn row_key(object: &ObjectId, id: CollectionId, key: &[u8]) -> RowKey {
    let mut out = KeyWriter::new(Entries::TAG);
    write_row_key(&mut out, object, id, key);
    out.finish()
}

pub(crate) fn write_row_key(out: &mut KeyWriter, object: &ObjectId, id: CollectionId, key: &[u8]) {
    out.text(&object.service);
    out.text(&object.key);
    out.u64(id.created_at);
    out.u64(id.nonce);
    out.rest(key);
}

/// Returns the part of a key in [`Entries`] that names the object.
#[must_use]
pub fn object_prefix(row_key: &[u8]) -> &[u8] {
    // A zero inside a text is followed by 0xFF, so two zeros end it.
    let after_text = |from: usize| {
        let end = row_key.get(from..).and_then(|rest| rest.windows(2).position(|pair| pair == [0, 0]));
        end.map_or(row_key.len(), |end| from + end + 2)
    };
    &row_key[..after_text(after_text(1))]
}

/// Receives keys with their values until it breaks.
pub type EntryVisitor<'a> = dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'a;

/// The rows of [`Entries`] of one object, readable from any thread.
pub trait EntryView: Send + Sync {
    /// # Errors
    /// [`ReadError`] when the store fails.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Visits the rows with `from <= key < to`, in descending order if `backward`.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails.
    fn scan(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError>;
}

/// The collections of an object as of its load. Clones share them.
#[derive(Clone)]
pub struct StoredCollections(Arc<LoadedRows>);

struct LoadedRows {
    object: ObjectId,
    rows: Vec<CollectionRow>,
    view: Box<dyn EntryView>,
    is_final: bool,
}

impl StoredCollections {
    #[must_use]
    pub fn new(object: ObjectId, rows: Vec<CollectionRow>, view: Box<dyn EntryView>) -> Self {
        Self(Arc::new(LoadedRows { object, rows, view, is_final: false }))
    }

    /// Creates the collections of a workflow whose run has ended. `rows` may be empty.
    #[must_use]
    pub fn after_run(object: ObjectId, rows: Vec<CollectionRow>, view: Box<dyn EntryView>) -> Self {
        Self(Arc::new(LoadedRows { object, rows, view, is_final: true }))
    }

    /// Returns whether no handler can change the collections any more.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.0.is_final
    }

    #[must_use]
    pub fn head(&self, id: CollectionId) -> Option<CollectionHead> {
        self.0.rows.iter().find(|row| row.id == id).map(|row| row.head)
    }

    /// # Errors
    /// [`ReadError`] when the store fails.
    pub fn get(&self, id: CollectionId, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let row = self.0.view.get(&row_key(&self.0.object, id, key))?;
        row.map(|row| Ok(Entries::decode_value(&row)?.value)).transpose()
    }

    /// Returns the restores of a log. Their row never changes while a node runs, so every view of a replica finds it.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails.
    pub fn restores(&self, id: CollectionId) -> Result<RestoredLogRow, ReadError> {
        let row = self.0.view.get(&RestoredLogs::encode_key(&id))?;
        let of_cluster = row.as_ref().map(RestoredLogs::decode_value).transpose()?.unwrap_or_default();
        Ok(match self.0.rows.iter().find(|row| row.id == id) {
            Some(log) => log.history(of_cluster),
            None => of_cluster,
        })
    }

    /// As [`EntryView::scan`], with the keys and values of one collection.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails.
    pub fn scan(
        &self,
        id: CollectionId,
        (from, to): (&[u8], &[u8]),
        backward: bool,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), ReadError> {
        let first = row_key(&self.0.object, id, from);
        let end = row_key(&self.0.object, id, to);
        let prefix = first.len() - from.len();
        let mut decoded = Ok(());
        self.0.view.scan(&first, &end, backward, &mut |key, row| match Entries::decode_value(row) {
            Ok(row) => visit(&key[prefix..], &row.value),
            Err(error) => {
                decoded = Err(error);
                ControlFlow::Break(())
            }
        })?;
        decoded
    }
}

impl PartialEq for StoredCollections {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for StoredCollections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.0.rows).finish()
    }
}

/// Visits the rows of `lower` with the writes of `upper` applied. Both must cover the same range. `upper` is in
/// ascending order, and `lower` scans in the requested one.
///
/// # Errors
/// The error of `lower`.
pub fn scan_layered<'a, K: AsRef<[u8]> + 'a, E>(
    mut upper: impl DoubleEndedIterator<Item = (&'a K, &'a Option<Bytes>)>,
    backward: bool,
    visit: &mut EntryVisitor<'_>,
    lower: impl FnOnce(&mut EntryVisitor<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut upper = std::iter::from_fn(|| if backward { upper.next_back() } else { upper.next() }).peekable();
    let mut flow = ControlFlow::Continue(());
    let mut merge = |key: &[u8], value: &Bytes| {
        let is_reached = |written: &[u8]| if backward { written >= key } else { written <= key };
        let mut is_hidden = false;
        while let Some((written, value)) = upper.next_if(|(written, _)| is_reached(written.as_ref())) {
            is_hidden = written.as_ref() == key;
            if let Some(value) = value {
                visit(written.as_ref(), value)?;
            }
        }
        if is_hidden { ControlFlow::Continue(()) } else { visit(key, value) }
    };
    lower(&mut |key, value| {
        flow = merge(key, value);
        flow
    })?;
    if flow.is_continue() {
        let _ = upper
            .filter_map(|(key, value)| Some((key, value.as_ref()?)))
            .try_for_each(|(key, value)| visit(key.as_ref(), value));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const ID: CollectionId = CollectionId { created_at: 7, nonce: u64::MAX };

    #[test]
    fn reference_with_whitespace_is_recognized() {
        assert_eq!(CollectionId::referred_by(&ID.reference()), Some(ID));
        let edited = format!("{{\r\n  \"$collection\": \"{ID}\",\r\n  \"format\": 1\r\n}}\n");
        assert_eq!(CollectionId::referred_by(edited.as_bytes()), Some(ID));
        assert_eq!(CollectionId::referred_by(format!("\"{ID}\"").as_bytes()), None);
    }

    #[test]
    fn reference_with_a_rest_is_recognized_at_any_length() {
        let value = ID.reference_with_rest(&format!("{{\"0\":[{}1]}}", "1,".repeat(100))).replace(':', ": ");
        assert_eq!(CollectionId::referred_by(value.as_bytes()), Some(ID));
        assert_eq!(CollectionId::referred_without_rest_by(value.as_bytes()), None);
        assert_eq!(CollectionId::referred_with_rest_by(&ID.reference()), None);
        let other = CollectionId { nonce: 1, ..ID };
        assert_eq!(other.replacing(ID.reference_with_rest("[1, 2]").as_bytes()), other.reference_with_rest("[1, 2]"));
    }

    #[test]
    fn restored_id_differs_and_keeps_the_time_and_the_tag() {
        for random in [0, 1 << 24, u64::MAX] {
            let restored = ID.restored(random);
            assert_ne!(restored, ID);
            assert_eq!((restored.created_at, restored.tag()), (ID.created_at, ID.tag()));
        }
    }

    #[test]
    fn object_prefix_with_zeros_in_the_key_ends_after_the_object() {
        let object = ObjectId { service: "A".into(), key: "\0\0k\0".into() };
        let key = row_key(&object, CollectionId::default(), &[0, 0]);
        assert_eq!(object_prefix(&key), &key[..key.len() - 18]);
    }

    #[test]
    fn scan_layered_in_both_directions_applies_the_writes() {
        let value = |byte: u8| Bytes::from(vec![byte]);
        let upper =
            BTreeMap::from([([0], Some(value(10))), ([2], None), ([3], Some(value(13))), ([9], Some(value(19)))]);
        for (backward, expected) in [(false, [10, 1, 13, 4, 19]), (true, [19, 4, 13, 1, 10])] {
            let mut seen = Vec::new();
            let visit: &mut EntryVisitor<'_> = &mut |_, value| {
                seen.push(value[0]);
                ControlFlow::Continue(())
            };
            let keys = if backward { [4, 3, 2, 1] } else { [1, 2, 3, 4] };
            let lower = |visit: &mut EntryVisitor<'_>| {
                let _ = keys.into_iter().try_for_each(|key| visit(&[key], &value(key)));
                Ok::<_, ()>(())
            };
            scan_layered(upper.iter(), backward, visit, lower).unwrap();
            assert_eq!(seen, expected);
        }
    }
}
