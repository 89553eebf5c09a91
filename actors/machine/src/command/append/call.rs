//! Invocations made by a flow. The flow receives the callee's id at once, and a call's result when the callee
//! completes.

use abide_model::command::{Holder, Invoke, OutboxBody, Sink, Target};
use abide_model::error::DEADLOCK;
use abide_model::id::InvocationId;
use abide_model::limits;
use abide_model::protocol::{
    Call, Code, Failure, Notification, NotificationId, NotificationResult, OneWayCall, RawMessage,
};
use bytes::Bytes;

use super::{AppendStep, AppendingAttempt, StepResult, Violation};
use crate::history;
use crate::rule::{accept, call_cycle, notify, route};
use crate::txn::Txn;

pub(super) fn call(
    txn: &mut Txn<'_>,
    attempt: &mut AppendingAttempt,
    raw: RawMessage,
    callee: Option<Invoke>,
) -> StepResult {
    let Some((mut callee, id)) = callee.and_then(|callee| callee.id().map(|id| (callee, id))) else {
        return Ok(Err(Violation::new(format!("{} without a callee that this cluster knows", raw.code))));
    };
    let completions = if raw.code == Code::CALL {
        raw.decode::<Call>()
            .map(|call| (call.invocation_id_notification_idx, Some(call.result_completion_id), call.parameter))
    } else {
        raw.decode::<OneWayCall>().map(|call| (call.invocation_id_notification_idx, None, call.parameter))
    };
    let Ok((id_completion, result_completion, argument)) = completions else {
        return Ok(Err(Violation::new(format!("a {} does not decode", raw.code))));
    };
    let is_transaction = !callee.parts.is_empty();
    if argument.len() > limits::REPEATED_ARGUMENT_BYTES_MAX && !is_transaction {
        callee.input = argument;
    }
    let awaited = raw.code == Code::CALL;
    attempt.append(txn, raw);
    let notification = Notification {
        id: Some(NotificationId::Completion(id_completion)),
        result: Some(NotificationResult::InvocationId(id.to_string())),
    };
    notify::append_and_notify(txn, attempt.id, &mut attempt.row, Code::CALL_INVOCATION_ID, &notification);
    let mut chain = if awaited { chain(attempt) } else { Vec::new() };
    if txn.queues_cyclic_calls()
        && accept::runs_on_deployment(&attempt.row)
        && !is_transaction
        && let Some(holder) = callee.target.as_ref().and_then(|target| call_cycle::holder_of_key(&chain, target))
    {
        // The service protocol lets this call wait, because its caller may time out. The callee starts only after the
        // holder has ended, so neither the holder nor its callers wait for it then.
        chain.drain(..=holder);
    }
    if let (Some(completion), Some(failure)) = (result_completion, deadlock(txn, attempt.id, &chain, &callee)) {
        let id = Some(NotificationId::Completion(completion));
        let notification = Notification { id, result: Some(NotificationResult::Failure(failure)) };
        notify::append_and_notify(txn, attempt.id, &mut attempt.row, Code::CALL_DONE, &notification);
        return Ok(Ok(AppendStep::Continue));
    }
    if is_transaction {
        call_cycle::pass_to_parts(&chain, &mut callee);
    }
    let invoke = Invoke {
        chain,
        one_way: !awaited,
        sink: result_completion
            .map(|completion| Sink::new(attempt.id, attempt.row.incarnation, completion, Code::CALL_DONE)),
        invoked_by: Bytes::copy_from_slice(&attempt.id.to_bytes()),
        ..callee
    };
    route::send(txn, OutboxBody::Invoke(Box::new(invoke)))?;
    Ok(Ok(AppendStep::Continue))
}

/// Returns the key holders that wait for a callee: the caller's chain, plus the caller if it holds a key.
fn chain(attempt: &AppendingAttempt) -> Vec<Holder> {
    let own = attempt.row.target.as_ref().and_then(Target::exclusive_object).map(|object| Holder {
        service: object.service,
        key: object.key,
        invocation: Bytes::copy_from_slice(&attempt.id.to_bytes()),
    });
    attempt.row.chain.iter().cloned().chain(own).collect()
}

/// Returns a failure if the call would deadlock, because a waiting caller holds the callee's key, or if the chain is
/// too long.
fn deadlock(txn: &Txn<'_>, caller: InvocationId, chain: &[Holder], callee: &Invoke) -> Option<Failure> {
    if chain.len() > limits::CALL_CHAIN_MAX {
        let text = format!("{} calls wait for one another, more than {}", chain.len(), limits::CALL_CHAIN_MAX);
        return Some(Failure::coded(508, DEADLOCK, text));
    }
    let target = callee.target.as_ref()?;
    let failure_for = |target: &Target| {
        let holders = &chain[call_cycle::holder_of_key(chain, target)?..];
        // An earlier caller may have ended, so the partition of its key decides.
        let is_earlier = txn.has_level(history::LATE_CALLS_BACK) && holders[0].invocation != caller.to_bytes()[..];
        (!is_earlier).then(|| call_cycle::failure(holders, target))
    };
    failure_for(target).or_else(|| target.later_parts().iter().find_map(|part| failure_for(&part.target())))
}

#[cfg(test)]
mod tests;
