//! The client inside the process: typed clients of the SDK over the engine, without HTTP.

mod access;
mod batch;
mod presence;
mod query;
mod token;

use std::future::ready;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_api::{Identity, Role};
use abide_host::Refusal;
use abide_model::authorization::AccessOperation;
use abide_model::command::{Outcome, OutcomeKind};
use abide_model::effect::Answer;
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::index::IndexQuery;
use abide_model::protocol::caller;
use abide_sdk::client::{
    Accepted, AcceptedStatus, BoxFuture, BoxStream, JoinedRoom, OutgoingRequest, SignalResult, Start, Stop, Transport,
    TransportError, TypedHandlers,
};
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::watch;

pub(crate) use self::access::ClientRights;
use crate::engine::{Delivery, Engine, Order, QueryCaller, Subscription};
use crate::random;
use crate::request::client_error::refused;
use crate::request::{EngineError, InvokeRequest, TokenStatus, permission};

#[derive(Clone)]
pub struct LocalTransport {
    engine: Engine,
    pub(crate) rights: ClientRights,
}

impl LocalTransport {
    #[must_use]
    pub fn new(engine: Engine) -> Self {
        Self { engine, rights: ClientRights::default() }
    }

    /// Creates a transport with the permissions of a verified caller. Its services must have their stored names.
    ///
    /// Unless `token` is valid, the transport refuses all requests, and its watches and members end.
    #[must_use]
    pub fn for_caller(engine: Engine, caller: Arc<Identity>, token: watch::Receiver<TokenStatus>) -> Self {
        let rights = ClientRights { caller: Some(caller), token: Some(token), ..ClientRights::default() };
        Self { engine, rights }
    }

    fn with_rights(&self, rights: ClientRights) -> Arc<dyn Transport> {
        Arc::new(Self { engine: self.engine.clone(), rights })
    }

    /// Returns whether the client receives the texts of panics and of last errors, as an operator does at the ingress.
    fn reads_causes(&self) -> bool {
        self.rights.caller.as_ref().is_none_or(|caller| caller.has_role(Role::Operate))
    }

    async fn stored_id(&self, id: InvocationId) -> Result<InvocationId, TransportError> {
        self.engine.imports().stored_id(id).await.map_err(|error| refused(Some(id), error))
    }

    async fn authorize(&self, id: InvocationId, operation: AccessOperation) -> Result<(), TransportError> {
        let refuse = |error| refused(Some(id), error);
        let Some((target, requester)) = self.checked_target(id).await.map_err(refuse)? else { return Ok(()) };
        self.engine.authorizer().check(&target, &requester, operation).await.map_err(refuse)
    }

    fn query_caller(&self) -> QueryCaller {
        let caller = self.rights.caller.as_deref();
        caller.map_or(QueryCaller::Trusted, |identity| QueryCaller::Outside(Some(identity.clone())))
    }

    /// Yields the results of a watch. `prepare` runs whenever the reader asks for the next one.
    fn subscribe(
        &self,
        request: OutgoingRequest,
        prepare: impl Fn(&mut Subscription) + Send + 'static,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        if let Err(refusal) = self.check_request(&request) {
            return Box::pin(stream::iter([Err(refusal)]));
        }
        let subscription = match self.engine.watch(self.untraced(request)) {
            Ok(subscription) => subscription,
            Err(error) => return Box::pin(stream::iter([Err(refused(None, error))])),
        };
        let reads_causes = self.reads_causes();
        self.while_token_is_valid(Box::pin(stream::unfold(Some(subscription), move |mut subscription| {
            if let Some(subscription) = &mut subscription {
                prepare(subscription);
            }
            async move {
                let mut subscription = subscription?;
                Some(match subscription.next().await {
                    Ok(outcome) => (result(outcome, reads_causes), Some(subscription)),
                    Err(refusal) => (Err(refused(None, refusal.into())), None),
                })
            }
        })))
    }

    fn submit_call(&self, request: InvokeRequest) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let called = self.engine.call(request);
        let reads_causes = self.reads_causes();
        Box::pin(async move {
            let (id, receiver) = called.map_err(|error| refused(None, error))?;
            match receiver.await {
                Ok(Ok(completion)) => result(completion.outcome, reads_causes),
                Ok(Err(refusal)) => Err(refused(Some(id), refusal.into())),
                Err(_) => Err(refused(Some(id), Refusal::OutcomeUnknown.into())),
            }
        })
    }

    fn request(&self, request: OutgoingRequest) -> InvokeRequest {
        self.engine.traced(self.untraced(request))
    }

    fn untraced(&self, mut request: OutgoingRequest) -> InvokeRequest {
        // A web application may forward the headers of its own clients.
        caller::remove(&mut request.headers);
        if let Some(identity) = &self.rights.caller {
            permission::add_caller(&mut request.headers, identity);
        }
        let execute_at = match request.start {
            Start::Now => None,
            Start::After(delay) => {
                let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
                Some(self.engine.clock().plus(delay))
            }
            Start::At(time) => Some(time),
        };
        InvokeRequest {
            service: request.service,
            handler: request.handler,
            key: request.key,
            input: request.input,
            headers: request.headers,
            idempotency_key: request.idempotency_key,
            execute_at,
        }
    }
}

impl Transport for LocalTransport {
    fn call(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        if let Err(refusal) = self.check_request(&request) {
            return Box::pin(ready(Err(refusal)));
        }
        let starts = self.engine.follower_starts().before(slice::from_ref(&request));
        let request = self.request(request);
        let Some(starts) = starts else { return self.submit_call(request) };
        Box::pin(async move {
            starts.await;
            self.submit_call(request).await
        })
    }

    fn send(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Accepted, TransportError>> {
        if let Err(refusal) = self.check_request(&request) {
            return Box::pin(ready(Err(refusal)));
        }
        let starts = self.engine.follower_starts().before(slice::from_ref(&request));
        let request = self.request(request);
        Box::pin(async move {
            if let Some(starts) = starts {
                starts.await;
            }
            self.engine.send_in_process(request).await.map(acceptance).map_err(|error| refused(None, error))
        })
    }

    fn call_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Bytes, TransportError>>> {
        Box::pin(self.batch(requests, Delivery::Call, |answer| batch::output(answer, self.reads_causes())))
    }

    fn send_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Accepted, TransportError>>> {
        Box::pin(self.batch(requests, Delivery::OneWay, batch::accepted))
    }

    fn attach(&self, id: InvocationId) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        Box::pin(async move {
            let id = self.stored_id(id).await?;
            let refuse = |error| refused(Some(id), error);
            let completion = match self.checked_target(id).await.map_err(refuse)? {
                Some((target, requester)) => self.engine.authorizer().attach(id, &target, &requester).await,
                None => self.engine.attach(id).await,
            };
            result(completion.map_err(refuse)?.outcome, self.reads_causes())
        })
    }

    fn output(&self, id: InvocationId) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async move {
            let id = self.stored_id(id).await?;
            let refuse = |error| refused(Some(id), error);
            let completion = match self.checked_target(id).await.map_err(refuse)? {
                Some((target, requester)) => self.engine.authorizer().output(id, &target, &requester).await,
                None => self.engine.output(id).await,
            };
            completion.map_err(refuse)?.map(|completion| result(completion.outcome, self.reads_causes())).transpose()
        })
    }

    fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            self.engine.follower_starts().wait(&[]).await;
            let target = self.stored_id(target).await?;
            self.authorize(target, AccessOperation::Signal).await?;
            ordered(target, self.engine.signal(target, name, result).await)
        })
    }

    fn complete(&self, awakeable: AwakeableId, result: SignalResult) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            self.engine.follower_starts().wait(&[]).await;
            let id = self.stored_id(awakeable.invocation).await?;
            let awakeable = AwakeableId { invocation: id, ..awakeable };
            let completed = async {
                if let Some((target, requester)) = self.checked_awakeable(id).await? {
                    self.engine.authorizer().check(&target, &requester, AccessOperation::Signal).await?;
                }
                self.engine.complete_awakeable(awakeable, result).await
            };
            match completed.await {
                // A webhook may be repeated after its flow has ended. The ingress accepts that too.
                Ok(Answer::NotFound) | Err(EngineError::NotFound(_)) => Ok(()),
                answer => ordered(id, answer),
            }
        })
    }

    fn stop(&self, target: InvocationId, how: Stop) -> BoxFuture<'_, Result<(), TransportError>> {
        let order = match how {
            Stop::Cancel => Order::Cancel,
            Stop::Kill => Order::Kill,
        };
        Box::pin(async move {
            self.engine.follower_starts().wait(&[]).await;
            let target = self.stored_id(target).await?;
            self.authorize(target, AccessOperation::Cancel).await?;
            ordered(target, self.engine.control(target, order).await)
        })
    }

    fn query_index(&self, query: IndexQuery) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        if let Err(error) = self.check_token() {
            return Box::pin(ready(Err(refused(None, error))));
        }
        Box::pin(self.engine.indexes().clone().find_json(query, self.query_caller()))
    }

    fn watch_index(&self, query: IndexQuery) -> BoxStream<Result<Bytes, TransportError>> {
        self.while_token_is_valid(query::watch(self.engine.indexes().clone(), query, self.query_caller()))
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
        self.subscribe(request, |_| {})
    }

    fn join(&self, request: OutgoingRequest, value: Bytes) -> BoxFuture<'_, Result<JoinedRoom, TransportError>> {
        self.join_with_secret(request, value, random::u128().to_string())
    }

    fn follow_log(&self, request: OutgoingRequest, next: Arc<AtomicU64>) -> BoxStream<Result<Bytes, TransportError>> {
        let from = next.load(Ordering::Relaxed);
        let set_index =
            move |pages: &mut Subscription| pages.set_input(next.load(Ordering::Relaxed).to_string().into());
        self.engine.follower_starts().begin(request, from, |request| self.subscribe(request, set_index))
    }
}

/// Converts the engine's answer to an order into the client's result.
fn ordered(target: InvocationId, answer: Result<Answer, EngineError>) -> Result<(), TransportError> {
    match answer.map_err(|error| refused(Some(target), error))? {
        Answer::Done | Answer::Appended | Answer::AlreadyCompleted | Answer::Created(_) | Answer::Node(_) => Ok(()),
        Answer::NotFound => Err(TransportError::NotFound { message: format!("there is no invocation {target}") }),
        Answer::Refused(failure) => {
            let code = u16::try_from(failure.code).unwrap_or(400);
            Err(TransportError::Rejected { code, message: failure.message })
        }
    }
}

fn acceptance(accepted: crate::request::Accepted) -> Accepted {
    let status = if accepted.known { AcceptedStatus::PreviouslyAccepted } else { AcceptedStatus::Accepted };
    Accepted { id: accepted.invocation, status }
}

fn result(mut outcome: Outcome, reads_causes: bool) -> Result<Bytes, TransportError> {
    if !reads_causes {
        outcome.conceal_cause();
    }
    match outcome.kind {
        Some(OutcomeKind::Success(value)) => Ok(value),
        Some(OutcomeKind::Failure(failure)) => Err(TransportError::Failure(failure)),
        None => Ok(Bytes::new()),
    }
}
