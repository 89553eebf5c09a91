//! Routes a request to its partition's leader, and retries when leadership moves.
//!
//! An invocation gets its id once, and every retry uses that id. A leader recognizes an executed id from its tables or
//! its recent results ([`abide_partition::RecentRequest`]). Therefore no request runs twice, and a failover causes no
//! error. If the leader cannot determine whether the request ran, the caller receives an unknown outcome.
//! `driver::requests::copies` lists the cases.

mod leader;
mod retry_copy;
#[cfg(feature = "testing")]
mod rule;
mod submission;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_host::trace::Tracer;
use abide_host::{Completion, DirectCall, HostHandle, Refusal, Responder};
use abide_model::command::{Access, Body, Command, Form, Invoke, Target};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis, NodeId, PartitionId, PartitionKey};
use abide_sdk::Registry;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::leader::{AnswerTime, LeaderSearch};
use self::retry_copy::RetryCopy;
pub(super) use self::submission::TurnSubmission;
use super::PeerAccess;
use crate::cluster::wire::{Forwarded, InvocationRef, PeerRequest, PeerResponse, Proposal, Request};
use crate::cluster::{Cluster, RequestFailure, Route};
use crate::driver::{DriverHandle, Query, SendCopy};
use crate::random;
use crate::request::{Accepted, EngineError, Freshness, Pending, ResultReceiver, WaitingCallers};

/// Effectively unlimited, because a call takes as long as its handler.
const CALL_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Timeout of requests that do not wait for a handler.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time a local read waits for the leader's confirmation before it is forwarded.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for a partition's applied index. It spans several status reports.
const INDEX_TIMEOUT: Duration = Duration::from_secs(2);
/// Size from which a waiting call releases its flow's argument.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// Minimum retention of the results of such flows.
const LARGE_RETENTION: Duration = Duration::from_secs(10 * 60);
/// Retention that must remain for a retry to rely on the tables. It covers a delayed copy and differences between
/// clocks.
const RETENTION_MARGIN: Duration = Duration::from_secs(5 * 60);
/// Time an old leader has to respond after a new one is known.
const GRACE: Duration = Duration::from_millis(100);
/// Delay before retrying the same leader.
const PAUSE: Duration = Duration::from_millis(20);
/// A first copy that this node submitted as the leader, and then refused.
struct RefusedCopy {
    /// An index that was applied before the copy was submitted.
    since: u64,
    begun: Instant,
    refusal: Refusal,
}

/// Delivers requests to the leaders of their partitions, on this node or another. Clones share it.
#[derive(Clone)]
pub(super) struct RequestRouter(Arc<RouterInner>);

/// A router that does not keep the drivers running.
pub(super) struct WeakRouter(Weak<RouterInner>);

impl WeakRouter {
    pub(super) fn upgrade(&self) -> Option<RequestRouter> {
        self.0.upgrade().map(RequestRouter)
    }
}

struct RouterInner {
    registry: Registry,
    driver: DriverHandle,
    host: HostHandle,
    partitions: u32,
    cluster: Cluster,
    peers: Option<PeerAccess>,
    callers: WaitingCallers,
    #[cfg(feature = "testing")]
    broken_rules: rule::BrokenRules,
}

impl RequestRouter {
    pub(super) fn new(
        registry: Registry,
        driver: DriverHandle,
        host: HostHandle,
        partitions: u32,
        cluster: Cluster,
        peers: Option<PeerAccess>,
    ) -> Self {
        Self(Arc::new(RouterInner {
            registry,
            driver,
            host,
            partitions,
            cluster,
            peers,
            callers: WaitingCallers::default(),
            #[cfg(feature = "testing")]
            broken_rules: rule::BrokenRules::default(),
        }))
    }

    pub(super) fn downgrade(&self) -> WeakRouter {
        WeakRouter(Arc::downgrade(&self.0))
    }

    fn is_deployed(&self, invoke: &Invoke) -> bool {
        let code = invoke.target.as_ref().and_then(|target| self.0.registry.get(&target.service));
        code.is_some_and(|code| code.remote().is_some())
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    pub(super) fn driver(&self) -> &DriverHandle {
        &self.0.driver
    }

    pub(super) fn host(&self) -> &HostHandle {
        &self.0.host
    }

    pub(super) fn tracer(&self) -> Option<&Tracer> {
        self.0.host.tracer()
    }

    /// Returns `None` for a node that can have no peers.
    pub(super) fn peers(&self) -> Option<&PeerAccess> {
        self.0.peers.as_ref()
    }

    pub(super) fn callers(&self) -> &WaitingCallers {
        &self.0.callers
    }

    pub(super) fn partitions(&self) -> u32 {
        self.0.partitions
    }

    pub(super) fn partition(&self, id: InvocationId) -> PartitionId {
        self.partition_of(id.partition_key)
    }

    pub(super) fn partition_of(&self, key: PartitionKey) -> PartitionId {
        PartitionId::of(key, self.0.partitions)
    }

    /// Sends a command to the partition's leader and waits for its answer.
    pub(super) async fn propose_in(&self, partition: PartitionId, body: Body) -> Result<Answer, EngineError> {
        Ok(self.route_control(partition, body).await?)
    }

    /// Like [`Self::propose_in`], for the partition that holds `key`.
    pub(super) async fn propose_at(&self, key: PartitionKey, body: Body) -> Result<Answer, EngineError> {
        self.propose_in(self.partition_of(key), body).await
    }

    /// Submits a call, and returns the receiver of its result. An error means that nothing was accepted.
    pub(super) fn invoke(&self, partition: PartitionId, form: Form, invoke: Invoke) -> Result<Pending, Refusal> {
        self.invoke_with(partition, form, Box::new(invoke), &mut TurnSubmission::AtOnce)
    }

    /// Like [`Self::invoke`], but passes a turn for this node to `submission`.
    pub(super) fn invoke_with(
        &self,
        partition: PartitionId,
        form: Form,
        mut invoke: Box<Invoke>,
        submission: &mut TurnSubmission,
    ) -> Result<Pending, Refusal> {
        let (responder, receiver) = oneshot::channel();
        let is_large = invoke.input.len() >= LARGE_BYTES_MIN;
        // All calls of a workflow run share one id, and only `route_call` distinguishes retries from other calls.
        let is_run = invoke.target.as_ref().is_some_and(|target| target.run_object().is_some());
        match &self.0.peers {
            Some(peers) if form == Form::Flow && is_large && !is_run => {
                peers.runtime.spawn(self.clone().route_large(partition, *invoke, responder));
            }
            // On a lone node, a turn ends before leadership can move to a new member. A flow may last longer.
            Some(peers) if form != Form::Turn || !self.0.cluster.is_alone() => {
                if is_large {
                    // Copy the input, so that the waiting call releases its share of the ingress's body budget.
                    invoke.input = Bytes::copy_from_slice(&invoke.input);
                }
                self.add_token(&mut invoke);
                // A retry needs an index from before its first copy. While none is known, a task waits for one.
                if self.0.cluster.route(partition) == Route::Here
                    && let since @ 1.. = self.0.cluster.applied(partition)
                {
                    return Ok(self.call_as_leader(partition, form, invoke, since, (responder, receiver), submission));
                }
                // Boxed, because Tokio copies a task's future several times.
                peers.runtime.spawn(Box::pin(self.clone().route_call(partition, form, *invoke, None, responder)));
            }
            _ => self.submit_here(partition, form, invoke, responder, submission)?,
        }
        Ok(receiver.into())
    }

    /// Submits a call to the local leader without a task, which would cost two wakeups.
    fn call_as_leader(
        &self,
        partition: PartitionId,
        form: Form,
        mut invoke: Box<Invoke>,
        since: u64,
        (responder, mut receiver): (Responder, ResultReceiver),
        submission: &mut TurnSubmission,
    ) -> Pending {
        let router = self.clone();
        let begun = Instant::now();
        let copy = RetryCopy::of(&mut invoke);
        if let Err(refusal) = self.submit_here(partition, form, invoke, responder, submission) {
            // The refused call has consumed the responder. A new channel passes the refusal to the retry below.
            let responder;
            (responder, receiver) = oneshot::channel();
            let _ = responder.send(Err(refusal));
        }
        Pending::with_retry(receiver, move |refusal| {
            let (responder, receiver) = oneshot::channel();
            if let Some(peers) = &router.0.peers {
                let first = Some(RefusedCopy { since, begun, refusal });
                peers.runtime.spawn(router.clone().route_call(partition, form, copy.into_invoke(), first, responder));
            }
            receiver
        })
    }

    /// Like [`Self::invoke`], but answers a read from the local replica. Other requests, and reads that this node
    /// cannot answer, go to the leader.
    pub(super) fn invoke_read(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        freshness: Freshness,
    ) -> Result<Pending, Refusal> {
        let Some(peers) = &self.0.peers else { return self.invoke(partition, form, invoke) };
        if !is_read(&invoke) || !self.0.cluster.hosts(partition) || self.0.cluster.has_moving_replica(partition) {
            return self.invoke(partition, form, invoke);
        }
        let (responder, receiver) = oneshot::channel();
        let router = self.clone();
        peers.runtime.spawn(async move {
            let (here, answer) = oneshot::channel();
            let query = Query::Read { partition, invoke: Box::new(invoke.clone()), freshness, responder: here };
            let result = match router.0.driver.query(query) {
                Ok(()) => tokio::time::timeout(READ_TIMEOUT, answer).await,
                Err(refusal) => Ok(Ok(Err(refusal))),
            };
            match result {
                Ok(Ok(result)) if result != Err(Refusal::NotLeader) => drop(responder.send(result)),
                _ => router.route_call(partition, form, invoke, None, responder).await,
            }
        });
        Ok(receiver.into())
    }

    /// Submits an invocation to this node's handlers or log.
    pub(super) fn call_here(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        responder: Responder,
    ) -> Result<(), Refusal> {
        self.submit_here(partition, form, Box::new(invoke), responder, &mut TurnSubmission::AtOnce)
    }

    fn submit_here(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Box<Invoke>,
        responder: Responder,
        submission: &mut TurnSubmission,
    ) -> Result<(), Refusal> {
        // A turn runs first and enters the log with its result, which saves a commit.
        if form == Form::Turn {
            submission.submit(&self.0.host, DirectCall::new(partition, *invoke, responder))
        } else {
            self.0.driver.query(Query::Call { partition, invoke, leadership: None, responder })
        }
    }

    /// Like [`Self::call_here`], but waits for the result.
    pub(super) async fn result_here(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
    ) -> Result<Completion, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.call_here(partition, form, invoke, responder)?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    /// Retries a call whose earlier copy may have entered the log after index `since`.
    pub(super) async fn result_again(
        &self,
        partition: PartitionId,
        invoke: Invoke,
        since: u64,
    ) -> Result<Completion, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.0.driver.query(Query::Again { partition, invoke: Box::new(invoke), since, responder })?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    /// Runs an invocation and sends its result, unless the caller has stopped waiting.
    async fn route_call(
        self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        first: Option<RefusedCopy>,
        mut responder: Responder,
    ) {
        let result = tokio::select! {
            biased;
            // Stop when the caller leaves, because a forwarded request occupies a slot on both nodes.
            () = responder.closed() => return,
            result = self.routed_result(partition, form, invoke, first) => result,
        };
        let _ = responder.send(result);
    }

    /// Like [`Self::route_call`], for a flow with a large argument. The flow may take days, so the argument is released
    /// once it is in the log.
    async fn route_large(self, partition: PartitionId, invoke: Invoke, mut responder: Responder) {
        let routed = async {
            let id = invoke.id().ok_or(Refusal::NotFound)?;
            // The flow may complete before the attach arrives.
            let retention_ms = invoke.retention_ms.max(Millis::of(LARGE_RETENTION));
            self.route_send(partition, Invoke { retention_ms, ..invoke }).await?;
            // The flow is accepted, so a refusal must not invite the caller to send it again.
            self.route_attach(partition, id).await.map_err(|_| Refusal::OutcomeUnknown)
        };
        let result = tokio::select! {
            biased;
            () = responder.closed() => return,
            result = routed => result,
        };
        let _ = responder.send(result);
    }

    /// Sends copies of a call to successive leaders until one answers. Each copy names an index that was applied before
    /// the first one, so that a leader can tell whether it remembers all results since then.
    async fn routed_result(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        first: Option<RefusedCopy>,
    ) -> Result<Completion, Refusal> {
        let repeats_freely = is_read(&invoke);
        let mut since = match &first {
            _ if repeats_freely => 0,
            Some(first) => first.since,
            None => self.index_before(partition).await,
        };
        // Set once a copy may have been accepted. The leader then looks for that copy before it runs another.
        let mut repeated = None;
        let mut search = LeaderSearch::new(self, partition, AnswerTime::Unbounded);
        let mut refused = first.map(|first| {
            search.backdate(first.begun);
            first.refusal
        });
        loop {
            let route = if refused.is_some() { Route::Here } else { search.next().await };
            let result = match route {
                _ if let Some(refusal) = refused.take() => Err(refusal),
                Route::NoLeader => return Err(self.final_refusal(repeated.is_some(), Refusal::NotLeader)),
                Route::Here => match repeated {
                    Some(since) => self.result_again(partition, invoke.clone(), since).await,
                    // No earlier copy was accepted, and no later one is sent while this one is in flight.
                    None => self.result_here(partition, form, invoke.clone()).await,
                },
                Route::There(node) => {
                    let forwarded = Forwarded {
                        partition: partition.0,
                        invoke: Some(invoke.clone()),
                        repeated: repeated.is_some(),
                        since,
                        is_deployed: self.is_deployed(&invoke),
                    };
                    let response =
                        self.request_leader(partition, node, PeerRequest::Call(forwarded), CALL_TIMEOUT).await;
                    match response {
                        Ok(PeerResponse::Completed(completion)) => completion.read().ok_or(Refusal::OutcomeUnknown),
                        // The first copy was rejected and no other is in flight, so starting over is safe.
                        Ok(PeerResponse::Overtaken(now)) if repeated.is_none() => {
                            since = start_over(since, now).await;
                            continue;
                        }
                        Ok(_) => Err(Refusal::OutcomeUnknown),
                        // This node has admitted the call, so the leader runs other code.
                        Err(Refusal::NotFound) if let Some(Target { service, handler, .. }) = &invoke.target => {
                            Err(Refusal::code_elsewhere(&format!("{service}/{handler}")))
                        }
                        Err(refusal) => Err(refusal),
                    }
                }
            };
            if matches!(result, Err(Refusal::Interrupted)) && !repeats_freely {
                repeated = Some(since);
            }
            if let Some(result) = search.ended(route, repeated.is_some(), result) {
                return result.map_err(|refusal| self.final_refusal(repeated.is_some(), refusal));
            }
        }
    }

    /// Marks a request whose id others may use, so that a leader recognizes its copies.
    fn add_token(&self, invoke: &mut Invoke) {
        if self.0.peers.is_some() && shares_its_id(invoke) {
            invoke.request_token = random::u64().max(1);
        }
    }

    /// Returns the highest known applied index, and waits briefly if none is known. Without it, a later leader cannot
    /// prove that a copy has not run.
    async fn index_before(&self, partition: PartitionId) -> u64 {
        let until = Instant::now() + INDEX_TIMEOUT;
        loop {
            let index = self.0.cluster.applied(partition);
            if index > 0 || Instant::now() >= until {
                return index;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Submits a send and retries until its outcome is known.
    pub(super) async fn route_send(&self, partition: PartitionId, mut invoke: Invoke) -> Result<Accepted, Refusal> {
        self.add_token(&mut invoke);
        // Index 0 means "no index" to leaders. Using 1 is safe, because the first entry of a log holds no request.
        let since = if self.0.peers.is_none() { 0 } else { self.index_before(partition).await.max(1) };
        let since = Arc::new(AtomicU64::new(since));
        let is_id_shared = shares_its_id(&invoke);
        let begun = Instant::now();
        let accepted = self.route(partition, RetryEffect::Deduplicated, move |router, route, repeated| {
            let invoke = invoke.clone();
            let since = Arc::clone(&since);
            // While its result must still be stored, the tables alone show whether an earlier copy ran.
            let retained = invoke.retention_ms > Millis::of(begun.elapsed() + RETENTION_MARGIN);
            Box::pin(async move {
                match route {
                    Route::Here if repeated => {
                        let copy = SendCopy::Retry { since: since.load(Ordering::Relaxed), retained };
                        router.send_here(partition, invoke, copy).await
                    }
                    Route::Here => router.send_here(partition, invoke, SendCopy::Unchecked).await,
                    Route::There(node) => loop {
                        let index = since.load(Ordering::Relaxed);
                        let forwarded = Forwarded {
                            partition: partition.0,
                            invoke: Some(invoke.clone()),
                            repeated,
                            since: index,
                            is_deployed: false,
                        };
                        let request = if repeated && !retained {
                            PeerRequest::SendAgain(forwarded)
                        } else {
                            PeerRequest::Send(forwarded)
                        };
                        match router.request_leader(partition, node, request, REQUEST_TIMEOUT).await? {
                            PeerResponse::Accepted(accepted) => break accepted.read().ok_or(Refusal::OutcomeUnknown),
                            PeerResponse::Overtaken(now) if !repeated => {
                                since.store(start_over(index, now).await, Ordering::Relaxed)
                            }
                            _ => break Err(Refusal::OutcomeUnknown),
                        }
                    },
                    Route::NoLeader => Err(Refusal::NotLeader),
                }
            })
        });
        let accepted = accepted.await?;
        // An id unique to this request can be known only from an earlier copy of the same request.
        Ok(Accepted { known: accepted.known && is_id_shared, ..accepted })
    }

    pub(super) async fn route_attach(&self, partition: PartitionId, id: InvocationId) -> Result<Completion, Refusal> {
        let _caller = self.0.callers.enter(Form::Flow);
        self.route(partition, RetryEffect::Wait, move |router, route, _| {
            Box::pin(async move {
                match route {
                    Route::Here => router.attach_here(partition, id).await,
                    Route::There(node) => {
                        let request = PeerRequest::Attach(invocation_ref(id));
                        match router.request_leader(partition, node, request, CALL_TIMEOUT).await? {
                            PeerResponse::Completed(completion) => completion.read().ok_or(Refusal::OutcomeUnknown),
                            _ => Err(Refusal::OutcomeUnknown),
                        }
                    }
                    Route::NoLeader => Err(Refusal::NotLeader),
                }
            })
        })
        .await
    }

    pub(super) async fn route_output(
        &self,
        partition: PartitionId,
        id: InvocationId,
    ) -> Result<Option<Completion>, Refusal> {
        self.route(partition, RetryEffect::ReadOnly, move |router, route, _| {
            Box::pin(async move {
                match route {
                    Route::Here => router.output_here(partition, id).await,
                    Route::There(node) => {
                        let request = PeerRequest::Output(invocation_ref(id));
                        match router.request_leader(partition, node, request, REQUEST_TIMEOUT).await? {
                            PeerResponse::Completed(completion) => {
                                completion.read().map(Some).ok_or(Refusal::OutcomeUnknown)
                            }
                            PeerResponse::NoResult(_) => Ok(None),
                            _ => Err(Refusal::OutcomeUnknown),
                        }
                    }
                    Route::NoLeader => Err(Refusal::NotLeader),
                }
            })
        })
        .await
    }

    /// Orders are not idempotent, so an unknown outcome is not retried. Completing an awakeable is the exception.
    pub(super) async fn route_control(&self, partition: PartitionId, body: Body) -> Result<Answer, Refusal> {
        let retry = if completes_awakeable(&body) { RetryEffect::Deduplicated } else { RetryEffect::RunsAgain };
        self.route(partition, retry, move |router, route, repeated| {
            let body = body.clone();
            Box::pin(async move {
                let answer = match route {
                    Route::Here => router.control_here(partition, body).await,
                    Route::There(node) => {
                        let proposal = Proposal { partition: partition.0, command: Some(Command::new(body)) };
                        let request = PeerRequest::Control(proposal);
                        match router.request_leader(partition, node, request, REQUEST_TIMEOUT).await? {
                            PeerResponse::Answered(answer) => answer.read().ok_or(Refusal::OutcomeUnknown),
                            _ => Err(Refusal::OutcomeUnknown),
                        }
                    }
                    Route::NoLeader => Err(Refusal::NotLeader),
                }?;
                // The first copy may have caused this refusal by letting the invocation complete.
                if repeated && answer != Answer::Appended { Err(Refusal::OutcomeUnknown) } else { Ok(answer) }
            })
        })
        .await
    }

    pub(super) async fn send_here(
        &self,
        partition: PartitionId,
        invoke: Invoke,
        copy: SendCopy,
    ) -> Result<Accepted, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.0.driver.query(Query::Send { partition, invoke: Box::new(invoke), copy, responder })?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    pub(super) async fn attach_here(&self, partition: PartitionId, id: InvocationId) -> Result<Completion, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.0.driver.query(Query::Attach { partition, id, responder })?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    pub(super) async fn output_here(
        &self,
        partition: PartitionId,
        id: InvocationId,
    ) -> Result<Option<Completion>, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.0.driver.query(Query::Output { partition, id, responder })?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    pub(super) async fn control_here(&self, partition: PartitionId, body: Body) -> Result<Answer, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.0.driver.query(Query::Control { partition, body, responder })?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    /// Runs `read` on the node's own runtime, so that its caller can use any executor. Dropping the future stops it.
    pub(super) async fn on_runtime<T: Send + 'static, E: From<Refusal> + Send + 'static>(
        &self,
        read: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, E> {
        let Some(peers) = self.peers() else { return read.await };
        let (mut responder, result) = oneshot::channel();
        peers.runtime.spawn(async move {
            tokio::select! {
                biased;
                result = read => drop(responder.send(result)),
                () = responder.closed() => {}
            }
        });
        result.await.unwrap_or_else(|_| Err(Refusal::ShuttingDown.into()))
    }

    /// Tries a request without effects on successive leaders.
    pub(super) async fn route_read<T>(
        &self,
        partition: PartitionId,
        try_once: impl Fn(Route) -> BoxFuture<'static, Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        self.route(partition, RetryEffect::ReadOnly, move |_, route, _| try_once(route)).await
    }

    /// Tries successive leaders until one answers. The flag of `try_once` is set if an earlier leader may have accepted
    /// the request.
    async fn route<T>(
        &self,
        partition: PartitionId,
        retry: RetryEffect,
        try_once: impl Fn(Self, Route, bool) -> BoxFuture<'static, Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let answer_time = if retry == RetryEffect::Wait { AnswerTime::Unbounded } else { AnswerTime::Short };
        let mut search = LeaderSearch::new(self, partition, answer_time);
        let mut interrupted = false;
        let mut may_have_run = false;
        loop {
            let route = search.next().await;
            if route == Route::NoLeader {
                return Err(self.final_refusal(may_have_run, Refusal::NotLeader));
            }
            let result = try_once(self.clone(), route, interrupted).await;
            if matches!(result, Err(Refusal::Interrupted)) {
                // Without peers, an interruption means that this node is stopping.
                if retry == RetryEffect::RunsAgain || self.0.peers.is_none() {
                    return Err(Refusal::OutcomeUnknown);
                }
                interrupted = true;
                // Reads and waits change nothing, so their refusals stay true.
                may_have_run = retry == RetryEffect::Deduplicated;
            }
            if let Some(result) = search.ended(route, interrupted, result) {
                return result.map_err(|refusal| self.final_refusal(may_have_run, refusal));
            }
        }
    }

    /// Adjusts the refusal of a request's last copy. An earlier `interrupted` copy may have been accepted, so the
    /// outcome is then unknown.
    fn final_refusal(&self, interrupted: bool, refusal: Refusal) -> Refusal {
        #[cfg(feature = "testing")]
        let interrupted = self.0.broken_rules.alter_interrupted(interrupted);
        match refusal {
            // A denial leaves no trace, so the earlier copy may still arrive after the caller has gained access.
            Refusal::Invalid(failure) if interrupted && failure.is_not_authorized() => Refusal::OutcomeUnknown,
            refusal if interrupted => refusal.after_write(),
            refusal => refusal,
        }
    }

    /// Like [`Self::request`], but gives up once the partition has another leader. A hung or isolated node would never
    /// respond.
    pub(super) async fn request_leader(
        &self,
        partition: PartitionId,
        node: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerResponse, Refusal> {
        let mut changes = self.0.cluster.changes();
        let replaced = async {
            // During an election, the old leader may still answer or win again.
            let may_answer = |route| route == Route::There(node) || route == Route::NoLeader;
            while may_answer(self.0.cluster.route(partition)) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
            // The old leader's answer may still be in flight.
            tokio::time::sleep(GRACE).await;
        };
        tokio::select! {
            biased;
            response = self.request(node, request, timeout) => response,
            () = replaced => Err(Refusal::Interrupted),
        }
    }

    /// Sends a request to `node`. A transport failure becomes `NotLeader` if nothing was sent, and `Interrupted`
    /// otherwise.
    pub(super) async fn request(
        &self,
        node: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerResponse, Refusal> {
        let Some(peers) = &self.0.peers else { return Err(Refusal::NotLeader) };
        match peers.requester.request(node, Request { ask: Some(request) }, timeout).await {
            Ok(PeerResponse::Refused(refusal)) => Err(refusal.read()),
            Ok(response) => Ok(response),
            Err(RequestFailure::NotSent(_)) => Err(Refusal::NotLeader),
            Err(RequestFailure::Unknown(_)) => Err(Refusal::Interrupted),
        }
    }
}

/// The effect of retrying a request whose first copy may have been accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryEffect {
    /// It runs again.
    RunsAgain,
    /// The leader recognizes it and repeats the first answer.
    Deduplicated,
    /// It changes nothing.
    ReadOnly,
    /// It changes nothing, and waits as long as the first one would have.
    Wait,
}

/// Returns whether an invocation changes nothing and leaves no record, so that it is safe to repeat.
pub(super) fn is_read(invoke: &Invoke) -> bool {
    let reads =
        |target: &Target| target.form() == Form::Turn && target.access() == Access::Shared && target.key.is_some();
    let leaves_record = invoke.idempotency_key.is_some() || invoke.execute_at != 0;
    invoke.target.as_ref().is_some_and(reads) && !leaves_record
}

/// Returns the index for a first copy that the leader returned. Pauses if the index is no newer, to avoid a busy loop.
async fn start_over(since: u64, applied: u64) -> u64 {
    if applied <= since {
        tokio::time::sleep(PAUSE).await;
    }
    since.max(applied)
}

fn completes_awakeable(body: &Body) -> bool {
    matches!(body, Body::Signal(signal) if signal.awakeable_token.is_some())
}

/// Returns whether other requests may use the same invocation id.
fn shares_its_id(invoke: &Invoke) -> bool {
    invoke.idempotency_key.is_some() || invoke.target.as_ref().is_some_and(|target| target.run_object().is_some())
}

pub(super) fn invocation_ref(id: InvocationId) -> InvocationRef {
    InvocationRef { id: Bytes::copy_from_slice(&id.to_bytes()) }
}

#[cfg(test)]
mod tests;
