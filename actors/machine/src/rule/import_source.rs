//! Keeps work off the keys that an import has left on its source.
//!
//! | event | result |
//! |---|---|
//! | a client's request for the key | refused with 503, unless it repeats the id of a placeholder |
//! | a handler's message for the key, or a delayed one that becomes due | pending, outside of the mailbox |
//! | a client's signal for a placeholder, or an order to end it | refused with 503 |
//! | a handler's signal or cancellation for a placeholder | stored in its journal, for the import to pass on |
//! | the kill of a placeholder's caller | stored in its link, likewise |
//! | an erasure of the key | removes the mark, so the import does not copy the key |

use abide_model::command::Target;
use abide_model::effect::{Answer, Effect};
use abide_model::erasure::KeySelection;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::import::{self, Absence, AwayKeyRow, ImportLinkRow, LinkKind, MARK};
use abide_model::table::{AwayKeys, Empty, ImportLinks, InvocationRow, Invocations, Status, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use bytes::Bytes;

use super::{accept, erasure, start};
use crate::txn::Txn;

/// Most held invocations that one item releases.
const RELEASED_MAX: usize = 2_000;

/// Returns whether the table has rows. Other partitions then spare a lookup for each invocation.
pub(crate) fn has_keys(view: &dyn RawView) -> Result<bool, ReadError> {
    view.has_rows::<AwayKeys>()
}

pub(crate) fn mark(txn: &Txn<'_>, object: &ObjectId) -> Result<Option<AwayKeyRow>, ReadError> {
    if *txn.has_away_keys == Some(true) { txn.get::<AwayKeys>(&(object.clone(), MARK)) } else { Ok(None) }
}

#[inline]
pub(crate) fn is_away(txn: &Txn<'_>, target: &Target) -> Result<bool, ReadError> {
    if *txn.has_away_keys != Some(true) {
        return Ok(false);
    }
    Ok(target.object().map(|object| mark(txn, &object)).transpose()?.flatten().is_some())
}

/// Returns the refusal of a client's signal or order, if the invocation runs on the source.
pub(crate) fn refuse_order(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<Option<Answer>, ReadError> {
    if row.absence() != Absence::Placeholder {
        return Ok(None);
    }
    let source_id = txn.get::<ImportLinks>(&id)?.map_or_else(|| id.to_string(), |link| link.source_id);
    Ok(Some(Answer::Refused(import::refusal(&format!("invocation {source_id}")))))
}

/// Records a caller's kill if it concerns a placeholder, for the import to pass on.
pub(crate) fn note_kill(txn: &mut Txn<'_>, target: &[u8]) -> Result<(), ReadError> {
    if let Some(id) = InvocationId::from_bytes(target)
        && let Some(link) = txn.get::<ImportLinks>(&id)?.filter(|link| link.kind() == LinkKind::Started)
    {
        txn.put::<ImportLinks>(&id, &ImportLinkRow { is_killed: true, ..link });
    }
    Ok(())
}

/// Holds a due invocation back if its key is away, and writes its row. Returns whether it did.
#[inline]
pub(crate) fn hold(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) -> Result<bool, ReadError> {
    let Some(target) = &row.target else { return Ok(false) };
    let Some(object) = is_away(txn, target)?.then(|| target.object()).flatten() else { return Ok(false) };
    let invocation = Bytes::copy_from_slice(&id.to_bytes());
    let position = txn.next_incarnation();
    let held = AwayKeyRow { invocation, incarnation: row.incarnation, is_copied: false };
    txn.insert::<AwayKeys>(&(object, position), &held);
    row.status = Some(Status::Queued(Empty {}));
    row.set_absence(Absence::Held);
    txn.put::<Invocations>(&id, row);
    Ok(true)
}

/// Records that handlers may run on the key, so that a repeated import no longer writes its fields.
pub(crate) fn note_copied(txn: &mut Txn<'_>, object: ObjectId) -> Result<(), ReadError> {
    if mark(txn, &object)?.is_some() {
        txn.put::<AwayKeys>(&(object, MARK), &AwayKeyRow { is_copied: true, ..AwayKeyRow::default() });
    }
    Ok(())
}

/// Queues or starts an invocation although its key may have a mark.
pub(crate) fn admit(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) -> Result<(), ReadError> {
    if erasure::hold(txn, id, row)? {
        return Ok(());
    }
    let work = start::work(txn, id, row)?;
    accept::queue_or_start(txn, id, row, work)
}

/// See [`import::ImportAction::Open`].
pub(crate) fn open(txn: &mut Txn<'_>, object: &ObjectId) -> Result<(), ReadError> {
    if mark(txn, object)?.is_none() {
        return Ok(());
    }
    // A turn that ran on the missing state must not answer.
    txn.emit(Effect::StateVoided { object: object.clone() });
    let [from, to] = [MARK + 1, u64::MAX].map(|position| AwayKeys::encode_key(&(object.clone(), position)));
    let keys = txn.first_keys::<AwayKeys>(&from, &to, RELEASED_MAX)?;
    if keys.len() == RELEASED_MAX {
        note_copied(txn, object.clone())?;
    } else {
        txn.delete::<AwayKeys>(&(object.clone(), MARK));
    }
    for key in keys {
        let held = txn.get::<AwayKeys>(&key)?.unwrap_or_default();
        txn.delete::<AwayKeys>(&key);
        let Some(id) = InvocationId::from_bytes(&held.invocation) else { continue };
        let is_held = |row: &InvocationRow| row.incarnation == held.incarnation && row.absence() == Absence::Held;
        if let Some(mut row) = txn.get::<Invocations>(&id)?.filter(is_held) {
            row.set_absence(Absence::None);
            admit(txn, id, &mut row)?;
        }
    }
    Ok(())
}

/// Removes the rows of erased keys. The erasure itself removes their placeholders and held invocations.
pub(crate) fn erase(txn: &mut Txn<'_>, keys: &KeySelection) -> Result<(), ReadError> {
    if *txn.has_away_keys == Some(true) {
        let (from, to) = keys.bounds::<AwayKeys>();
        for key in txn.keys::<AwayKeys>(&from, &to)? {
            txn.delete::<AwayKeys>(&key);
        }
    }
    Ok(())
}
