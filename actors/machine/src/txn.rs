//! One command's transaction: its pending writes, layered over a view of the tables.

mod flow;
mod writes;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use abide_model::command::OutboxMessage;
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId};
use abide_model::level;
use abide_model::limits::{NUMBERS_SKIPPED_MIN, SCANNED_BYTES_PER_COMMAND_SOFT_MAX};
use abide_model::occupancy::Occupy;
use abide_model::quota::Quotas;
use abide_model::table::{Completions, InvocationRow, Invocations, Journals, Objects, Results, Table, result};
use abide_model::view::{RawView, ReadError, RowKey, View as _, WriteOp, decode_row};
use bytes::Bytes;

use crate::decoded::DecodedFlows;
use crate::floors::{Floors, OutboxFloors};
use crate::progress::{FlowProgress, JournalProgress};
use crate::rule::erasure::ErasureIndex;
use crate::rule::feed::FeedCatalog;
use crate::rule::index::IndexCatalog;
use crate::rule::key_wait::Review;
use crate::unused_ids::UnusedIds;
use crate::{Machine, Transition};
use writes::PendingWrites;

/// A key, and its row before and after.
pub(crate) type Changed = (RowKey, Option<Bytes>, Option<Bytes>);

pub(crate) struct Txn<'v> {
    view: &'v dyn RawView,
    partition: PartitionId,
    partitions: u32,
    version: u8,
    pub(crate) quotas: Quotas,
    /// See [`Machine::set_expiry_pause`].
    pub(crate) expiry_pause_ms: u64,
    now: Millis,
    leader_term: u64,
    last_incarnation: &'v mut u64,
    forgotten_version: &'v mut u64,
    /// Whether the index has every invocation ([`crate::rule::listing`]).
    pub(crate) listed: &'v mut bool,
    pub(crate) floors: &'v mut Floors,
    pub(crate) outbox_floors: &'v mut OutboxFloors,
    progress: &'v mut FlowProgress,
    decoded: &'v mut DecodedFlows,
    unused_ids: &'v mut UnusedIds,
    /// Whether this command wrote an invocation's row other than with [`Txn::continue_flow`].
    pub(crate) may_relist: bool,
    pub(crate) erasures: &'v mut ErasureIndex,
    pub(crate) indexes: &'v mut IndexCatalog,
    pub(crate) feeds: &'v mut FeedCatalog,
    pub(crate) has_away_keys: &'v mut Option<bool>,
    /// The invocation row last read from the view. It saves a second read when the index is updated.
    read: RefCell<Option<(RowKey, Bytes)>>,
    /// The same for the row of an object or its absence, if the partition has indexes or the object has a feed.
    read_object: RefCell<Option<(RowKey, Option<Bytes>)>>,
    /// The same for the rows of [`Txn::get_for_change`].
    read_for_change: BTreeMap<RowKey, Bytes>,
    writes: PendingWrites,
    /// It receives `writes` at the end.
    transition: &'v mut Transition,
    /// Messages to this partition, handled before the command ends.
    pub(crate) local: VecDeque<OutboxMessage>,
    /// The objects whose repeating timers and occupancy end before the command does.
    pub(crate) deleted_objects: Vec<ObjectId>,
    /// The objects with an earlier state, each with its [`abide_model::image::RestoreStep::departures`].
    pub(crate) restored_objects: Vec<(ObjectId, Vec<Occupy>)>,
    /// The objects whose waiters may have become due.
    pub(crate) key_reviews: Vec<Review>,
    /// The journal entries of the invocations that this command has killed.
    pub(crate) killed_entries: usize,
}

impl<'v> Txn<'v> {
    pub(crate) fn new(view: &'v dyn RawView, machine: &'v mut Machine, transition: &'v mut Transition) -> Self {
        transition.writes.clear();
        transition.effects.clear();
        transition.unstored.clear();
        Self {
            view,
            partition: machine.partition,
            partitions: machine.partitions,
            version: machine.version,
            quotas: machine.quotas,
            expiry_pause_ms: machine.expiry_pause_ms,
            now: machine.log_time,
            leader_term: machine.leader_term,
            last_incarnation: &mut machine.last_incarnation,
            forgotten_version: &mut machine.forgotten_version,
            listed: &mut machine.listed,
            floors: &mut machine.floors,
            outbox_floors: &mut machine.outbox_floors,
            progress: &mut machine.progress,
            decoded: &mut machine.decoded,
            unused_ids: &mut machine.unused_ids,
            may_relist: false,
            erasures: &mut machine.erasures,
            indexes: &mut machine.indexes,
            feeds: &mut machine.feeds,
            has_away_keys: &mut machine.has_away_keys,
            read: RefCell::new(None),
            read_object: RefCell::new(None),
            read_for_change: BTreeMap::new(),
            writes: PendingWrites::in_buffer(std::mem::take(&mut transition.writes)),
            transition,
            local: VecDeque::new(),
            deleted_objects: Vec::new(),
            restored_objects: Vec::new(),
            key_reviews: Vec::new(),
            killed_entries: 0,
        }
    }

    /// Returns whether the entry follows the rule of a gate in [`abide_model::level`] or [`crate::history`].
    pub(crate) fn has_level(&self, level: u8) -> bool {
        self.version >= level
    }

    /// Returns whether a scan must end after it has read `bytes` of values.
    pub(crate) fn is_scan_full(&self, bytes: usize) -> bool {
        bytes >= SCANNED_BYTES_PER_COMMAND_SOFT_MAX && self.has_level(level::SCANS_LIMITED_IN_BYTES)
    }

    pub(crate) fn now(&self) -> Millis {
        self.now
    }

    pub(crate) fn leader_term(&self) -> u64 {
        self.leader_term
    }

    /// Returns an incarnation that this partition has never used.
    pub(crate) fn next_incarnation(&mut self) -> u64 {
        *self.last_incarnation += 1;
        *self.last_incarnation
    }

    pub(crate) fn forget_version(&mut self, version: u64) {
        *self.forgotten_version = version.max(*self.forgotten_version);
    }

    /// Returns a version above `version` and above those of all removed states.
    pub(crate) fn version_above(&self, version: u64) -> u64 {
        version.max(*self.forgotten_version) + 1
    }

    /// Returns a number above all those that the partition can have used before its last restore, or 0 without one.
    pub(crate) fn restore_floor(&self) -> u64 {
        if *self.forgotten_version >= NUMBERS_SKIPPED_MIN { *self.forgotten_version } else { 0 }
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    pub(crate) fn partitions(&self) -> u32 {
        self.partitions
    }

    #[inline]
    pub(crate) fn emit(&mut self, effect: Effect) {
        self.transition.effects.push(effect);
    }

    pub(crate) fn effects(&self) -> &[Effect] {
        &self.transition.effects
    }

    pub(crate) fn retain_effects(&mut self, keeps: impl FnMut(&mut Effect) -> bool) {
        self.transition.effects.retain_mut(keeps);
    }

    pub(crate) fn get<T: Table>(&self, key: &T::Key) -> Result<Option<T::Value>, ReadError> {
        self.get_at::<T>(&T::encode_key(key))
    }

    /// As [`Txn::get`], with the encoded key.
    pub(crate) fn get_at<T: Table>(&self, key: &RowKey) -> Result<Option<T::Value>, ReadError> {
        match self.writes.get(key) {
            Some(WriteOp::Put(value) | WriteOp::Insert(value)) => {
                decode_row::<T>(key, value, |target| self.get_raw(target)).map(Some)
            }
            Some(WriteOp::Delete) => Ok(None),
            None => {
                let stored = self.view.get_raw(key)?;
                if T::TAG == Objects::TAG && (!self.indexes.is_empty() || self.feeds.covers(key)) {
                    self.read_object.replace(Some((key.clone(), stored.clone())));
                }
                let Some(value) = stored else { return Ok(None) };
                let row = decode_row::<T>(key, &value, |target| self.get_raw(target))?;
                if T::TAG == Invocations::TAG {
                    self.read.replace(Some((key.clone(), value)));
                }
                Ok(Some(row))
            }
        }
    }

    /// Returns an encoded row, with this command's writes.
    pub(crate) fn get_raw(&self, key: &RowKey) -> Result<Option<Bytes>, ReadError> {
        match self.writes.get(key) {
            Some(WriteOp::Put(value) | WriteOp::Insert(value)) => Ok(Some(value.clone())),
            Some(WriteOp::Delete) => Ok(None),
            None => self.before(key),
        }
    }

    /// As [`Txn::get`], but keeps the row until the end of the command, so that [`Txn::changed`] need not read it again.
    pub(crate) fn get_for_change<T: Table>(&mut self, key: &T::Key) -> Result<Option<T::Value>, ReadError> {
        let key = T::encode_key(key);
        let Some(value) = self.get_raw_for_change(&key)? else { return Ok(None) };
        decode_row::<T>(&key, &value, |target| self.get_raw_for_change(target)).map(Some)
    }

    /// As [`Txn::get_for_change`], with the encoded key and value. It does not follow a pointer.
    pub(crate) fn get_raw_for_change(&mut self, key: &RowKey) -> Result<Option<Bytes>, ReadError> {
        let value = self.get_raw(key)?;
        if let Some(stored) = value.as_ref().filter(|_| self.writes.get(key).is_none()) {
            self.read_for_change.insert(key.clone(), stored.clone());
        }
        Ok(value)
    }

    /// Keeps a row that a scan found in [`Results`] before this command. Its key implies its pointer, so
    /// [`Txn::get_for_change`] then reads neither of them.
    pub(crate) fn keep_scanned_result(&mut self, expires_at: Millis, id: InvocationId, value: Bytes) {
        self.read_for_change.insert(Completions::encode_key(&id), result::pointer(expires_at));
        self.read_for_change.insert(Results::encode_key(&(expires_at, id)), value);
    }

    /// Returns whether a row exists, without decoding it.
    pub(crate) fn contains(&self, key: &RowKey) -> Result<bool, ReadError> {
        match self.writes.get(key) {
            Some(op) => Ok(!matches!(op, WriteOp::Delete)),
            None => Ok(self.view.get_raw(key)?.is_some()),
        }
    }

    /// Returns `true` only if `id` has no row in [`Invocations`] or [`Completions`]. See [`crate::unused_ids`].
    pub(crate) fn is_surely_unused(&mut self, id: InvocationId) -> Result<bool, ReadError> {
        if !self.unused_ids.contains(self.view, id, self.now)? {
            return Ok(false);
        }
        let keys = [Invocations::encode_key(&id), Completions::encode_key(&id)];
        for key in &keys {
            debug_assert!(self.view.get_raw(key)?.is_none(), "I4: the stored id {id} counts as unused");
        }
        Ok(keys.iter().all(|key| self.writes.get(key).is_none()))
    }

    /// Returns a row as it was before this command.
    pub(crate) fn get_before<T: Table>(&self, key: &T::Key) -> Result<Option<T::Value>, ReadError> {
        self.view.get::<T>(key)
    }

    /// As [`Txn::get_before`], with the encoded key and value.
    fn before(&self, key: &RowKey) -> Result<Option<Bytes>, ReadError> {
        if let Some((_, stored)) = self.read_object.borrow().as_ref().filter(|(read, _)| read == key) {
            return Ok(stored.clone());
        }
        if let Some(value) = self.read_for_change.get(key) {
            return Ok(Some(value.clone()));
        }
        match &*self.read.borrow() {
            Some((read, value)) if read == key => Ok(Some(value.clone())),
            _ => self.view.get_raw(key),
        }
    }

    /// Runs a query on the results in a flow's journal.
    pub(crate) fn progress<T>(
        &mut self,
        id: InvocationId,
        row: &InvocationRow,
        query: impl FnOnce(&JournalProgress) -> T,
    ) -> Result<T, ReadError> {
        let mut progress = self.progress.take(row.incarnation);
        for index in progress.next..row.journal_len {
            if let Some(entry) = self.get::<Journals>(&(id, index))? {
                progress.read(&entry.message());
            }
            progress.next = index + 1;
        }
        let answer = query(&progress);
        self.progress.keep(row.incarnation, progress);
        Ok(answer)
    }

    /// Sets a row that may exist.
    pub(crate) fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) {
        self.put_at::<T>(T::encode_key(key), value);
    }

    /// As [`Txn::put`], with the encoded key.
    pub(crate) fn put_at<T: Table>(&mut self, key: RowKey, value: &T::Value) {
        let value = T::encode_value(value);
        self.floors.note(&key);
        self.may_relist |= T::TAG == Invocations::TAG;
        self.writes.add(key, WriteOp::Put(value));
    }

    /// Sets a row that is known not to exist.
    pub(crate) fn insert<T: Table>(&mut self, key: &T::Key, value: &T::Value) {
        self.insert_at::<T>(T::encode_key(key), value);
    }

    /// As [`Txn::insert`], with the encoded key.
    pub(crate) fn insert_at<T: Table>(&mut self, key: RowKey, value: &T::Value) {
        let value = T::encode_value(value);
        self.floors.note(&key);
        self.may_relist |= T::TAG == Invocations::TAG;
        self.writes.add(key, WriteOp::Insert(value));
    }

    /// Inserts the row of [`Completions`] for a new row of [`Results`].
    pub(crate) fn insert_pointer(&mut self, id: InvocationId, expires_at: Millis) {
        self.writes.add(Completions::encode_key(&id), WriteOp::Insert(result::pointer(expires_at)));
    }

    /// Returns `false` only if this command has no write to `T`.
    pub(crate) fn may_have_written<T: Table>(&self) -> bool {
        self.writes.may_touch(T::TAG)
    }

    /// Returns this command's writes to `T`. Unlike [`Txn::changed`], it reads nothing.
    pub(crate) fn written<T: Table>(&self) -> impl Iterator<Item = (&RowKey, &WriteOp)> {
        self.writes.may_touch(T::TAG).then(|| self.writes.of_table(T::TAG)).into_iter().flatten()
    }

    /// Returns the rows of `T` that this command wrote or removed, with their previous values.
    pub(crate) fn changed<T: Table>(&self) -> Result<Vec<Changed>, ReadError> {
        self.changed_where::<T>(|_| true)
    }

    /// As [`Txn::changed`], for the keys that `selects` accepts.
    pub(crate) fn changed_where<T: Table>(&self, selects: impl Fn(&RowKey) -> bool) -> Result<Vec<Changed>, ReadError> {
        if !self.writes.may_touch(T::TAG) {
            return Ok(Vec::new());
        }
        let mut changes = Vec::with_capacity(1);
        for (key, op) in self.writes.of_table(T::TAG).filter(|(key, _)| selects(key)) {
            changes.push(match op {
                WriteOp::Insert(value) => (key.clone(), None, Some(value.clone())),
                WriteOp::Put(value) => (key.clone(), self.before(key)?, Some(value.clone())),
                WriteOp::Delete => (key.clone(), self.before(key)?, None),
            });
        }
        Ok(changes)
    }

    /// Lowers the floor of `T` to include this command's writes.
    pub(crate) fn note_written<T: Table>(&mut self) {
        let (from, to) = T::whole();
        for (key, op) in self.writes.range(&from, &to) {
            if !matches!(op, WriteOp::Delete) {
                self.floors.note(key);
            }
        }
    }

    pub(crate) fn delete<T: Table>(&mut self, key: &T::Key) {
        self.delete_at::<T>(T::encode_key(key));
    }

    /// As [`Txn::delete`], with the encoded key.
    pub(crate) fn delete_at<T: Table>(&mut self, key: RowKey) {
        self.may_relist |= T::TAG == Invocations::TAG;
        if let Some(inserted) = self.writes.add(key, WriteOp::Delete).filter(|_| T::TAG == Journals::TAG) {
            self.transition.unstored.push(inserted);
        }
    }

    /// Deletes the first `len` entries of a journal.
    pub(crate) fn delete_journal(&mut self, id: InvocationId, len: u32) {
        let keys = (0..len).map(|index| Journals::encode_key(&(id, index)));
        self.writes.delete_ascending(keys, &mut self.transition.unstored);
    }

    /// Filters and maps all rows of `T` as they were before this command. Keeps only the results, because there may be
    /// millions of rows.
    pub(crate) fn pick_before<T: Table, R>(
        &self,
        mut pick: impl FnMut(T::Key, T::Value) -> Option<R>,
    ) -> Result<Vec<R>, ReadError> {
        let (from, to) = T::whole();
        let mut picked = Vec::new();
        self.view.scan_bytes::<T>(&from, &to, &mut |key, value| {
            picked.extend(pick(key, value));
            ControlFlow::Continue(())
        })?;
        Ok(picked)
    }

    /// Returns the tables as they were before this command.
    pub(crate) fn view_before(&self) -> &dyn RawView {
        self.view
    }

    /// Visits the rows between two encoded keys, as they were before this command, until `visit` returns `false`.
    pub(crate) fn visit_before<T: Table>(
        &self,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(T::Key, T::Value) -> bool,
    ) -> Result<(), ReadError> {
        self.view.scan_bytes::<T>(from, to, &mut |key, value| {
            if visit(key, value) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
    }

    /// As [`Txn::visit_before`], with the encoded rows. It follows no pointer.
    pub(crate) fn visit_raw_before(
        &self,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8], &Bytes) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let mut continues = Ok(true);
        self.view.scan_raw(from, to, &mut |key, value| {
            continues = visit(key, value);
            if matches!(continues, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        continues.map(drop)
    }

    /// As [`Txn::visit_raw_before`], but it reads no value.
    pub(crate) fn visit_keys_before(
        &self,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8]) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let mut continues = Ok(true);
        self.view.scan_keys(from, to, &mut |key| {
            continues = visit(key);
            if matches!(continues, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        continues.map(drop)
    }

    /// Returns all keys between two encoded keys, including this command's writes.
    pub(crate) fn keys<T: Table>(&self, from: &[u8], to: &[u8]) -> Result<Vec<T::Key>, ReadError> {
        self.first_keys::<T>(from, to, usize::MAX)
    }

    /// Returns the first `limit` keys between two encoded keys, with this command's own writes.
    pub(crate) fn first_keys<T: Table>(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<T::Key>, ReadError> {
        let mut keys = BTreeSet::new();
        self.view.scan_keys(from, to, &mut |key| {
            if keys.len() >= limit {
                return ControlFlow::Break(());
            }
            let key = RowKey::from(key);
            if !matches!(self.writes.get(&key), Some(WriteOp::Delete)) {
                keys.insert(key);
            }
            ControlFlow::Continue(())
        })?;
        for (key, op) in self.writes.range(from, to) {
            if !matches!(op, WriteOp::Delete) {
                keys.insert(key.clone());
            }
        }
        keys.iter().take(limit).map(|key| T::decode_key(key)).collect()
    }

    /// Completes the transition.
    #[inline]
    pub(crate) fn finish(self) {
        // Messages to this partition have no outbox row, so one that is left here would be lost.
        assert!(self.local.is_empty(), "I16: a command ended with undelivered local messages");
        self.transition.writes = self.writes.into_vec();
        self.unused_ids.note_writes(&self.transition.writes, self.now);
    }
}
