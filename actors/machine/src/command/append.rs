//! Applies the protocol messages that a flow sent since its last command. Each message family has its own file.
//!
//! One step applies all consequences of a message: entry, state, timer, outgoing invocation and immediate result. An
//! append from an outdated attempt changes nothing.

mod call;
mod interact;
mod key_wait;
mod permit;
mod plain;
mod promise;
mod quota;
mod state;
mod suspend;

use abide_model::command::{Append, FlowMessage, Outcome, Target};
use abide_model::effect::{Effect, RuleWarning};
use abide_model::erasure::Removal;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::level;
use abide_model::protocol::{Code, Failure, Output, OutputResult, PlainCommand, RawMessage};
use abide_model::table::{Empty, InvocationRow, Journals, Status};
use abide_model::trace::SpanOutcome;
use abide_model::view::ReadError;
use prost::Message as _;

use crate::decoded::StepEntry;
use crate::history;
use crate::rule::complete::{EndCause, Record};
use crate::rule::index::unique;
use crate::rule::key_wait::Release;
use crate::rule::{
    accept, cancel_outcome, complete, erasure, named_timer, notify, removal, retries, signal, start, trace,
};
use crate::txn::Txn;

/// The attempt whose append is being applied.
struct AppendingAttempt {
    id: InvocationId,
    row: Box<InvocationRow>,
    /// The object whose state the flow may read.
    object: Option<ObjectId>,
    /// Whether the flow may also write that state.
    exclusive: bool,
    state_changed: bool,
    seen: u32,
    last_step: Option<StepEntry>,
    /// As [`Append::early_promise_ms`]. It is 0 for a run, whose promises expire with its result.
    early_promise_ms: u64,
    /// The last Output of this append.
    output: Option<Output>,
    /// Takes effect with the Suspension of this append.
    release: Option<Release>,
}

/// The attempt's state after a message.
enum AppendStep {
    Continue,
    /// Completed or suspended.
    Over,
}

/// A protocol violation or a reached limit, which pauses the invocation.
struct Violation(Failure);

impl Violation {
    fn new(text: impl Into<String>) -> Self {
        Self(Failure::new(571, text))
    }
}

type StepResult = Result<Result<AppendStep, Violation>, ReadError>;

pub(super) fn apply(txn: &mut Txn<'_>, append: Append) -> Result<(), ReadError> {
    let Some(id) = InvocationId::from_bytes(&append.id) else { return Ok(()) };
    let Some(mut flow) = txn.flow_before(id)? else { return Ok(()) };
    let row = flow.row;
    // An attempt that was replaced can still be running, on this leader or on an earlier one (invariant I8).
    let is_current = row.attempt == append.attempt
        && row.is_incarnation(append.incarnation)
        && append.term == txn.leader_term()
        && accept::can_listen(&row)
        && matches!(row.status, Some(Status::Running(_)));
    if !is_current || erasure::erase_if_covered(txn, id, &row)? {
        return Ok(());
    }
    if append.confirms_start {
        named_timer::confirm_start(txn, id, *row);
        return Ok(());
    }
    if append.ends_unstarted && txn.has_level(history::UNSTARTED_CANCELS) {
        return signal::end_unstarted(txn, id, &row);
    }
    let exclusive = row.target.as_ref().is_some_and(|target| target.writable_object().is_some());
    let object = row.target.as_ref().and_then(Target::object);
    let may_be_early = !exclusive && txn.has_level(level::EARLY_PROMISE_EXPIRY);
    let mut attempt = AppendingAttempt {
        id,
        row,
        object,
        exclusive,
        state_changed: false,
        seen: append.seen,
        last_step: flow.last_step,
        early_promise_ms: if may_be_early { append.early_promise_ms } else { 0 },
        output: None,
        release: None,
    };
    attempt.row.idle_from = if append.is_idle && txn.has_level(history::IDLE_MARKS) { append.seen } else { 0 };
    let names_code = !append.version.is_empty();
    // The first append pins the version, because the journal now depends on that code.
    if attempt.row.version.is_none() && names_code {
        attempt.row.version = Some(append.version);
    }
    if txn.has_level(history::AUTHORIZATION) {
        let needs_life = append.owner.as_ref().is_some_and(|owner| owner.needs_life);
        crate::rule::caller::update_owner(&mut attempt.row, append.owner);
        if attempt.row.standby.is_some() && !crate::rule::id_reuse::has_no_effects(&attempt.row) {
            attempt.row.standby = None;
        }
        if let Some(owner) = &mut attempt.row.owner {
            crate::rule::key_lifetime::bind(txn, id, attempt.row.target.as_ref(), owner)?;
            crate::rule::key_lifetime::check_signal(owner, attempt.row.signal_life);
            // The attempt has run no code, because it may have loaded an earlier life.
            if needs_life && owner.is_trusted && !exclusive && !names_code && append.messages.is_empty() {
                trace::end_attempt(txn, id, &mut attempt.row, SpanOutcome::Suspended);
                start::start(txn, id, &mut attempt.row);
                return Ok(());
            }
        }
    }
    let mut messages = append.messages.into_iter();
    // Number of coming messages that are known to fit the limit of the state.
    let mut checked = 0;
    loop {
        if checked == 0 && attempt.object.is_some() {
            checked = quota::state_change_len(messages.as_slice());
            let writes = &messages.as_slice()[..checked];
            let mut failure = quota::state_excess(txn, &attempt, writes)?;
            if let Some(failure) = failure.take_if(|_| quota::pauses(txn, &attempt)) {
                return pause(txn, &mut attempt, failure);
            }
            if let Some(object) = attempt.object.as_ref().filter(|_| failure.is_none() && !append.unique.is_empty()) {
                failure =
                    unique::refuse_unprepared(txn, append.unique.iter(), object, &quota::as_edit(writes).changes)?;
            }
            if let Some(failure) = failure {
                return finish(txn, &mut attempt, Outcome::failure(failure), EndCause::Flow);
            }
        }
        checked = checked.saturating_sub(1);
        let Some(message) = messages.next() else { break };
        match step(txn, &mut attempt, message)? {
            Ok(AppendStep::Continue) => {}
            Ok(AppendStep::Over) => {
                state::publish(txn, &attempt)?;
                return Ok(());
            }
            Err(Violation(failure)) => return pause(txn, &mut attempt, failure),
        }
    }
    state::publish(txn, &attempt)?;
    flow.row = attempt.row;
    flow.last_step = attempt.last_step;
    txn.continue_flow(flow);
    txn.emit(Effect::Appended { invocation: id, attempt: append.attempt });
    Ok(())
}

fn pause(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, failure: Failure) -> Result<(), ReadError> {
    state::publish(txn, attempt)?;
    trace::end_attempt(txn, attempt.id, &mut attempt.row, SpanOutcome::Failure(failure.code));
    attempt.row.last_failure = Some(failure);
    start::rest(txn, attempt.id, &mut attempt.row, Status::Paused(Empty {}));
    txn.emit(Effect::Abort { invocation: attempt.id, object: None });
    Ok(())
}

fn step(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, message: FlowMessage) -> StepResult {
    let raw = RawMessage { code: Code::from_stored(message.code), payload: message.payload };
    match raw.code {
        // A flow must be able to end or suspend even if its journal is full.
        Code::END => {
            end(txn, attempt, raw.decode().unwrap_or_default())?;
            return Ok(Ok(AppendStep::Over));
        }
        Code::SUSPENSION => return suspend::suspension(txn, attempt, &raw),
        Code::KEY_RETURN if txn.has_level(level::KEY_WAITS) => return key_wait::release(attempt, raw),
        Code::STILL_WAITING if txn.has_level(level::KEY_WAITS) => return key_wait::still_waiting(txn, attempt, &raw),
        _ => {}
    }
    if quota::is_full(txn, &attempt.row) {
        if raw.code != Code::OUTPUT && quota::pauses(txn, attempt) {
            return Ok(Err(Violation(quota::journal_pause(txn))));
        }
        let failure = quota::journal_failure(txn, &attempt.row);
        if !txn.has_level(history::FULL_JOURNAL_FAILS) {
            return Ok(Err(Violation(failure)));
        }
        if quota::is_exhausted(txn, &attempt.row) {
            finish(txn, attempt, Outcome::failure(failure), EndCause::Exhaustion)?;
            return Ok(Ok(AppendStep::Over));
        }
        // The flow is cancelled first and keeps some room, so that it can undo its steps.
        if !attempt.row.full {
            attempt.row.full = true;
            attempt.row.full_at_bytes = attempt.row.journal_bytes;
            attempt.row.last_failure = Some(failure);
            notify::append_and_notify(txn, attempt.id, &mut attempt.row, Code::SIGNAL, &signal::cancellation());
        }
    }
    match raw.code {
        Code::PROPOSE_RUN_COMPLETION => return plain::run_completion(txn, attempt, &raw),
        Code::STEP_FAILED if txn.has_level(history::STEP_RETRIES) => {
            let Ok(mut step) = raw.decode() else { return Ok(Err(Violation::new("a StepFailed does not decode"))) };
            retries::fit_level(txn, &mut step);
            attempt.row.retries.get_or_insert_default().insert(step);
            start::report_failure(txn, attempt.id, &attempt.row);
            return Ok(Ok(AppendStep::Continue));
        }
        // The attempt can learn of the level before this leader does. No earlier build sends the message.
        Code::STEP_FAILED => return Ok(Ok(AppendStep::Continue)),
        code if code.concerns_collections_or_permits() && txn.has_level(history::NATIVE_MESSAGES) => {
            return native(txn, attempt, raw);
        }
        code if !code.is_command() || code == Code::INPUT => {
            return Ok(Err(Violation::new(format!("a handler may not send {code}"))));
        }
        _ => {}
    }
    // A stored command is progress: retries start over.
    attempt.row.failures = 0;
    match raw.code {
        Code::SET_STATE | Code::CLEAR_STATE | Code::CLEAR_ALL_STATE => state::write(txn, attempt, raw),
        Code::GET_LAZY_STATE | Code::GET_LAZY_STATE_KEYS => state::read(txn, attempt, raw),
        Code::GET_PROMISE => promise::get(txn, attempt, raw),
        Code::PEEK_PROMISE => promise::peek(txn, attempt, raw),
        Code::COMPLETE_PROMISE => promise::complete(txn, attempt, raw),
        Code::SLEEP => plain::sleep(txn, attempt, raw),
        Code::KEY_RELEASE if txn.has_level(level::KEY_WAITS) => key_wait::release(attempt, raw),
        Code::CALL | Code::ONE_WAY_CALL => call::call(txn, attempt, raw, message.callee.map(|callee| *callee)),
        Code::SEND_SIGNAL => interact::send_signal(txn, attempt, raw),
        Code::COMPLETE_AWAKEABLE => interact::complete_awakeable(txn, attempt, raw),
        Code::ATTACH_INVOCATION | Code::GET_INVOCATION_OUTPUT => interact::attach(txn, attempt, raw),
        // These entries are decoded again later. Validate them now, because an error then would stop the replica.
        Code::OUTPUT => {
            let Ok(output) = raw.decode() else { return Ok(Err(Violation::new("an Output does not decode"))) };
            attempt.output = Some(output);
            attempt.append(txn, raw);
            Ok(Ok(AppendStep::Continue))
        }
        Code::RUN => {
            let Ok(run) = PlainCommand::decode(&*raw.payload) else {
                return Ok(Err(Violation::new("a Run does not decode")));
            };
            let index = attempt.append(txn, raw);
            attempt.last_step = Some(StepEntry { index, completion: run.result_completion_id });
            Ok(Ok(AppendStep::Continue))
        }
        // Eager reads and custom entries are only recorded for replay.
        _ => {
            attempt.append(txn, raw);
            Ok(Ok(AppendStep::Continue))
        }
    }
}

/// Applies a message that is not part of the service protocol.
fn native(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    // A step that streams or takes a permit and then fails has made no progress.
    if raw.code.is_command() {
        attempt.row.failures = 0;
    }
    match raw.code {
        Code::WRITE_ENTRIES | Code::STEP_OUTPUT => state::write_entries(txn, attempt, raw),
        Code::ACQUIRE | Code::STEP_PERMIT => permit::request(txn, attempt, raw),
        Code::STEP_RELEASE => permit::release(txn, attempt, &raw),
        _ => {
            attempt.append(txn, raw);
            Ok(Ok(AppendStep::Continue))
        }
    }
}

impl AppendingAttempt {
    fn append(&mut self, txn: &mut Txn<'_>, message: RawMessage) -> u32 {
        notify::append(txn, self.id, &mut self.row, message)
    }
}

/// Ends the invocation with its last Output. `removed` counts only if that is a success.
fn end(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, removed: Removal) -> Result<(), ReadError> {
    let outcome = match last_output(txn, attempt)?.and_then(|output| output.result) {
        Some(OutputResult::Value(value)) => Outcome::success(value.content),
        Some(OutputResult::Failure(failure)) => Outcome::failure(failure),
        None => Outcome::failure(Failure::new(500, "the handler ended without an output")),
    };
    let mut outcome = quota::with_reason(txn, &attempt.row, outcome);
    cancel_outcome::mark(txn, attempt.id, &attempt.row, &mut outcome)?;
    // The error of a timeout names no cause, and the flow may leave no record.
    if let Some(step) = attempt.row.retries.as_ref().and_then(|retries| retries.steps.first()) {
        let warning = RuleWarning::AbandonedStep { flow: attempt.id, error: step.message.clone() };
        txn.emit(Effect::Warn(Box::new(warning)));
    }
    if !removed.is_empty() && !outcome.is_failure() {
        let target = attempt.row.target.clone().unwrap_or_default();
        if let Some(failure) = removed.fault(&target) {
            return finish(txn, attempt, Outcome::failure(failure), EndCause::Flow);
        }
        // A later new version would create the row of a deleted object again.
        state::publish_now(txn, attempt)?;
        removal::carry_out(txn, attempt.id, &target, removed)?;
    }
    finish(txn, attempt, outcome, EndCause::Flow)
}

fn last_output(txn: &Txn<'_>, attempt: &mut AppendingAttempt) -> Result<Option<Output>, ReadError> {
    if let Some(output) = attempt.output.take() {
        return Ok(Some(output));
    }
    for index in (1..attempt.row.journal_len).rev() {
        let Some(entry) = txn.get::<Journals>(&(attempt.id, index))? else { continue };
        let message = entry.message();
        if message.code == Code::OUTPUT {
            return Ok(Some(message.decode()?));
        }
    }
    Ok(None)
}

fn finish(
    txn: &mut Txn<'_>,
    attempt: &mut AppendingAttempt,
    outcome: Outcome,
    cause: EndCause,
) -> Result<(), ReadError> {
    state::publish_now(txn, attempt)?;
    complete::complete(txn, attempt.id, &attempt.row, outcome, cause, Record::Retained)
}

/// Returns the target of a flow, for messages.
fn describe(target: Option<&Target>) -> String {
    target.map_or_else(String::new, ToString::to_string)
}

#[cfg(test)]
mod tests;
