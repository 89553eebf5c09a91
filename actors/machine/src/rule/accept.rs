//! Acceptance of an invocation.
//!
//! | case | result |
//! |---|---|
//! | malformed | refused, nothing changes |
//! | a second call of a workflow's `run` | refused with 409, because a workflow runs once |
//! | duplicate of an invocation that only refused another caller | replaces it |
//! | a send that repeats a call which ends at an obstacle | replaces it |
//! | a call that repeats a transaction in another order | refused with 422 |
//! | a client's duplicate with another argument | refused with 422; see [`idempotency`] |
//! | duplicate of a completed invocation | answered with the stored result |
//! | duplicate of an active invocation | waits for the same result, unless it has too many waiters |
//! | duplicate of an erased invocation | see [`erasure::remains`] |
//! | an operator's unconfirmed second [`repeat`] of an invocation | refused with 409 |
//! | a [`named_timer`] | replaces the earlier one of its name, unless it repeats that one's cron expression |
//! | a [`repeating_timer`] | stays scheduled, and starts runs |
//! | delayed | scheduled until a timer starts it |
//! | its key is being erased | held until the erasure ends |
//! | its key is on the source of an import | see [`import_source`] |
//! | a state edit that need not queue | applied by [`super::edit`] |
//! | exclusive | takes the last place of its class in the object's mailbox |
//! | exclusive, with a full mailbox | refused, unless its sender has committed it |
//! | otherwise | its first attempt starts |

use abide_model::command::{Access, Form, Invoke, Outcome, Target};
use abide_model::effect::{Answer, Effect, Work};
use abide_model::error::{INVALID_REQUEST, MAILBOX_FULL};
use abide_model::id::{InvocationId, Millis};
use abide_model::idempotency::RequestDigest;
use abide_model::protocol::{Code, Failure, Input, RawMessage, Value};
use abide_model::quota::journal_entry_bytes;
use abide_model::restart::RestartOrigin;
use abide_model::table::{Completions, InvocationRow, Invocations, JournalRow, Journals, Objects, Status, TimerKey};
use abide_model::trace::SpanOutcome;
use abide_model::view::ReadError;
use abide_model::{level, limits};
use bytes::Bytes;
use prost::Message as _;

use super::{
    dead_letter, early_promise, edit, erasure, idempotency, import_source, mailbox, named_timer, notify, repeat,
    repeating_timer, start, trace, transaction_order, transaction_part,
};
use crate::history;
use crate::txn::Txn;

/// The failure of a second call of a workflow's `run`.
const ALREADY_INVOKED: u32 = 409;

/// Whether an accepted invocation still needs its first attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum First {
    Due,
    /// The attempt already failed, and the caller sets the next status.
    Failed,
}

/// Accepts `invoke`, or answers `request` (0 for none) and its sink.
pub(crate) fn accept(txn: &mut Txn<'_>, request: u64, invoke: Invoke, first: First) -> Result<(), ReadError> {
    accept_with(txn, request, invoke, first, WhenFull::Refuse)
}

/// Accepts an invocation that a handler or schedule has committed.
///
/// The sender cannot take it back, so it queues even in a full mailbox. Leaving it in the outbox would block the
/// messages for all other keys of the partition, including the results that the holder of the full key may wait for.
pub(crate) fn accept_committed(txn: &mut Txn<'_>, invoke: Invoke) -> Result<(), ReadError> {
    let when_full = if txn.has_quotas() { WhenFull::Queue } else { WhenFull::Refuse };
    accept_with(txn, 0, invoke, First::Due, when_full)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenFull {
    Refuse,
    Queue,
}

fn accept_with(
    txn: &mut Txn<'_>,
    request: u64,
    mut invoke: Invoke,
    first: First,
    when_full: WhenFull,
) -> Result<(), ReadError> {
    let planned_repeat = invoke.repeat.take();
    let id = match validate(&invoke, txn.sizes()) {
        Ok((id, _)) => id,
        Err(failure) => return refuse(txn, request, &invoke, failure),
    };
    let target = invoke.target.as_ref().expect("the request was validated");
    if answer_if_known(txn, request, id, &invoke)? {
        return Ok(());
    }
    if let Some(rule) = &invoke.timer_rule {
        if rule.repeats {
            let target = target.clone();
            return repeating_timer::set(txn, id, invoke, target);
        }
        if named_timer::is_unchanged(txn, &invoke, target)? {
            return Ok(());
        }
    }
    let is_away = import_source::is_away(txn, target)?;
    if is_away && request != 0 {
        return refuse(txn, request, &invoke, abide_model::import::refusal("the key"));
    }
    let due = Millis(invoke.execute_at);
    let is_delayed = due > txn.now();
    // A delayed invocation enters the mailbox only when it is due.
    if !is_delayed
        && when_full == WhenFull::Refuse
        && let Some(failure) = mailbox_full(txn, target)?
    {
        return refuse(txn, request, &invoke, failure);
    }
    if let Some(planned) = planned_repeat {
        if let Some(failure) = repeat::refusal(txn, &planned)? {
            return refuse(txn, request, &invoke, failure);
        }
        if repeat::record(txn, &planned, id)? {
            // The work must not vanish from the dead letters if it fails again.
            invoke.awaited_ms = 0;
        }
    }
    txn.emit(Effect::Accepted { request, invocation: id, known: false, execute_at: is_delayed.then_some(due) });
    if invoke.is_timer {
        named_timer::set(txn, id, target, invoke.idempotency_key.as_deref())?;
    }
    if let Some(workflow) = target.run_object()
        && txn.has_level(level::EARLY_PROMISE_EXPIRY)
    {
        early_promise::remove_outdated(txn, &workflow, invoke.retention_ms)?;
    }
    transaction_part::store_later(txn, id, target, &invoke.parts);

    // Nothing can refuse the request now, so its target moves into the row.
    let target = invoke.target.take().expect("the request was validated");
    let is_flow = target.form() == Form::Flow && target.part.is_none();
    if is_flow && !is_delayed && first == First::Due && !is_away && !erasure::is_active(txn, &target) {
        return accept_flow(txn, id, invoke, target);
    }
    let mut row = record(txn, id, &invoke, target.clone());
    if is_delayed {
        row.status = Some(Status::Scheduled(due.0));
        if txn.keeps_execution_times() {
            row.execute_at = due.0;
        }
        txn.insert::<Invocations>(&id, &row);
        start::set_timer(txn, TimerKey::start(due, id));
        return Ok(());
    }
    let work = first_work(id, invoke, target, &row);
    if first == First::Failed
        && work.target.exclusive_object().is_none()
        && work.target.form() != Form::Edit
        && !is_away
        && !erasure::is_active(txn, &work.target)
    {
        // Count the attempt as started to keep the numbering consistent, but do not make the host run it again.
        start::begin(txn, id, &mut row);
        txn.insert::<Invocations>(&id, &row);
        return Ok(());
    }
    // An insert lets the overlay drop the row if the invocation ends before the next checkpoint.
    txn.insert::<Invocations>(&id, &row);
    if work.target.part.is_some() {
        transaction_part::admit(txn, id, &mut row, work)
    } else {
        admit(txn, id, &mut row, work)
    }
}

/// Queues or starts a flow that is due. Its row is encoded once, and stays decoded for the first attempt.
fn accept_flow(txn: &mut Txn<'_>, id: InvocationId, invoke: Invoke, target: Target) -> Result<(), ReadError> {
    let input = input_entry(txn, &invoke, &target);
    let exclusive = target.exclusive_object().map(|object| (object, target.clone()));
    let mut row = Box::new(record_with(txn, id, &invoke, target, &input));
    if let Some((object, target)) = exclusive {
        let state = mailbox::open(txn, &object)?;
        let is_busy = !state.is_idle();
        let work = first_work(id, invoke, target, &row);
        mailbox::push(txn, object, state, &mut row, work);
        if is_busy {
            txn.insert::<Invocations>(&id, &row);
            return Ok(());
        }
    }
    start::make_due(txn, id, &mut row);
    txn.insert_flow(id, row, input);
    Ok(())
}

fn first_work(id: InvocationId, invoke: Invoke, target: Target, row: &InvocationRow) -> Work {
    Work {
        id,
        target,
        input: invoke.input,
        headers: invoke.headers,
        failures: 0,
        incarnation: row.incarnation,
        awaited: !invoke.one_way,
        random_secret: invoke.random_secret,
    }
}

/// Queues or starts an accepted invocation, or holds it for an erasure or an import.
pub(crate) fn admit(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, work: Work) -> Result<(), ReadError> {
    if import_source::hold(txn, id, row)? || erasure::hold(txn, id, row)? {
        Ok(())
    } else {
        queue_or_start(txn, id, row, work)
    }
}

pub(crate) fn queue_or_start(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    work: Work,
) -> Result<(), ReadError> {
    match work.target.exclusive_object() {
        Some(object) => mailbox::enqueue(txn, object, id, row, work),
        None if work.target.form() == Form::Edit => {
            let object = edit::object(&work.target).expect("an edit without an object is not accepted");
            edit::at_once(txn, id, &object, row, &work.input)
        }
        None => {
            start::start(txn, id, row);
            Ok(())
        }
    }
}

/// Returns the id and target of a well-formed invocation.
pub(crate) fn validate<'i>(
    invoke: &'i Invoke,
    sizes: &limits::SizeLimits,
) -> Result<(InvocationId, &'i Target), Failure> {
    let invalid = |what: &str| Failure::new(u32::from(INVALID_REQUEST.0), what);
    let id = invoke.id().ok_or_else(|| invalid("the invocation id is malformed"))?;
    let target = invoke.target.as_ref().ok_or_else(|| invalid("the invocation has no target"))?;
    let names_fit = [&target.service, &target.handler].iter().all(|name| name.len() <= limits::NAME_BYTES_MAX);
    if !names_fit || target.key.as_ref().is_some_and(|key| key.len() > sizes.key) {
        return Err(invalid("a name or key of the target is longer than allowed"));
    }
    if invoke.idempotency_key.as_ref().is_some_and(|key| key.len() > sizes.idempotency_key) {
        return Err(invalid("the idempotency key is longer than allowed"));
    }
    if invoke.input.len() > sizes.body {
        return Err(invalid("the input is longer than allowed"));
    }
    if let Some(link) = &target.part {
        transaction_part::validate(invoke, target, link)?;
    }
    if target.form() == Form::Edit {
        if edit::object(target).is_none() {
            return Err(invalid("the edit names nothing that has a state"));
        }
        edit::read(&invoke.input, sizes).map_err(|error| invalid(&error))?;
    } else if target.workflow || target.access() == Access::Workflow {
        validate_workflow(id, target).map_err(invalid)?;
    }
    Ok((id, target))
}

/// Validates the id and target of an invocation of a workflow handler.
fn validate_workflow(id: InvocationId, target: &Target) -> Result<(), &'static str> {
    let object = target.object().ok_or("the target is a workflow, but has no key")?;
    match target.access() {
        Access::Shared => Ok(()),
        Access::Exclusive => Err("a workflow has no exclusive handlers"),
        Access::Workflow if target.form() != Form::Flow => Err("the run of a workflow has to be a flow"),
        Access::Workflow if id != InvocationId::workflow(&object.service, &object.key) => {
            Err("the run of a workflow needs the id that its key gives it")
        }
        Access::Workflow => Ok(()),
    }
}

/// Answers from an earlier invocation with the same id. Ids that derive from a key repeat: of idempotent requests and
/// of workflows.
pub(crate) fn answer_if_known(
    txn: &mut Txn<'_>,
    request: u64,
    id: InvocationId,
    invoke: &Invoke,
) -> Result<bool, ReadError> {
    let known = |txn: &mut Txn<'_>, execute_at: u64| {
        let execute_at = (execute_at > 0).then_some(Millis(execute_at));
        txn.emit(Effect::Accepted { request, invocation: id, known: true, execute_at });
    };
    if let Some(target) = &invoke.target {
        erasure::erase_namesake(txn, id, target)?;
    }
    if erasure::remains::answer(txn, request, id, invoke)? {
        return Ok(true);
    }
    if txn.is_surely_unused(id)? {
        return Ok(false);
    }
    // Even a request that retains nothing needs this lookup, because its rows would replace a retained journal.
    let stored = super::id_reuse::result_for(txn, id, invoke)?;
    if is_second_run(txn, id, invoke)? {
        let failure = Failure::new(ALREADY_INVOKED, "the workflow method was already invoked");
        return refuse(txn, request, invoke, failure).map(|()| true);
    }
    if let Some(row) = stored {
        if let Some(failure) = transaction_part::refuse_reordered(invoke, row.target.as_ref()) {
            return refuse(txn, request, invoke, failure).map(|()| true);
        }
        if idempotency::is_reused(txn, invoke, id, RequestDigest(row.digest), row.input_checksum) {
            return refuse(txn, request, invoke, Failure::reused_key()).map(|()| true);
        }
        trace::duplicate(txn, invoke, row.trace.as_deref());
        known(txn, row.execute_at);
        let outcome = row.outcome.unwrap_or_default();
        if let Some(sink) = &invoke.sink {
            notify::respond(txn, id, sink, Some(outcome.clone()))?;
        }
        let expires_at = Some(Millis(row.expires_at));
        let target = row.target.unwrap_or_default();
        txn.emit(Effect::Completed { invocation: id, target, outcome, expires_at, origin: Default::default() });
        return Ok(true);
    }
    if let Some(mut row) = txn.get::<Invocations>(&id)? {
        if let Some(failure) = transaction_part::refuse_reordered(invoke, row.target.as_ref()) {
            return refuse(txn, request, invoke, failure).map(|()| true);
        }
        if idempotency::is_reused(txn, invoke, id, RequestDigest(row.digest), row.input_checksum) {
            return refuse(txn, request, invoke, Failure::reused_key()).map(|()| true);
        }
        trace::duplicate(txn, invoke, row.trace.as_deref());
        match row.status {
            // Rows from before `history::EXECUTION_TIMES` have the time only in their status.
            Some(Status::Scheduled(due)) if row.execute_at == 0 => known(txn, due),
            _ => known(txn, row.execute_at),
        }
        if let Some(sink) = &invoke.sink {
            notify::wait(txn, id, &mut row, sink.clone())?;
        }
        super::id_reuse::keep_standby(txn, id, row, invoke)?;
        return Ok(true);
    }
    Ok(false)
}

/// Returns whether `invoke` calls a workflow's `run` that another request started.
fn is_second_run(txn: &Txn<'_>, id: InvocationId, invoke: &Invoke) -> Result<bool, ReadError> {
    let is_call = !invoke.one_way && invoke.target.as_ref().is_some_and(|target| target.run_object().is_some());
    Ok(is_call && (txn.get::<Invocations>(&id)?.is_some() || txn.get::<Completions>(&id)?.is_some()))
}

/// Writes the journal's Input entry and returns the row of a new invocation, not yet written, without a status.
pub(crate) fn record(txn: &mut Txn<'_>, id: InvocationId, invoke: &Invoke, target: Target) -> InvocationRow {
    let input = input_entry(txn, invoke, &target);
    record_with(txn, id, invoke, target, &input)
}

pub(super) fn input_entry(txn: &Txn<'_>, invoke: &Invoke, target: &Target) -> JournalRow {
    let input = Input {
        headers: Vec::new(),
        name: String::new(),
        value: Some(Value { content: invoke.input.clone() }),
        awakeable_token: if txn.has_level(history::AWAKEABLE_TOKENS) {
            invoke.awakeable_token.clone()
        } else {
            Bytes::new()
        },
        random_secret: invoke.random_secret,
    };
    let payload = input.encode_with_headers(&invoke.headers);
    let mut entry = JournalRow::new(RawMessage { code: Code::INPUT, payload }, txn.now());
    // Only native flows have a token.
    if !input.awakeable_token.is_empty() {
        mark_native_input(txn, &mut entry);
    }
    if !invoke.restarted_from.is_empty() && target.form() == Form::Flow && txn.has_level(history::RESTART_ORIGINS) {
        let origin = RestartOrigin { repeats: invoke.restarted_from.clone(), copied: 1, begun_by: Bytes::new() };
        entry.payload = [&entry.payload[..], &origin.encode_to_vec()].concat().into();
    }
    entry
}

/// Records the rules that every attempt of a native flow follows, even after the feature level has risen.
pub(crate) fn mark_native_input(txn: &Txn<'_>, input: &mut JournalRow) {
    if txn.has_level(level::WOKEN_BRANCHES) {
        input.set_woken_branches();
    } else if txn.has_level(history::STEP_RANDOM) {
        input.set_step_random();
    }
}

fn record_with(
    txn: &mut Txn<'_>,
    id: InvocationId,
    invoke: &Invoke,
    target: Target,
    entry: &JournalRow,
) -> InvocationRow {
    let now = txn.now();
    let incarnation = txn.next_incarnation();
    txn.insert::<Journals>(&(id, 0), entry);
    let is_counted = txn.has_quotas() && target.form() == Form::Flow;
    InvocationRow {
        target: Some(target),
        modified_at: now.0,
        journal_len: 1,
        caller: super::caller::of(txn, invoke).to_owned(),
        journal_bytes: if is_counted { journal_entry_bytes(&entry.payload) } else { 0 },
        sinks: invoke.sink.iter().cloned().collect(),
        incarnation,
        chain: invoke.chain.clone(),
        restarted_from: invoke.restarted_from.clone(),
        trace: trace::begin(txn, invoke),
        input_checksum: idempotency::input_checksum(txn, invoke),
        digest: idempotency::digest(txn, invoke),
        is_withdrawable: invoke.is_timer && txn.has_level(history::TIMER_STARTS),
        ..InvocationRow::accepted(invoke, now)
    }
}

/// Returns the refusal for a further invocation of `target`, if its mailbox or its line of transactions is full.
pub(crate) fn mailbox_full(txn: &mut Txn<'_>, target: &Target) -> Result<Option<Failure>, ReadError> {
    if let Some(failure) = erasure::hold_full(txn, target)? {
        return Ok(Some(failure));
    }
    let Some(object) = target.exclusive_object() else { return Ok(None) };
    let mut state = txn.get::<Objects>(&object)?.unwrap_or_default();
    let limit = txn.quotas.mailbox;
    if state.queued() < limit {
        return transaction_order::refuse_if_full(txn, target);
    }
    // The mailbox may have filled before an upgrade, or under a higher limit.
    if !state.crowded && txn.has_quotas() {
        mailbox::save(txn, &object, &mut state);
    }
    let text = format!("the mailbox of {object} is full ({limit} invocations); retry later");
    Ok(Some(Failure::new(u32::from(MAILBOX_FULL.0), text)))
}

/// Refuses `invoke`. A message without a waiting caller becomes a dead letter.
pub(crate) fn refuse(txn: &mut Txn<'_>, request: u64, invoke: &Invoke, failure: Failure) -> Result<(), ReadError> {
    trace::end_at_once(txn, invoke, SpanOutcome::Failure(failure.code));
    if let (Some(sink), Some(id)) = (&invoke.sink, invoke.id()) {
        notify::respond(txn, id, sink, Some(Outcome::failure(failure.clone())))?;
    }
    if request == 0 && invoke.sink.is_none() {
        // The sender has committed and receives no answer, so the message must be kept.
        dead_letter::leave_refused(txn, invoke, &failure)?;
    }
    txn.emit(Effect::Answered { request, answer: Answer::Refused(failure) });
    Ok(())
}

/// Returns whether the invocation is pinned to a deployment, whose id serves as the version.
pub(crate) fn runs_on_deployment(row: &InvocationRow) -> bool {
    row.version.as_ref().is_some_and(|version| version.starts_with("dp_"))
}

/// Returns whether the invocation can receive notifications while it runs.
pub(crate) fn can_listen(row: &InvocationRow) -> bool {
    row.target.as_ref().is_some_and(|target| target.form() == Form::Flow)
}
