//! The whole state of one object as it is stored, and the edit that restores it. Since level 14.

use std::ops::ControlFlow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};

use crate::collection::{CollectionHead, CollectionId, CollectionRow, EntryChange, KEY_END, index_key, row_key};
use crate::command::{Occupy, StateVersion};
use crate::id::ObjectId;
use crate::occupancy;
use crate::table::{self, Entries, Fields, LogRestore, Objects, RestoredLogs};
use crate::view::{RawView, ReadError, View as _};

/// Maximum entries of an [`EntryChunk`].
const CHUNK_ENTRIES_MAX: usize = 2_000;
/// A chunk ends after the entry that reaches this size, in bytes.
const CHUNK_BYTES_SOFT_MAX: usize = 1 << 20;

/// The state of an object, without the entries of its collections. [`EntryChunk`] reads those.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateImage {
    pub version: StateVersion,
    /// See [`table::ObjectRow::life`].
    pub life: u64,
    /// Includes the records of the SDK and the references to collections.
    pub fields: Fields,
    /// The collections that a field refers to, in the order of those fields. Each log has all its restores.
    pub collections: Vec<CollectionRow>,
    /// The `occupied` turns whose latest run had the argument `true`.
    pub occupied: Vec<String>,
}

impl StateImage {
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn read(view: &dyn RawView, object: &ObjectId) -> Result<Self, ReadError> {
        let row = view.get::<Objects>(object)?.unwrap_or_default();
        let fields = table::fields(view, object, &row)?;
        let version = row.version();
        let mut collections = row.collections;
        collections.retain(|collection| collection.field.is_some());
        collections.sort_by(|a, b| a.field.cmp(&b.field));
        for log in collections.iter_mut().filter(|collection| collection.head.is_log) {
            log.restores = log.history(view.get::<RestoredLogs>(&log.id)?.unwrap_or_default()).restores;
        }
        let occupied = occupancy::occupied_turns(view, object)?;
        Ok(Self { version, life: row.life, fields, collections, occupied })
    }

    #[must_use]
    pub fn exists(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Returns the [`ImageDigest`], for a view that cannot change meanwhile.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn digest(&self, view: &dyn RawView, object: &ObjectId) -> Result<String, ReadError> {
        let mut digest = ImageDigest::new(self);
        for collection in &self.collections {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let chunk = EntryChunk::read(view, object, collection, &from)?;
                digest.add(&chunk);
                next = chunk.next;
            }
        }
        Ok(digest.finish())
    }
}

/// Consecutive entries of a collection, with their encoded keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryChunk {
    pub entries: Vec<EntryChange>,
    /// The key at which the next chunk starts.
    pub next: Option<Bytes>,
}

impl EntryChunk {
    /// Estimates the number of full chunks in a collection.
    #[must_use]
    pub fn count(collection: &CollectionRow) -> u64 {
        (collection.head.len / CHUNK_ENTRIES_MAX as u64).max(collection.bytes / CHUNK_BYTES_SOFT_MAX as u64)
    }

    /// Reads up to 2,000 entries or about 1 MiB from the key `from` on. An empty key selects the first chunk.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn read(
        view: &dyn RawView,
        object: &ObjectId,
        collection: &CollectionRow,
        from: &[u8],
    ) -> Result<Self, ReadError> {
        let first = index_key(collection.head.first);
        let from = if collection.head.has_trimmed(from) { &first } else { from };
        let mut chunk = Self::default();
        let mut bytes = 0;
        let end = row_key(object, collection.id, KEY_END);
        view.scan_bytes::<Entries>(&row_key(object, collection.id, from), &end, &mut |(_, _, key), entry| {
            if chunk.entries.len() == CHUNK_ENTRIES_MAX || bytes >= CHUNK_BYTES_SOFT_MAX {
                chunk.next = Some(key);
                return ControlFlow::Break(());
            }
            bytes += key.len() + entry.value.len();
            chunk.entries.push(EntryChange { key, value: Some(entry.value) });
            ControlFlow::Continue(())
        })?;
        Ok(chunk)
    }
}

/// The SHA-256 of an object's content. It omits what a restore changes: the version, the nonces of collections, the
/// epochs of logs and the marks of streaming steps.
pub struct ImageDigest(Sha256);

impl ImageDigest {
    #[must_use]
    pub fn new(image: &StateImage) -> Self {
        let mut digest = Self(Sha256::new());
        for (name, value) in &image.fields {
            let neutral = CollectionId::referred_by(value).map(|id| CollectionId { nonce: 0, ..id }.replacing(value));
            digest.write(b'f', name.as_bytes(), neutral.as_ref().unwrap_or(value));
        }
        for CollectionRow { field, head, .. } in &image.collections {
            let head = CollectionHead { streamed: 0, stream_tag: 0, ..*head };
            digest.write(b'c', field.as_deref().unwrap_or_default().as_bytes(), &head.encode_to_vec());
        }
        digest
    }

    /// Adds the next chunk. The caller adds all chunks of each collection of the image, in order.
    pub fn add(&mut self, chunk: &EntryChunk) {
        for entry in &chunk.entries {
            self.write(b'e', &entry.key, entry.value.as_deref().unwrap_or_default());
        }
        if chunk.next.is_none() {
            self.0.update(b".");
        }
    }

    #[must_use]
    pub fn finish(self) -> String {
        URL_SAFE_NO_PAD.encode(self.0.finalize())
    }

    fn write(&mut self, kind: u8, name: &[u8], value: &[u8]) {
        self.0.update([kind]);
        for part in [name, value] {
            self.0.update((part.len() as u64).to_be_bytes());
            self.0.update(part);
        }
    }
}

/// Marks a [`crate::command::StateEdit`] as a step of a restore. Its encoding follows that of the edit, which holds the
/// expected version and all fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreMark {
    #[prost(message, optional, tag = "7")]
    pub step: Option<RestoreStep>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreStep {
    /// Whether the step only stages entries, and leaves the state as it is.
    #[prost(bool, tag = "1")]
    pub is_chunk: bool,
    /// If the edit expects no version, the time at which the object was seen absent, in ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub absent_at: u64,
    #[prost(message, repeated, tag = "3")]
    pub collections: Vec<CollectionLoad>,
    /// The [`StateImage::life`] of the earlier state.
    #[prost(fixed64, tag = "4")]
    pub life: u64,
    /// For each [`StateImage::occupied`], the command that applies if its members have left since. Since level 17.
    #[prost(message, repeated, tag = "5")]
    pub departures: Vec<Occupy>,
}

/// Entries for a collection under its new id. A chunk sets only the first three fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CollectionLoad {
    #[prost(message, required, tag = "1")]
    pub id: CollectionId,
    /// Whether an earlier chunk has created the collection.
    #[prost(bool, tag = "2")]
    pub is_staged: bool,
    /// In ascending order of their keys.
    #[prost(message, repeated, tag = "3")]
    pub entries: Vec<EntryChange>,
    /// The number of rows of the complete collection.
    #[prost(uint64, tag = "4")]
    pub rows: u64,
    #[prost(message, required, tag = "5")]
    pub head: CollectionHead,
    /// The restores of a log before this one.
    #[prost(message, repeated, tag = "6")]
    pub restores: Vec<LogRestore>,
}
