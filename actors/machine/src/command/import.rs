//! Applies the items of an import. [`crate::rule::import_source`] holds the work for keys that are still on the source.
//!
//! | item | meets | result |
//! |---|---|---|
//! | fields, or the mark of a key | state that a handler or an operator wrote | refused with 409 |
//! | fields | a key whose queued calls have arrived | ignored |
//! | a placeholder | work for its id or its key that is not held | refused with 409 |
//! | a call | a link, an invocation or a result with its id | only the link is stored |
//! | a call or a placeholder | a waiting call that was cancelled or erased | ignored |
//! | a result | an invocation with its id that has no command in its journal | that invocation ends with the result |
//! | a result | a stored result, or an erased placeholder | ignored |
//! | a signal | its receipt | ignored |

use abide_model::command::{Form, Invoke, OutboxBody, OutboxMessage, Signal, StateVersion, Target};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::import::{
    Absence, AwayKeyRow, ImportAction, ImportCommand, ImportLinkRow, ImportedAlias, ImportedCall, ImportedFields,
    ImportedPromise, ImportedResult, ImportedSignal, LinkKind, MARK,
};
use abide_model::protocol::{SIGNAL_CANCEL, SignalId};
use abide_model::table::{
    AwayKeys, CompletionRow, Completions, Empty, ErasedRequests, ImportAliases, ImportLinks, InvocationRow,
    Invocations, ObjectRow, Objects, Status, TimerKey,
};
use abide_model::view::ReadError;
use bytes::Bytes;

use crate::rule::complete::{self, EndCause, Record};
use crate::rule::{accept, erasure, import_source, promise, refusal, retained_result, route, signal, start, state};
use crate::txn::Txn;

/// The [`StateVersion::writer`] of imported state. No activation has it, because terms start at 1.
const WRITER: u64 = 1;
/// The shortest time for which a result stays, in ms. A workflow's state expires with it, and may arrive after it.
const RESULT_KEPT_MS_MIN: u64 = 3_600_000;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: ImportCommand) -> Result<(), ReadError> {
    let mut answer = Answer::Done;
    for action in command.items.into_iter().filter_map(|item| item.action) {
        answer = carry_out(txn, action)?;
        if answer != Answer::Done {
            break;
        }
    }
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}

fn carry_out(txn: &mut Txn<'_>, action: ImportAction) -> Result<Answer, ReadError> {
    match action {
        ImportAction::Fields(fields) => return write_fields(txn, fields),
        ImportAction::Result(result) => return store_result(txn, *result),
        ImportAction::Call(call) => return accept_call(txn, &call),
        ImportAction::Waiting(call) => return hold_call(txn, &call),
        ImportAction::Started(call) => return add_placeholder(txn, &call),
        ImportAction::Alias(alias) => return add_alias(txn, alias),
        ImportAction::Promise(ImportedPromise { object, name, result: Some(result) }) => {
            let run = InvocationId::workflow(&object.service, &object.key);
            promise::complete(txn, &(object.into(), name), run, result, 0)?;
        }
        ImportAction::Promise(_) => return Ok(refusal::invalid("the promise has no result")),
        ImportAction::Open(object) => import_source::open(txn, &object.into())?,
        ImportAction::Signal(imported) => deliver(txn, *imported)?,
        ImportAction::Cancel(id) => cancel(txn, id)?,
        ImportAction::Detach(id) => {
            if let Some(id) = InvocationId::from_bytes(&id)
                && let Some(row) = txn.get::<ImportLinks>(&id)?.filter(|row| row.kind() == LinkKind::Copied)
            {
                link(txn, id, row, LinkKind::Detached);
            }
        }
        ImportAction::Settle(id) => {
            if let Some(id) = InvocationId::from_bytes(&id) {
                txn.delete::<ImportLinks>(&id);
            }
        }
    }
    Ok(Answer::Done)
}

fn cancel(txn: &mut Txn<'_>, target: Bytes) -> Result<(), ReadError> {
    let Some(id) = InvocationId::from_bytes(&target) else { return Ok(()) };
    let Some(link) = txn.get::<ImportLinks>(&id)?.filter(|link| !link.is_cancelled) else { return Ok(()) };
    txn.put::<ImportLinks>(&id, &ImportLinkRow { is_cancelled: true, ..link });
    let cancellation = Signal { target, signal: Some(SignalId::Index(SIGNAL_CANCEL)), ..Signal::default() };
    signal::deliver_committed(txn, &cancellation)
}

fn deliver(txn: &mut Txn<'_>, imported: ImportedSignal) -> Result<(), ReadError> {
    let Some(receipt) = imported.receipt() else { return Ok(()) };
    if txn.get::<ImportLinks>(&receipt)?.is_some() {
        return Ok(());
    }
    link(txn, receipt, ImportLinkRow { source_id: imported.source_id, ..ImportLinkRow::default() }, LinkKind::Receipt);
    let Some(id) = InvocationId::from_bytes(&imported.signal.target).filter(|_| !imported.is_delivered) else {
        return Ok(());
    };
    let next_entry = txn.get::<Invocations>(&id)?.map_or(0, |row| row.journal_len);
    route::take(txn, OutboxMessage::new(OutboxBody::Signal(imported.signal)))?;
    if let Some(mut link) = txn.get::<ImportLinks>(&id)?.filter(|link| link.kind() == LinkKind::Waiting)
        && txn.get::<Invocations>(&id)?.is_some_and(|row| row.journal_len > next_entry)
    {
        link.imported_entries.push(next_entry);
        txn.put::<ImportLinks>(&id, &link);
    }
    Ok(())
}

fn add_alias(txn: &mut Txn<'_>, ImportedAlias { source, row }: ImportedAlias) -> Result<Answer, ReadError> {
    let (Some(source), Some(id)) = (InvocationId::from_bytes(&source), InvocationId::from_bytes(&row.invocation))
    else {
        return Ok(refusal::invalid("the id is malformed"));
    };
    // A message would never leave a cycle of aliases.
    if source == id || txn.get::<ImportAliases>(&id)?.is_some() {
        return Ok(refusal::invalid("an alias must not name another alias"));
    }
    txn.put::<ImportAliases>(&source, &row);
    Ok(Answer::Done)
}

fn has_own_state(row: &ObjectRow) -> bool {
    row.version().version > 0 && row.version().writer != WRITER
}

fn in_use(subject: impl std::fmt::Display) -> Answer {
    refusal::conflict(format!("{subject} was used on Abide before the import; decide which server has the right data"))
}

fn write_fields(txn: &mut Txn<'_>, ImportedFields { object, changes }: ImportedFields) -> Result<Answer, ReadError> {
    let object = ObjectId::from(object);
    if let Some(text) = state::excess(&changes, txn.sizes()) {
        return Ok(refusal::invalid(format!("{object}: {text}")));
    }
    if import_source::mark(txn, &object)?.is_some_and(|mark| mark.is_copied) {
        return Ok(Answer::Done);
    }
    let mut row = txn.get::<Objects>(&object)?.unwrap_or_default();
    if has_own_state(&row) {
        return Ok(in_use(object));
    }
    state::write_of(txn, &object, &mut row, &changes)?;
    publish(txn, object, row);
    Ok(Answer::Done)
}

fn publish(txn: &mut Txn<'_>, object: ObjectId, row: ObjectRow) {
    let version = StateVersion { version: txn.version_above(row.version().version), writer: WRITER };
    state::set_version(txn, &object, row, version, 0);
    txn.emit(Effect::StateChanged { object });
}

fn store_result(txn: &mut Txn<'_>, result: ImportedResult) -> Result<Answer, ReadError> {
    let ImportedResult { id, mut target, outcome, idempotency_key, created_at, completed_at, retention_ms } = result;
    let Some(id) = InvocationId::from_bytes(&id) else { return Ok(refusal::invalid("the id is malformed")) };
    let had_placeholder = txn.get::<ImportLinks>(&id)?.is_some_and(|link| link.kind() == LinkKind::Started);
    if had_placeholder {
        txn.delete::<ImportLinks>(&id);
    }
    match txn.get::<Invocations>(&id)? {
        Some(row) if erasure::erase_if_covered(txn, id, &row)? => return Ok(Answer::Done),
        Some(row) if row.absence() == Absence::None && row.journal_len > 1 => return Ok(in_use(id)),
        Some(row) => {
            complete::complete(txn, id, &row, outcome.clone(), EndCause::Order, Record::Withdrawn)?;
            target = target.or(row.target);
        }
        None if had_placeholder || is_known(txn, id)? => return Ok(Answer::Done),
        None => {}
    }
    let Some(target) = target.filter(|_| retention_ms > 0) else { return Ok(Answer::Done) };
    let due = Millis(completed_at).plus(retention_ms).max(txn.now().plus(RESULT_KEPT_MS_MIN));
    let row = CompletionRow {
        target: Some(target.clone()),
        outcome: Some(outcome),
        created_at,
        completed_at,
        expires_at: due.0,
        idempotency_key,
        retention_ms,
        ..CompletionRow::default()
    };
    retained_result::insert(txn, id, &row);
    erasure::results::on_retained(txn, id, &target);
    Ok(Answer::Done)
}

fn is_known(txn: &Txn<'_>, id: InvocationId) -> Result<bool, ReadError> {
    Ok(txn.get::<Invocations>(&id)?.is_some()
        || txn.get::<Completions>(&id)?.is_some()
        || txn.get::<ErasedRequests>(&id)?.is_some())
}

/// Only flows are imported. A handler that is a turn takes that form when it starts.
fn validate(txn: &Txn<'_>, invoke: &Invoke) -> Result<(InvocationId, Target), Answer> {
    let (id, target) = accept::validate(invoke, txn.sizes()).map_err(Answer::Refused)?;
    let is_flow = target.form() == Form::Flow && target.part.is_none() && !invoke.is_timer;
    if is_flow { Ok((id, target.clone())) } else { Err(refusal::invalid("an imported call must be a flow")) }
}

fn link(txn: &mut Txn<'_>, id: InvocationId, row: ImportLinkRow, kind: LinkKind) {
    txn.put::<ImportLinks>(&id, &ImportLinkRow { kind: kind.into(), ..row });
}

fn new_link(call: &ImportedCall) -> ImportLinkRow {
    ImportLinkRow {
        source_id: call.source_id.clone(),
        source_created_at: call.source_created_at,
        ..ImportLinkRow::default()
    }
}

fn hold_call(txn: &mut Txn<'_>, call: &ImportedCall) -> Result<Answer, ReadError> {
    let invoke = &call.invoke;
    let (id, target) = match validate(txn, invoke) {
        Ok(valid) => valid,
        Err(refusal) => return Ok(refusal),
    };
    if txn.get::<ImportLinks>(&id)?.is_none() && !is_known(txn, id)? {
        let row = accept::record(txn, id, invoke, target);
        let status = Some(Status::Queued(Empty {}));
        txn.insert::<Invocations>(&id, &InvocationRow { status, absence: Absence::Held.into(), ..row });
        link(txn, id, new_link(call), LinkKind::Waiting);
    }
    Ok(Answer::Done)
}

fn accept_call(txn: &mut Txn<'_>, call: &ImportedCall) -> Result<Answer, ReadError> {
    let invoke = &call.invoke;
    let (id, target) = match validate(txn, invoke) {
        Ok(valid) => valid,
        Err(refusal) => return Ok(refusal),
    };
    let stored = txn.get::<Invocations>(&id)?;
    if txn.get::<ImportLinks>(&id)?.is_some_and(|link| link.kind() != LinkKind::Waiting || stored.is_none()) {
        return Ok(Answer::Done);
    }
    link(txn, id, new_link(call), LinkKind::Copied);
    if let Some(object) = target.object() {
        import_source::note_copied(txn, object)?;
    }
    // A held call takes the place that it has in the queue of the source.
    let mut row = match stored.filter(|row| row.absence() == Absence::Held) {
        Some(held) => InvocationRow { absence: Absence::None.into(), ..held },
        None if is_known(txn, id)? => return Ok(Answer::Done),
        None => accept::record(txn, id, invoke, target),
    };
    let due = Millis(invoke.execute_at);
    if due > txn.now() {
        row.status = Some(Status::Scheduled(due.0));
        row.execute_at = due.0;
        txn.put::<Invocations>(&id, &row);
        start::set_timer(txn, TimerKey::start(due, id));
    } else {
        txn.put::<Invocations>(&id, &row);
        import_source::admit(txn, id, &mut row)?;
    }
    Ok(Answer::Done)
}

fn add_placeholder(txn: &mut Txn<'_>, call: &ImportedCall) -> Result<Answer, ReadError> {
    let invoke = &call.invoke;
    let (id, target) = match validate(txn, invoke) {
        Ok(valid) => valid,
        Err(refusal) => return Ok(refusal),
    };
    let held = txn.get::<Invocations>(&id)?.filter(|row| row.absence() == Absence::Held);
    let known = txn.get::<ImportLinks>(&id)?;
    let kind = known.as_ref().map(ImportLinkRow::kind);
    let imported_entries = known.map(|link| link.imported_entries).unwrap_or_default();
    if kind == Some(LinkKind::Started) || (kind == Some(LinkKind::Waiting) && held.is_none()) {
        return Ok(Answer::Done);
    }
    if held.is_none() && is_known(txn, id)? {
        return Ok(in_use(id));
    }
    if let Some(object) = target.object()
        && import_source::mark(txn, &object)?.is_none()
    {
        let row = txn.get::<Objects>(&object)?;
        if row.as_ref().is_some_and(|row| has_own_state(row) || !row.is_unused()) {
            return Ok(in_use(object));
        }
        txn.put::<AwayKeys>(&(object.clone(), MARK), &AwayKeyRow::default());
        *txn.has_away_keys = Some(true);
        // An interrupted run has copied these fields, and the invocation may remove some of them.
        if row.is_some() {
            state::clear(txn, &object)?;
            let cleared = txn.get::<Objects>(&object)?.unwrap_or_default();
            publish(txn, object, cleared);
        }
    }
    let row = match held {
        Some(row) => InvocationRow { target: Some(target), ..row },
        None => accept::record(txn, id, invoke, target),
    };
    let status = Some(Status::Queued(Empty {}));
    txn.put::<Invocations>(&id, &InvocationRow { status, absence: Absence::Placeholder.into(), ..row });
    link(txn, id, ImportLinkRow { imported_entries, ..new_link(call) }, LinkKind::Started);
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests;
