//! Runs a request once, however many copies of it reach the leader and in whatever order.
//!
//! A node retries a request when its connection or the leader fails, and the retry can overtake the first copy. Each copy
//! carries `since`, an index that was applied before the first copy left.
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
//! A stored result of an earlier request is answered through the log, because a deposed leader may have missed its purge.

use abide_host::{Completion, DirectCall, HostEvent, Refusal, Responder};
use abide_model::command::{Body, Command, Form, Invoke, Target};
use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::table::{Completions, Invocations};
use abide_model::view::View;
use abide_partition::Recent;
use abide_storage::{LogStore, StateStore};
use tokio::sync::oneshot;

use crate::driver::event::SendCopy;
use crate::driver::waiters::SendResponder;
use crate::driver::{Driver, Fatal, Rule};
use crate::request::Accepted;

impl<L: LogStore, S: StateStore> Driver<L, S> {
    pub(super) fn propose_call(
        &mut self,
        partition: PartitionId,
        invoke: Invoke,
        responder: Responder,
    ) -> Result<(), Fatal> {
        let Some(id) = invoke.id() else { return Ok(()) };
        let request = self.waiters.call(partition, id, run_caller(&invoke), responder);
        self.propose(partition, Command { request, body: Some(Body::Invoke(Box::new(invoke))) })
    }

    /// Handles a forwarded or retried call. Only a first copy has `start_over`, which receives the new `since`.
    pub(super) fn call_copy(
        &mut self,
        partition: PartitionId,
        invoke: Invoke,
        since: u64,
        start_over: Option<oneshot::Sender<u64>>,
        responder: Responder,
    ) -> Result<(), Fatal> {
        let Some(id) = invoke.id() else { return Ok(()) };
        let replica = &self.slots[&partition].partition;
        let (recent, applied) = (replica.recent(id, invoke.request_token, since), replica.applied_index());
        let (is_active, stored) = (self.is_active(partition, id)?, self.stored(partition, id)?);
        let is_known = is_active || stored.is_some();
        // Without a token the memory cannot tell the callers of a workflow apart, but the tables can.
        if let (Recent::Done(outcome), None) = (&recent, &start_over)
            && (invoke.request_token != 0 || !is_known)
        {
            let expires_at = stored.and_then(|stored| stored.expires_at);
            let _ = responder.send(Ok(Completion { invocation: id, outcome: (**outcome).clone(), expires_at }));
            return Ok(());
        }
        let Err(responder) = self.waiters.join(id, run_caller(&invoke), responder) else { return Ok(()) };
        let may_attach = is_known && self.is_same_caller(partition, id, &invoke)? && self.keeps(Rule::CopiesJoin);
        let is_turn = invoke.target.as_ref().map_or(Form::Turn, Target::form) == Form::Turn;
        match (recent, start_over) {
            // A second proposal could be applied after the end of the first, and would then run again.
            _ if is_active && may_attach => self.waiters.attach(id, responder),
            (Recent::NotDone, Some(_)) if is_turn && !is_known => self.run_directly(partition, id, invoke, responder),
            (Recent::NotDone, _) => return self.propose_call(partition, invoke, responder),
            (_, Some(start_over)) => drop(start_over.send(applied)),
            (_, None) if may_attach => return self.attach(partition, id, responder),
            // The machine refuses the second caller of a workflow's run.
            (_, None) if is_known => return self.propose_call(partition, invoke, responder),
            (_, None) => drop(responder.send(Err(Refusal::OutcomeUnknown))),
        }
        Ok(())
    }

    fn run_directly(&mut self, partition: PartitionId, id: InvocationId, invoke: Invoke, responder: Responder) {
        if !self.host.has_room(id.partition_key) {
            let _ = responder.send(Err(Refusal::Overloaded));
            return;
        }
        let call =
            DirectCall { partition, invoke: Box::new(invoke), leadership: self.leadership(partition), responder };
        // This queue orders the call after the event that announces the leadership to the handler thread.
        self.tell(id, HostEvent::Call(Box::new(call)));
    }

    /// Returns whether `invoke` may get the result of the known invocation `id`. A workflow's run answers only its own caller.
    fn is_same_caller(&self, partition: PartitionId, id: InvocationId, invoke: &Invoke) -> Result<bool, Fatal> {
        let Some(caller) = run_caller(invoke) else { return Ok(true) };
        let view = self.view(partition);
        let key = match self.read(partition, view.get::<Invocations>(&id))? {
            Some(row) => row.idempotency_key,
            None => self.read(partition, view.get::<Completions>(&id))?.and_then(|row| row.idempotency_key),
        };
        Ok(key.as_deref() == Some(caller) && self.keeps(Rule::RunsAnswer) || !self.keeps(Rule::RunsHaveOneCaller))
    }

    pub(super) fn send_copy(
        &mut self,
        partition: PartitionId,
        invoke: Invoke,
        copy: SendCopy,
        responder: SendResponder,
    ) -> Result<(), Fatal> {
        let Some(id) = invoke.id() else { return Ok(()) };
        let (SendCopy::First { since, .. } | SendCopy::Retry { since, .. }) = copy else {
            return self.propose_send(partition, id, invoke, responder);
        };
        let Err(responder) = self.waiters.join_send(id, invoke.request_token, responder) else { return Ok(()) };
        let replica = &self.slots[&partition].partition;
        let (recent, applied) = (replica.recent(id, invoke.request_token, since), replica.applied_index());
        let accepted =
            |at: u64| Ok(Accepted { invocation: id, known: true, execute_at: (at > 0).then_some(Millis(at)) });
        let answer = match (recent, copy, self.known_start(partition, id)?) {
            // The memory holds no creations without a token, so only the tables show that such a request is active.
            (Recent::NotDone, _, Some(at)) if invoke.request_token == 0 => accepted(at.unwrap_or(invoke.execute_at)),
            (Recent::NotDone, ..) | (Recent::Unknown, SendCopy::Retry { retained: true, .. }, None) => {
                return self.propose_send(partition, id, invoke, responder);
            }
            (_, SendCopy::First { start_over, .. }, _) => {
                let _ = start_over.send(applied);
                return Ok(());
            }
            (Recent::Done(_), ..) => accepted(invoke.execute_at),
            (Recent::Unknown, _, Some(at)) => accepted(at.unwrap_or(invoke.execute_at)),
            (Recent::Unknown, _, None) => Err(Refusal::OutcomeUnknown),
        };
        let _ = responder.send(answer);
        Ok(())
    }

    fn propose_send(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        invoke: Invoke,
        responder: SendResponder,
    ) -> Result<(), Fatal> {
        let request = self.waiters.send(partition, id, invoke.request_token, responder);
        self.propose(partition, Command { request, body: Some(Body::Invoke(Box::new(invoke))) })
    }

    /// Returns `Some` if the tables know `id`, with the execution time of a delayed invocation if they store it.
    fn known_start(&self, partition: PartitionId, id: InvocationId) -> Result<Option<Option<u64>>, Fatal> {
        let view = self.view(partition);
        let at = match self.read(partition, view.get::<Invocations>(&id))? {
            Some(row) => Some(row.execute_at),
            None => self.read(partition, view.get::<Completions>(&id))?.map(|row| row.execute_at),
        };
        Ok(at.map(|at| (at > 0).then_some(at)))
    }
}

/// Returns the key that the engine gave this call of a workflow's run, or `None` for other handlers.
fn run_caller(invoke: &Invoke) -> Option<&str> {
    invoke.target.as_ref()?.run_object().map(|_| invoke.idempotency_key.as_deref().unwrap_or_default())
}
