//! The durable ordered map.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, RangeBounds};

use abide_model::collection::entry_excess;
use bytes::Bytes;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::defaults::read_entry;
use super::fit::check_map_entry;
use super::handle::{CollectionHandle, FieldEntries, decode};
use super::inline::PendingEntries;
use super::key;
use super::range::MapRange;
use super::stored_order::{StoredOrder, encode_bound};
use crate::json::dropped::{RecodedValue, count_dropped_values};
use crate::json::{Structure, ValueType, is_same, marks, recode};
use crate::polling;
use crate::proof::TypeProof;
use crate::state::merge::{entry_shape, merge_entry};
use crate::state::nan;
use crate::warned::WarnedSubjects;

/// An ordered map that stores each entry in a row of its own, for use as a field of an object or workflow.
///
/// A handler reads only the entries that it uses and writes only those that it changes, so its cost does not grow with
/// the map. Changes commit with the other fields, or are dropped with them.
///
/// ```
/// # extern crate abide_sdk as abide;
/// use abide::Map;
/// use abide::prelude::*;
///
/// #[object]
/// struct Ledger {
///     balances: Map<String, i64>,
/// }
///
/// #[handlers]
/// impl Ledger {
///     fn credit(&mut self, _cx: &mut Turn, (account, amount): (String, i64)) -> i64 {
///         let balance = self.balances.get(&account).unwrap_or(0) + amount;
///         self.balances.insert(account, balance);
///         balance
///     }
///
///     fn page(&self, _cx: &Read, from: String) -> Vec<(String, i64)> {
///         self.balances.range(from..).take(100).collect()
///     }
/// }
/// # fn main() {}
/// ```
///
/// Keys are strings, numbers, booleans, unit enums, or tuples and newtypes of them.
///
/// A flow journals every read, so scan large ranges in turns. After each wait, a shared flow reads the current entries.
/// An iteration that spans a wait continues with them, and fails the invocation with 409 if the map was cleared
/// meanwhile.
///
/// A key may have 1 KiB and a value 1 MiB. One turn, or a flow between two awaits, may change 10,000 entries. Exceeding
/// a limit fails the invocation with 413, and so does a key or value that does not encode, with 500.
///
/// # Order
/// [`Map::range`] and [`Map::iter`] follow the key's `Ord`. The rows are stored in the order of the key's JSON, so
/// their cost depends on the type:
///
/// | key | a range reads |
/// |---|---|
/// | numbers, strings, `Millis`, UUIDs, dates, their tuples and newtypes, and `Reverse` of any of these | the entries that it yields |
/// | a tuple that starts with such elements, such as `(Reverse<u64>, String)` | also the entries that share those elements |
/// | other keys, such as enums whose variants are not in alphabetical order, IP addresses, decimals and formatted times | the whole map |
///
/// The map compares sample keys to find the case. It panics if it reads keys that contradict the samples, which takes a
/// handwritten `Ord` or `Serialize` that treats a few values specially.
///
/// # Changed types
/// A field that was stored as a `BTreeMap` or `HashMap` can become a `Map`. Each commit that changes it moves up to 8
/// MiB of its entries to rows. An entry that exceeds the limits above stays in the field, where handlers can still
/// read, change and remove it.
///
/// [`Map::migrate`] converts or removes the entries that no longer fit `K` or `V`.
///
/// A key type that begins to rewrite some keys, for example to lowercase, also needs [`Map::migrate`]. Until then,
/// lookups can miss those entries. `--check` names them before the deploy.
///
/// # Panics
/// Reading, replacing or removing an entry panics if it does not fit `K` or `V`, so the entry stays stored. A bounded
/// range, and a lookup that finds no entry, also panic if one of the first or last eight keys does not fit `K`, because
/// the entry may be stored under an old key. So does a lookup whose entry is stored under an alias of a variant.
pub struct Map<K, V>(StoredOrder<K, V>);

impl<K, V> Map<K, V> {
    /// Creates an empty map.
    #[must_use]
    pub fn new() -> Self {
        Self(StoredOrder { handle: CollectionHandle::new(false), types: PhantomData })
    }

    /// Returns the number of entries without reading them.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.handle.current().lock().head().len
    }

    /// Returns whether the map has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !CollectionHandle::is_saving() && self.len() == 0
    }

    /// Removes all entries. This counts as one change, and the rows are deleted in the background.
    pub fn clear(&mut self) {
        self.handle.lock().clear();
    }

    /// Drops the unsaved changes of this map: those of the turn, or those since the flow last saved its state.
    ///
    /// A flow calls it after [`crate::Flow::save`] has refused the changes, and can then compensate.
    pub fn revert(&mut self) {
        self.handle.lock().revert();
    }
}

impl<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Map<K, V> {
    /// Returns a copy of the value. Call [`Map::insert`] to store a changed one.
    #[must_use]
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.stored(key).map(|value| read_entry(&value))
    }

    /// Returns whether the map has an entry for `key`.
    #[must_use]
    pub fn contains_key<Q: Serialize + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.stored(key).is_some()
    }

    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let key = self.handle.encode_key(&key)?;
        let value = self.handle.encode(&value)?;
        self.replace(key, Some(value))
    }

    /// Removes an entry, and returns its value.
    pub fn remove<Q: Serialize + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.replace(key::encode(key).ok()?, None)
    }

    /// Returns the entries in the order of their JSON, which never needs a sort.
    #[must_use]
    pub fn stored_order(&self) -> &StoredOrder<K, V> {
        self
    }

    fn stored<Q: Serialize + ?Sized>(&self, key: &Q) -> Option<Bytes> {
        let key = key::encode(key).ok()?;
        let current = self.handle.current();
        let mut state = current.lock();
        let value = state.get(&key);
        if value.is_none() {
            state.check_miss::<K>(&key);
        }
        value
    }

    fn replace(&mut self, key: Bytes, value: Option<Bytes>) -> Option<V> {
        let mut state = self.handle.lock();
        let Some(old) = state.replace(key.clone(), value.clone()) else {
            state.check_miss::<K>(&key);
            return None;
        };
        drop(state);
        let replaced: V = decode(&old);
        // A handwritten `Serialize` may consume its value, which the caller is about to receive.
        let encode = || {
            let copy = if TypeProof::of::<V>().is_plain { None } else { Some(nan::from_slice::<V>(&old).ok()?) };
            let value = copy.as_ref().unwrap_or(&replaced);
            if marks::has_marks(&old) { marks::to_string(value) } else { serde_json::to_string(value) }.ok()
        };
        if old.contains(&b'{')
            && let Ok(stored) = str::from_utf8(&old)
            && let Some(loaded) = encode()
            && let unknown @ 1.. = count_dropped_values(stored, &loaded)
        {
            let old = RecodedValue { stored, loaded: &loaded, recode: &recode::<V> };
            // A removal warns too, because the handler may insert the value again.
            if value.and_then(|value| self.keep_members(key, old, &value)).unwrap_or(0) < unknown {
                warn_of_dropped_members(std::any::type_name::<V>());
            }
        }
        Some(replaced)
    }

    /// Adds the unknown members in the unchanged parts of `old` to the entry that has replaced it. Returns their number.
    fn keep_members(&mut self, key: Bytes, old: RecodedValue<'_>, value: &Bytes) -> Option<usize> {
        let changed = str::from_utf8(value).ok()?;
        let structure =
            |json: &str| nan::from_slice::<V>(json.as_bytes()).map(|copy| Structure::of(&copy)).unwrap_or_default();
        let merged = merge_entry(old, changed, entry_shape::<V>, structure);
        let entry = Bytes::from(merged.clone());
        // The elements of a set have another order after a load, so the merge can pair the wrong ones.
        if !is_same(recode::<V>(&merged)?, changed) || entry_excess(&key, Some(&entry)).is_some() {
            return None;
        }
        if polling::is_replaying() {
            polling::encoded(&merged, ValueType::Decodable(recode::<V>));
        }
        self.handle.lock().write(key, Some(value), Some(entry));
        Some(count_dropped_values(&merged, changed))
    }
}

fn warn_of_dropped_members(entry_type: &str) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();
    if WARNED.insert([entry_type, ""]) {
        tracing::warn!(
            entry_type,
            "a write drops members of a map's entry that this build does not know or has renamed"
        );
    }
}

impl<K: Ord + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Map<K, V> {
    /// Iterates over a range of keys in [order](Map#order), reading entries as it goes. Use `rev` to start at the end.
    ///
    /// Bounds that ascend only in [stored order](Map::stored_order) select their entries in that order.
    ///
    /// # Panics
    /// Panics if a bound is not a valid key.
    pub fn range<Q, R>(&self, range: R) -> impl DoubleEndedIterator<Item = (K, V)> + use<'_, K, V, Q, R>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
        R: RangeBounds<Q>,
    {
        let entries =
            MapRange::new::<Q>(&self.handle, encode_bound(range.start_bound()), encode_bound(range.end_bound()));
        entries.map(|(key, value)| (key, read_entry(&value)))
    }

    /// Iterates over all entries, like [`Map::range`].
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (K, V)> {
        self.range::<K, _>(..)
    }
}

/// Method calls fall back to the target if `K` is not `Ord`, so such maps have `range` and `iter` too.
impl<K, V> Deref for Map<K, V> {
    type Target = StoredOrder<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

/// Shows no entries, because a read would change the journal of a flow.
impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map").finish_non_exhaustive()
    }
}

impl<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Extend<(K, V)> for Map<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

/// Fails unless the map is saved as a field of its object.
impl<K, V> Serialize for Map<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.handle.save(serializer)
    }
}

impl<'de, K: Serialize + DeserializeOwned, V: DeserializeOwned> Deserialize<'de> for Map<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = |entries: FieldEntries<'_>| match entries {
            FieldEntries::Plain(map) => {
                serde_json::Deserializer::from_str(map).deserialize_map(PlainMap::<K, V>(map, PhantomData))
            }
            // These values may be migrated like those in rows, so they need not fit.
            FieldEntries::Rest(map) => {
                serde_json::Deserializer::from_str(map).deserialize_map(PlainMap::<K, IgnoredAny>(map, PhantomData))
            }
        };
        let handle = CollectionHandle::load(deserializer, false, check_map_entry::<K, V>, read)
            .inspect_err(|_| crate::shape::saw_map::<K, V>())?;
        Ok(Self(StoredOrder { handle, types: PhantomData }))
    }
}

/// Reads a stored `BTreeMap` or `HashMap`, whose text it holds.
struct PlainMap<'a, K, V>(&'a str, PhantomData<(K, V)>);

impl<'de, K: Serialize + DeserializeOwned, V: DeserializeOwned> Visitor<'de> for PlainMap<'de, K, V> {
    type Value = PendingEntries;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = PendingEntries::new();
        while let Some((key, value)) = map.next_entry::<K, &RawValue>()? {
            nan::from_slice::<V>(value.get().as_bytes()).map_err(A::Error::custom)?;
            let key = key::encode(&key).map_err(A::Error::custom)?;
            entries.insert(key, Some(Bytes::copy_from_slice(marks::with_mark(self.0, value.get()).as_bytes())));
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Batch {
        #[serde(serialize_with = "drain")]
        rows: RefCell<Vec<u8>>,
    }

    fn drain<S: serde::Serializer>(rows: &RefCell<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(rows.take())
    }

    #[test]
    fn removed_entry_is_not_consumed() {
        let mut batches = Map::<u8, Batch>::default();
        batches.insert(1, Batch { rows: vec![7].into() });
        assert_eq!(batches.remove(&1).unwrap().rows.take(), [7]);
    }
}
