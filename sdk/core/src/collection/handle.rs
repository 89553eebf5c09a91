//! The untyped state of one map or log: its id, its counters and its changes since the last save.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::collection::{
    CollectionChange, CollectionHead, CollectionId, EntryAnswer, EntryChange, EntryQuery, QueryKind, entry_excess,
};
use abide_model::error::{STATE_MISMATCH, TOO_LARGE};
use abide_model::limits::{ENTRY_CHANGES_MAX, ENTRY_KEY_BYTES_MAX};
use abide_model::protocol::Failure;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::source::EntrySource;
use crate::attempt::scope;
use crate::service::Fields;
use crate::state::capture;
use crate::wire::Encoded;

/// Shared with the report of a save, which receives the object only by reference.
#[derive(Clone)]
pub(crate) struct CollectionHandle(Arc<Mutex<CollectionState>>);

#[derive(Default)]
pub(crate) struct CollectionState {
    is_log: bool,
    /// `None` until the first save with entries.
    pub(crate) id: Option<CollectionId>,
    pub(crate) source: Option<EntrySource>,
    /// `None` until it is read.
    pub(crate) head: Option<CollectionHead>,
    pub(super) pending: BTreeMap<Bytes, Option<Bytes>>,
    bytes_added: i64,
    pub(super) is_changed: bool,
    /// Whether the next save must assign an id even without entries.
    pub(crate) needs_id: bool,
    /// The stored plain map or list. It is saved as it was until the first change.
    plain: Option<Box<RawValue>>,
    /// The number of entries in `pending` that came from `plain`.
    converted: usize,
    /// The collection that [`CollectionState::clear`] replaced.
    replaced: Option<CollectionId>,
    /// The first change that cannot be stored. The next save fails with it.
    fault: Option<Failure>,
    /// Whether the object is known to load with this collection in its place.
    pub(crate) is_loadable: bool,
    /// The field in which the last save found it.
    pub(crate) field: Option<String>,
}

impl CollectionHandle {
    pub(super) fn new(is_log: bool) -> Self {
        let head = Some(CollectionHead { is_log, ..CollectionHead::default() });
        Self(Arc::new(Mutex::new(CollectionState { is_log, head, ..CollectionState::default() })))
    }

    /// Reads a field. `convert` returns the encoded keys and values of a plain map or list.
    pub(super) fn load<'de, D: Deserializer<'de>>(
        deserializer: D,
        is_log: bool,
        convert: impl FnOnce(&str) -> Result<Vec<(Bytes, Bytes)>, String>,
    ) -> Result<Self, D::Error> {
        let (json, handle) = (Box::<RawValue>::deserialize(deserializer)?, Self::new(is_log));
        let mut state = handle.lock();
        state.is_loadable = true;
        if let Some(id) = CollectionId::referred_by(json.get().as_bytes()) {
            (state.id, state.head, state.source) = (Some(id), None, EntrySource::loading());
        } else {
            for (key, value) in convert(json.get()).map_err(serde::de::Error::custom)? {
                state.replace(key, Some(value));
            }
            (state.converted, state.is_changed, state.plain) = (state.pending.len(), false, Some(json));
        }
        drop(state);
        Ok(handle)
    }

    pub(super) fn save<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !capture::found_collection(self) {
            let text = "a `Map` or `Log` can only be a field of an object; collect the entries that you need";
            return Err(serde::ser::Error::custom(text));
        }
        let json = self.lock().json();
        RawValue::from_string(json).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }

    /// Returns whether `skip_serializing_if` is asking. It must not omit the field, because the changes are saved with it.
    pub(super) fn is_saving() -> bool {
        capture::is_active()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, CollectionState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Encodes a value. An error fails the next save, because the methods of collections are infallible.
    pub(super) fn encode<T: Serialize + DeserializeOwned>(&self, value: &T) -> Option<Bytes> {
        self.check(Encoded::verified(value).and_then(Encoded::lossless))
    }

    pub(super) fn check(&self, encoded: Result<Bytes, String>) -> Option<Bytes> {
        let failure = |reason| Failure::coded(500, STATE_MISMATCH, format!("an entry was not stored: {reason}"));
        encoded.map_err(|reason| self.lock().refuse(failure(reason))).ok()
    }
}

/// Panics if the stored entry does not fit `T`.
pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> T {
    serde_json::from_slice(json).unwrap_or_else(|error| misfit::<T>(&error))
}

pub(super) fn misfit<T>(error: &dyn std::fmt::Display) -> ! {
    panic!("{STATE_MISMATCH}: a stored entry is not a `{}`: {error}", std::any::type_name::<T>())
}

impl CollectionState {
    /// Returns the value of the field.
    pub(crate) fn json(&self) -> String {
        match (self.id, &self.plain) {
            (Some(id), _) => String::from_utf8_lossy(&id.reference()).into_owned(),
            (None, Some(plain)) if !self.is_changed => plain.get().to_owned(),
            (None, _) => if self.is_log { "[]" } else { "{}" }.to_owned(),
        }
    }

    /// Queries the saved entries. A flow journals the answer, or replays it.
    pub(super) fn query(&self, kind: QueryKind, from: Bytes, to: Bytes, limit: u32) -> EntryAnswer {
        let Some(id) = self.id else { return EntryAnswer::default() };
        let query = EntryQuery { kind: kind.into(), id, from, to, limit };
        if let Some(replay) = scope::journaling() {
            return replay.borrow_mut().read_entries(query);
        }
        let Some(source) = &self.source else { panic!("the entries of collection {id} are not available here") };
        source.answer(&query).unwrap_or_else(|error| panic!("{error}"))
    }

    pub(crate) fn head(&mut self) -> CollectionHead {
        if let Some(head) = self.head {
            return head;
        }
        let stored = self.query(QueryKind::Head, Bytes::new(), Bytes::new(), 0).head;
        let head = stored.unwrap_or(CollectionHead { is_log: self.is_log, ..CollectionHead::default() });
        assert!(head.is_log == self.is_log, "{STATE_MISMATCH}: a field cannot change between `Map` and `Log`");
        // A replay skips steps, so a read in a step must not save the flow a later read.
        if !scope::is_in_step() {
            self.head = Some(head);
        }
        head
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<Bytes> {
        match self.pending.get(key) {
            Some(value) => value.clone(),
            None if key.len() > ENTRY_KEY_BYTES_MAX => None,
            None => self.query(QueryKind::Get, key.clone(), Bytes::new(), 0).entries.pop()?.value,
        }
    }

    /// Sets or removes an entry, and returns its previous value.
    pub(super) fn replace(&mut self, key: Bytes, value: Option<Bytes>) -> Option<Bytes> {
        // A log only appends.
        let old = if self.is_log { None } else { self.get(&key) };
        // An equal value is written too: whether two encodings of a hash set are equal would differ in a replay.
        if old.is_some() || value.is_some() {
            let mut head = self.head();
            head.len = (head.len + u64::from(value.is_some())).saturating_sub(u64::from(old.is_some()));
            self.bytes_added += size(&key, value.as_ref()) - size(&key, old.as_ref());
            self.pending.insert(key, value);
            self.set_head(head);
        }
        old
    }

    pub(super) fn set_head(&mut self, head: CollectionHead) {
        (self.head, self.is_changed) = (Some(head), true);
    }

    /// Drops the unsaved entries below `key`.
    pub(super) fn discard_below(&mut self, key: &[u8]) {
        let kept = self.pending.split_off(key);
        let dropped = std::mem::replace(&mut self.pending, kept);
        self.bytes_added -= dropped.iter().map(|(key, value)| size(key, value.as_ref())).sum::<i64>();
        self.converted = self.converted.saturating_sub(dropped.len());
    }

    /// Starts over under a new id, so that the cost does not depend on the number of entries.
    pub(super) fn clear(&mut self) {
        self.replaced = self.replaced.or(self.id.take());
        (self.pending, self.bytes_added, self.converted) = (BTreeMap::new(), 0, 0);
        self.set_head(CollectionHead { is_log: self.is_log, ..CollectionHead::default() });
    }

    pub(super) fn refuse(&mut self, failure: Failure) {
        self.fault.get_or_insert(failure);
    }

    fn is_due(&self) -> bool {
        self.is_changed || self.needs_id
    }

    fn excess(&self) -> Option<Failure> {
        let oversized = || self.pending.iter().find_map(|(key, value)| entry_excess(key, value.as_ref()));
        let mut failure = self.fault.clone().or_else(|| self.is_due().then(oversized).flatten())?;
        failure.message = format!("field `{}`: {}", self.field.as_deref().unwrap_or_default(), failure.message);
        Some(failure)
    }
}

fn size(key: &[u8], value: Option<&Bytes>) -> i64 {
    value.map_or(0, |value| i64::try_from(key.len() + value.len()).unwrap_or(i64::MAX))
}

/// Takes the changes of `collections`, and updates their values in `fields`. `create` returns a new id.
///
/// The caller applies the changes to `source` once they are proposed.
pub(crate) fn take_changes(
    collections: &[CollectionHandle],
    fields: &mut Fields,
    source: &mut Option<EntrySource>,
    mut create: impl FnMut() -> CollectionId,
) -> Result<Vec<CollectionChange>, Failure> {
    let mut count = 0;
    for state in collections.iter().map(CollectionHandle::lock) {
        state.excess().map_or(Ok(()), Err)?;
        count += state.pending.len().saturating_sub(state.converted);
    }
    if count > ENTRY_CHANGES_MAX {
        let text = format!("one commit may change at most {ENTRY_CHANGES_MAX} entries of collections, not {count}");
        return Err(Failure::coded(413, TOO_LARGE, text));
    }
    let mut changes = Vec::new();
    for mut state in collections.iter().map(CollectionHandle::lock).filter(|state| state.is_due()) {
        let (Some(field), Some(head)) = (state.field.clone(), state.head) else {
            return Err(Failure::coded(500, STATE_MISMATCH, "a changed collection is not a field of the object"));
        };
        changes.extend(state.replaced.take().map(|id| CollectionChange { id, removed: true, ..Default::default() }));
        if state.id.is_none() && (state.needs_id || head.end() > 0 || head.closed) {
            (state.id, state.source) = (Some(create()), Some(source.get_or_insert_default().clone()));
        }
        let entries = std::mem::take(&mut state.pending).into_iter().map(|(key, value)| EntryChange { key, value });
        let bytes_added = std::mem::take(&mut state.bytes_added);
        changes.extend(state.id.map(|id| CollectionChange {
            id,
            head,
            bytes_added,
            entries: entries.collect(),
            removed: false,
        }));
        (state.plain, state.converted, state.is_changed, state.needs_id) = (None, 0, false, false);
        fields.insert(field, state.json().into());
    }
    Ok(changes)
}
