//! The untyped state of one map or log: its id, its counters and its changes since the last save.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use abide_model::collection::{
    CollectionChange, CollectionHead, CollectionId, EntryAnswer, EntryChange, EntryQuery, KEY_END, QueryKind,
    entry_excess,
};
use abide_model::error::{STATE_MISMATCH, TOO_LARGE};
use abide_model::limits::{ENTRY_CHANGES_MAX, ENTRY_KEY_BYTES_MAX};
use abide_model::protocol::Failure;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::cursor::PendingGaps;
use super::fit::{EntryCheck, EntryFit};
use super::inline::{self, Conversion, InlineEntries, PendingEntries};
use super::key;
use super::source::EntrySource;
use super::spellings::other_spellings;
use crate::attempt::scope;
use crate::fields::Fields;
use crate::json::Recode;
use crate::polling;
use crate::state::{capture, nan};
use crate::wire::{self, Encoded};

/// Keys at each end of a map that are checked against its key type.
const SAMPLED_KEYS: u32 = 8;
/// Maximum characters of a key in a message.
const SHOWN_KEY_CHARS_MAX: usize = 60;

/// The entries in a stored field.
pub(super) enum FieldEntries<'a> {
    /// A plain map or list.
    Plain(&'a str),
    /// The entries that a conversion has not moved to rows.
    Rest(&'a str),
}

/// Shared with the report of a save, which receives the object only by reference.
#[derive(Clone)]
pub(crate) struct CollectionHandle(Arc<Mutex<CollectionState>>);

/// Shows whether the code still has a collection.
pub(crate) struct WeakHandle(Weak<Mutex<CollectionState>>);

impl WeakHandle {
    pub(crate) fn upgrade(&self) -> Option<CollectionHandle> {
        self.0.upgrade().map(CollectionHandle)
    }
}

#[derive(Clone, Default)]
pub(crate) struct CollectionState {
    pub(super) is_log: bool,
    /// `None` until the first save with entries.
    pub(crate) id: Option<CollectionId>,
    pub(crate) source: Option<EntrySource>,
    /// `None` until it is read.
    pub(crate) head: Option<CollectionHead>,
    pub(super) pending: PendingEntries,
    /// The ranges in which `pending` has removed all entries. They last until the next save.
    pub(super) gaps: PendingGaps,
    /// The growth of the rows if all of `pending` were written.
    bytes_added: i64,
    pub(super) is_changed: bool,
    /// Whether the next save must assign an id even without entries.
    pub(crate) needs_id: bool,
    /// Present while the field holds entries itself. It is saved as it was until the first change.
    inline: Option<InlineEntries>,
    /// Replay sets this before a save.
    pub(crate) conversion: Conversion,
    /// Checks an entry against the declared types. Only a loaded collection has it.
    pub(super) check: Option<EntryCheck>,
    /// Whether the rows may have keys of another type.
    has_unchecked_keys: bool,
    /// The collection that [`CollectionState::clear`] replaced.
    replaced: Option<CollectionId>,
    /// The first change that cannot be stored. The next save fails with it.
    fault: Option<Failure>,
    /// Decodes and encodes an entry. A save that is no write sets it, if the entries have `Serialize`.
    pub(crate) recode: Option<Recode>,
    /// The field in which the last save found it.
    pub(crate) field: Option<String>,
    /// Whether it belongs to the struct of a shared flow, which reads [`CollectionHandle::current`] in its place.
    pub(crate) is_followed: bool,
    /// Present while the collection has changes.
    saved: Option<SavedContents>,
}

/// The fields of [`CollectionState`] as of the last save. Only a conversion has entries here.
#[derive(Clone)]
struct SavedContents {
    id: Option<CollectionId>,
    head: Option<CollectionHead>,
    pending: PendingEntries,
    bytes_added: i64,
    inline: Option<InlineEntries>,
    has_unchecked_keys: bool,
}

/// Decodes the entries in a field.
type ReadEntries = fn(FieldEntries<'_>) -> serde_json::Result<PendingEntries>;

impl CollectionHandle {
    pub(super) fn new(is_log: bool) -> Self {
        let head = Some(CollectionHead { is_log, ..CollectionHead::default() });
        Self(Arc::new(Mutex::new(CollectionState { is_log, head, ..CollectionState::default() })))
    }

    /// Reads a field. `read` returns the encoded keys and values of the entries that it holds.
    pub(super) fn load<'de, D: Deserializer<'de>>(
        deserializer: D,
        is_log: bool,
        check: EntryCheck,
        read: ReadEntries,
    ) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        Self::from_field(json.get(), is_log, check, read).map_err(serde::de::Error::custom)
    }

    fn from_field(field: &str, is_log: bool, check: EntryCheck, read: ReadEntries) -> serde_json::Result<Self> {
        let id = CollectionId::referred_by(field.as_bytes());
        let mut state = CollectionState { is_log, id, check: Some(check), ..Default::default() };
        let entries = match id {
            None => Some(read(FieldEntries::Plain(field))),
            Some(_) => CollectionId::referred_with_rest_by(field.as_bytes())
                .map(|_| inline::rest_of(field).and_then(|rest| read(FieldEntries::Rest(rest)))),
        };
        if let Some(entries) = entries {
            state.pending = entries?;
            state.bytes_added = total_size(&state.pending);
            state.inline = Some(InlineEntries::new(field.to_owned(), &state.pending));
        }
        if id.is_some() {
            crate::state::decode::OPENED_COLLECTION.set(id);
            state.source = EntrySource::loading();
            state.has_unchecked_keys = true;
        } else {
            state.head = Some(CollectionHead { is_log, len: state.pending.len() as u64, ..CollectionHead::default() });
        }
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    pub(super) fn save<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !capture::found_collection(self) {
            let text = "a `Map` or `Log` can only be a field of an object; collect the entries that you need";
            return Err(serde::ser::Error::custom(text));
        }
        let json = self.lock().json();
        RawValue::from_string(json).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }

    /// Returns whether `skip_serializing_if` is asking. It must not omit the field, because the changes are saved with
    /// it.
    pub(super) fn is_saving() -> bool {
        capture::is_active()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, CollectionState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the collection that a read uses. In a shared flow, that is the field's content after the latest wait.
    pub(super) fn current(&self) -> Cow<'_, Self> {
        let is_followed = self.lock().is_followed;
        match is_followed.then(scope::current).flatten() {
            Some(replay) => Cow::Owned(replay.borrow_mut().current_collection(self)),
            None => Cow::Borrowed(self),
        }
    }

    /// Returns the answer to [`QueryKind::Field`] for this later version of `initial`.
    pub(crate) fn describe_version(&self, initial: &Self) -> EntryAnswer {
        let state = self.lock();
        let head = state.head.or_else(|| state.source.as_ref()?.head(state.id?));
        let has_initial_entries = state.pending == initial.lock().pending;
        let entries = state.pending.iter().filter(|_| !has_initial_entries);
        let entries = entries.map(|(key, value)| EntryChange { key: key.clone(), value: value.clone() }).collect();
        EntryAnswer { id: state.id, head, entries, more: has_initial_entries }
    }

    /// Returns the version of this collection that [`CollectionHandle::describe_version`] has described.
    pub(crate) fn at_version(&self, answer: EntryAnswer, source: EntrySource) -> Self {
        let initial = self.lock();
        let changed = || answer.entries.into_iter().map(|entry| (entry.key, entry.value)).collect();
        Self(Arc::new(Mutex::new(CollectionState {
            is_log: initial.is_log,
            id: answer.id,
            source: Some(source),
            head: answer.head.filter(|head| head.is_log == initial.is_log),
            pending: if answer.more { initial.pending.clone() } else { changed() },
            has_unchecked_keys: answer.id.is_some(),
            field: initial.field.clone(),
            ..CollectionState::default()
        })))
    }

    /// Returns a copy for the trial of a save, if the collection has changes.
    pub(crate) fn copy_if_due(&self) -> Option<Self> {
        let state = Some(self.lock()).filter(|state| state.is_due())?;
        Some(Self(Arc::new(Mutex::new(CollectionState { conversion: Conversion::Chunk, ..state.clone() }))))
    }

    pub(crate) fn downgrade(&self) -> WeakHandle {
        WeakHandle(Arc::downgrade(&self.0))
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Encodes a value. An error fails the next save, because the methods of collections are infallible.
    pub(super) fn encode<T: Serialize + DeserializeOwned>(&self, value: &T) -> Option<Bytes> {
        self.check(Encoded::verified(value).and_then(admit))
    }

    /// Like [`CollectionHandle::encode`], for the key of a new entry.
    pub(super) fn encode_key<K: Serialize + DeserializeOwned>(&self, key: &K) -> Option<Bytes> {
        let bytes = self.check(key::encode(key))?;
        match wire::loss_as_key(key) {
            None => Some(bytes),
            loss => self.check(admit(Encoded { bytes, loss, has_hidden_loss: true, ..Encoded::default() })),
        }
    }

    pub(super) fn check(&self, encoded: Result<Bytes, impl std::fmt::Display>) -> Option<Bytes> {
        let failure = |reason| Failure::coded(500, STATE_MISMATCH, format!("an entry was not stored: {reason}"));
        encoded.map_err(|reason| self.lock().refuse(failure(reason))).ok()
    }
}

/// A flow journals a refusal, because earlier releases accepted such entries. They refused numbers without a step.
fn admit(entry: Encoded) -> Result<Bytes, String> {
    let needs_journal = entry.is_changed || entry.loss.is_some() && !entry.has_lost_number;
    match needs_journal.then(scope::journaling).flatten() {
        Some(replay) => replay.borrow_mut().admit_stored(entry),
        None => entry.lossless(),
    }
}

/// Panics if the stored entry does not fit `T`.
pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> T {
    nan::from_slice(json).unwrap_or_else(|error| misfit::<T>(&error))
}

/// Panics if the stored key does not fit `K`.
pub(super) fn decode_key<K: DeserializeOwned>(stored: &[u8]) -> K {
    key::decode_as(stored).unwrap_or_else(|reason| misfit::<K>(&reason))
}

pub(super) fn misfit<T>(error: &dyn std::fmt::Display) -> ! {
    let name = std::any::type_name::<T>();
    let error = crate::redact::without_value(&error.to_string());
    panic!("{STATE_MISMATCH}: a stored entry is not a `{name}`: {error}; convert it with the collection's `migrate`")
}

pub(super) fn shown_key(key: &[u8]) -> String {
    format!("`{:.SHOWN_KEY_CHARS_MAX$}`", key::to_json(key).unwrap_or_default())
}

/// Names a key in a panic, which has no metadata. Only a check before a deploy quotes it.
pub(super) fn some_key(key: &[u8]) -> String {
    if crate::redact::quotes_values() { format!("the key {}", shown_key(key)) } else { "a key".to_owned() }
}

fn hidden_key<K>(stored: &[u8]) -> ! {
    let key = some_key(stored);
    let name = std::any::type_name::<K>();
    panic!("{STATE_MISMATCH}: a map has {key} that a `{name}` cannot find; convert its keys with `Map::migrate`")
}

impl CollectionState {
    /// Returns the value of the field.
    pub(crate) fn json(&self) -> String {
        match (self.id, &self.inline) {
            (Some(_), Some(inline)) => inline.json.clone(),
            (Some(id), None) => String::from_utf8_lossy(&id.reference()).into_owned(),
            (None, Some(inline)) if !self.is_changed => inline.json.clone(),
            (None, _) => if self.is_log { "[]" } else { "{}" }.to_owned(),
        }
    }

    /// Panics if the map has keys of another type than `K`, because a lookup would miss their entries.
    ///
    /// Keys of one type sort together, so the ends of the map show a changed type. Only a partial migration can hide
    /// the old keys between new ones, and it marks the head. The check has no result, so a flow does not journal its
    /// reads.
    pub(super) fn check_keys<K: Serialize + DeserializeOwned>(&mut self) {
        let is_rekeying = self.head.is_some_and(|head| head.is_rekeying());
        // The rows are ahead of a replay, and the first execution has passed this check.
        if !(self.has_unchecked_keys || is_rekeying) || polling::is_replaying() {
            return;
        }
        let name = std::any::type_name::<K>();
        let stored = self.id.zip(self.source.as_ref());
        let head = self.head.or_else(|| stored.and_then(|(id, source)| source.head(id)));
        assert!(
            !head.is_some_and(|head| head.is_rekeying()),
            "{STATE_MISMATCH}: the keys of a map are only partly migrated to `{name}`; call `Map::migrate` until it returns `None`"
        );
        let Some((id, source)) = stored else { return };
        let mut is_clean = true;
        for kind in [QueryKind::Forward, QueryKind::Backward] {
            let to = Bytes::from_static(KEY_END);
            let query = EntryQuery { kind: kind.into(), id, from: Bytes::new(), to, limit: SAMPLED_KEYS };
            let sample = source.answer(&query).unwrap_or_else(|error| panic!("{error}"));
            for entry in sample.entries.iter().filter(|entry| super::fit::check_key::<K>(&entry.key) != EntryFit::Fits)
            {
                if !self.pending.contains_key(&entry.key) {
                    hidden_key::<K>(&entry.key);
                }
                is_clean = false;
            }
            if !sample.more {
                break;
            }
        }
        self.has_unchecked_keys = !is_clean;
    }

    /// Panics if the entry that a lookup of `key` has missed may be stored under an old key.
    pub(super) fn check_miss<K: Serialize + DeserializeOwned>(&mut self, key: &[u8]) {
        self.check_keys::<K>();
        let Some((id, source)) = self.id.zip(self.source.as_ref()) else { return };
        for other in other_spellings::<K>(key) {
            if self.pending.contains_key(&other) || polling::is_replaying() {
                continue;
            }
            let query = EntryQuery { kind: QueryKind::Get.into(), id, from: other, ..EntryQuery::default() };
            let answer = source.answer(&query).unwrap_or_else(|error| panic!("{error}"));
            if answer.entries.iter().any(|entry| entry.value.is_some()) {
                hidden_key::<K>(&query.from);
            }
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
        if !polling::is_in_step() {
            self.head = Some(head);
        }
        head
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<Bytes> {
        match self.pending.get(key) {
            Some(value) => value.clone(),
            // A flow would journal the whole key, although it has no row.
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
            self.write(key, old.as_ref(), value);
        }
        old
    }

    /// Changes the entry at `key` from `old` to `value`.
    pub(super) fn write(&mut self, key: Bytes, old: Option<&Bytes>, value: Option<Bytes>) {
        let mut head = self.head();
        self.begin_change();
        head.len = (head.len + u64::from(value.is_some())).saturating_sub(u64::from(old.is_some()));
        self.bytes_added += size(&key, value.as_ref()) - size(&key, old);
        if let Some(inline) = &mut self.inline {
            inline.changed.insert(key.clone());
        }
        if value.is_some() {
            self.gaps.split_at(&key);
        }
        if value.is_none() && key.len() > ENTRY_KEY_BYTES_MAX {
            // Such a key has no row, and a save would refuse its removal.
            self.pending.remove(&key);
        } else {
            self.pending.insert(key, value);
        }
        self.set_head(head);
    }

    pub(super) fn set_head(&mut self, head: CollectionHead) {
        self.begin_change();
        self.head = Some(head);
        self.is_changed = true;
    }

    /// Drops the unsaved entries below `key`.
    pub(super) fn discard_below(&mut self, key: &[u8]) {
        self.begin_change();
        let kept = self.pending.split_off(key);
        let dropped = std::mem::replace(&mut self.pending, kept);
        self.bytes_added -= total_size(&dropped);
        if let Some(inline) = &mut self.inline {
            inline.changed = inline.changed.split_off(key);
        }
    }

    /// Starts over under a new id, so that the cost does not depend on the number of entries.
    pub(super) fn clear(&mut self) {
        self.begin_change();
        self.replaced = self.replaced.or(self.id.take());
        self.pending.clear();
        self.gaps = PendingGaps::default();
        self.bytes_added = 0;
        self.inline = None;
        self.has_unchecked_keys = false;
        self.set_head(CollectionHead { is_log: self.is_log, ..CollectionHead::default() });
    }

    /// Remembers the saved contents before their first change.
    fn begin_change(&mut self) {
        if self.saved.is_none() {
            self.saved = Some(SavedContents {
                id: self.id,
                head: self.head,
                pending: self.pending.clone(),
                bytes_added: self.bytes_added,
                inline: self.inline.clone(),
                has_unchecked_keys: self.has_unchecked_keys,
            });
        }
    }

    /// Makes the current contents the saved ones.
    fn end_change(&mut self) {
        self.is_changed = false;
        self.saved = None;
        self.gaps = PendingGaps::default();
    }

    /// Drops the changes since the last save, including the refused ones.
    pub(super) fn revert(&mut self) {
        self.fault = None;
        let Some(saved) = self.saved.take() else { return };
        self.id = saved.id;
        self.head = saved.head;
        self.pending = saved.pending;
        self.gaps = PendingGaps::default();
        self.bytes_added = saved.bytes_added;
        self.inline = saved.inline;
        self.has_unchecked_keys = saved.has_unchecked_keys;
        self.replaced = None;
        self.is_changed = false;
    }

    pub(super) fn refuse(&mut self, failure: Failure) {
        self.fault.get_or_insert(failure);
    }

    /// Returns the failure of a refused change, and lets later saves succeed.
    pub(crate) fn take_refusal(&mut self) -> Option<Failure> {
        let failure = self.fault.as_ref().and_then(|_| self.excess());
        self.fault = None;
        failure
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_changed || self.needs_id
    }

    /// Returns the number of entries that the handler has changed.
    fn changed_count(&self) -> usize {
        self.inline.as_ref().map_or(self.pending.len(), |inline| inline.changed.len())
    }

    fn excess(&self) -> Option<Failure> {
        let oversized = || match &self.inline {
            None => self.pending.iter().find_map(|(key, value)| entry_excess(key, value.as_ref())),
            Some(inline) => {
                let mut checked = inline.changed.difference(&inline.oversized);
                checked.find_map(|key| entry_excess(key, self.pending.get(key)?.as_ref()))
            }
        };
        let mut failure = self.fault.clone().or_else(|| self.is_due().then(oversized).flatten())?;
        failure.message = format!("field `{}`: {}", self.field.as_deref().unwrap_or_default(), failure.message);
        Some(failure)
    }

    /// Saves the entries as a plain map or list, if the journal did so and a plain value can hold them.
    fn save_plain(&mut self, fields: &mut Fields) {
        let needs_rows = self.id.is_some() || self.needs_id || self.replaced.is_some();
        let is_closed = self.head.is_some_and(|head| head.closed);
        if !self.is_changed || needs_rows || is_closed {
            return;
        }
        let json = if self.is_log { Some(inline::write_list(&self.pending)) } else { inline::write_map(&self.pending) };
        let (Some(field), Some(json)) = (self.field.clone(), json) else { return };
        self.pending.retain(|_, value| value.is_some());
        fields.insert(field, json.clone().into());
        self.inline = Some(InlineEntries::new(json, &self.pending));
        self.end_change();
    }

    /// Takes the entries that become rows, and leaves the others in the field. Moving inline entries uses up `budget`.
    fn take_rows(&mut self, budget: &mut usize) -> Result<PendingEntries, Failure> {
        let (Some(inline), Some(id)) = (self.inline.take(), self.id) else {
            return Ok(std::mem::take(&mut self.pending));
        };
        let mut unbounded = usize::MAX;
        let budget = if self.conversion == Conversion::Whole { &mut unbounded } else { budget };
        let rows = inline.take_chunk(&mut self.pending, budget);
        if !self.pending.is_empty() {
            let rest = if self.is_log { inline::write_runs(&self.pending) } else { inline::write_map(&self.pending) };
            let text = "a key of a plain map does not serialize as a string, number or boolean";
            let rest = rest.ok_or_else(|| Failure::coded(500, STATE_MISMATCH, text))?;
            self.inline = Some(InlineEntries::new(id.reference_with_rest(&rest), &self.pending));
        }
        Ok(rows)
    }
}

fn total_size(entries: &PendingEntries) -> i64 {
    entries.iter().map(|(key, value)| size(key, value.as_ref())).sum()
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
    let mut inline_bytes = 0;
    for mut state in collections.iter().map(CollectionHandle::lock) {
        if state.conversion == Conversion::Plain {
            state.save_plain(fields);
        }
        state.excess().map_or(Ok(()), Err)?;
        count += state.changed_count();
        inline_bytes += state.inline.as_ref().filter(|_| state.is_due()).map_or(0, |inline| inline.json.len());
    }
    if count > ENTRY_CHANGES_MAX {
        let text = format!("one commit may change at most {ENTRY_CHANGES_MAX} entries of collections, not {count}");
        return Err(Failure::coded(413, TOO_LARGE, text));
    }
    let mut changes = Vec::new();
    let mut budget = inline::chunk_bytes(inline_bytes);
    for mut state in collections.iter().map(CollectionHandle::lock).filter(|state| state.is_due()) {
        let (Some(field), Some(head)) = (state.field.clone(), state.head) else {
            return Err(Failure::coded(500, STATE_MISMATCH, "a changed collection is not a field of the object"));
        };
        changes.extend(state.replaced.take().map(|id| CollectionChange { id, removed: true, ..Default::default() }));
        if state.id.is_none() && (state.needs_id || head.end() > 0 || head.closed) {
            state.id = Some(create());
            state.source = Some(source.get_or_insert_default().clone());
        }
        let entries = state.take_rows(&mut budget)?.into_iter().map(|(key, value)| EntryChange { key, value });
        let rest_bytes = total_size(&state.pending);
        let bytes_added = std::mem::replace(&mut state.bytes_added, rest_bytes) - rest_bytes;
        changes.extend(state.id.map(|id| CollectionChange {
            id,
            head,
            bytes_added,
            entries: entries.collect(),
            removed: false,
        }));
        state.end_change();
        state.needs_id = false;
        fields.insert(field, state.json().into());
    }
    Ok(changes)
}
