//! Runs a request once, however many copies of it reach the leader and in whatever order.
//!
//! A node retries a request when its connection or the leader fails, and the retry can overtake the first copy. Each
//! copy carries `since`, an index that was applied before the first copy left.
//!
//! | the leader finds | first copy | retry |
//! |---|---|---|
//! | the request proposed or active | joins it | joins it |
//! | no end of the id after `since` | runs | runs |
//! | the request's result in memory | is returned to the sender | gets the result |
//! | a stored result that may be the request's | is returned to the sender | gets the result |
//! | nothing conclusive | is returned to the sender | outcome unknown |
//!
//! A sender that still waits for its first copy has sent no other, so it starts over with a newer `since`.
//! A stored result of an earlier request is answered through the log, because a deposed leader may have missed its
//! purge.
//!
//! A retry enters the log before it runs, so that even a turn without effects leaves a result for a late first copy to
//! find. A retry or duplicate of a turn with `authorize` first goes to its handler thread, which runs only that
//! function.

use abide_host::{Completion, DirectCall, HostEvent, Refusal, Responder};
use abide_model::command::{Body, Command, Form, Invoke, Target};
use abide_model::effect::Work;
use abide_model::hold::CodeSite;
use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::idempotency::RequestDigest;
use abide_model::protocol::caller;
use abide_model::table::{Completions, InvocationRow, Invocations, Journals};
use abide_model::view::{RawView, ReadError, View as _};
use abide_partition::RecentRequest;
use tokio::sync::oneshot;

use super::query::SendCopy;
use super::waiters::{CallVariant, SendResponder};
use super::{Requests, is_active, stored_result};
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::replicas::Replicas;
use crate::request::Accepted;

/// A forwarded or retried call.
pub(super) struct CallCopy {
    pub(super) partition: PartitionId,
    pub(super) invoke: Box<Invoke>,
    pub(super) since: u64,
    /// Receives the new `since`. Only a first copy has it.
    pub(super) start_over: Option<oneshot::Sender<u64>>,
    pub(super) responder: Responder,
}

impl Requests {
    pub(super) fn propose_call(
        &mut self,
        partition: PartitionId,
        invoke: Box<Invoke>,
        responder: Responder,
        replicas: &mut Replicas,
    ) -> Result<(), Fatal> {
        let Some(id) = invoke.id() else { return Ok(()) };
        let request = self.waiters.call(partition, id, CallVariant::of(&invoke), responder);
        replicas.propose(partition, Command { request, body: Some(Body::Invoke(invoke)) })
    }

    pub(super) fn call_copy(
        &mut self,
        copy: CallCopy,
        replicas: &mut Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        let CallCopy { partition, invoke, since, start_over, responder } = copy;
        let Some(id) = invoke.id() else { return Ok(()) };
        let replica = replicas.partition(partition);
        let recent = replica.recent(id, invoke.request_token, since);
        let applied = replica.applied_index();
        let is_active = is_active(partition, id, replicas)?;
        let stored = stored_result(partition, id, replicas)?;
        let is_known = is_active || stored.is_some();
        // Without a token, only the tables can distinguish the callers of a workflow.
        let trusts_memory = invoke.request_token != 0 || !is_known;
        let is_retry = start_over.is_none();
        if let RecentRequest::Done(outcome) = &recent
            && is_retry
            && trusts_memory
        {
            let expires_at = stored.and_then(|stored| stored.expires_at);
            let _ = responder.send(Ok(Completion { invocation: id, outcome: (**outcome).clone(), expires_at }));
            return Ok(());
        }
        let Err(responder) = self.waiters.join(id, CallVariant::of(&invoke), responder) else { return Ok(()) };
        let may_attach = is_known && is_same_caller(partition, id, &invoke, replicas)?;
        let is_turn = invoke.target.as_ref().map_or(Form::Turn, Target::form) == Form::Turn;
        let is_logged_first = is_retry || is_known;
        match (recent, start_over) {
            // A second proposal could be applied after the end of the first, and would then run again.
            _ if is_active && may_attach => return self.attach_to_active(partition, id, responder, replicas),
            // The first copy may have ended the previous leader. In the log, this one would block its key.
            (RecentRequest::NotDone, _) if !is_known && let Some(refusal) = held(&invoke, host) => {
                let _ = responder.send(Err(refusal));
            }
            (RecentRequest::NotDone, _) if is_turn && (!is_logged_first || invoke.needs_authorize) => {
                let leadership = replicas.leadership(partition);
                let call = DirectCall { leadership, is_logged_first, ..DirectCall::new(partition, *invoke, responder) };
                pass_to_host(id, call, host);
            }
            (RecentRequest::NotDone, _) => return self.propose_call(partition, invoke, responder, replicas),
            (_, Some(start_over)) => drop(start_over.send(applied)),
            (_, None) if may_attach => return self.attach(partition, id, responder, replicas),
            // The machine refuses the second caller of a workflow's run, a reordered transaction and a reused key.
            (_, None) if is_known => return self.propose_call(partition, invoke, responder, replicas),
            (_, None) => drop(responder.send(Err(Refusal::OutcomeUnknown))),
        }
        Ok(())
    }

    pub(super) fn send_copy(
        &mut self,
        partition: PartitionId,
        invoke: Box<Invoke>,
        copy: SendCopy,
        responder: SendResponder,
        replicas: &mut Replicas,
    ) -> Result<(), Fatal> {
        let Some(id) = invoke.id() else { return Ok(()) };
        let (SendCopy::First { since, .. } | SendCopy::Retry { since, .. }) = copy else {
            return self.propose_send(partition, id, invoke, responder, replicas);
        };
        let Err(responder) = self.waiters.join_send(id, invoke.request_token, responder) else { return Ok(()) };
        let replica = replicas.partition(partition);
        let recent = replica.recent(id, invoke.request_token, since);
        let applied = replica.applied_index();
        // A purge removes a result before its retention ends, so a missing row then proves nothing.
        let trusts_tables = matches!(copy, SendCopy::Retry { retained: true, .. }) && !replica.has_purged_after(since);
        let accepted =
            |at: u64| Ok(Accepted { invocation: id, known: true, execute_at: (at > 0).then_some(Millis(at)) });
        let answer = match (recent, copy, known_start(partition, id, &invoke, replicas)?) {
            // The memory holds no creations without a token, so only the tables show that such a request is active.
            (RecentRequest::NotDone, _, Some(at)) if invoke.request_token == 0 => accepted(at),
            (RecentRequest::NotDone, ..) => return self.propose_send(partition, id, invoke, responder, replicas),
            (RecentRequest::Unknown, _, None) if trusts_tables => {
                return self.propose_send(partition, id, invoke, responder, replicas);
            }
            (_, SendCopy::First { start_over, .. }, _) => {
                let _ = start_over.send(applied);
                return Ok(());
            }
            (RecentRequest::Done(_), ..) => accepted(invoke.execute_at),
            (RecentRequest::Unknown, _, Some(at)) => accepted(at),
            (RecentRequest::Unknown, _, None) => Err(Refusal::OutcomeUnknown),
        };
        let _ = responder.send(answer);
        Ok(())
    }

    fn propose_send(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        invoke: Box<Invoke>,
        responder: SendResponder,
        replicas: &mut Replicas,
    ) -> Result<(), Fatal> {
        let request = self.waiters.send(partition, id, invoke.request_token, responder);
        replicas.propose(partition, Command { request, body: Some(Body::Invoke(invoke)) })
    }
}

/// Returns the refusal of a call that this leader would not run. An edit runs no code.
pub(super) fn held(invoke: &Invoke, host: &HostQueue) -> Option<Refusal> {
    let hold = host.handle().containment().holds().find_lasting(|| CodeSite::of_invoke(invoke))?;
    (invoke.target.as_ref()?.form() != Form::Edit).then(|| Refusal::Invalid(hold.failure()))
}

fn pass_to_host(id: InvocationId, call: DirectCall, host: &mut HostQueue) {
    if !host.handle().has_room(id.partition_key) {
        call.responder.send(Err(Refusal::Overloaded));
        return;
    }
    // This queue orders the call after the event that announces the leadership to the handler thread.
    host.push(id.partition_key, HostEvent::Call(Box::new(call)));
}

/// Returns whether `invoke` may get the result of the known invocation `id`.
fn is_same_caller(
    partition: PartitionId,
    id: InvocationId,
    invoke: &Invoke,
    replicas: &Replicas,
) -> Result<bool, Fatal> {
    if CallVariant::of(invoke).is_none() {
        return Ok(true);
    }
    let view = replicas.view(partition);
    let (target, key, digest) = match check_read(partition, view.get::<Invocations>(&id))? {
        Some(row) => (row.target, row.idempotency_key, row.digest),
        None => match check_read(partition, view.get::<Completions>(&id))? {
            Some(row) => (row.target, row.idempotency_key, row.digest),
            None => return Ok(false),
        },
    };
    // Digests that differ may still describe one argument.
    let known = CallVariant::new(target.as_ref(), key.as_deref());
    let variant = CallVariant::new(invoke.target.as_ref(), invoke.idempotency_key.as_deref());
    Ok(!reuses_key(invoke, digest) && (variant.is_none() || known == variant))
}

/// Returns whether the machine refuses `invoke`, because the request with the digest `first` had another argument.
fn reuses_key(invoke: &Invoke, first: u64) -> bool {
    RequestDigest(invoke.digest).conflicts_with(RequestDigest(first))
}

/// Returns whether `active` is another request that may end without running, so that `send` must reach the machine.
fn needs_standby(
    view: &dyn RawView,
    id: InvocationId,
    active: &InvocationRow,
    send: &Invoke,
) -> Result<bool, ReadError> {
    let is_turn = active.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
    let may_be_obstructed = is_turn && send.one_way && !active.one_way && send.idempotency_key.is_some();
    let may_be_refused =
        !caller::is_outside(&send.headers) && (!active.caller.is_empty() || has_outside_headers(view, id, active)?);
    Ok((may_be_obstructed || may_be_refused) && active.standby.as_deref() != Some(send))
}

/// Only the headers show an outside caller without a token.
fn has_outside_headers(view: &dyn RawView, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    let Some(input) = view.get::<Journals>(&(id, 0))? else { return Ok(false) };
    Ok(caller::is_outside(&Work::read(id, row, Some(&input))?.headers))
}

/// Returns the execution time of `id` in ms, or `None` if no row of the id settles the send. The time of `invoke` stands
/// in for one that the tables do not store.
fn known_start(
    partition: PartitionId,
    id: InvocationId,
    invoke: &Invoke,
    replicas: &Replicas,
) -> Result<Option<u64>, Fatal> {
    let view = replicas.view(partition);
    let at = match check_read(partition, view.get::<Invocations>(&id))? {
        Some(row) if reuses_key(invoke, row.digest) => None,
        Some(row) => (!check_read(partition, needs_standby(view, id, &row, invoke))?).then_some(row.execute_at),
        None => check_read(partition, view.get::<Completions>(&id))?
            .filter(|row| !row.was_obstructed && !reuses_key(invoke, row.digest))
            .filter(|row| !row.outcome.as_ref().is_some_and(|outcome| outcome.refused_another_caller(&invoke.headers)))
            .map(|row| row.execute_at),
    };
    Ok(at.map(|at| if at > 0 { at } else { invoke.execute_at }))
}
