//! The rows of new invocations, grouped by invocation.
//!
//! A short flow inserts nine rows into four tables, and deletes them a few milliseconds later. An ordered map would
//! search and rebalance for each of these writes. Here the writes of a command share one hash lookup, and rows are
//! sorted only for a scan or a checkpoint.
//!
//! Only an insert adds a row. No layer below has a value for its key, so a delete needs no tombstone.

use abide_model::id::InvocationId;
use abide_model::table::{Invocations, Journals, Listings, Ready, StatusKind, Table as _};
use abide_model::view::{RowKey, Write, WriteOp};
use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::layer::{Layer, cost};

/// Invocations from which all rows move to the ordered map. It bounds the work of a scan.
const INVOCATIONS_MAX: usize = 2_048;
/// Entries of one journal. Later entries go to the ordered map.
const JOURNAL_ENTRIES_MAX: usize = 32;
/// Initial capacity of a journal. It fits three steps.
const JOURNAL_ENTRIES_EXPECTED: usize = 6;
/// The second byte of the keys that list running invocations.
const RUNNING: u8 = StatusKind::Running as u8;

type EncodedId = [u8; InvocationId::LEN];

/// The hash order never shows, because rows leave only through a [`Layer`].
#[derive(Debug, Default)]
pub(super) struct RecentInvocations {
    /// Positions in `records`.
    by_id: FxHashMap<EncodedId, usize>,
    records: Vec<InvocationRows>,
    /// The positions of records without rows. New invocations reuse their memory.
    unused: Vec<usize>,
    /// The position of the last write. Most commands write the rows of only one invocation.
    last_written: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct InvocationRows {
    id: EncodedId,
    /// The number of values in the other fields.
    count: usize,
    invocation: Option<Bytes>,
    ready: Option<Bytes>,
    journal: Vec<Option<Bytes>>,
    listing: Option<Bytes>,
    listing_key: RowKey,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RowPlace {
    Invocation,
    Ready,
    Journal(usize),
    Listing,
}

impl RecentInvocations {
    /// Returns the memory that a [`Layer`] would count for these rows.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.by_id.len() >= INVOCATIONS_MAX
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&Bytes> {
        let (id, place) = locate(key)?;
        let rows = &self.records[self.position(id)?];
        match place {
            RowPlace::Invocation => rows.invocation.as_ref(),
            RowPlace::Ready => rows.ready.as_ref(),
            RowPlace::Journal(index) => rows.journal.get(index)?.as_ref(),
            RowPlace::Listing => rows.listing.as_ref().filter(|_| *rows.listing_key == *key),
        }
    }

    #[inline]
    fn position(&self, id: &EncodedId) -> Option<usize> {
        let is_last = self.records.get(self.last_written).is_some_and(|rows| rows.count > 0 && rows.id == *id);
        if is_last { Some(self.last_written) } else { self.by_id.get(id).copied() }
    }

    /// Returns the position of an empty record for `id`. The caller must add a row to it.
    fn add_record(&mut self, id: EncodedId) -> usize {
        let position = self.unused.pop().unwrap_or_else(|| {
            self.records.push(InvocationRows::default());
            self.records.len() - 1
        });
        self.records[position].id = id;
        self.by_id.insert(id, position);
        position
    }

    /// Applies a write and takes its contents. Returns `false` and leaves it intact if it belongs to the layer below.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "its only caller runs it for every write")]
    pub(super) fn absorb(&mut self, Write { key, op }: &mut Write) -> bool {
        let key_len = key.len();
        let Some((id, place)) = locate(key) else { return false };
        let is_insert = matches!(op, WriteOp::Insert(_));
        let position = match self.position(id) {
            Some(position) => position,
            None if is_insert && place == RowPlace::Invocation => self.add_record(*id),
            None => return false,
        };
        self.last_written = position;

        let rows = &mut self.records[position];
        let slot = if is_insert { rows.make_slot(place, key) } else { rows.slot(place, key) };
        let Some(slot) = slot.filter(|slot| is_insert || slot.is_some()) else { return false };
        let previous = slot.take();
        if let WriteOp::Put(value) | WriteOp::Insert(value) = op {
            self.bytes += cost(key_len, Some(value));
            *slot = Some(std::mem::take(value));
            rows.count += 1;
        }
        if let Some(previous) = &previous {
            self.bytes -= cost(key_len, Some(previous));
            rows.count -= 1;
        }
        if rows.count == 0 {
            rows.journal.clear();
            self.by_id.remove(&rows.id);
            self.unused.push(position);
        }
        true
    }

    pub(super) fn move_into(&mut self, layer: &mut Layer) {
        self.copy_into(layer, &[], &[u8::MAX]);
        self.by_id.clear();
        self.records = Vec::new();
        self.unused.clear();
        self.bytes = 0;
    }

    /// Adds the rows in `[from, to)` to `layer`.
    pub(super) fn copy_into(&self, layer: &mut Layer, from: &[u8], to: &[u8]) {
        if self.by_id.is_empty() {
            return;
        }
        let overlaps = |prefix: &[u8]| prefix < to && (from <= prefix || from.starts_with(prefix));
        let mut copy = |parts: &[&[u8]], value: &Option<Bytes>| {
            let Some(value) = value else { return };
            let mut key = RowKey::new();
            parts.iter().for_each(|part| key.extend(part));
            if (from..to).contains(&&*key) {
                layer.apply(Write { key, op: WriteOp::Insert(value.clone()) });
            }
        };
        let records = || self.by_id.values().map(|position| &self.records[*position]);
        if overlaps(&[Invocations::TAG]) {
            records().for_each(|rows| copy(&[&[Invocations::TAG], &rows.id], &rows.invocation));
        }
        if overlaps(&[Ready::TAG]) {
            records().for_each(|rows| copy(&[&[Ready::TAG], &rows.id], &rows.ready));
        }
        if overlaps(&[Listings::TAG, RUNNING]) {
            records().for_each(|rows| copy(&[&rows.listing_key], &rows.listing));
        }
        let mut copy_journal = |rows: &InvocationRows| {
            for (index, entry) in (0_u32..).zip(&rows.journal) {
                copy(&[&[Journals::TAG], &rows.id, &index.to_be_bytes()], entry);
            }
        };
        if let Some(id) = journal_of(from).filter(|id| journal_of(to) == Some(id)) {
            if let Some(position) = self.position(id) {
                copy_journal(&self.records[position]);
            }
        } else if overlaps(&[Journals::TAG]) {
            records().for_each(copy_journal);
        }
    }
}

impl InvocationRows {
    #[inline]
    fn slot(&mut self, place: RowPlace, key: &RowKey) -> Option<&mut Option<Bytes>> {
        match place {
            RowPlace::Invocation => Some(&mut self.invocation),
            RowPlace::Ready => Some(&mut self.ready),
            RowPlace::Journal(index) => self.journal.get_mut(index),
            RowPlace::Listing => (self.listing_key == *key).then_some(&mut self.listing),
        }
    }

    /// As [`InvocationRows::slot`], but adds the slot if there is room. A new listing takes `key`.
    #[inline]
    fn make_slot(&mut self, place: RowPlace, key: &mut RowKey) -> Option<&mut Option<Bytes>> {
        match place {
            RowPlace::Journal(index) if index == self.journal.len() && index < JOURNAL_ENTRIES_MAX => {
                if index == 0 {
                    self.journal.reserve_exact(JOURNAL_ENTRIES_EXPECTED);
                }
                self.journal.push(None);
                self.journal.last_mut()
            }
            RowPlace::Listing if self.listing.is_none() => {
                self.listing_key = std::mem::take(key);
                Some(&mut self.listing)
            }
            _ => self.slot(place, key),
        }
    }
}

#[inline]
fn locate(key: &[u8]) -> Option<(&EncodedId, RowPlace)> {
    match key {
        [Invocations::TAG, id @ ..] => Some((id.try_into().ok()?, RowPlace::Invocation)),
        [Ready::TAG, id @ ..] => Some((id.try_into().ok()?, RowPlace::Ready)),
        [Journals::TAG, parts @ ..] => {
            let (id, index) = parts.split_first_chunk()?;
            Some((id, RowPlace::Journal(u32::from_be_bytes(index.try_into().ok()?) as usize)))
        }
        [Listings::TAG, RUNNING, parts @ ..] => Some((parts.last_chunk()?, RowPlace::Listing)),
        _ => None,
    }
}

fn journal_of(bound: &[u8]) -> Option<&EncodedId> {
    bound.strip_prefix(&[Journals::TAG])?.first_chunk()
}

#[cfg(test)]
mod tests;
