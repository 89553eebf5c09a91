//! The parts of a transaction, from their acceptance to their end. [`super::prepared`] decides their outcome.
//!
//! Every part is an exclusive turn, even a read. All transactions take their keys in one order, so they never wait for
//! each other in a cycle. An exclusive flow can close a cycle, so a part waits only a limited time for its key.
//! [`postpone`] then decides whether the transaction tries again.

use abide_model::command::{Form, Invoke, OutboxBody, Outcome, OutcomeKind, Sink, Target};
use abide_model::effect::{Effect, Work};
use abide_model::error::{INVALID_REQUEST, KEY_BUSY, TOO_LARGE, UNSUPPORTED};
use abide_model::id::{InvocationId, Millis};
use abide_model::level;
use abide_model::limits::{PART_BYTES_MAX, PART_FLOW_WAIT_MS, PART_WAIT_MS, PARTS_MAX};
use abide_model::protocol::Failure;
use abide_model::table::{InvocationRow, Invocations, LaterParts, Objects, TimerKey, TimerKind, Timers};
use abide_model::trace::{TraceContext, set_traceparent};
use abide_model::transaction::{LaterPartsRow, Obstacle, PartLink, results};
use abide_model::view::ReadError;
use bytes::Bytes;
use prost::Message as _;

use super::complete::EndCause;
use super::{accept, erasure, mailbox, postpone, route, start};
use crate::history;
use crate::txn::Txn;

#[inline]
pub(crate) fn of(row: &InvocationRow) -> Option<&PartLink> {
    row.target.as_ref()?.part.as_deref()
}

/// Checks that the request of a part carries its successors.
pub(crate) fn validate(invoke: &Invoke, target: &Target, part: &PartLink) -> Result<(), Failure> {
    if let Some(refusal) = &part.refusal {
        return Err(refusal.clone());
    }
    let is_turn = target.form() == Form::Turn && target.exclusive_object().is_some();
    // A message with a malformed id is dropped, so its predecessor would wait forever.
    let is_complete = invoke.parts.iter().map(|later| &later.id).eq(part.later.iter().map(|later| &later.id))
        && invoke.parts.iter().all(|later| later.id().is_some());
    if is_turn && is_complete && invoke.parts.len() < PARTS_MAX {
        return Ok(());
    }
    Err(Failure::coded(400, INVALID_REQUEST, "the parts of the transaction are malformed"))
}

/// Returns the refusal of a call that repeats a transaction with its parts in another order. The caller would assign
/// the results to the wrong parts.
pub(crate) fn refuse_reordered(invoke: &Invoke, known: Option<&Target>) -> Option<Failure> {
    let is_reordered = invoke.target.as_ref()?.positions()? != known?.positions()?;
    let text = "an earlier request with this idempotency key has the same parts in another order, and may have \
                committed: use its order to get its result";
    (is_reordered && !invoke.one_way).then(|| Failure::coded(422, UNSUPPORTED, text))
}

pub(crate) fn store_later(txn: &mut Txn<'_>, id: InvocationId, target: &Target, parts: &[Invoke]) {
    if !parts.is_empty() {
        txn.insert::<LaterParts>(&id, &LaterPartsRow { parts: parts.to_vec() });
        if txn.has_level(history::COMPLETE_ERASURES) && target.part.as_ref().is_some_and(|part| part.is_first()) {
            erasure::results::list(txn, id, target);
        }
    }
}

/// Returns the requests of the later parts.
pub(crate) fn later(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<Vec<Invoke>, ReadError> {
    if of(row).is_none_or(|part| part.later.is_empty()) {
        return Ok(Vec::new());
    }
    let stored = txn.get::<LaterParts>(&id)?;
    stored.map(|row| row.parts).ok_or_else(|| ReadError(format!("the later parts of {id} are missing")))
}

/// Invokes the next part with this part's headers. Returns `false` if there is none.
pub(crate) fn invoke_successor(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    sink: Sink,
) -> Result<bool, ReadError> {
    let mut later = later(txn, id, row)?.into_iter();
    let (Some(own), Some(mut next)) = (of(row), later.next()) else { return Ok(false) };
    next.parts = later.collect();
    next.invoked_by = sink.caller.clone();
    next.target.get_or_insert_default().part = Some(Box::new(PartLink {
        position: own.later[0].position,
        transaction: if own.is_first() { sink.caller.clone() } else { own.transaction.clone() },
        later: own.later[1..].to_vec(),
        refusal: None,
        patience_ms: if txn.has_level(history::POSTPONED_TURNS) { own.patience_ms.max(PART_FLOW_WAIT_MS) } else { 0 },
    }));
    next.sink = Some(sink);
    next.headers = start::work(txn, id, row)?.headers;
    if let (Some(context), Some(next_id)) = (TraceContext::of(&next.headers), next.id()) {
        context.child(context.invocation_span(id)).unwrap_or(context).attach(&mut next.headers);
        set_traceparent(next_id, &mut next.headers);
    }
    route::send(txn, OutboxBody::Invoke(Box::new(next)))?;
    Ok(true)
}

fn patience_ms(link: &PartLink) -> u64 {
    link.patience_ms.max(PART_WAIT_MS)
}

/// Returns the times at which a waiting part checks its key. It gives up at the last one, or earlier behind a flow.
fn deadlines(id: InvocationId, row: &InvocationRow) -> impl Iterator<Item = TimerKey> + use<> {
    let since = Millis(row.created_at.max(row.started_at));
    let total = of(row).map_or(PART_WAIT_MS, patience_ms);
    let interval = postponable(row).map_or(total, |part| part.patience_ms);
    let timer = move |due| TimerKey { due, kind: TimerKind::KeyWait, invocation: id, completion: 0 };
    (1..=total / interval).map(move |number| timer(since.plus(number * interval)))
}

/// Returns the link of a later part whose transaction can be postponed.
fn postponable(row: &InvocationRow) -> Option<&PartLink> {
    of(row).filter(|part| !part.is_first() && part.patience_ms > 0)
}

/// Returns the invocation that holds the key that `row` needs.
fn holder(txn: &Txn<'_>, row: &InvocationRow) -> Result<Option<InvocationId>, ReadError> {
    let Some(object) = row.target.as_ref().and_then(Target::object) else { return Ok(None) };
    let place = txn.get::<Objects>(&object)?.and_then(|state| state.holder());
    place.map_or(Ok(None), |place| mailbox::at(txn, &object, place))
}

/// Returns whether earlier parts or calling flows hold their keys while this part waits.
fn blocks_keys(row: &InvocationRow) -> bool {
    of(row).is_some_and(|part| !part.is_first() || !row.chain.is_empty())
}

/// Queues a part, and sets its deadline if it has to wait. A part that blocks no key waits like any turn.
pub(crate) fn admit(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, work: Work) -> Result<(), ReadError> {
    if let Some(holder) = lasting_holder(txn, row)? {
        return give_up(txn, id, row, Some(holder), Obstacle::HeldKey);
    }
    accept::admit(txn, id, row, work)?;
    if blocks_keys(row) && holder(txn, row)? != Some(id) {
        deadlines(id, row).take(1).for_each(|first| start::set_timer(txn, first));
    }
    Ok(())
}

/// Returns the holder of the part's key if it has already outlasted the part's patience. Each transaction that waited
/// for such a holder would block its earlier keys for that time again.
fn lasting_holder(txn: &Txn<'_>, row: &InvocationRow) -> Result<Option<InvocationId>, ReadError> {
    let Some(part) = postponable(row) else { return Ok(None) };
    let Some(holder) = holder(txn, row)? else { return Ok(None) };
    let Some(held) = txn.get::<Invocations>(&holder)? else { return Ok(None) };
    // The age of a turn includes its time in a backlog, which a higher priority overtakes.
    let rank = |row: &InvocationRow| row.target.as_ref().map(|target| target.class().rank());
    if !accept::can_listen(&held) && rank(row) < rank(&held) {
        return Ok(None);
    }
    let since = Millis(held.created_at.max(held.execute_at).max(held.started_at));
    let patience = if accept::can_listen(&held) { part.patience_ms } else { patience_ms(part) };
    Ok((since.plus(patience) <= txn.now()).then_some(holder))
}

/// Fails a part that still lacks its key at its deadline. A prepared part has its key, so this never ends one.
pub(crate) fn end_wait(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let holder = holder(txn, row)?;
    if holder == Some(id) {
        if let Some(object) = row.target.as_ref().and_then(Target::object)
            && !row.is_prepared()
            && txn.has_level(history::HELD_PARTS)
        {
            // A leader that began during the wait does not know the part, so it could not report a hold.
            let work = start::work(txn, id, row)?;
            txn.emit(Effect::StillQueued { object, work });
        }
        return Ok(());
    }
    let holder = holder.filter(|_| row.mailbox_seq.is_some());
    let Some(next) = deadlines(id, row).skip(1).find(|next| next.due > txn.now()) else {
        return give_up(txn, id, row, holder, Obstacle::BusyKey);
    };
    if let Some(lasting) = lasting_holder(txn, row)?
        && txn.get::<Invocations>(&lasting)?.is_some_and(|held| accept::can_listen(&held))
    {
        return give_up(txn, id, row, holder, Obstacle::HeldKey);
    }
    start::set_timer(txn, next);
    Ok(())
}

fn give_up(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    holder: Option<InvocationId>,
    obstacle: Obstacle,
) -> Result<(), ReadError> {
    let cause =
        holder.map_or_else(|| "it is being erased".to_owned(), |holder| format!("invocation {holder} holds it"));
    let text = format!("the key was not free within {PART_WAIT_MS} ms, because {cause}; nothing was changed");
    let outcome = Outcome::failure(Failure::coded(409, KEY_BUSY, text));
    let is_first = of(row).is_some_and(PartLink::is_first);
    let is_reported = if is_first { txn.has_level(history::POSTPONED_TURNS) } else { postponable(row).is_some() };
    postpone::or_complete(txn, id, row, outcome, is_reported.then_some(obstacle))
}

/// Returns the failure of a part whose outcome cannot travel to its predecessor.
pub(crate) fn excess(row: &InvocationRow, outcome: Option<&Outcome>) -> Option<Failure> {
    of(row)?;
    let bytes = match outcome?.kind.as_ref()? {
        OutcomeKind::Success(value) if !results::is_element(value) => {
            return Some(Failure::coded(400, INVALID_REQUEST, "the result of a part must be JSON"));
        }
        OutcomeKind::Success(value) => value.len(),
        OutcomeKind::Failure(failure) => failure.encoded_len(),
    };
    let text = || format!("the result has {bytes} bytes, more than the limit of {PART_BYTES_MAX} for a part");
    (bytes > PART_BYTES_MAX).then(|| Failure::coded(413, TOO_LARGE, text()))
}

/// Combines the value of a part that commits with the result of its successor.
#[inline]
pub(crate) fn with_results(txn: &Txn<'_>, row: &InvocationRow, mut outcome: Outcome, of_successor: &Bytes) -> Outcome {
    if let (Some(part), Some(OutcomeKind::Success(value))) = (of(row), &mut outcome.kind) {
        *value = results::join(part, std::mem::take(value), of_successor, txn.has_level(level::SPACED_RESULTS));
    }
    outcome
}

/// Names this part in a failure, unless the failure comes from a later part.
pub(crate) fn name_in_failure(row: &InvocationRow, outcome: &mut Outcome, cause: EndCause) {
    if let (Some(target), Some(part), Some(OutcomeKind::Failure(failure))) = (&row.target, of(row), &mut outcome.kind)
        && failure.part().is_none()
    {
        let unnamed = std::mem::take(failure);
        *failure =
            if cause == EndCause::Order { unnamed.at_position(part.position) } else { unnamed.in_part_of(target) };
    }
}

/// Removes the rows of a part that ends.
pub(crate) fn forget(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let Some(part) = of(row) else { return Ok(()) };
    if !part.later.is_empty() {
        txn.delete::<LaterParts>(&id);
    }
    if part.is_first() || row.has_failures {
        erasure::results::on_removed(txn, id, row.target.as_ref())?;
    }
    forget_deadline(txn, id, row)
}

pub(crate) fn forget_deadline(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    for deadline in deadlines(id, row).take_while(|_| blocks_keys(row)) {
        // Most parts have no deadline, and a blind removal would leave a tombstone among the timers.
        if txn.get::<Timers>(&deadline)?.is_some() {
            txn.delete::<Timers>(&deadline);
        }
        if deadline.due > txn.now() {
            break;
        }
    }
    Ok(())
}
