//! An edit that makes the whole state of an object equal to an earlier one.
//!
//! Each collection gets a new id. *Chunks* stage its entries in a collection without a field, so feeds list them in
//! bounded steps, and any write or removal of the object drops them. The last step switches all fields in one commit.
//!
//! A step overtakes all waiting invocations, which then run on the restored state. It could not wait for them, because
//! their handler may be paused, and their first change would outdate its expected version.
//!
//! | case | result |
//! |---|---|
//! | the state is not the expected one, or its key is being erased | fails with 409 |
//! | the key of an absent object was erased since it was read | fails with 409 |
//! | the holder of the key is a started flow, or has committed work | fails with 409 |
//! | the holder is a running turn | a new attempt starts, because the old one has the old state |
//! | staged entries are gone or incomplete | fails with 409 |
//! | a unique field gets a new value | keeps the key while it reserves the value, see [`prepared`] |
//! | the same, but the holder cannot lend it the key | fails with 409 |
//! | the state has no fields | deletes the object |

use std::collections::BTreeSet;

use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, KEY_END, row_key};
use abide_model::command::{Form, Outcome, Priority, StateEdit, Turn};
use abide_model::effect::Effect;
use abide_model::erasure::ErasureId;
use abide_model::error::{BUILD_TOO_OLD, TOO_LARGE, UNSUPPORTED};
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::image::{CollectionLoad, RestoreMark, RestoreStep};
use abide_model::index::claim::Reservation;
use abide_model::level;
use abide_model::limits::{ENTRY_CHANGES_MAX, STAGED_ENTRIES_RETENTION_MS, SizeLimits};
use abide_model::protocol::Failure;
use abide_model::table::{
    Entries, EntryRange, Erasures, Expiries, Expiry, ExpiryKey, InvocationRow, LogRestore, ObjectRow, Objects,
    RestoredLogRow, Status, Table as _,
};
use abide_model::view::ReadError;
use bytes::Bytes;
use prost::Message as _;

use super::CONFLICT;
use crate::history;
use crate::rule::index::unique;
use crate::rule::mailbox::{self, KeyHolder};
use crate::rule::{collection, erasure, expiry, prepared, removal, start, state, state_size};
use crate::txn::Txn;

/// Time by which the start of an erasure may precede its arrival in this partition, in ms.
const ERASURE_DELAY_MS: u64 = 60_000;
/// Maximum records of erasures that one step reads.
const ERASURES_READ_MAX: usize = 50_000;

pub(crate) struct StateRestore<'a> {
    object: &'a ObjectId,
    edit: StateEdit,
    step: RestoreStep,
}

impl<'a> StateRestore<'a> {
    /// Returns `None` for the input of any other edit.
    pub(crate) fn read(object: &'a ObjectId, input: &Bytes) -> Option<Self> {
        let step = RestoreMark::decode(input.clone()).ok()?.step?;
        Some(Self { object, edit: super::read(input, &SizeLimits::NEWEST).ok()?, step })
    }

    /// Returns the values that the step must reserve. A step that will fail needs none.
    pub(crate) fn reservations(&self, txn: &Txn<'_>, row: &InvocationRow) -> Result<Vec<Reservation>, ReadError> {
        let reservations = self.new_values(txn)?;
        let may_begin = !reservations.is_empty()
            && unique::refuse_unchecked(txn, &reservations).is_none()
            && self.check(txn, row)?.is_ok();
        Ok(if may_begin { reservations } else { Vec::new() })
    }

    /// Returns an empty lane in which the step can hold the key. A holder must be able to wait for the key again, which
    /// excludes a started attempt, and a part with its deadline.
    pub(crate) fn lane_for_key(&self, txn: &Txn<'_>, stored: &ObjectRow) -> Result<Option<Priority>, ReadError> {
        let can_wait = mailbox::holder(txn, self.object, stored)?.is_none_or(|KeyHolder { row, .. }| {
            let is_plain_turn = row.target.is_some_and(|target| target.form() == Form::Turn && target.part.is_none());
            is_plain_turn && matches!(row.status, Some(Status::Queued(_)))
        });
        let classes = [Priority::Normal, Priority::High, Priority::Low];
        Ok(classes.into_iter().find(|class| can_wait && stored.lane(*class).is_empty()))
    }

    /// Makes a step that holds its key wait for its values.
    pub(crate) fn prepare(
        txn: &mut Txn<'_>,
        id: InvocationId,
        row: InvocationRow,
        reservations: Vec<Reservation>,
    ) -> Result<(), ReadError> {
        // The commit reads the input again, so the record stays empty.
        prepared::begin(txn, id, row, Turn::default(), reservations)
    }

    /// Applies the step, or changes nothing. `reserved` lists the values that it has been granted.
    pub(crate) fn carry_out(
        &self,
        txn: &mut Txn<'_>,
        row: &InvocationRow,
        reserved: &[Reservation],
    ) -> Result<Outcome, ReadError> {
        let changes = match self.check(txn, row)? {
            Ok(changes) => changes,
            Err(failure) => return Ok(Outcome::failure(failure)),
        };
        let needed = self.new_values(txn)?;
        if let Some(Reservation { field, .. }) = needed.iter().find(|value| !reserved.contains(value)) {
            let stored = txn.get::<Objects>(self.object)?.unwrap_or_default();
            let holder = mailbox::holder(txn, self.object, &stored)?.filter(|_| !mailbox::holds(&stored, row));
            let advice = holder.map(|holder| format!(", or kill {}", holder.id)).unwrap_or_default();
            let text = format!(
                "the unique field `{field}` cannot be reserved while its index changes, or while a started \
                 invocation holds the key; try again{advice}"
            );
            return Ok(Outcome::failure(Failure::new(CONFLICT, text)));
        }
        if self.step.is_chunk {
            self.stage(txn, &changes)?;
            return Ok(Outcome::success(Bytes::new()));
        }
        self.restart_holder(txn)?;
        if self.edit.changes.is_empty() {
            removal::delete(txn, self.object)?;
            removal::note_end(txn, self.object);
        } else {
            self.switch(txn, &changes)?;
            state::publish(txn, self.object, row.state_ttl_ms, "")?;
            if txn.has_level(level::PRESENCE) {
                txn.restored_objects.push((self.object.clone(), self.step.departures.clone()));
            }
        }
        Ok(Outcome::success(Bytes::new()))
    }

    /// The new attempt has another number, so late messages of the old one are dropped.
    fn restart_holder(&self, txn: &mut Txn<'_>) -> Result<(), ReadError> {
        let stored = txn.get::<Objects>(self.object)?.unwrap_or_default();
        if let Some(KeyHolder { id, mut row }) = mailbox::holder(txn, self.object, &stored)?
            && matches!(row.status, Some(Status::Running(_)))
        {
            txn.emit(Effect::Abort { invocation: id, object: None });
            start::start(txn, id, &mut row);
        }
        Ok(())
    }

    fn new_values(&self, txn: &Txn<'_>) -> Result<Vec<Reservation>, ReadError> {
        let unique = unique::stored(txn, self.object).cloned().collect();
        unique::reservations(txn, self.object, &Turn { unique, changes: self.edit.changes.clone(), ..Turn::default() })
    }

    /// Returns the entries to write, or the reason why the step fails.
    fn check(&self, txn: &Txn<'_>, row: &InvocationRow) -> Result<Result<Vec<CollectionChange>, Failure>, ReadError> {
        let stored = txn.get::<Objects>(self.object)?.unwrap_or_default();
        if let Some(failure) = self.refusal(txn, row, &stored)? {
            return Ok(Err(failure));
        }
        let loads = &self.step.collections;
        if loads.iter().map(|load| load.entries.len()).sum::<usize>() > ENTRY_CHANGES_MAX {
            let text = format!("a step of a restore may have at most {ENTRY_CHANGES_MAX} entries");
            return Ok(Err(Failure::coded(413, TOO_LARGE, text)));
        }
        if loads.iter().map(|load| load.id).collect::<BTreeSet<_>>().len() < loads.len() {
            return Ok(Err(Failure::new(400, "two collections have the same staged entries")));
        }
        let mut changes = Vec::new();
        for load in loads {
            match self.change(txn, &stored, load)? {
                Ok(change) => changes.push(change),
                Err(failure) => return Ok(Err(failure)),
            }
        }
        // The last step removes all other collections.
        let kept = if self.step.is_chunk { &stored } else { &ObjectRow::default() };
        let excess = state_size::excess(txn, self.object, &stored, &self.edit.changes, true)?;
        Ok(excess.or_else(|| collection::excess(kept, &changes)).map_or(Ok(changes), Err))
    }

    fn refusal(&self, txn: &Txn<'_>, row: &InvocationRow, stored: &ObjectRow) -> Result<Option<Failure>, ReadError> {
        let object = self.object;
        let target = &row.target.clone().unwrap_or_default();
        let conflict = |reason: &str| Some(Failure::new(CONFLICT, format!("{object} is not restored: {reason}")));
        let is_expected = match self.edit.expected {
            Some(expected) => expected == stored.version(),
            None => state::names(txn, object)?.is_empty(),
        };
        Ok(if !txn.has_level(history::STATE_RESTORES) {
            Some(Failure::coded(409, BUILD_TOO_OLD, "restores of state need feature level 14"))
        } else if target.exclusive_object().is_none() {
            let text = "the state of a workflow cannot be restored, because it belongs to the journal of its run";
            Some(Failure::coded(422, UNSUPPORTED, text))
        } else if erasure::is_active(txn, target) {
            conflict("its key is being erased")
        } else if !is_expected {
            conflict("its state has changed since it was read")
        } else if self.edit.expected.is_none() && self.may_be_erased(txn)? {
            conflict("an erasure has ended since it was read")
        } else if let Some(holder) = mailbox::holder(txn, object, stored)?
            && holder.row.may_have_worked()
            && !mailbox::holds(stored, row)
        {
            conflict(&format!("invocation {} holds its key; let it end, or kill it", holder.id))
        } else {
            None
        })
    }

    /// An absent object has no version that an erasure could change.
    fn may_be_erased(&self, txn: &Txn<'_>) -> Result<bool, ReadError> {
        let absent_at = self.step.absent_at.min(txn.now().0);
        let first = ErasureId::new(Millis(absent_at.saturating_sub(ERASURE_DELAY_MS)), 0);
        let mut read = 0;
        let mut is_found = false;
        txn.visit_before::<Erasures>(&Erasures::encode_key(&first), &Erasures::whole().1, |id, record| {
            read += 1;
            let is_later = record.finished_at == 0 || record.finished_at > absent_at;
            let facts = record.facts.filter(|_| is_later);
            is_found = read > ERASURES_READ_MAX
                || facts.is_some_and(|facts| facts.covers(id, &self.object.service, &self.object.key));
            !is_found
        })?;
        Ok(is_found)
    }

    /// The head of the change counts the rows. It skips the rows of a repeated chunk.
    fn change(
        &self,
        txn: &Txn<'_>,
        stored: &ObjectRow,
        load: &CollectionLoad,
    ) -> Result<Result<CollectionChange, Failure>, ReadError> {
        let conflict = |reason: &str| Ok(Err(Failure::new(CONFLICT, format!("{}: {reason}", self.object))));
        let mut len = match stored.collections.iter().find(|collection| collection.id == load.id) {
            Some(staged) if staged.staged_until != 0 => staged.head.len,
            None if !load.is_staged => 0,
            _ => return conflict("the staged entries are gone; send all portions again"),
        };
        let are_valid = load.entries.is_sorted_by(|a, b| a.key < b.key)
            && load.entries.iter().all(|it| it.value.is_some() && !it.key.is_empty() && it.key[..] < *KEY_END);
        if !are_valid {
            return Ok(Err(Failure::new(400, "the entries must have encoded keys in ascending order")));
        }
        let mut change = CollectionChange { id: load.id, ..CollectionChange::default() };
        for entry in &load.entries {
            if !load.is_staged || txn.get_at::<Entries>(&row_key(self.object, load.id, &entry.key))?.is_none() {
                let bytes = entry.key.len() + entry.value.as_ref().map_or(0, Bytes::len);
                change.bytes_added += i64::try_from(bytes).unwrap_or_default();
                change.entries.push(entry.clone());
                len += 1;
            }
        }
        if !self.step.is_chunk && len != load.rows {
            return conflict(&format!("a collection has {len} of its {} entries", load.rows));
        }
        change.head = CollectionHead { len, ..CollectionHead::default() };
        Ok(Ok(change))
    }

    /// Keeps the version, because no handler sees these entries.
    fn stage(&self, txn: &mut Txn<'_>, changes: &[CollectionChange]) -> Result<(), ReadError> {
        let mut row = txn.get::<Objects>(self.object)?.unwrap_or_default();
        collection::write(txn, self.object, &mut row, changes)?;
        let until = txn.now().plus(STAGED_ENTRIES_RETENTION_MS).0;
        // Each chunk renews all collections, so that an early one does not expire while a later one loads.
        for staged in &mut row.collections {
            let is_loaded = changes.iter().any(|change| change.id == staged.id);
            if (is_loaded || staged.staged_until != 0) && staged.staged_until != until {
                forget_deadline(txn, self.object, staged.id, staged.staged_until);
                staged.staged_until = until;
                expiry::set(txn, deadline(self.object, staged.id, until));
            }
        }
        if !changes.is_empty() {
            txn.put::<Objects>(self.object, &row);
        }
        Ok(())
    }

    fn switch(&self, txn: &mut Txn<'_>, changes: &[CollectionChange]) -> Result<(), ReadError> {
        let object = self.object;
        let life = txn.get::<Objects>(object)?.map_or(0, |row| row.life);
        state::clear(txn, object)?;
        let mut row = txn.get::<Objects>(object)?.unwrap_or_default();
        // An ended life never returns, because its results may have data of a later one.
        row.life = if life == self.step.life { life } else { 0 };
        collection::write(txn, object, &mut row, changes)?;
        for mut restored in std::mem::take(&mut row.collections) {
            let Some(load) = self.step.collections.iter().find(|load| load.id == restored.id) else {
                collection::remove(txn, object, &restored);
                continue;
            };
            forget_deadline(txn, object, restored.id, std::mem::take(&mut restored.staged_until));
            restored.head = load.head;
            if load.head.is_log {
                let mut history = RestoredLogRow::default();
                let epoch = LogRestore::epoch_from(load.id.nonce.wrapping_add(txn.now().0));
                load.restores.iter().for_each(|earlier| history.push(*earlier));
                history.push(LogRestore { end: load.head.end(), epoch });
                restored.restores = history.restores;
            }
            row.collections.push(restored);
        }
        txn.put::<Objects>(object, &row);
        state::write(txn, object, &self.edit.changes)?;
        collection::remove_unbound(txn, object)
    }
}

/// The deadline of staged entries is the expiry of an empty range.
fn deadline(object: &ObjectId, id: CollectionId, until: u64) -> ExpiryKey {
    let range = EntryRange { object: object.clone(), id, from: Bytes::new(), to: Bytes::new() };
    ExpiryKey { due: Millis(until), what: Expiry::Entries(Box::new(range)) }
}

/// Does nothing if `until` is 0.
pub(crate) fn forget_deadline(txn: &mut Txn<'_>, object: &ObjectId, id: CollectionId, until: u64) {
    if until != 0 {
        txn.delete::<Expiries>(&deadline(object, id, until));
    }
}

/// Drops an abandoned collection, unless this command has renewed or used it.
pub(crate) fn expire(txn: &mut Txn<'_>, object: &ObjectId, id: CollectionId) -> Result<(), ReadError> {
    let mut row = txn.get::<Objects>(object)?.unwrap_or_default();
    let due = 1..=txn.now().0;
    let found = row.collections.iter().position(|staged| staged.id == id && due.contains(&staged.staged_until));
    let Some(place) = found else { return Ok(()) };
    collection::remove(txn, object, &row.collections.remove(place));
    if row.is_stateless() && row.collections.is_empty() && row.is_unused() {
        txn.delete::<Objects>(object);
    } else {
        txn.put::<Objects>(object, &row);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
