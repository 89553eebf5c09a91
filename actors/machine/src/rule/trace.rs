//! Reports the spans of sampled invocations.
//!
//! Spans follow committed commands, not handler code, so a replay repeats none. Open spans are stored in the
//! invocation's row, so they survive suspensions and failovers. Callers write the rows that these functions change.

use abide_model::command::Invoke;
use abide_model::effect::Effect;
use abide_model::id::InvocationId;
use abide_model::protocol::{
    Call, Code, Notification, NotificationId, NotificationResult, PlainCommand, RawMessage, Sleep,
};
use abide_model::table::{InvocationRow, JournalRow};
use abide_model::trace::{OPEN_SPANS_MAX, OpenSpan, Span, SpanKind, SpanOutcome, TraceContext, TraceRow, shortened};

use super::accept;
use crate::history;
use crate::txn::Txn;

/// Returns the trace for the row of a new invocation.
pub(crate) fn begin(txn: &Txn<'_>, invoke: &Invoke) -> Option<Box<TraceRow>> {
    TraceContext::of(&invoke.headers).filter(|_| txn.has_level(history::TRACES)).map(TraceRow::boxed)
}

/// Ends the invocation's span and all that are open below it.
pub(crate) fn end(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow, outcome: SpanOutcome) {
    let Some(trace) = &row.trace else { return };
    let open = trace.open.iter().map(|open| operation(id, row, open.clone(), SpanOutcome::Interrupted));
    for span in open.chain([attempt(id, row, outcome), invocation(id, row, outcome)]) {
        emit(txn, span);
    }
}

/// Reports a request that gets no row: a turn that ended at once, a duplicate or a refusal.
pub(crate) fn end_at_once(txn: &mut Txn<'_>, invoke: &Invoke, outcome: SpanOutcome) {
    if let trace @ Some(_) = begin(txn, invoke)
        && let Some(id) = invoke.id()
    {
        let row = InvocationRow { trace, target: invoke.target.clone(), ..InvocationRow::accepted(invoke, txn.now()) };
        emit(txn, invocation(id, &row, outcome));
    }
}

/// Reports a request whose id is known. A node's retry has the context of the `first` request, and so shares its span.
pub(crate) fn duplicate(txn: &mut Txn<'_>, invoke: &Invoke, first: Option<&TraceRow>) {
    if TraceContext::of(&invoke.headers) != first.map(|first| first.context) {
        end_at_once(txn, invoke, SpanOutcome::Duplicate);
    }
}

pub(crate) fn end_delay(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) {
    let Some(trace) = &row.trace else { return };
    let parent = invocation(id, row, SpanOutcome::Success);
    emit(txn, parent.map(|parent| parent.into_child(trace.context.delay_span(id), SpanKind::Delay, 0)));
}

/// Begins the span of a flow's next attempt. Call this before the attempt number changes.
pub(crate) fn begin_attempt(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    end_attempt(txn, id, row, SpanOutcome::Interrupted);
    // The host reports the attempts of turns, because most of them never start through the log.
    let is_flow = accept::can_listen(row);
    if let Some(trace) = &mut row.trace {
        trace.attempt_at = is_flow.then_some(txn.now().0);
    }
}

/// Ends the span of the running attempt, if it is open.
pub(crate) fn end_attempt(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, outcome: SpanOutcome) {
    emit(txn, attempt(id, row, outcome));
    if let Some(trace) = &mut row.trace {
        trace.attempt_at = None;
    }
}

/// Begins or ends the span of the step, call or sleep that a new journal entry belongs to.
pub(crate) fn on_entry(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, entry: &JournalRow) {
    let Some(trace) = &mut row.trace else { return };
    let message = entry.message();
    let now = txn.now().0;
    if let Some((completion, name)) = operation_of(&message) {
        let open = OpenSpan { completion, code: message.code.0.into(), begun_at: now, name: shortened(&name) };
        if trace.open.len() < OPEN_SPANS_MAX {
            trace.open.push(open);
        } else {
            emit(txn, operation(id, row, open, SpanOutcome::Unmeasured));
        }
    } else if matches!(message.code, Code::RUN_DONE | Code::CALL_DONE | Code::SLEEP_DONE)
        && let Ok(Notification { id: Some(NotificationId::Completion(completion)), result }) = message.decode()
        && let Some(position) = trace.open.iter().position(|open| open.completion == completion)
    {
        let mut open = trace.open.remove(position);
        // A native flow journals a step only when it has ended.
        open.begun_at = open.begun_at.min(now.saturating_sub(entry.took_ms.into()));
        let outcome = match result {
            Some(NotificationResult::Failure(failure)) => SpanOutcome::Failure(failure.code),
            _ => SpanOutcome::Success,
        };
        emit(txn, operation(id, row, open, outcome));
    }
}

/// Returns the completion id and the name of a command that has a span.
fn operation_of(message: &RawMessage) -> Option<(u32, String)> {
    match message.code {
        Code::RUN => message.decode().ok().map(|run: PlainCommand| (run.result_completion_id, run.name)),
        Code::SLEEP => message.decode().ok().map(|sleep: Sleep| (sleep.result_completion_id, sleep.name)),
        Code::CALL => {
            let call: Call = message.decode().ok()?;
            Some((call.result_completion_id, format!("{}/{}", call.service_name, call.handler_name)))
        }
        _ => None,
    }
}

fn invocation(id: InvocationId, row: &InvocationRow, outcome: SpanOutcome) -> Option<Span> {
    let context = row.trace.as_ref()?.context;
    let mut span = Span::invocation(context, id, row.target.as_ref(), outcome);
    span.kind = SpanKind::Invocation { one_way: row.one_way };
    if context.depth > 0 || !row.restarted_from.is_empty() {
        span.start_us = span.start_us.max(micros(row.created_at));
    }
    Some(span)
}

fn attempt(id: InvocationId, row: &InvocationRow, outcome: SpanOutcome) -> Option<Span> {
    let trace = row.trace.as_ref()?;
    let start = micros(trace.attempt_at?);
    let kind = SpanKind::Attempt { number: Some(row.attempt) };
    Some(invocation(id, row, outcome)?.into_child(trace.context.attempt_span(id, row.attempt), kind, start))
}

fn operation(id: InvocationId, row: &InvocationRow, open: OpenSpan, outcome: SpanOutcome) -> Option<Span> {
    let OpenSpan { completion, code, begun_at, name } = open;
    // Calls and sleeps outlive attempts, so their parent is the invocation.
    let (kind, parent) = match u16::try_from(code).map(Code) {
        Ok(Code::CALL) => (SpanKind::Call { callee: name }, None),
        Ok(Code::SLEEP) => (SpanKind::Sleep { name }, None),
        _ => (SpanKind::Step { name }, attempt(id, row, outcome)),
    };
    let span = row.trace.as_ref()?.context.operation_span(id, completion);
    Some(parent.or_else(|| invocation(id, row, outcome))?.into_child(span, kind, micros(begun_at)))
}

fn emit(txn: &mut Txn<'_>, span: Option<Span>) {
    if let Some(span) = span {
        txn.emit(Effect::SpanEnded(Box::new(span)));
    }
}

fn micros(ms: u64) -> u64 {
    ms.saturating_mul(1000)
}

#[cfg(test)]
mod tests;
