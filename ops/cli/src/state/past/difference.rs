//! Compares two states of an object, field by field and entry by entry.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use abide::__private::decode_entry_key;
use abide_model::collection::{CollectionId, CollectionRow, EntryChange};
use abide_model::id::ObjectId;
use abide_model::image::{EntryChunk, StateImage};
use abide_model::table::Entries;
use abide_model::view::{RawView, ReadError, View as _};
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::text::shorten;

/// Bytes of the largest value that a document holds in full.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Columns of a value in a line of text.
pub(crate) const VALUE_COLUMNS_MAX: usize = 80;

/// The collections and encoded keys of the entries that a command wrote.
pub(super) type WrittenEntries = BTreeSet<(CollectionId, Bytes)>;

/// A field or an entry with two values. An absent value is omitted.
#[derive(Debug, Serialize)]
pub(crate) struct ValueDifference {
    field: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    entry: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    new: Option<Box<RawValue>>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct StateDifferences {
    pub(super) differences: Vec<ValueDifference>,
    /// Whether further differences are left out.
    differences_cut: bool,
    /// Whether the new state is absent.
    deleted: bool,
}

/// The text is not escaped for a terminal.
impl fmt::Display for StateDifferences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = |value: Option<&RawValue>| value.map_or_else(|| "(none)".to_owned(), describe_value);
        let describe = |it: &ValueDifference| {
            let entry = it.entry.as_ref().map(|key| format!("[{key}]")).unwrap_or_default();
            format!("{}{entry}: {} → {}", it.field, side(it.old.as_deref()), side(it.new.as_deref()))
        };
        let deleted = if self.deleted { "deleted; " } else { "" };
        let more = if self.differences_cut { ", and more" } else { "" };
        write!(f, "{deleted}{}{more}", Vec::from_iter(self.differences.iter().map(describe)).join(", "))
    }
}

/// Puts the description of a collection from [`comparable`] into words.
fn describe_value(value: &RawValue) -> String {
    let description = Some(value.get()).filter(|text| text.contains("\"$collection\""));
    let description = description.and_then(|text| serde_json::from_str::<Value>(text).ok()).unwrap_or_default();
    match description["$collection"].as_str() {
        Some("map") => "(map)".to_owned(),
        Some("log") if description["closed"] == true => format!("(closed log from {})", description["first"]),
        Some("log") => format!("(log from {})", description["first"]),
        _ => shorten(value.get(), VALUE_COLUMNS_MAX),
    }
}

/// Returns stored JSON as it is. Binary and large values become an [`abide_api::Content`] under the name `$content`.
pub(super) fn shown(bytes: &[u8]) -> Box<RawValue> {
    let stored = if bytes.len() <= VALUE_BYTES_MAX { serde_json::from_slice(bytes).ok() } else { None };
    let described = || to_raw_value(&json!({ "$content": abide_inspect::content(bytes) }));
    stored.unwrap_or_else(|| described().expect("a JSON value serializes"))
}

pub(super) struct StateComparison<'a> {
    pub(super) object: &'a ObjectId,
    pub(super) old: &'a dyn RawView,
    pub(super) new: &'a dyn RawView,
    /// If set, a collection that keeps its id differs at most in these entries.
    pub(super) written: Option<&'a WrittenEntries>,
}

struct DifferenceList {
    found: StateDifferences,
    max: usize,
}

impl DifferenceList {
    fn add(&mut self, field: &str, entry: Option<&[u8]>, old: Option<Bytes>, new: Option<Bytes>) {
        if old == new {
            return;
        }
        if self.found.differences.len() == self.max {
            self.found.differences_cut = true;
            return;
        }
        let entry = entry.map(|key| decode_entry_key(key).unwrap_or_else(|| json!(abide_inspect::content(key))));
        let (old, new) = (old.as_deref().map(shown), new.as_deref().map(shown));
        self.found.differences.push(ValueDifference { field: field.to_owned(), entry, old, new });
    }
}

impl StateComparison<'_> {
    /// Returns the first `max` differences.
    pub(super) fn run(&self, max: usize) -> Result<StateDifferences, ReadError> {
        let old = StateImage::read(self.old, self.object)?;
        let new = StateImage::read(self.new, self.object)?;
        let found = StateDifferences { deleted: !new.exists(), ..StateDifferences::default() };
        let mut list = DifferenceList { found, max };
        for field in BTreeSet::from_iter(old.fields.keys().chain(new.fields.keys())) {
            list.add(field, None, comparable(&old, field), comparable(&new, field));
            match (collection(&old, field), collection(&new, field), self.written) {
                (Some(old), Some(new), Some(written)) if old.id == new.id => {
                    for (_, key) in written.iter().filter(|(id, _)| *id == new.id) {
                        list.add(field, Some(key), self.entry(self.old, old, key)?, self.entry(self.new, new, key)?);
                    }
                }
                (old, new, _) => self.compare_entries(field, old, new, &mut list)?,
            }
        }
        Ok(list.found)
    }

    fn entry(&self, view: &dyn RawView, collection: &CollectionRow, key: &Bytes) -> Result<Option<Bytes>, ReadError> {
        let row = view.get::<Entries>(&(self.object.clone(), collection.id, key.clone()))?;
        Ok(row.filter(|_| !collection.head.has_trimmed(key)).map(|row| row.value))
    }

    fn compare_entries(
        &self,
        field: &str,
        old: Option<&CollectionRow>,
        new: Option<&CollectionRow>,
        list: &mut DifferenceList,
    ) -> Result<(), ReadError> {
        let mut old = EntryCursor::new(self.old, self.object, old);
        let mut new = EntryCursor::new(self.new, self.object, new);
        while !list.found.differences_cut
            && let Some(key) = old.peek()?.into_iter().chain(new.peek()?).min()
        {
            list.add(field, Some(&key), old.take(&key), new.take(&key));
        }
        Ok(())
    }
}

fn collection<'a>(image: &'a StateImage, field: &str) -> Option<&'a CollectionRow> {
    image.collections.iter().find(|row| row.field.as_deref() == Some(field))
}

/// Returns the value of a field. A description replaces the id of a collection, which a restore changes.
fn comparable(image: &StateImage, field: &str) -> Option<Bytes> {
    let value = image.fields.get(field)?;
    let Some(row) = collection(image, field) else { return Some(value.clone()) };
    if CollectionId::referred_with_rest_by(value).is_some() {
        return Some(CollectionId::default().replacing(value));
    }
    let description = match row.head.is_log {
        true => json!({ "$collection": "log", "first": row.head.first, "closed": row.head.closed }),
        false => json!({ "$collection": "map" }),
    };
    Some(description.to_string().into())
}

/// Reads the entries of a collection in order, one chunk at a time.
struct EntryCursor<'a> {
    view: &'a dyn RawView,
    object: &'a ObjectId,
    collection: Option<&'a CollectionRow>,
    entries: VecDeque<EntryChange>,
    next: Option<Bytes>,
}

impl<'a> EntryCursor<'a> {
    fn new(view: &'a dyn RawView, object: &'a ObjectId, collection: Option<&'a CollectionRow>) -> Self {
        Self { view, object, collection, entries: VecDeque::new(), next: Some(Bytes::new()) }
    }

    fn peek(&mut self) -> Result<Option<Bytes>, ReadError> {
        if self.entries.is_empty()
            && let (Some(collection), Some(from)) = (self.collection, self.next.take())
        {
            let chunk = EntryChunk::read(self.view, self.object, collection, &from)?;
            self.entries = chunk.entries.into();
            self.next = chunk.next;
        }
        Ok(self.entries.front().map(|entry| entry.key.clone()))
    }

    fn take(&mut self, key: &Bytes) -> Option<Bytes> {
        self.entries.front().filter(|entry| entry.key == *key)?;
        self.entries.pop_front()?.value
    }
}
