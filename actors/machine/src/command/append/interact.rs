//! Messages from a flow to existing invocations: signals, awakeables, attach and peek.

use abide_model::command::{Attach, Control, OutboxBody, Signal, Sink, Verb};
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::level;
use abide_model::protocol::{
    AwakeableResult, Code, CompleteAwakeable, InvocationTarget, RawMessage, SendSignal, SignalId, SignalResult,
};
use bytes::Bytes;

use super::{AppendStep, AppendingAttempt, StepResult, Violation};
use crate::history;
use crate::rule::route;
use crate::txn::Txn;

pub(super) fn send_signal(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let target = raw
        .decode::<SendSignal>()
        .ok()
        .and_then(|signal| signal.target_invocation_id.parse::<InvocationId>().ok().map(|target| (signal, target)));
    let Some((signal, target)) = target else {
        return Ok(Err(Violation::new("a SendSignal names no invocation")));
    };
    attempt.append(txn, raw);
    if signal.is_propagated && txn.has_level(history::JOINED_CALLS) {
        let creator = Some(attempt.id.to_bytes().to_vec());
        route::send(txn, OutboxBody::Control(Control { creator, ..Control::new(target, Verb::Cancel) }))?;
        return Ok(Ok(AppendStep::Continue));
    }
    let target = Bytes::copy_from_slice(&target.to_bytes());
    let awakeable_token = txn.has_level(history::AWAKEABLE_TOKENS).then(Bytes::new);
    let signal = Signal { target, signal: signal.signal_id, result: signal.result, awakeable_token };
    route::send(txn, OutboxBody::Signal(signal))?;
    Ok(Ok(AppendStep::Continue))
}

pub(super) fn complete_awakeable(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let target = raw
        .decode::<CompleteAwakeable>()
        .ok()
        .and_then(|completion| completion.awakeable_id.parse::<AwakeableId>().ok().map(|id| (completion, id)))
        // Older builds cannot parse padding or tokens, and all replicas must agree.
        .filter(|(completion, _)| {
            !completion.awakeable_id.ends_with('=') || txn.has_level(history::PADDED_AWAKEABLE_IDS)
        })
        .filter(|(_, id)| id.token.is_none() || txn.has_level(history::AWAKEABLE_TOKENS));
    let Some((completion, id)) = target else {
        return Ok(Err(Violation::new("a CompleteAwakeable names no awakeable")));
    };
    attempt.append(txn, raw);
    let result = completion.result.map(|result| match result {
        AwakeableResult::Value(value) => SignalResult::Value(value),
        AwakeableResult::Failure(failure) => SignalResult::Failure(failure),
    });
    let token = if id.token.is_some() { id.token_bytes() } else { completion.awakeable_token };
    let awakeable_token = txn.has_level(history::AWAKEABLE_TOKENS).then_some(token);
    let mut signal = Signal { awakeable_token, ..Signal::completing(id, result) };
    if !txn.has_level(level::RESERVED_SIGNALS) {
        signal.signal = Some(SignalId::Index(id.signal));
    }
    route::send(txn, OutboxBody::Signal(signal))?;
    Ok(Ok(AppendStep::Continue))
}

pub(super) fn attach(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let target = raw
        .decode::<InvocationTarget>()
        .ok()
        .and_then(|command| command.invocation_id.parse::<InvocationId>().ok().map(|target| (command, target)));
    let Some((command, target)) = target else {
        return Ok(Err(Violation::new(format!("{} names no invocation", raw.code))));
    };
    let waits = raw.code == Code::ATTACH_INVOCATION;
    attempt.append(txn, raw);
    let code = if waits { Code::ATTACH_DONE } else { Code::OUTPUT_DONE };
    let sink = Some(Sink::new(attempt.id, attempt.row.incarnation, command.result_completion_id, code));
    let attach = Attach { target: Bytes::copy_from_slice(&target.to_bytes()), sink };
    route::send(txn, if waits { OutboxBody::Attach(attach) } else { OutboxBody::Peek(attach) })?;
    Ok(Ok(AppendStep::Continue))
}

#[cfg(test)]
mod tests;
