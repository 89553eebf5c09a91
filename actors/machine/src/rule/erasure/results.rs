//! Lists results by key where their ids cannot lead an erasure to them.
//!
//! A transaction's result is stored with its first part, so it is listed under the keys of the later ones. The ids of a
//! prefix are scattered, so a service's first erasure of a prefix starts to list its results. Other services pay nothing.
//!
//! An unfinished transaction is listed like its result. The row for a dead letter only makes the erasure scan the
//! letters, because a restore changes their numbers.

use abide_model::command::Target;
use abide_model::erasure::{KeySelection, TrackedServiceRow};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::{Empty, Invocations, LetterRow, Prepared, ResultKeys, Table as _, TrackedServices};
use abide_model::transaction::PreparedRow;
use abide_model::view::ReadError;

use super::remains;
use crate::history;
use crate::txn::Txn;

pub(super) fn on_begin(txn: &mut Txn<'_>, keys: &KeySelection) -> Result<(), ReadError> {
    if keys.is_prefix && txn.erasures.tracked.insert(keys.service.clone()) {
        txn.insert::<TrackedServices>(&keys.service, &TrackedServiceRow { is_complete: false });
    }
    // The response to a prepared part may be in flight with erased data, so the part must not retain its result.
    let (from, to) = Prepared::whole();
    for id in txn.keys::<Prepared>(&from, &to)? {
        let Some(row) = txn.get::<Invocations>(&id)? else { continue };
        if row.target.iter().flat_map(Target::later_parts).any(|part| keys.contains(&part.service, &part.key)) {
            remains::leave_for_unfinished(txn, id, &row)?;
            let stored = txn.get::<Prepared>(&id)?.unwrap_or_default();
            txn.put::<Prepared>(&id, &PreparedRow { is_erased: true, ..stored });
        }
    }
    Ok(())
}

/// Returns whether an erasure has covered the result of a transaction before its end.
#[inline]
pub(crate) fn is_erased(txn: &Txn<'_>, id: InvocationId, target: Option<&Target>) -> Result<bool, ReadError> {
    Ok(target.is_some_and(|target| !target.later_parts().is_empty()) && remains::find(txn, id)?.is_some())
}

#[inline]
pub(crate) fn on_retained(txn: &mut Txn<'_>, id: InvocationId, target: &Target) {
    if !txn.erasures.tracked.is_empty() || (target.part.is_some() && txn.has_level(history::COMPLETE_ERASURES)) {
        list(txn, id, target);
    }
}

pub(crate) fn list(txn: &mut Txn<'_>, id: InvocationId, target: &Target) {
    for object in listed_objects(txn, target) {
        txn.put::<ResultKeys>(&(object, id), &Empty {});
    }
}

#[inline]
pub(crate) fn on_removed(txn: &mut Txn<'_>, id: InvocationId, target: Option<&Target>) -> Result<(), ReadError> {
    let Some(target) = target.filter(|target| target.part.is_some() || !txn.erasures.tracked.is_empty()) else {
        return Ok(());
    };
    for object in listed_objects(txn, target) {
        let key = (object, id);
        // A blind removal would be a write that older builds do not make.
        if txn.get::<ResultKeys>(&key)?.is_some() {
            txn.delete::<ResultKeys>(&key);
        }
    }
    Ok(())
}

pub(crate) fn list_letter(txn: &mut Txn<'_>, letter: &LetterRow) {
    if let (Some(id), Some(target)) = (letter_id(letter), &letter.target)
        && txn.has_level(history::COMPLETE_ERASURES)
    {
        list(txn, id, target);
    }
}

pub(crate) fn on_letter_removed(txn: &mut Txn<'_>, letter: &LetterRow) -> Result<(), ReadError> {
    letter_id(letter).map_or(Ok(()), |id| on_removed(txn, id, letter.target.as_ref()))
}

/// Returns the id that lists the letter of a transaction. The letter outlives the result, so it needs its own.
pub(crate) fn letter_id(letter: &LetterRow) -> Option<InvocationId> {
    let id = InvocationId::from_bytes(&letter.invocation).filter(|_| !letter.parts.is_empty())?;
    Some(InvocationId { unique: !id.unique ^ (u128::from(letter.failed_at) << 64), ..id })
}

fn listed_objects(txn: &Txn<'_>, target: &Target) -> Vec<ObjectId> {
    let own = if txn.erasures.tracked.contains(&target.service) { target.object() } else { None };
    let later =
        target.later_parts().iter().map(|part| ObjectId { service: part.service.clone(), key: part.key.clone() });
    later.chain(own).collect()
}
