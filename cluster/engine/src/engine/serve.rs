//! Serves requests from other nodes.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};

use abide_host::{Completion, Refusal};
use abide_model::command::{Form, Invoke, Target};
use abide_model::id::{InvocationId, PartitionId};
use tokio::sync::oneshot;

use super::route::is_read;
use super::{Engine, delegations};
use crate::cluster::wire::{Forwarded, PeerRequest, PeerResponse, Proposal, WireAnswer, WireCompletion, WireRefusal};
use crate::driver::{Query, SendCopy};
use crate::request::ResultReceiver;

type CallWaiters = Vec<oneshot::Sender<Result<PeerResponse, Refusal>>>;

/// Whether the tables must still hold the result of an earlier copy of a send. See [`SendCopy::Retry`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlierResult {
    Retained,
    MayHaveExpired,
}

/// A forwarded call that the driver or a handler thread has accepted.
struct SubmittedCall {
    result: ResultReceiver,
    /// Receives the index to start over from, if the driver rejects the call because a retry may have overtaken it.
    forgotten: Option<oneshot::Receiver<u64>>,
}

impl SubmittedCall {
    async fn response(&mut self) -> Result<PeerResponse, Refusal> {
        match (&mut self.result).await {
            Ok(completion) => Ok(PeerResponse::Completed((&completion?).into())),
            Err(_) => {
                let now = self.forgotten.as_mut().and_then(|forgotten| forgotten.try_recv().ok());
                now.map(PeerResponse::Overtaken).ok_or(Refusal::Interrupted)
            }
        }
    }
}

/// The first copy of a forwarded turn. If its connection breaks, a task takes over the wait, so that a retry can still
/// join it.
struct ServedTurn<'a> {
    engine: &'a Engine,
    /// `None` once the turn has ended.
    waiting: Option<(RequestName, SubmittedCall)>,
}

impl ServedTurn<'_> {
    async fn response(mut self) -> Result<PeerResponse, Refusal> {
        let Some((name, call)) = &mut self.waiting else { return Err(Refusal::Interrupted) };
        let response = call.response().await;
        self.engine.0.serving.end(name, &response);
        self.waiting = None;
        response
    }
}

impl Drop for ServedTurn<'_> {
    fn drop(&mut self) {
        if let (Some((name, mut call)), Some(peers)) = (self.waiting.take(), self.engine.0.router.peers()) {
            let engine = self.engine.clone();
            peers.runtime.spawn(async move {
                let response = call.response().await;
                engine.0.serving.end(&name, &response);
            });
        }
    }
}

/// Forwarded turns in flight on this node. A retry after a broken connection joins the first copy here, because no
/// other component can recognize a turn before it has run.
#[derive(Default)]
pub(super) struct Serving(Mutex<HashMap<RequestName, CallWaiters>>);

/// The id, idempotency key and request token, which all copies of a request share.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RequestName(InvocationId, Option<String>, u64);

impl Serving {
    fn all(&self) -> MutexGuard<'_, HashMap<RequestName, CallWaiters>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the receiver of an earlier copy's response. Otherwise registers the caller's copy, which must call
    /// [`Serving::end`].
    fn join(&self, name: RequestName) -> Option<oneshot::Receiver<Result<PeerResponse, Refusal>>> {
        match self.all().entry(name) {
            Entry::Occupied(mut waiting) => {
                let (sender, receiver) = oneshot::channel();
                waiting.get_mut().push(sender);
                Some(receiver)
            }
            Entry::Vacant(vacant) => {
                vacant.insert(Vec::new());
                None
            }
        }
    }

    /// Passes a turn's response to the copies that joined it.
    fn end(&self, name: &RequestName, response: &Result<PeerResponse, Refusal>) {
        let waiting = self.all().remove(name);
        for sender in waiting.into_iter().flatten() {
            // The caller may have stopped waiting.
            let _ = sender.send(response.clone());
        }
    }
}

impl Engine {
    /// Serves a member's request. A node that does not lead refuses it and never forwards it.
    pub(crate) async fn serve(&self, request: PeerRequest) -> PeerResponse {
        let response = match request {
            PeerRequest::Call(forwarded) => self.serve_call(forwarded).await,
            PeerRequest::Send(forwarded) => self.serve_send(forwarded, EarlierResult::Retained).await,
            PeerRequest::SendAgain(forwarded) => self.serve_send(forwarded, EarlierResult::MayHaveExpired).await,
            PeerRequest::Attach(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => self.serve_attach(id).await.map(|done| PeerResponse::Completed((&done).into())),
                None => Err(Refusal::NotFound),
            },
            PeerRequest::Output(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => self.serve_output(id).await,
                None => Err(Refusal::NotFound),
            },
            PeerRequest::Control(proposal) => self.serve_control(proposal).await.map(PeerResponse::Answered),
            PeerRequest::Rows(rows) => self.0.reader.local_rows(rows).await.map(PeerResponse::Rows),
            PeerRequest::Save(save) => Ok(PeerResponse::Saved(self.0.snapshots.serve_save(&save).await)),
            PeerRequest::Waiting(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => {
                    Box::pin(self.0.inspection.waiting_here(id)).await.map(PeerResponse::Waits).ok_or(Refusal::NotFound)
                }
                None => Err(Refusal::NotFound),
            },
            PeerRequest::SlotWait(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => self.0.inspection.serve_slot_wait(id).await,
                None => Err(Refusal::NotFound),
            },
            PeerRequest::Activity(_) => Ok(PeerResponse::Activity(self.0.overview.own_activity())),
            // Boxed, so that the future of every other request stays small.
            PeerRequest::Share(request) => Box::pin(self.0.search.serve_share(&request)).await.map(PeerResponse::Share),
            PeerRequest::Changes(poll) => Box::pin(self.0.watches.serve_changes(poll)).await.map(PeerResponse::Changes),
            PeerRequest::Presence(request) => self.0.presence.serve(*request).await.map(PeerResponse::Presence),
            PeerRequest::Compact(round) => {
                Ok(PeerResponse::Compacted(Box::pin(self.0.compactor.serve_round(round)).await))
            }
            PeerRequest::Scan(scan) => Box::pin(self.0.indexes.serve_scan(scan)).await.map(PeerResponse::Scanned),
            PeerRequest::DeclaredIndexes(_) => Ok(PeerResponse::DeclaredIndexes(self.0.indexes.serve_declared())),
            PeerRequest::Feed(scan) => Box::pin(self.0.feeds.scan_here(scan)).await.map(PeerResponse::Feed),
            PeerRequest::Projections(_) => Ok(PeerResponse::Projections(self.0.projections.serve_reports())),
            PeerRequest::ResetProjection(service) => {
                Box::pin(self.0.projections.serve_reset(service)).await.map(|()| PeerResponse::ProjectionReset(true))
            }
            PeerRequest::HoldsChanged(order) => {
                Box::pin(self.0.holds.follow(&order)).await.map(|()| PeerResponse::NoResult(true))
            }
            PeerRequest::Run(attempt) => delegations::serve_run(&self.0.router, attempt).await,
            PeerRequest::AttemptEvent(events) => delegations::serve_attempt_events(&self.0.router, events).await,
            PeerRequest::AttemptCommands(commands) => {
                delegations::serve_attempt_commands(&self.0.router, commands).await
            }
            // `PeerService` handles these itself.
            PeerRequest::Join(_) | PeerRequest::Meet(_) | PeerRequest::Leave(_) => Err(Refusal::NotFound),
        };
        response.unwrap_or_else(|refusal| PeerResponse::Refused(WireRefusal::from(refusal)))
    }

    async fn serve_call(&self, forwarded: Forwarded) -> Result<PeerResponse, Refusal> {
        let Forwarded { partition, invoke, repeated, since, .. } = forwarded;
        let invoke = invoke.ok_or(Refusal::NotFound)?;
        let id = invoke.id().ok_or(Refusal::NotFound)?;
        let partition = PartitionId(partition);
        let form = invoke.target.as_ref().map_or(Form::Turn, Target::form);
        // The driver recognizes the copies of other forms, and a read may run twice.
        if form != Form::Turn || is_read(&invoke) {
            return self.submit(partition, form, invoke, repeated, since)?.response().await;
        }
        let name = RequestName(id, invoke.idempotency_key.clone(), invoke.request_token);
        if let Some(earlier) = self.0.serving.join(name.clone()) {
            return earlier.await.unwrap_or(Err(Refusal::Interrupted));
        }
        match self.submit(partition, form, invoke, repeated, since) {
            Ok(call) => ServedTurn { engine: self, waiting: Some((name, call)) }.response().await,
            Err(refusal) => {
                let response = Err(refusal);
                self.0.serving.end(&name, &response);
                response
            }
        }
    }

    fn submit(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        repeated: bool,
        since: u64,
    ) -> Result<SubmittedCall, Refusal> {
        let (responder, result) = oneshot::channel();
        let mut submitted = SubmittedCall { result, forgotten: None };
        if is_read(&invoke) {
            self.0.router.call_here(partition, form, invoke, responder)?;
        } else if repeated {
            self.driver().query(Query::Again { partition, invoke: Box::new(invoke), since, responder })?;
        } else {
            let (forgotten, response) = oneshot::channel();
            submitted.forgotten = Some(response);
            let invoke = Box::new(invoke);
            self.driver().query(Query::PassedOn { partition, invoke, since, forgotten, responder })?;
        }
        Ok(submitted)
    }

    async fn serve_send(&self, forwarded: Forwarded, earlier: EarlierResult) -> Result<PeerResponse, Refusal> {
        let Forwarded { partition, invoke, repeated, since, .. } = forwarded;
        let invoke = invoke.ok_or(Refusal::NotFound)?;
        let (start_over, mut newer_index) = oneshot::channel();
        let copy = match (repeated, since) {
            (true, _) => SendCopy::Retry { since, retained: earlier == EarlierResult::Retained },
            (false, 0) => SendCopy::Unchecked,
            (false, _) => SendCopy::First { since, start_over },
        };
        match self.0.router.send_here(PartitionId(partition), invoke, copy).await {
            Ok(accepted) => Ok(PeerResponse::Accepted((&accepted).into())),
            Err(refusal) => newer_index.try_recv().map(PeerResponse::Overtaken).map_err(|_| refusal),
        }
    }

    async fn serve_attach(&self, id: InvocationId) -> Result<Completion, Refusal> {
        self.0.router.attach_here(self.0.router.partition(id), id).await
    }

    async fn serve_output(&self, id: InvocationId) -> Result<PeerResponse, Refusal> {
        let output = self.0.router.output_here(self.0.router.partition(id), id).await?;
        Ok(output.map_or(PeerResponse::NoResult(true), |completion| {
            PeerResponse::Completed(WireCompletion::from(&completion))
        }))
    }

    async fn serve_control(&self, proposal: Proposal) -> Result<WireAnswer, Refusal> {
        let body = proposal.command.and_then(|command| command.body).ok_or(Refusal::NotFound)?;
        Ok(self.0.router.control_here(PartitionId(proposal.partition), body).await?.into())
    }
}

#[cfg(test)]
mod tests;
