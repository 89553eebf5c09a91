//! Schedules.
//!
//! The machine evaluates no cron expressions or time zones. When a schedule's timer fires, it requests the runs from
//! the leader. The leader responds with *fire*, which starts them and sets the next due time. A new leader receives the
//! request again.
//!
//! | state | timer | due |
//! |---|---|---|
//! | waiting | at `due` | when it fires |
//! | firing | none | when it fired |
//! | paused | none | 0 |
//! | over (a one-shot that has run) | none | 0 |
//!
//! | command | waiting | firing | paused | over | unknown |
//! |---|---|---|---|---|---|
//! | put | new definition and time; counters stay | as waiting; the due run is dropped | new definition | new definition and time | created |
//! | put, edit with the same times | new definition; stays due | as waiting | as put | as put | created |
//! | put, edit of another version | 409 | 409 | 409 | 409 | 409 |
//! | put, create only | 409 | 409 | 409 | 409 | created |
//! | pause | paused | paused; the due run is dropped | nothing to do | paused | not found |
//! | resume | nothing to do | nothing to do | waiting, or over | nothing to do | not found |
//! | trigger | runs once more, regardless of times and active runs | as waiting | as waiting | as waiting | not found |
//! | delete | removed; active runs continue | as waiting | as waiting | as waiting | not found |
//! | fire, for the due time | 409 | runs | 409 | 409 | not found |
//! | fire, for another time | 409 | 409 | 409 | 409 | not found |
//!
//! | policy for a run that is due while others are active | result |
//! |---|---|
//! | allow | it runs |
//! | skip | it is skipped |
//! | cancel other | they are cancelled, and it runs |
//!
//! The schedule is the sink of its runs, so it receives their outcomes.
//!
//! A firing can queue missed times instead of starting them. Whenever the first one may start, the machine requests its
//! run, and the leader responds with *dequeue*. Queued runs count as active, so new times do not extend the queue.

use abide_model::command::{
    CatchUp, Control, Invoke, OutboxBody, Outcome, OutcomeKind, Overlap, ScheduleAction, ScheduleCommand,
    ScheduleDefinition, ScheduleEdit, ScheduleFire, Sink, Verb,
};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{InvocationId, Millis, PartitionId, ScheduleId};
use abide_model::limits;
use abide_model::protocol::Code;
use abide_model::table::{ScheduleRow, Schedules, TimerKey, Timers};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{accept, refusal, route, start};
use crate::history;
use crate::txn::Txn;

pub(crate) fn carry_out(txn: &mut Txn<'_>, command: ScheduleCommand) -> Result<Answer, ReadError> {
    let newer =
        || ReadError("an order about a schedule is of a kind this build does not know: start the newer build".into());
    let action = command.action.ok_or_else(newer)?;
    let Some(id) = ScheduleId::from_bytes(&command.id) else {
        return Ok(refusal::invalid("the id of the schedule is malformed"));
    };
    let zone_offset = command.zone_offset.filter(|_| txn.has_level(history::ZONE_OFFSETS));
    match action {
        ScheduleAction::Put(definition) => {
            // Guessing at an unknown value would make replicas diverge.
            Overlap::try_from(definition.overlap).map_err(|_| newer())?;
            CatchUp::try_from(definition.catch_up).map_err(|_| newer())?;
            let known = txn.get::<Schedules>(&id)?;
            let edit = command.edit.filter(|_| txn.checks_schedule_edits());
            Ok(put(txn, id, known, definition, edit, zone_offset))
        }
        ScheduleAction::Pause(_) => change(txn, id, |txn, row| Ok(pause(txn, id, row))),
        ScheduleAction::Resume(next) => change(txn, id, |txn, row| Ok(resume(txn, id, row, next.due, zone_offset))),
        ScheduleAction::Trigger(invoke) => change(txn, id, |txn, row| trigger(txn, id, row, invoke)),
        ScheduleAction::Fire(what) => change(txn, id, |txn, row| fire(txn, id, row, what, zone_offset)),
        ScheduleAction::Dequeue(what) => change(txn, id, |txn, row| dequeue(txn, id, row, what)),
        ScheduleAction::Delete(_) => delete(txn, id),
    }
}

/// Applies a command to an existing schedule, and writes the row unless the command is refused.
fn change(
    txn: &mut Txn<'_>,
    id: ScheduleId,
    rule: impl FnOnce(&mut Txn<'_>, &mut ScheduleRow) -> Result<Answer, ReadError>,
) -> Result<Answer, ReadError> {
    let Some(mut row) = txn.get::<Schedules>(&id)? else { return Ok(Answer::NotFound) };
    let answer = rule(txn, &mut row)?;
    if !matches!(answer, Answer::Refused(_)) {
        store(txn, id, row);
    }
    Ok(answer)
}

/// Writes the row without the queued times that it may not keep, and requests the next queued run.
fn store(txn: &mut Txn<'_>, id: ScheduleId, mut row: ScheduleRow) {
    let runs_all = row.definition.as_ref().is_some_and(|definition| definition.catch_up() == CatchUp::All);
    let capacity = if runs_all && !row.paused { limits::SCHEDULE_QUEUED_MAX } else { 0 };
    let surplus = row.queued.len().saturating_sub(capacity);
    row.queued.drain(..surplus);
    row.skipped = row.skipped.saturating_add(surplus as u64);
    txn.put::<Schedules>(&id, &row);
    // A firing may have waited for room in the queue.
    if row.next_queued().is_some() || (row.firing && surplus > 0) {
        txn.emit(Effect::ScheduleDue { schedule: id, row: Box::new(row) });
    }
}

pub(crate) fn delete(txn: &mut Txn<'_>, id: ScheduleId) -> Result<Answer, ReadError> {
    let Some(mut row) = txn.get::<Schedules>(&id)? else { return Ok(Answer::NotFound) };
    set_due(txn, id, &mut row, 0, None);
    txn.delete::<Schedules>(&id);
    Ok(Answer::Done)
}

fn put(
    txn: &mut Txn<'_>,
    id: ScheduleId,
    known: Option<ScheduleRow>,
    definition: ScheduleDefinition,
    edit: Option<ScheduleEdit>,
    zone_offset: Option<i32>,
) -> Answer {
    if let Some(fault) = fault(txn, id, &definition) {
        return refusal::invalid(fault);
    }
    if known.is_some() && definition.create_only {
        return refusal::conflict(format!("schedule `{}` exists already: choose another name", definition.name));
    }
    if edit.is_some_and(|edit| edit.expected != known.as_ref().map(ScheduleRow::version)) {
        return refusal::conflict(format!("schedule `{}` has changed since it was read", definition.name));
    }
    let mut row = known.unwrap_or_else(|| ScheduleRow {
        created_at: txn.now().0,
        paused: definition.paused,
        incarnation: txn.next_incarnation(),
        ..ScheduleRow::default()
    });
    row.paused = edit.and_then(|edit| edit.paused).unwrap_or(row.paused);
    // An edit that leaves the times alone must not drop a run that is due.
    let same_times = row.definition.as_ref().is_some_and(|known| known.spec == definition.spec);
    let stays_due = edit.is_some() && same_times && !row.paused && row.due != 0;
    let due = if row.paused { 0 } else { definition.first_due };
    if due == 0 && !row.paused {
        return refusal::invalid(format!("schedule `{}` is never due: give it a time to come", definition.name));
    }
    row.modified_at = txn.now().0;
    row.definition = Some(definition);
    if !stays_due {
        set_due(txn, id, &mut row, due, zone_offset);
    }
    store(txn, id, row);
    Answer::Done
}

/// Returns an error message for the schedule's owner, or `None` if the definition is valid.
fn fault(txn: &Txn<'_>, id: ScheduleId, definition: &ScheduleDefinition) -> Option<String> {
    let too_long = |what: &str, max: usize| Some(format!("the {what} of the schedule is longer than {max} bytes"));
    let ScheduleDefinition { name, spec, service, handler, key, input, headers, .. } = definition;
    if name.is_empty() || service.is_empty() || handler.is_empty() || spec.is_empty() {
        return Some("a schedule needs a name, a time, a service and a handler".into());
    }
    for (what, text) in [("name", name), ("service", service), ("handler", handler)] {
        if text.len() > limits::NAME_BYTES_MAX {
            return too_long(what, limits::NAME_BYTES_MAX);
        }
    }
    if spec.len() > limits::SCHEDULE_SPEC_BYTES_MAX {
        return too_long("time", limits::SCHEDULE_SPEC_BYTES_MAX);
    }
    if key.as_ref().is_some_and(|key| key.len() > txn.sizes().key) {
        return too_long("key", txn.sizes().key);
    }
    if input.len() > txn.sizes().body {
        return too_long("input", txn.sizes().body);
    }
    let header_bytes: usize = headers.iter().map(|header| header.key.len() + header.value.len()).sum();
    if headers.len() > txn.sizes().headers || header_bytes > limits::HEADER_BYTES_MAX {
        return Some("the schedule has more or longer headers than allowed".into());
    }
    if id != ScheduleId::of(name) {
        return Some(format!("{id} is not the id of a schedule with the name `{name}`"));
    }
    let home = PartitionId::of(id.partition_key(), txn.partitions());
    (home != txn.partition()).then(|| format!("schedule `{name}` belongs to partition {home}"))
}

/// Ends the wait or the firing, and waits for `due` unless that is 0.
fn set_due(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow, due: u64, zone_offset: Option<i32>) {
    let timer = |due| TimerKey::schedule(Millis(due), id);
    if row.due != 0 && !row.firing {
        txn.delete::<Timers>(&timer(row.due));
    }
    row.firing = false;
    row.missed_until = None;
    row.due = due;
    row.zone_offset = zone_offset;
    if due != 0 {
        start::set_timer(txn, timer(due));
    }
}

fn pause(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow) -> Answer {
    if !row.paused {
        set_due(txn, id, row, 0, None);
        row.paused = true;
        row.modified_at = txn.now().0;
    }
    Answer::Done
}

fn resume(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow, due: u64, zone_offset: Option<i32>) -> Answer {
    if row.paused {
        set_due(txn, id, row, due, zone_offset);
        row.paused = false;
        row.modified_at = txn.now().0;
    }
    Answer::Done
}

fn trigger(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow, invoke: Invoke) -> Result<Answer, ReadError> {
    if let Err(failure) = accept::validate(&invoke, txn.sizes()) {
        return Ok(refusal::invalid(failure.message));
    }
    run(txn, id, row, invoke)?;
    Ok(Answer::Done)
}

/// Handles the schedule's due timer.
pub(crate) fn due(txn: &mut Txn<'_>, id: ScheduleId, due: Millis) -> Result<(), ReadError> {
    let Some(mut row) = txn.get::<Schedules>(&id)? else { return Ok(()) };
    if row.due == due.0 && !row.paused && !row.firing {
        row.firing = true;
        txn.put::<Schedules>(&id, &row);
        txn.emit(Effect::ScheduleDue { schedule: id, row: Box::new(row) });
    }
    Ok(())
}

fn fire(
    txn: &mut Txn<'_>,
    id: ScheduleId,
    row: &mut ScheduleRow,
    fire: ScheduleFire,
    zone_offset: Option<i32>,
) -> Result<Answer, ReadError> {
    if !row.firing || row.due != fire.due {
        let text = format!("schedule {id} is not due since {}: what was to run then is void", Millis(fire.due));
        return Ok(refusal::conflict(text));
    }
    let ScheduleFire { next, missed_until, .. } = fire;
    row.queued.extend(&fire.queued);
    start_runs(txn, id, row, fire)?;
    set_due(txn, id, row, next, zone_offset);
    row.missed_until = missed_until;
    Ok(Answer::Done)
}

fn dequeue(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow, fire: ScheduleFire) -> Result<Answer, ReadError> {
    if row.next_queued() != Some(Millis(fire.due)) {
        return Ok(refusal::conflict(format!("the run at {} is not the next of schedule {id}", Millis(fire.due))));
    }
    // The later times must not count as an overlap.
    let later = std::mem::take(&mut row.queued).split_off(1);
    start_runs(txn, id, row, fire)?;
    row.queued = later;
    Ok(Answer::Done)
}

/// Starts the runs that the overlap policy allows, and counts the others as skipped.
fn start_runs(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow, fire: ScheduleFire) -> Result<(), ReadError> {
    row.skipped = row.skipped.saturating_add(fire.skipped);
    if !fire.fault.is_empty() {
        note_fault(txn, row, &fire.fault);
    }
    let overlap = row.definition.as_ref().map_or(Overlap::Allow, ScheduleDefinition::overlap);
    // No leader sends more runs.
    let surplus = fire.runs.len().saturating_sub(limits::SCHEDULE_CATCH_UP_MAX);
    row.skipped = row.skipped.saturating_add(surplus as u64);
    let mut cancelled: Vec<Bytes> = Vec::new();
    for invoke in fire.runs.into_iter().skip(surplus) {
        if let Err(failure) = accept::validate(&invoke, txn.sizes()) {
            row.skipped = row.skipped.saturating_add(1);
            note_fault(txn, row, &failure.message);
            continue;
        }
        match overlap {
            Overlap::Allow => {}
            Overlap::Skip if row.active.is_empty() && row.queued.is_empty() => {}
            Overlap::Skip => {
                row.skipped = row.skipped.saturating_add(1);
                continue;
            }
            Overlap::CancelOther => {
                for other in row.active.iter().filter(|other| !cancelled.contains(other)) {
                    let control = Control { target: other.clone(), verb: Verb::Cancel as i32, ..Control::default() };
                    route::send(txn, OutboxBody::Control(control))?;
                }
                cancelled.clone_from(&row.active);
            }
        }
        run(txn, id, row, invoke)?;
    }
    Ok(())
}

/// Starts and tracks a run.
fn run(txn: &mut Txn<'_>, id: ScheduleId, row: &mut ScheduleRow, invoke: Invoke) -> Result<(), ReadError> {
    row.runs += 1;
    row.last_run_at = txn.now().0;
    row.last_run = invoke.id.clone();
    if !row.active.contains(&invoke.id) {
        row.active.push(invoke.id.clone());
    }
    let surplus = row.active.len().saturating_sub(limits::SCHEDULE_ACTIVE_MAX);
    row.active.drain(..surplus);
    let invoke = Invoke {
        sink: Some(Sink::new(id.as_invocation(), row.incarnation, 0, Code::SCHEDULED_RUN_DONE)),
        schedule: row.definition.as_ref().map(|definition| definition.name.clone()).unwrap_or_default(),
        one_way: false,
        ..invoke
    };
    route::send(txn, OutboxBody::Invoke(Box::new(invoke)))
}

/// Records the end of a run that this incarnation of the schedule started.
pub(crate) fn run_ended(
    txn: &mut Txn<'_>,
    id: ScheduleId,
    incarnation: u64,
    run: &Bytes,
    outcome: &Outcome,
) -> Result<(), ReadError> {
    let Some(mut row) = txn.get::<Schedules>(&id)?.filter(|row| row.incarnation == incarnation) else { return Ok(()) };
    row.active.retain(|active| active != run);
    let is_cancelled = outcome.is_cancellation() && txn.has_level(history::CANCELLED_RUNS);
    let cancels_others = row.definition.as_ref().is_some_and(|it| it.overlap() == Overlap::CancelOther);
    row.cancelled = if is_cancelled && cancels_others { row.cancelled.saturating_add(1) } else { 0 };
    match &outcome.kind {
        _ if row.cancelled >= limits::SCHEDULE_CANCELLED_MAX => {
            let fault = format!("{} runs in a row were cancelled before they had finished", row.cancelled);
            note_fault(txn, &mut row, &fault);
        }
        _ if is_cancelled => {}
        Some(OutcomeKind::Failure(failure)) => {
            row.failed = row.failed.saturating_add(1);
            let name = InvocationId::from_bytes(run).map_or_else(String::new, |run| format!("{run}: "));
            note_fault(txn, &mut row, &format!("{name}{} (code {})", failure.message, failure.code));
        }
        Some(OutcomeKind::Success(_)) | None => row.failing_since = 0,
    }
    store(txn, id, row);
    Ok(())
}

fn note_fault(txn: &Txn<'_>, row: &mut ScheduleRow, fault: &str) {
    row.last_fault = cut(fault);
    if row.failing_since == 0 && txn.has_level(history::FIRST_FAILURE_TIMES) {
        row.failing_since = txn.now().0;
    }
}

/// Truncates a fault for display.
fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(limits::SCHEDULE_FAULT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests;
