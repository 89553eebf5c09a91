//! The client of a world. It retries requests after a crash, under an idempotency key or under a workflow's id.

mod batch;
mod presence;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use abide_model::command::{Access, Form};
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::index::IndexQuery;
use abide_sdk::client::{
    Accepted, AcceptedStatus, BoxFuture, BoxStream, JoinedRoom, OutgoingRequest, SignalResult, Stop, Transport,
    TransportError, TypedHandlers,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::shared::Shared;
use crate::client::{ClientRights, LocalTransport};

pub(super) struct WorldTransport {
    shared: Arc<Shared>,
    rights: ClientRights,
}

impl WorldTransport {
    pub(super) fn new(shared: &Arc<Shared>, rights: ClientRights) -> Self {
        Self { shared: Arc::clone(shared), rights }
    }

    fn with_rights(&self, rights: ClientRights) -> Arc<dyn Transport> {
        Arc::new(Self::new(&self.shared, rights))
    }

    /// Adds an idempotency key, unless the request has one, only reads, or runs a workflow. Returns whether it added
    /// one.
    fn make_repeatable(&self, request: &mut OutgoingRequest) -> bool {
        if request.idempotency_key.is_some() || self.is_read(request) || self.workflow(request).is_some() {
            return false;
        }
        request.idempotency_key = Some(self.shared.next_key());
        true
    }

    fn is_read(&self, request: &OutgoingRequest) -> bool {
        let Ok((service, handler)) = self.shared.registry().handler(&request.service, &request.handler) else {
            return false;
        };
        let handler = &service.descriptor().handlers[handler];
        request.key.is_some() && handler.access == Access::Shared && handler.form == Form::Turn
    }

    /// Returns the invocation id if `request` runs a workflow.
    fn workflow(&self, request: &OutgoingRequest) -> Option<InvocationId> {
        let (service, handler) = self.shared.registry().handler(&request.service, &request.handler).ok()?;
        let key = request.key.as_ref()?;
        let is_run = service.descriptor().handlers[handler].access == Access::Workflow;
        is_run.then(|| InvocationId::workflow(&request.service, key))
    }

    /// Runs a workflow. A retry would conflict with its own first attempt, so it attaches instead, unless the run
    /// existed before.
    async fn run(&self, request: OutgoingRequest, run: InvocationId) -> Result<Bytes, TransportError> {
        let known = self.is_known(run).await?;
        let has_requested = AtomicBool::new(false);
        let answer = self.ask(|transport| {
            let request = request.clone();
            if known || !has_requested.swap(true, Ordering::Relaxed) {
                return transport.call(request);
            }
            Box::pin(async move {
                transport.send(request).await?;
                transport.attach(run).await
            })
        });
        Ok(answer.await?.0)
    }

    async fn is_known(&self, id: InvocationId) -> Result<bool, TransportError> {
        // The test did not request this result, so the caller's permissions do not apply.
        let trusted = Self::new(&self.shared, ClientRights::default());
        match trusted.ask(|transport| transport.output(id)).await {
            Ok(_) | Err(TransportError::Failure(_)) => Ok(true),
            Err(TransportError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Sends a request and retries after every crash. Also returns whether it retried.
    async fn ask<T>(
        &self,
        ask: impl for<'a> Fn(&'a LocalTransport) -> BoxFuture<'a, Result<T, TransportError>>,
    ) -> Result<(T, bool), TransportError> {
        self.shared.follower_starts().wait(&[]).await;
        let mut repeated = false;
        loop {
            let incarnation = self.shared.incarnation();
            let Some(mut transport) = self.shared.transport() else {
                return Err(TransportError::Overloaded { message: "the world has ended".into(), retry_after: None });
            };
            transport.rights.clone_from(&self.rights);
            let mut answer = ask(&transport);
            let answer = poll_fn(|cx| {
                let polled = answer.as_mut().poll(cx);
                // The poll may have submitted a request from any task, so wake the world's loop.
                self.shared.wake();
                polled
            })
            .await;
            match answer {
                Err(TransportError::OutcomeUnknown { .. } | TransportError::Overloaded { .. })
                    if self.shared.incarnation() != incarnation =>
                {
                    repeated = true;
                }
                answer => return answer.map(|answer| (answer, repeated)),
            }
        }
    }

    /// Subscribes again after every crash.
    fn follow(
        &self,
        subscribe: impl Fn(&LocalTransport) -> BoxStream<Result<Bytes, TransportError>> + Send + 'static,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        let shared = Arc::clone(&self.shared);
        let rights = self.rights.clone();
        let mut current = None;
        Box::pin(stream::poll_fn(move |cx| {
            let incarnation = shared.incarnation();
            if current.as_ref().is_none_or(|(subscribed, _)| *subscribed != incarnation) {
                let Some(mut transport) = shared.transport() else { return Poll::Ready(None) };
                transport.rights.clone_from(&rights);
                current = Some((incarnation, subscribe(&transport)));
            }
            let polled = current.as_mut().map_or(Poll::Ready(None), |(_, results)| results.poll_next_unpin(cx));
            shared.wake();
            polled
        }))
    }
}

impl Transport for WorldTransport {
    fn call(&self, mut request: OutgoingRequest) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        if let Some(run) = self.workflow(&request) {
            return Box::pin(self.run(request, run));
        }
        self.make_repeatable(&mut request);
        Box::pin(async move { Ok(self.ask(|transport| transport.call(request.clone())).await?.0) })
    }

    fn send(&self, mut request: OutgoingRequest) -> BoxFuture<'_, Result<Accepted, TransportError>> {
        let own = self.make_repeatable(&mut request);
        let run = self.workflow(&request);
        Box::pin(async move {
            let own = match run {
                Some(run) => !self.is_known(run).await?,
                None => own,
            };
            let (accepted, repeated) = self.ask(|transport| transport.send(request.clone())).await?;
            // The test sent the request only once, so hide the duplicate that the retry caused.
            let status = if own && repeated { AcceptedStatus::Accepted } else { accepted.status };
            Ok(Accepted { status, ..accepted })
        })
    }

    fn call_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Bytes, TransportError>>> {
        Box::pin(self.batch_of_calls(requests))
    }

    fn send_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Accepted, TransportError>>> {
        Box::pin(self.batch_of_sends(requests))
    }

    fn attach(&self, id: InvocationId) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        Box::pin(async move { Ok(self.ask(|transport| transport.attach(id)).await?.0) })
    }

    fn signal(
        &self,
        id: InvocationId,
        name: String,
        result: SignalResult,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            self.ask(|transport| transport.signal(id, name.clone(), result.clone())).await.map(|((), _)| ())
        })
    }

    fn complete(&self, awakeable: AwakeableId, result: SignalResult) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(
            async move { self.ask(|transport| transport.complete(awakeable, result.clone())).await.map(|((), _)| ()) },
        )
    }

    fn stop(&self, id: InvocationId, stop: Stop) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move { self.ask(|transport| transport.stop(id, stop)).await.map(|((), _)| ()) })
    }

    fn output(&self, id: InvocationId) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async move { Ok(self.ask(|transport| transport.output(id)).await?.0) })
    }

    fn identity_hash(&self) -> Option<u64> {
        self.rights.identity_hash()
    }

    fn acting_as(&self, name: &str, claims: &[&str]) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(self.with_rights(ClientRights::of_caller(name, claims)))
    }

    fn allow_private(&self) -> Option<Arc<dyn Transport>> {
        Some(self.with_rights(ClientRights { allows_private: true, ..self.rights.clone() }))
    }

    fn for_typed_requests(&self, typed: TypedHandlers) -> Option<Arc<dyn Transport>> {
        Some(self.with_rights(ClientRights { typed, ..self.rights.clone() }))
    }

    fn watch(&self, request: OutgoingRequest) -> BoxStream<Result<Bytes, TransportError>> {
        self.follow(move |transport| transport.watch(request.clone()))
    }

    fn follow_log(&self, request: OutgoingRequest, next: Arc<AtomicU64>) -> BoxStream<Result<Bytes, TransportError>> {
        // The world keeps the start itself, because the node loses it in a crash.
        self.shared.follower_starts().begin(request, next.load(Ordering::Relaxed), |request| {
            self.follow(move |transport| transport.follow_log(request.clone(), Arc::clone(&next)))
        })
    }

    fn join(&self, request: OutgoingRequest, value: Bytes) -> BoxFuture<'_, Result<JoinedRoom, TransportError>> {
        Box::pin(presence::join(self, request, value))
    }

    fn query_index(&self, query: IndexQuery) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        Box::pin(async move { Ok(self.ask(|transport| transport.query_index(query.clone())).await?.0) })
    }

    fn watch_index(&self, query: IndexQuery) -> BoxStream<Result<Bytes, TransportError>> {
        self.follow(move |transport| transport.watch_index(query.clone()))
    }
}
