//! Removes the rows of an erasure in bounded chunks, one [`ErasurePhase`] after another.
//!
//! Invocations come before the data that they write. A scan does not see the writes of its own command, so a phase
//! that removed anything ends the chunk.
//!
//! Every erasure reads the type's dead letters, all schedules, all prepared turns and the tenants of rates that have
//! over 16 words. A tenant matches if it has the key as a word, so `shop-7/bob` matches the key `7`.

use abide_model::command::{ScheduleDefinition, Target};
use abide_model::effect::Effect;
use abide_model::erasure::{
    ActiveErasureRow, ErasedCounts, Erasure, ErasureId, ErasurePhase, KeySelection, RECORD_RETENTION_MS,
    TrackedServiceRow,
};
use abide_model::id::{InvocationId, Millis};
use abide_model::table::key::KeyWriter;
use abide_model::table::{
    ActiveErasures, AwaitingErasure, Completions, Entries, Erasures, Expiries, Expiry, ExpiryKey, FeedSubjects,
    Invocations, Letters, Limits, Objects, Promises, ResultKeys, Results, Schedules, Table, TrackedServices, result,
};
use abide_model::transaction;
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;
use prost::Message as _;

use super::{remains, results, spread, tenants};
use crate::history;
use crate::rule::{self, accept, dead_letter, early_promise, expiry, removal, start};
use crate::txn::Txn;

/// The work of one chunk, in rows read.
const WORK_SOFT_MAX: usize = 4_096;
/// The work of removing or releasing an item, besides that of its journal or fields.
const ITEM_WORK: usize = 8;
/// The bytes that count as one more row, so a chunk reads about 4 MiB at most.
const ROW_BYTES: usize = 1_024;
/// The estimated size of a field that has a row of its own, in bytes.
const FIELD_BYTES: u64 = 64;
/// The pause before an erasure checks a prepared part again, in ms.
const PREPARED_PAUSE_MS: u64 = 100;
/// The pause before an erasure requests missing markers again, in ms.
const REMINDER_PAUSE_MS: u64 = 2_000;

/// Makes the next chunk of an erasure due, and returns its step.
pub(super) fn schedule(txn: &mut Txn<'_>, number: u64, pause_ms: u64) -> u64 {
    // The caller removes the entry of this chunk, which may have the same time.
    let step = txn.next_incarnation();
    expiry::set(txn, ExpiryKey { due: txn.now().plus(pause_ms), what: Expiry::Erasure { number, step } });
    step
}

/// Continues an erasure at once if it only waited for markers.
pub(super) fn wake(txn: &mut Txn<'_>, number: u64) -> Result<(), ReadError> {
    if let Some(active) = txn.get::<ActiveErasures>(&number)?.filter(|row| row.phase() == ErasurePhase::Markers) {
        let what = Expiry::Erasure { number, step: active.reminder_step };
        txn.delete::<Expiries>(&ExpiryKey { due: Millis(active.reminder_due), what });
        schedule(txn, number, 0);
    }
    Ok(())
}

/// Runs one chunk, and returns its work in rows.
pub(crate) fn proceed(txn: &mut Txn<'_>, number: u64) -> Result<usize, ReadError> {
    let Some(mut active) = txn.get::<ActiveErasures>(&number)? else { return Ok(0) };
    let id = ErasureId::from_bytes(&active.erasure.id)
        .ok_or_else(|| ReadError(format!("erasure {number} has a malformed id")))?;
    let mut chunk = Chunk {
        number,
        erasure: active.erasure.clone(),
        cursor: std::mem::take(&mut active.cursor),
        work: 0,
        has_found: false,
        pause_ms: 0,
        removed: ErasedCounts::default(),
    };
    if active.phase() == ErasurePhase::Markers {
        spread::remind(txn, id)?;
    }
    while active.phase() != ErasurePhase::Release {
        let next = chunk.remove(txn, active.phase())?;
        if !chunk.cursor.is_empty() {
            break;
        }
        if next == ErasurePhase::Release && spread::is_open(txn, &active.spread)? {
            active.set_phase(ErasurePhase::Markers);
            break;
        }
        active.set_phase(next);
        if next == ErasurePhase::Release {
            if txn.has_level(history::COMPLETE_ERASURES) {
                rule::index::pass_erased(txn, &active.erasure.keys)?;
            }
            txn.erasures.set(number, &active);
            txn.emit(Effect::Erased { erasure: Box::new(active.erasure.clone()) });
        }
        if chunk.has_found {
            break;
        }
    }
    super::count(txn, id, chunk.removed)?;
    if active.phase() == ErasurePhase::Release && chunk.release(txn)? {
        finish(txn, id, number, &active)?;
    } else if active.phase() == ErasurePhase::Markers {
        active.reminder_due = txn.now().plus(REMINDER_PAUSE_MS).0;
        active.reminder_step = schedule(txn, number, REMINDER_PAUSE_MS);
        txn.put::<ActiveErasures>(&number, &active);
    } else {
        active.cursor = chunk.cursor;
        txn.put::<ActiveErasures>(&number, &active);
        schedule(txn, number, chunk.pause_ms);
        if chunk.pause_ms > 0 {
            // The response to the prepared part may be waiting for a lost marker.
            spread::remind(txn, id)?;
        }
    }
    Ok(chunk.work)
}

fn finish(txn: &mut Txn<'_>, id: ErasureId, number: u64, active: &ActiveErasureRow) -> Result<(), ReadError> {
    txn.delete::<ActiveErasures>(&number);
    txn.erasures.remove(number, &active.erasure.keys);
    let mut record = txn.get::<Erasures>(&id)?.unwrap_or_default();
    record.finished_at = txn.now().0.max(1);
    txn.put::<Erasures>(&id, &record);
    let due = id.started_at().plus(RECORD_RETENTION_MS);
    expiry::set(txn, ExpiryKey { due, what: Expiry::ErasureRecord(id) });
    Ok(())
}

struct Chunk {
    number: u64,
    erasure: Erasure,
    /// As [`ActiveErasureRow::cursor`].
    cursor: Bytes,
    work: usize,
    has_found: bool,
    /// The time until the next chunk.
    pause_ms: u64,
    removed: ErasedCounts,
}

impl Chunk {
    /// Removes rows of `phase`, and returns the phase after it. The cursor is empty if the phase is over.
    ///
    /// Each row is read again before its removal, because this command may have changed it since the scan's view.
    fn remove(&mut self, txn: &mut Txn<'_>, phase: ErasurePhase) -> Result<ErasurePhase, ReadError> {
        let keys = &self.erasure.keys.clone();
        let number = self.number;
        let has_keys = super::may_have_keys(txn.partition(), txn.partitions(), keys);
        let after_results = if has_keys { ErasurePhase::Letters } else { ErasurePhase::Release };
        let after_tenants = |txn: &Txn<'_>| {
            if has_keys { Ok(ErasurePhase::Invocations) } else { tracked_or(txn, keys, after_results) }
        };
        Ok(match phase {
            ErasurePhase::Schedules => {
                let found = self.scan::<Schedules>(txn, Schedules::whole(), |row| {
                    (calls_any(row.definition.as_ref()?, keys) && row.incarnation < number).then_some(0)
                })?;
                for id in found {
                    rule::schedule::delete(txn, id)?;
                    self.removed.schedules += 1;
                }
                if txn.has_level(history::COMPLETE_ERASURES) { ErasurePhase::Tenants } else { after_tenants(txn)? }
            }
            ErasurePhase::Tenants => {
                self.erase_tenants(txn)?;
                after_tenants(txn)?
            }
            ErasurePhase::Invocations => {
                let found = self.scan::<Invocations>(txn, id_bounds::<Invocations>(keys), |row| {
                    let is_selected = row.incarnation < number && keys.contains_target(row.target.as_ref());
                    is_selected.then_some(row.journal_len as usize + row.sinks.len())
                })?;
                for id in found {
                    let Some(row) = txn.get::<Invocations>(&id)? else { continue };
                    if super::erase_invocation(txn, id, &row)? {
                        self.removed.invocations += 1;
                    } else if self.pause_ms == 0 {
                        self.pause_ms = PREPARED_PAUSE_MS;
                        self.cursor = Bytes::copy_from_slice(&Invocations::encode_key(&id));
                    }
                }
                match txn.get::<TrackedServices>(&keys.service)?.filter(|_| keys.is_prefix) {
                    None => ErasurePhase::Results,
                    Some(service) if service.is_complete => ErasurePhase::TrackedResults,
                    Some(_) => ErasurePhase::Tracking,
                }
            }
            ErasurePhase::Results => {
                let found = self.scan::<Completions>(txn, id_bounds::<Completions>(keys), |row| {
                    keys.contains_target(row.target.as_ref()).then_some(row.journal_len as usize)
                })?;
                for id in found {
                    if let Some(row) = txn.get::<Completions>(&id)? {
                        remains::erase_result(txn, id, &row, &self.erasure)?;
                        self.removed.results += 1;
                    }
                }
                tracked_or(txn, keys, ErasurePhase::Letters)?
            }
            ErasurePhase::Tracking => {
                self.track(txn, &keys.service)?;
                ErasurePhase::TrackedResults
            }
            ErasurePhase::TrackedResults => {
                self.erase_tracked(txn)?;
                if is_listed(txn, keys)? { ErasurePhase::PartLetters } else { after_results }
            }
            ErasurePhase::PartLetters => {
                self.erase_letters(txn, Letters::whole(), |target| {
                    target.later_parts().iter().any(|part| keys.contains(&part.service, &part.key))
                })?;
                after_results
            }
            ErasurePhase::Letters => {
                let mut service = KeyWriter::new(Letters::TAG);
                service.text(&keys.service);
                self.erase_letters(txn, service.prefix_bounds(), |target| keys.contains_target(Some(target)))?;
                ErasurePhase::Promises
            }
            // Only handlers of the same key wait for a promise, and those are gone.
            ErasurePhase::Promises => {
                for key in self.scan::<Promises>(txn, keys.bounds::<Promises>(), |_| Some(0))? {
                    // The entry of an expiry holds the erased key too.
                    let row = txn.get::<Promises>(&key)?.unwrap_or_default();
                    early_promise::cancel_expiry(txn, &key, &row);
                    txn.delete::<Promises>(&key);
                }
                ErasurePhase::Objects
            }
            ErasurePhase::Objects => {
                let found = self.scan::<Objects>(txn, keys.bounds::<Objects>(), |row| {
                    Some(
                        row.collections.len() + usize::try_from(row.state_bytes / FIELD_BYTES).unwrap_or(WORK_SOFT_MAX),
                    )
                })?;
                for object in found {
                    removal::erase(txn, &object)?;
                    txn.emit(Effect::StateVoided { object });
                    // The start has counted a single key.
                    self.removed.objects += u64::from(keys.is_prefix);
                }
                ErasurePhase::Entries
            }
            // The expiry index sweeps these rows too, but the erasure must not end before they are gone.
            ErasurePhase::Entries => {
                for key in self.scan::<Entries>(txn, keys.bounds::<Entries>(), |_| Some(0))? {
                    txn.delete::<Entries>(&key);
                }
                if txn.feeds.has(&keys.service) { ErasurePhase::Feed } else { ErasurePhase::Release }
            }
            // The earlier phases leave marks, so this one comes last.
            ErasurePhase::Feed => {
                let subjects = self.scan::<FeedSubjects>(txn, keys.bounds::<FeedSubjects>(), |_| Some(0))?;
                rule::feed::erase(txn, &keys.service, &subjects)?;
                ErasurePhase::Release
            }
            ErasurePhase::Markers | ErasurePhase::Release => ErasurePhase::Release,
        })
    }

    fn erase_tenants(&mut self, txn: &mut Txn<'_>) -> Result<(), ReadError> {
        let cursor = std::mem::take(&mut self.cursor);
        let mut from = if cursor.is_empty() { Limits::whole().0 } else { RowKey::from(&cursor[..]) };
        while let Some(next) = tenants::erase_next(txn, &self.erasure.keys, &from)? {
            from = next;
            self.work += ITEM_WORK;
            if self.work >= WORK_SOFT_MAX {
                self.cursor = Bytes::copy_from_slice(&from);
                break;
            }
        }
        Ok(())
    }

    fn erase_letters(
        &mut self,
        txn: &mut Txn<'_>,
        bounds: (RowKey, RowKey),
        is_selected: impl Fn(&Target) -> bool,
    ) -> Result<(), ReadError> {
        for key in self.scan::<Letters>(txn, bounds, |row| is_selected(row.target.as_ref()?).then_some(0))? {
            if txn.get::<Letters>(&key)?.is_some() {
                dead_letter::remove(txn, &key)?;
                self.removed.letters += 1;
            }
        }
        Ok(())
    }

    /// Lists the earlier results of the service, and those of transactions with it.
    fn track(&mut self, txn: &mut Txn<'_>, service: &String) -> Result<(), ReadError> {
        let found = self.scan_results(txn, |target| {
            target.service == *service || target.later_parts().iter().any(|part| part.service == *service)
        })?;
        for id in found {
            if let Some(target) = txn.get::<Completions>(&id)?.and_then(|row| row.target) {
                results::list(txn, id, &target);
            }
        }
        if self.cursor.is_empty() {
            txn.put::<TrackedServices>(service, &TrackedServiceRow { is_complete: true });
        }
        Ok(())
    }

    fn erase_tracked(&mut self, txn: &mut Txn<'_>) -> Result<(), ReadError> {
        let (first, to) = self.erasure.keys.bounds::<ResultKeys>();
        let cursor = std::mem::take(&mut self.cursor);
        let from = if cursor.is_empty() { &first[..] } else { &cursor[..] };
        // Unlike a scan, this sees the rows that another erasure has listed in this command.
        for key in txn.first_keys::<ResultKeys>(from, &to, WORK_SOFT_MAX / ITEM_WORK + 1)? {
            if self.work >= WORK_SOFT_MAX {
                self.cursor = Bytes::copy_from_slice(&ResultKeys::encode_key(&key));
                break;
            }
            self.work += ITEM_WORK;
            self.has_found = true;
            let (_, id) = key;
            if let Some(row) = txn.get::<Completions>(&id)? {
                self.work += row.journal_len as usize + row.encoded_len() / ROW_BYTES;
                remains::erase_result(txn, id, &row, &self.erasure)?;
                self.removed.results += 1;
            } else if let Some(row) = txn.get::<Invocations>(&id)?.filter(|row| row.incarnation < self.number)
                && (row.has_failures || !row.is_prepared())
            {
                // The transaction would write its old argument to the key. A first try that is under way may finish.
                self.removed.invocations += u64::from(super::erase_invocation(txn, id, &row)?);
            }
        }
        Ok(())
    }

    /// Returns the keys of the selected rows from the cursor on, and moves the cursor. `select` returns the number of
    /// further rows that go with a row.
    fn scan<T: Table>(
        &mut self,
        txn: &Txn<'_>,
        (from, to): (RowKey, RowKey),
        select: impl Fn(&T::Value) -> Option<usize>,
    ) -> Result<Vec<T::Key>, ReadError> {
        let cursor = std::mem::take(&mut self.cursor);
        let from = if cursor.is_empty() { &from[..] } else { &cursor[..] };
        let mut found = Vec::new();
        txn.visit_before::<T>(from, &to, |key, row| {
            if self.work >= WORK_SOFT_MAX {
                self.cursor = Bytes::copy_from_slice(&T::encode_key(&key));
                return false;
            }
            self.work += 1 + row.encoded_len() / ROW_BYTES;
            if let Some(rows) = select(&row) {
                self.work += ITEM_WORK + rows;
                found.push(key);
            }
            true
        })?;
        self.has_found |= !found.is_empty();
        Ok(found)
    }

    /// As [`Chunk::scan`] for all results. It reads both of their tables in order, and follows no pointer.
    fn scan_results(
        &mut self,
        txn: &Txn<'_>,
        is_selected: impl Fn(&Target) -> bool,
    ) -> Result<Vec<InvocationId>, ReadError> {
        let mut found = Vec::new();
        // A result may become whole between two chunks, so `Completions` comes last.
        if self.cursor.first() != Some(&Completions::TAG) {
            let keys =
                self.scan::<Results>(txn, Results::whole(), |row| is_selected(row.target.as_ref()?).then_some(0))?;
            found.extend(keys.into_iter().map(|(_, id)| id));
            if !self.cursor.is_empty() {
                return Ok(found);
            }
        }

        let (first, to) = Completions::whole();
        let cursor = std::mem::take(&mut self.cursor);
        let from = if cursor.is_empty() { &first[..] } else { &cursor[..] };
        txn.visit_raw_before(from, &to, |key, value| {
            if self.work >= WORK_SOFT_MAX {
                self.cursor = Bytes::copy_from_slice(key);
                return Ok(false);
            }
            self.work += 1;
            let Some(id) = result::held_by(key, value)? else { return Ok(true) };
            let row = Completions::decode_value(value)?;
            self.work += row.encoded_len() / ROW_BYTES;
            if row.target.as_ref().is_some_and(&is_selected) {
                self.work += ITEM_WORK;
                found.push(id);
            }
            Ok(true)
        })?;
        self.has_found |= !found.is_empty();
        Ok(found)
    }

    /// Starts held invocations in their order. Returns whether none is left.
    fn release(&mut self, txn: &mut Txn<'_>) -> Result<bool, ReadError> {
        let number = self.number;
        let to = AwaitingErasure::encode_key(&(number + 1, 0));
        let from = match &self.cursor[..] {
            [] => AwaitingErasure::encode_key(&(number, 0)),
            cursor => RowKey::from(cursor),
        };
        // The work ends before the last of these keys, unless the table does.
        for key in txn.first_keys::<AwaitingErasure>(&from, &to, WORK_SOFT_MAX / ITEM_WORK + 1)? {
            if self.work >= WORK_SOFT_MAX {
                self.cursor = Bytes::copy_from_slice(&AwaitingErasure::encode_key(&key));
                return Ok(false);
            }
            self.work += ITEM_WORK;
            let held = txn.get::<AwaitingErasure>(&key)?.unwrap_or_default();
            txn.delete::<AwaitingErasure>(&key);
            let Some(id) = InvocationId::from_bytes(&held.invocation) else { continue };
            let row = txn.get::<Invocations>(&id)?;
            let Some(mut row) = row.filter(|row| row.incarnation == held.incarnation) else { continue };
            // Later erasures that only release do not count, or two of them would pass the invocation back and forth.
            let other = row
                .target
                .as_ref()
                .and_then(|target| super::holding(txn, target, |fence| fence.is_removing || fence.number < number));
            if let Some(fence) = other {
                super::hold_at(txn, fence, id, &mut row)?;
            } else {
                let work = start::work(txn, id, &row)?;
                self.work += work.input.len() / ROW_BYTES;
                // A later turn that changes nothing must not be answered from the state before this one.
                if let Some(object) = work.target.exclusive_object() {
                    txn.emit(Effect::StateVoided { object });
                }
                accept::queue_or_start(txn, id, &mut row, work)?;
            }
        }
        Ok(true)
    }
}

/// Skips [`ErasurePhase::TrackedResults`] if it has no work, because older builds do not know that phase.
fn tracked_or(txn: &Txn<'_>, keys: &KeySelection, next: ErasurePhase) -> Result<ErasurePhase, ReadError> {
    Ok(if is_listed(txn, keys)? { ErasurePhase::TrackedResults } else { next })
}

fn is_listed(txn: &Txn<'_>, keys: &KeySelection) -> Result<bool, ReadError> {
    let (from, to) = keys.bounds::<ResultKeys>();
    Ok(!txn.first_keys::<ResultKeys>(&from, &to, 1)?.is_empty())
}

/// Returns whether a run of the schedule would create one of `keys` again.
fn calls_any(schedule: &ScheduleDefinition, keys: &KeySelection) -> bool {
    if transaction::is_target(&schedule.service, &schedule.handler) {
        let parts = transaction::parse(&schedule.input).unwrap_or_default();
        return parts.iter().any(|part| keys.contains(&part.service, &part.key));
    }
    schedule.key.as_ref().is_some_and(|key| keys.contains(&schedule.service, key))
}

/// Returns the range of a table of invocations that can hold those of `keys`.
fn id_bounds<T: Table>(keys: &KeySelection) -> (RowKey, RowKey) {
    let mut prefix = KeyWriter::new(T::TAG);
    if let Some(key) = keys.partition_key() {
        prefix.u64(key.0);
    }
    prefix.prefix_bounds()
}
