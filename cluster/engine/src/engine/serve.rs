//! Serves requests from other nodes.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use abide_host::{Completion, Refusal};
use abide_model::command::{Form, Invoke, Target};
use abide_model::id::{InvocationId, PartitionId};
use tokio::sync::oneshot;

use super::Engine;
use super::route::is_read;
use crate::cluster::wire::{
    Activities, Forwarded, PeerRequest, PeerResponse, Proposal, Row, Rows, RowsFound, WireAnswer, WireCompletion,
    WireRefusal,
};
use crate::driver::{Query, SendCopy};

const ROWS_MAX: u32 = 2_000;
/// A response ends after the row that reaches this size.
const ROW_BYTES_SOFT_MAX: usize = 4 << 20;

type CallWaiters = Vec<oneshot::Sender<Result<Served, Refusal>>>;

/// The state of a call that another node forwarded.
enum Served {
    PeerResponse(PeerResponse),
    /// The driver has accepted the call. A retry finds it there for as long as it is remembered.
    SubmittedCall(SubmittedCall),
}

struct SubmittedCall {
    result: oneshot::Receiver<Result<Completion, Refusal>>,
    /// Receives the index to start over from, if the driver rejects the call because a retry may have overtaken it.
    forgotten: Option<oneshot::Receiver<u64>>,
}

impl Served {
    async fn response(self) -> Result<PeerResponse, Refusal> {
        match self {
            Self::PeerResponse(response) => Ok(response),
            Self::SubmittedCall(SubmittedCall { result, forgotten }) => match result.await {
                Ok(completion) => Ok(PeerResponse::Completed((&completion?).into())),
                Err(_) => {
                    let now = forgotten.and_then(|mut forgotten| forgotten.try_recv().ok());
                    now.map(PeerResponse::Overtaken).ok_or(Refusal::Interrupted)
                }
            },
        }
    }
}

/// Forwarded requests in flight on this node. A retry after a broken connection joins the first copy here, because no other
/// component can recognize a turn before it has run.
#[derive(Default)]
pub(super) struct Serving(Mutex<HashMap<RequestName, CallWaiters>>);

/// The id, idempotency key and request token, which all copies of a request share. Older nodes send no token, but they give
/// each call of a workflow's run its own key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RequestName(InvocationId, Option<String>, u64);

impl Serving {
    fn all(&self) -> MutexGuard<'_, HashMap<RequestName, CallWaiters>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a waiter and returns whether it is the first.
    fn join(&self, name: RequestName, sender: oneshot::Sender<Result<Served, Refusal>>) -> bool {
        match self.all().entry(name) {
            Entry::Occupied(mut waiting) => {
                waiting.get_mut().push(sender);
                false
            }
            Entry::Vacant(vacant) => {
                vacant.insert(vec![sender]);
                true
            }
        }
    }

    /// Passes a call's outcome to all waiters. A sole waiter awaits the result itself, so no state remains here if it leaves.
    async fn end(&self, name: &RequestName, result: Result<Served, Refusal>) {
        let mut waiting = self.all().remove(name).unwrap_or_default();
        let response = match result {
            Ok(Served::SubmittedCall(submitted)) if waiting.len() == 1 => {
                let _ = waiting.remove(0).send(Ok(Served::SubmittedCall(submitted)));
                return;
            }
            Ok(served) => served.response().await,
            Err(refusal) => Err(refusal),
        };
        for sender in waiting {
            // The caller may have stopped waiting.
            let _ = sender.send(response.clone().map(Served::PeerResponse));
        }
    }
}

impl Engine {
    /// Serves a member's request. A node that does not lead refuses it and never forwards it.
    pub(crate) async fn serve(&self, request: PeerRequest) -> PeerResponse {
        let response = match request {
            PeerRequest::Call(forwarded) => self.serve_call(forwarded).await,
            PeerRequest::Send(forwarded) => self.serve_send(forwarded, true).await,
            PeerRequest::SendAgain(forwarded) => self.serve_send(forwarded, false).await,
            PeerRequest::Attach(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => self.serve_attach(id).await.map(|done| PeerResponse::Completed((&done).into())),
                None => Err(Refusal::NotFound),
            },
            PeerRequest::Output(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => self.serve_output(id).await,
                None => Err(Refusal::NotFound),
            },
            PeerRequest::Control(proposal) => self.serve_control(proposal).await.map(PeerResponse::Answered),
            PeerRequest::Rows(rows) => self.serve_rows(rows).await.map(PeerResponse::Rows),
            PeerRequest::Save(save) => Ok(PeerResponse::Saved(self.serve_save(&save).await)),
            PeerRequest::Waiting(known) => match InvocationId::from_bytes(&known.id) {
                Some(id) => self.0.host.waiting(id).await.map(PeerResponse::Waits).ok_or(Refusal::NotFound),
                None => Err(Refusal::NotFound),
            },
            PeerRequest::Activity(_) => {
                Ok(PeerResponse::Activity(Activities { handlers: self.0.driver.activity().report() }))
            }
            // Boxed, so that the future of every other request stays small.
            PeerRequest::Share(request) => Box::pin(self.serve_share(&request)).await.map(PeerResponse::Share),
            PeerRequest::Run(attempt) => self.serve_run(attempt).await,
            PeerRequest::AttemptEvent(events) => self.serve_attempt_events(events).await,
            PeerRequest::AttemptCommands(commands) => self.serve_attempt_commands(commands).await,
            // `PeerService` handles these itself.
            PeerRequest::Join(_) | PeerRequest::Meet(_) => Err(Refusal::NotFound),
        };
        response.unwrap_or_else(|refusal| PeerResponse::Refused(WireRefusal::from(refusal)))
    }

    async fn serve_call(&self, forwarded: Forwarded) -> Result<PeerResponse, Refusal> {
        let Forwarded { partition, invoke, repeated, since } = forwarded;
        let invoke = invoke.ok_or(Refusal::NotFound)?;
        let id = invoke.id().ok_or(Refusal::NotFound)?;
        let others = self.0.others.as_ref().ok_or(Refusal::NotLeader)?;
        let (sender, receiver) = oneshot::channel();
        let name = RequestName(id, invoke.idempotency_key.clone(), invoke.request_token);
        if self.0.serving.join(name.clone(), sender) {
            let engine = self.clone();
            // The task outlives a broken connection, so that a retry can join it.
            others.runtime.spawn(async move {
                let result = engine.submit(PartitionId(partition), invoke, repeated, since).await;
                engine.0.serving.end(&name, result).await;
            });
        }
        receiver.await.unwrap_or(Err(Refusal::Interrupted))?.response().await
    }

    async fn submit(
        &self,
        partition: PartitionId,
        invoke: Invoke,
        repeated: bool,
        since: u64,
    ) -> Result<Served, Refusal> {
        let form = invoke.target.as_ref().map_or(Form::Turn, Target::form);
        let (responder, result) = oneshot::channel();
        let mut submitted = SubmittedCall { result, forgotten: None };
        if is_read(&invoke) {
            self.call_here(partition, form, invoke, None, responder)?;
        } else if repeated {
            self.0.driver.query(Query::Again { partition, invoke, since, responder })?;
        } else {
            let (forgotten, response) = oneshot::channel();
            submitted.forgotten = Some(response);
            self.0.driver.query(Query::PassedOn { partition, invoke, since, forgotten, responder })?;
        }
        let submitted = Served::SubmittedCall(submitted);
        // Wait for a turn here, because only this table knows it until it has run. Other forms leave no state here once their
        // callers leave.
        if form == Form::Turn { submitted.response().await.map(Served::PeerResponse) } else { Ok(submitted) }
    }

    /// `retained` is as in [`SendCopy::Retry`].
    async fn serve_send(&self, forwarded: Forwarded, retained: bool) -> Result<PeerResponse, Refusal> {
        let Forwarded { partition, invoke, repeated, since } = forwarded;
        let invoke = invoke.ok_or(Refusal::NotFound)?;
        let (start_over, mut newer_index) = oneshot::channel();
        let copy = match (repeated, since) {
            (true, _) => SendCopy::Retry { since, retained },
            (false, 0) => SendCopy::Unchecked,
            (false, _) => SendCopy::First { since, start_over },
        };
        match self.send_here(PartitionId(partition), invoke, copy).await {
            Ok(accepted) => Ok(PeerResponse::Accepted((&accepted).into())),
            Err(refusal) => newer_index.try_recv().map(PeerResponse::Overtaken).map_err(|_| refusal),
        }
    }

    async fn serve_attach(&self, id: InvocationId) -> Result<Completion, Refusal> {
        self.attach_here(self.partition(id), id).await
    }

    async fn serve_output(&self, id: InvocationId) -> Result<PeerResponse, Refusal> {
        let output = self.output_here(self.partition(id), id).await?;
        Ok(output.map_or(PeerResponse::NoResult(true), |completion| {
            PeerResponse::Completed(WireCompletion::from(&completion))
        }))
    }

    async fn serve_control(&self, proposal: Proposal) -> Result<WireAnswer, Refusal> {
        let body = proposal.command.and_then(|command| command.body).ok_or(Refusal::NotFound)?;
        Ok(self.control_here(PartitionId(proposal.partition), body).await?.into())
    }

    async fn serve_rows(&self, rows: Rows) -> Result<RowsFound, Refusal> {
        let Rows { partition, from, to, limit } = rows;
        let limit = limit.min(ROWS_MAX) as usize;
        let found = self.read_local(PartitionId(partition), move |view| {
            let mut found = RowsFound::default();
            if to.is_empty() {
                let value = view.get_raw(&from)?;
                found.rows.extend(value.map(|value| Row { key: from.clone(), value }));
                return Ok(found);
            }
            let mut bytes = 0;
            view.scan_raw(&from, &to, &mut |key, value| {
                if found.rows.len() >= limit || bytes >= ROW_BYTES_SOFT_MAX {
                    found.more = true;
                    return ControlFlow::Break(());
                }
                bytes += key.len() + value.len();
                let key = bytes::Bytes::copy_from_slice(key);
                found.rows.push(Row { key, value: value.clone() });
                ControlFlow::Continue(())
            })?;
            Ok(found)
        });
        found.await
    }
}

#[cfg(test)]
mod tests;
