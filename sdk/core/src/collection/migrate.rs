//! Rewrites the entries that no longer fit the types of their collection.

use abide_model::collection::{CollectionHead, KEY_END};
use abide_model::error::CONFLICT;
use abide_model::protocol::Failure;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cursor::EntryCursor;
use super::defaults::with_random_defaults;
use super::fit::{EntryFit, check_key};
use super::handle::{decode, misfit, shown_key};
use super::{Log, Map, key};
use crate::redact::with_values;

/// Maximum entries that one call reads. Each can cause two changes.
const CHUNK_ENTRIES_MAX: usize = 1_000;
/// A chunk ends after the entry that reaches this size, in bytes.
const CHUNK_BYTES_SOFT_MAX: usize = 2 << 20;

/// The entries that one call migrates.
struct Chunk {
    entries: Vec<(Bytes, Bytes)>,
    /// The key at which the next chunk starts.
    next: Option<Bytes>,
}

impl Chunk {
    fn read(cursor: EntryCursor<'_>) -> Self {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (key, value) in cursor {
            if entries.len() == CHUNK_ENTRIES_MAX || bytes >= CHUNK_BYTES_SOFT_MAX {
                return Self { entries, next: Some(key) };
            }
            bytes += key.len() + value.len();
            entries.push((key, value));
        }
        Self { entries, next: None }
    }
}

fn fits<V: DeserializeOwned>(value: &[u8]) -> bool {
    serde_json::from_slice::<V>(value).is_ok()
}

impl<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Map<K, V> {
    /// Rewrites the entries whose key or value no longer fits the map's types. In a turn, it also stores the members
    /// with a random default that the other entries lack.
    ///
    /// `convert` receives such an entry in its old types, and returns the new entry, or `None` to remove it. Use
    /// `serde_json::Value` to accept any stored form.
    ///
    /// One call reads up to 1,000 entries or about 2 MiB. Pass `None` as `from` at first. The result is the `from` of
    /// the next call, or `None` at the end of the map. Once a call has changed a key, lookups that find no entry panic
    /// until a call reaches the end.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// use abide::Map;
    /// use abide::prelude::*;
    ///
    /// #[object]
    /// struct Club {
    ///     /// Earlier releases stored a `Map<u64, u64>`.
    ///     points: Map<String, u64>,
    /// }
    ///
    /// #[handlers]
    /// impl Club {
    ///     fn upgrade(&mut self, cx: &mut Turn, from: Option<String>) {
    ///         let convert = |member: u64, points: u64| Some((member.to_string(), points));
    ///         if let Some(next) = self.points.migrate(from, convert) {
    ///             let key = cx.key().to_owned();
    ///             cx.object::<Self>(key).upgrade(Some(next)).send();
    ///         }
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// If a new key belongs to another entry already, the invocation fails with 409 and changes nothing.
    ///
    /// # Panics
    /// Panics if an entry fits neither the new types nor the old ones, or if `from` is not a result of this method.
    #[must_use = "the migration is incomplete until it returns `None`"]
    pub fn migrate<OldK: DeserializeOwned, OldV: DeserializeOwned>(
        &mut self,
        from: Option<String>,
        mut convert: impl FnMut(OldK, OldV) -> Option<(K, V)>,
    ) -> Option<String> {
        let position = |json: String| key::from_json(&json).unwrap_or_else(|reason| panic!("`from`: {reason}"));
        let from = from.map(position).unwrap_or_default();
        let chunk = Chunk::read(EntryCursor::new(&self.handle, from, Bytes::from_static(KEY_END)));
        let mut has_rekeyed = false;
        for (old_key, old_value) in chunk.entries {
            if check_key::<K>(&old_key) == EntryFit::Fits && fits::<V>(&old_value) {
                if let Some(value) = with_random_defaults::<V>(&old_value) {
                    self.handle.lock().write(old_key, Some(&old_value), Some(value));
                }
                continue;
            }
            let decoded = key::decode_as(&old_key).unwrap_or_else(|reason| misfit::<OldK>(&reason));
            let converted = convert(decoded, decode(&old_value));
            self.handle.lock().replace(old_key.clone(), None);
            let Some((key, value)) = converted else { continue };
            let key = self.handle.check(key::encode(&key))?;
            let value = self.handle.encode(&value)?;
            has_rekeyed |= key != old_key;
            let mut state = self.handle.lock();
            if state.replace(key.clone(), Some(value)).is_some() {
                let old = shown_key(&old_key);
                let new = shown_key(&key);
                let failure =
                    Failure::coded(409, CONFLICT, "an entry cannot move, because another entry has its new key.");
                state.refuse(with_values(failure, format!("the entry at {old} would move to {new}")));
            }
        }
        let mut state = self.handle.lock();
        let head = state.head();
        let is_rekeying = chunk.next.is_some() && (has_rekeyed || head.is_rekeying());
        if is_rekeying != head.is_rekeying() {
            state.set_head(CollectionHead { closed: is_rekeying, ..head });
        }
        key::to_json(&chunk.next?)
    }
}

impl<T: Serialize + DeserializeOwned> Log<T> {
    /// Rewrites the entries that no longer fit `T`, as [`Map::migrate`] does. They keep their indices, and the log may
    /// be closed.
    ///
    /// Pass 0 as `from` at first. The result is the `from` of the next call, or `None` at the end of the log.
    ///
    /// # Panics
    /// Panics if an entry fits neither `T` nor `Old`.
    #[must_use = "the migration is incomplete until it returns `None`"]
    pub fn migrate<Old: DeserializeOwned>(&mut self, from: u64, mut convert: impl FnMut(Old) -> T) -> Option<u64> {
        let chunk = Chunk::read(self.cursor(from, u64::MAX));
        for (key, old) in chunk.entries {
            let value = match fits::<T>(&old) {
                true => with_random_defaults::<T>(&old),
                false => Some(self.handle.encode(&convert(decode(&old)))?),
            };
            if value.is_some() {
                self.handle.lock().write(key, Some(&old), value);
            }
        }
        chunk.next?.last_chunk().copied().map(u64::from_be_bytes)
    }
}
