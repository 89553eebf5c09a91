//! Erases keys with their history.
//!
//! An erasure takes effect at one point of each partition's log, where it takes a number from the sequence of
//! incarnations. Invocations with a lower incarnation are erased. Later ones are held until the erasure ends, so they
//! never see the old data and lose none of their own. [`chunk`] removes the rows, driven by the expiry index. A new
//! leader therefore continues without further help.
//!
//! A partition that has finished would keep the old data in the result of a transaction. Its transactions therefore
//! reach a key only after that key's partition has begun:
//!
//! | erasure | reason |
//! |---|---|
//! | an operator's, of one key | it starts in the key's partition |
//! | an operator's, of a prefix | each partition sends an echo before any further part, and an echo begins the erasure |
//! | a handler's | each partition waits for the markers of the keys' partitions, see [`spread`] |
//!
//! | event during an erasure of the key | result |
//! |---|---|
//! | an earlier invocation would start | it gets no attempt |
//! | an earlier invocation reports a turn or appends | it is erased at once, so it sends nothing more |
//! | an earlier part awaits its successor | the transaction is cancelled, and the erasure waits for its outcome |
//! | an earlier transaction with a later part on the key waits, reports a turn or would try again | it is erased |
//! | a request repeats the id of an earlier invocation | that one is erased at once, and [`remains`] decides |
//! | an earlier message arrives from another partition | see [`spread`] |
//! | any other invocation becomes due | it is pending, outside of the mailbox |
//! | a transaction with a later part on the key becomes due | likewise, because its result and its letter stay here |
//! | a restart or a redrive | refused with 409, because it would copy old data |

pub(crate) mod chunk;
mod index;
pub(crate) mod remains;
pub(crate) mod results;
pub(crate) mod spread;
mod tenants;

use std::collections::BTreeSet;

use abide_model::command::{OutboxBody, Outcome, Target, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::erasure::{
    ActiveErasureRow, AwaitingErasureRow, ErasedCounts, Erasure, ErasureCommand, ErasureId, ErasureMessage, ErasureRow,
    KeySelection, RECORD_RETENTION_MS, SelectionDigest, UnauditedRow, erased,
};
use abide_model::error::MAILBOX_FULL;
use abide_model::id::{InvocationId, ObjectId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::{
    ActiveErasures, AwaitingErasure, CompletionRow, Completions, Empty, Erasures, InvocationRow, Invocations, Objects,
    Status, UnauditedErasures,
};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::{prepared, refusal, removal, route, transaction_part};
use crate::history;
use crate::txn::Txn;
use index::Fence;
pub use index::{ErasureIndex, SavedSender};

pub(crate) fn carry_out(txn: &mut Txn<'_>, command: ErasureCommand) -> Result<Answer, ReadError> {
    if let Some(erasure) = command.start {
        let Some(id) = ErasureId::from_bytes(&erasure.id) else {
            return Ok(refusal::invalid("the id of the erasure is malformed"));
        };
        if let Some(failure) = erasure.keys.fault() {
            return Ok(Answer::Refused(failure));
        }
        if txn.get::<Erasures>(&id)?.is_none() {
            record_for_audit(txn, id, &erasure.keys, String::new());
            broadcast(txn, &erasure)?;
        }
    }
    for id in command.postponed.iter().filter_map(|id| InvocationId::from_bytes(id)) {
        if let Some(row) = txn.get::<Invocations>(&id)? {
            erase_invocation(txn, id, &row)?;
        }
    }
    for id in command.audited.iter().filter_map(|id| ErasureId::from_bytes(id)) {
        txn.delete::<UnauditedErasures>(&id);
    }
    Ok(Answer::Done)
}

pub(crate) fn start_for_handler(
    txn: &mut Txn<'_>,
    selections: impl Iterator<Item = KeySelection>,
    invocation: InvocationId,
    target: &Target,
) -> Result<(), ReadError> {
    let mut erasures = Vec::new();
    for keys in selections {
        let unique = (u128::from(txn.partition().0) << 64) | u128::from(txn.next_incarnation());
        let id = ErasureId::new(txn.now(), unique);
        record_for_audit(txn, id, &keys, format!("{}/{}", target.service, target.handler));
        let erasure = Erasure { id: id.to_bytes(), keys, started_by: Bytes::copy_from_slice(&invocation.to_bytes()) };
        if txn.has_level(history::COMPLETE_ERASURES) {
            erasures.push(erasure);
        } else {
            broadcast(txn, &erasure)?;
        }
    }
    spread::start(txn, invocation, &erasures)
}

fn record_for_audit(txn: &mut Txn<'_>, id: ErasureId, keys: &KeySelection, handler: String) {
    let facts = UnauditedRow { handler, ..facts(txn, id, keys) };
    txn.put::<UnauditedErasures>(&id, &facts);
}

fn facts(txn: &Txn<'_>, id: ErasureId, keys: &KeySelection) -> UnauditedRow {
    let digest = txn.has_level(history::HOLDS).then(|| SelectionDigest::new(id, &keys.key));
    UnauditedRow { service: keys.service.clone(), is_prefix: keys.is_prefix, handler: String::new(), digest }
}

/// Sends an erasure to all partitions. Even a single key concerns them all, because a schedule lives in the partition
/// of its name, and any node may remember calls.
fn broadcast(txn: &mut Txn<'_>, erasure: &Erasure) -> Result<(), ReadError> {
    for partition in 0..txn.partitions() {
        let to = PartitionId(partition).first_key(txn.partitions()).0;
        let message = ErasureMessage { to, erasure: erasure.clone(), ..ErasureMessage::default() };
        route::send(txn, OutboxBody::Erase(Box::new(message)))?;
    }
    Ok(())
}

pub(crate) fn take(txn: &mut Txn<'_>, message: ErasureMessage) -> Result<(), ReadError> {
    match &message.marker {
        Some(marker) => spread::on_marker(txn, &message.erasure, marker),
        None if message.is_echo => on_echo(txn, &message),
        None => begin(txn, message.erasure, Bytes::new()).map(drop),
    }
}

/// Begins an operator's erasure if the echo has overtaken it. A handler's erasure begins only with a marker.
fn on_echo(txn: &mut Txn<'_>, echo: &ErasureMessage) -> Result<(), ReadError> {
    let is_recent = ErasureId::from_bytes(&echo.erasure.id).is_some_and(|id| !may_be_forgotten(txn, id));
    if is_recent && echo.erasure.started_by.is_empty() {
        begin(txn, echo.erasure.clone(), Bytes::new())?;
    }
    tenants::erase_late(txn, &echo.erasure, &echo.cursor)
}

/// Returns whether the record of an erasure may have expired. Without it, a finished erasure looks like a new one.
fn may_be_forgotten(txn: &Txn<'_>, id: ErasureId) -> bool {
    id.started_at().plus(RECORD_RETENTION_MS) <= txn.now()
}

/// Begins this partition's share of an erasure. Returns its number, unless it has begun before.
fn begin(txn: &mut Txn<'_>, erasure: Erasure, spread: Bytes) -> Result<Option<u64>, ReadError> {
    let Some(id) = ErasureId::from_bytes(&erasure.id) else { return Ok(None) };
    if txn.get::<Erasures>(&id)?.is_some() {
        return Ok(None);
    }
    if txn.has_level(history::COMPLETE_ERASURES) {
        results::on_begin(txn, &erasure.keys)?;
    }
    let number = txn.next_incarnation();
    let active = ActiveErasureRow { erasure, spread, ..ActiveErasureRow::default() };
    let keys = &active.erasure.keys;
    super::import_source::erase(txn, keys)?;
    let mut record = ErasureRow { service: keys.service.clone(), ..ErasureRow::default() };
    if txn.has_level(history::COMPLETE_ERASURES) && may_have_keys(txn.partition(), txn.partitions(), keys) {
        record.facts = Some(facts(txn, id, keys));
        tenants::echo(txn, id, &active)?;
    }
    if !keys.is_prefix {
        // The caller of a handler that erases its own key must not read the old state afterwards.
        let object = ObjectId { service: keys.service.clone(), key: keys.key.clone() };
        record.removed.objects = txn.get::<Objects>(&object)?.is_some().into();
        removal::erase(txn, &object)?;
        if record.removed.objects > 0 {
            txn.emit(Effect::StateVoided { object });
        }
    }
    txn.insert::<Erasures>(&id, &record);
    txn.insert::<ActiveErasures>(&number, &active);
    txn.erasures.set(number, &active);
    chunk::schedule(txn, number, 0);
    txn.emit(Effect::ErasureBegan { erasure: Box::new(active.erasure) });
    Ok(Some(number))
}

fn may_have_keys(partition: PartitionId, partitions: u32, keys: &KeySelection) -> bool {
    keys.partition_key().is_none_or(|key| PartitionId::of(key, partitions) == partition)
}

/// Returns whether a result only awaits its removal.
pub(crate) fn hides_result(txn: &Txn<'_>, row: &CompletionRow) -> bool {
    txn.has_level(history::COMPLETE_ERASURES) && row.target.as_ref().is_some_and(|target| txn.erasures.hides(target))
}

/// Returns whether an erasure of the target's key, or of a later part's key, is unfinished in this partition.
pub(crate) fn is_active(txn: &Txn<'_>, target: &Target) -> bool {
    holding(txn, target, |_| true).is_some()
}

/// Returns the latest erasure that `accepts`, of those for which a new invocation of `target` must wait.
///
/// The chunks remove results and letters of any age, also by the keys of later parts. The partition of such a key may
/// have finished already, so a transaction must wait here.
#[inline]
fn holding(txn: &Txn<'_>, target: &Target, accepts: impl Fn(&Fence) -> bool) -> Option<Fence> {
    if txn.erasures.is_empty() {
        return None;
    }
    let own = txn.erasures.latest(target, &accepts);
    let later = if txn.has_level(history::COMPLETE_ERASURES) { target.later_parts() } else { &[] };
    let of_later = later.iter().flat_map(|part| txn.erasures.of_key(&part.service, &part.key));
    of_later.filter(accepts).chain(own).max_by_key(|fence| fence.number)
}

/// Returns the refusal of an order that would repeat an invocation of `target` with its old input.
pub(crate) fn refuse_copy(txn: &Txn<'_>, target: &Target) -> Option<Answer> {
    is_active(txn, target).then(|| refusal::conflict("the key of the invocation is being erased"))
}

/// Returns whether an unfinished erasure will remove the invocation.
pub(crate) fn is_covered(txn: &Txn<'_>, row: &InvocationRow) -> bool {
    covering(txn, row).or_else(|| covering_later_part(txn, row)).is_some()
}

/// Returns the erasure that will remove the invocation.
fn covering(txn: &Txn<'_>, row: &InvocationRow) -> Option<Fence> {
    txn.erasures.latest(row.target.as_ref()?, |fence| row.incarnation < fence.number)
}

/// Returns the erasure of a later part's key that will remove a transaction. A prepared first try may finish.
#[inline]
fn covering_later_part(txn: &Txn<'_>, row: &InvocationRow) -> Option<Fence> {
    if txn.erasures.is_empty() || !txn.has_level(history::COMPLETE_ERASURES) {
        return None;
    }
    let is_waiting = transaction_part::of(row).is_some_and(|part| part.is_first()) && !row.is_prepared();
    let target = row.target.as_ref().filter(|_| row.has_failures || is_waiting)?;
    let mut fences = target.later_parts().iter().flat_map(|part| txn.erasures.of_key(&part.service, &part.key));
    fences.find(|fence| row.incarnation < fence.number)
}

/// Drops the command's starts of invocations that an erasure covers, so that no flow runs its first step. Also
/// marks the completions whose callers wait for markers.
///
/// This runs at the end of the command, because a handler passes its key on before its own erasure begins.
#[inline]
pub(crate) fn withhold_attempts(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    if txn.erasures.is_empty() {
        return Ok(());
    }
    let mut withheld = BTreeSet::new();
    let mut spreading = BTreeSet::new();
    for effect in txn.effects() {
        if let Effect::Completed { invocation, .. } = effect
            && txn.erasures.awaits_markers(*invocation)
        {
            spreading.insert(*invocation);
        }
        let Effect::Start { invocation } = effect else { continue };
        let row = txn.get::<Invocations>(invocation)?.filter(|row| matches!(row.status, Some(Status::Running(_))));
        if row.is_none_or(|row| covering(txn, &row).is_some()) {
            withheld.insert(*invocation);
        }
    }
    txn.retain_effects(|effect| {
        if let Effect::Completed { invocation, origin, .. } = effect {
            origin.awaits_markers = spreading.contains(invocation);
        }
        !matches!(effect, Effect::Start { invocation } if withheld.contains(invocation))
    });
    Ok(())
}

/// Erases an invocation before the chunks reach it. Returns `false` if it stays.
pub(crate) fn erase_if_covered(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    let Some(fence) = covering(txn, row).or_else(|| covering_later_part(txn, row)) else { return Ok(false) };
    if !erase_invocation(txn, id, row)? {
        return Ok(false);
    }
    count(txn, fence.id, ErasedCounts { invocations: 1, ..ErasedCounts::default() })?;
    Ok(true)
}

/// Erases an earlier invocation with the id of a new request, so that it cannot answer the request.
pub(crate) fn erase_namesake(txn: &mut Txn<'_>, id: InvocationId, target: &Target) -> Result<(), ReadError> {
    let Some(fence) = txn.erasures.removing(target) else { return Ok(()) };
    if !txn.has_level(history::COMPLETE_ERASURES) && txn.erasures.latest(target, |fence| fence.is_removing).is_none() {
        return Ok(());
    }
    if let Some(row) = txn.get::<Invocations>(&id)? {
        erase_if_covered(txn, id, &row)?;
    } else if let Some(row) = txn.get::<Completions>(&id)?
        && row.target.as_ref().and_then(Target::object) == target.object()
    {
        // Held invocations leave no result, so this one precedes the erasure, or its transaction overlaps it.
        let active = txn.get::<ActiveErasures>(&fence.number)?.unwrap_or_default();
        remains::erase_result(txn, id, &row, &active.erasure)?;
        count(txn, fence.id, ErasedCounts { results: 1, ..ErasedCounts::default() })?;
    }
    Ok(())
}

/// Ends an invocation without a record. Its callees belong to other keys, so they continue.
///
/// Returns `false` for a part that must first pass its successor's decision on.
fn erase_invocation(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    if prepared::forward(txn, id, row, Verb::Cancel)? {
        return Ok(false);
    }
    remains::leave_for_unfinished(txn, id, row)?;
    complete::complete(txn, id, row, Outcome::failure(erased()), EndCause::Order, Record::Withdrawn)?;
    Ok(true)
}

/// Holds a due invocation back if one of its keys is being erased, and writes its row. Returns whether it did.
pub(crate) fn hold(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) -> Result<bool, ReadError> {
    let fence = row.target.as_ref().and_then(|target| holding(txn, target, |_| true));
    if let Some(fence) = fence {
        hold_at(txn, fence, id, row)?;
    }
    Ok(fence.is_some())
}

/// Returns the refusal for a further invocation of `target`, if its erasure holds as many as a mailbox may.
pub(crate) fn hold_full(txn: &Txn<'_>, target: &Target) -> Result<Option<Failure>, ReadError> {
    let Some(fence) = holding(txn, target, |_| true) else { return Ok(None) };
    let limit = txn.quotas.mailbox;
    if txn.get::<Erasures>(&fence.id)?.is_none_or(|record| record.held < limit) {
        return Ok(None);
    }
    let text = format!("the key is being erased, and too many invocations wait for the end ({limit}); retry later");
    Ok(Some(Failure::new(u32::from(MAILBOX_FULL.0), text)))
}

fn hold_at(txn: &mut Txn<'_>, fence: Fence, id: InvocationId, row: &mut InvocationRow) -> Result<(), ReadError> {
    let held = AwaitingErasureRow { invocation: Bytes::copy_from_slice(&id.to_bytes()), incarnation: row.incarnation };
    let position = txn.next_incarnation();
    txn.insert::<AwaitingErasure>(&(fence.number, position), &held);
    row.status = Some(Status::Queued(Empty {}));
    txn.put::<Invocations>(&id, row);
    if let Some(mut record) = txn.get::<Erasures>(&fence.id)? {
        record.held += 1;
        txn.put::<Erasures>(&fence.id, &record);
    }
    Ok(())
}

fn count(txn: &mut Txn<'_>, id: ErasureId, removed: ErasedCounts) -> Result<(), ReadError> {
    if let Some(mut record) = txn.get::<Erasures>(&id)?.filter(|_| removed != ErasedCounts::default()) {
        record.removed += removed;
        txn.put::<Erasures>(&id, &record);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
