//! Routes a request to its partition's leader, and retries when leadership moves.
//!
//! An invocation gets its id once, and every retry uses that id. A leader recognizes an executed id from its tables or its recent
//! results ([`abide_partition::Recent`]). Therefore no request runs twice, and a failover causes no error. If the leader cannot
//! determine whether the request ran, the caller receives an unknown outcome. `driver::dispatch::copies` lists the cases.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use abide_host::{Completion, DirectCall, Refusal, Responder};
use abide_model::command::{Access, Body, Command, Form, Invoke, Target};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis, NodeId, PartitionId};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Engine;
use crate::cluster::wire::{Forwarded, InvocationRef, PeerRequest, PeerResponse, Proposal, Request};
use crate::cluster::{AskFailed, Route};
use crate::config;
use crate::driver::{Query, Rule, SendCopy};
use crate::random;
use crate::request::{Accepted, Freshness};

/// How long an answer may take: a call takes as long as its handler.
const CALL_PATIENCE: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How long the answer to anything else may take.
const ASK_PATIENCE: Duration = Duration::from_secs(10);
/// How long a read waits for the leader's word before it goes to the leader itself.
const READ_PATIENCE: Duration = Duration::from_secs(2);
/// How long a call waits until the node knows how far its partition is. Nodes tell each other several times as often.
const INDEX_PATIENCE: Duration = Duration::from_secs(2);
/// Arguments of flows from this length on leave the memory of requests that wait.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// How long the results of such flows are kept at least.
const LARGE_RETENTION: Duration = Duration::from_secs(10 * 60);
/// Retention that must remain for a retry to rely on the tables. It covers a delayed copy and differences between clocks.
const RETENTION_MARGIN: Duration = Duration::from_secs(5 * 60);
/// How long a leader may still answer when another one was heard of.
const GRACE: Duration = Duration::from_millis(100);
/// Pause before a leader is asked again, unless one makes itself known before.
const PAUSE: Duration = Duration::from_millis(20);
/// Maximum backoff before retrying an overloaded leader. The backoff doubles, so the retries after a failover do not swamp the
/// new leader.
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// A node that held a request this long was leading, so the leader timeout restarts. After less time, it may never have been able
/// to answer.
const HELD: Duration = Duration::from_millis(100);

impl Engine {
    /// Hands in an invocation; its result arrives in the receiver.
    pub(super) fn invoke(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
    ) -> Result<oneshot::Receiver<Result<Completion, Refusal>>, Refusal> {
        let (responder, receiver) = oneshot::channel();
        let is_large = invoke.input.len() >= LARGE_BYTES_MIN;
        // All calls of a workflow's run have one id: its copies are told from the others on the longer way.
        let is_run = invoke.target.as_ref().is_some_and(|target| target.run_object().is_some());
        match &self.0.others {
            Some(others) if form == Form::Flow && is_large && !is_run => {
                others.runtime.spawn(self.clone().route_large(partition, invoke, responder));
            }
            // A turn is over before leadership could move to a node that is not there yet; a flow may last longer.
            Some(others) if form != Form::Turn || !self.0.cluster.is_alone() => {
                let invoke = match is_large {
                    // It waits for its result, and others for the memory that the body of its request counts as.
                    true => Invoke { input: Bytes::copy_from_slice(&invoke.input), ..invoke },
                    false => invoke,
                };
                others.runtime.spawn(self.clone().route_call(partition, form, invoke, responder));
            }
            _ => self.call_here(partition, form, invoke, None, responder)?,
        }
        Ok(receiver)
    }

    /// Like [`Engine::invoke`], but answers a read from the local replica. Other requests, and reads that this node cannot
    /// answer, go to the leader.
    pub(super) fn invoke_read(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        freshness: Freshness,
    ) -> Result<oneshot::Receiver<Result<Completion, Refusal>>, Refusal> {
        let Some(others) = &self.0.others else { return self.invoke(partition, form, invoke) };
        if !is_read(&invoke) || !self.0.cluster.hosts(partition) {
            return self.invoke(partition, form, invoke);
        }
        let (responder, receiver) = oneshot::channel();
        let engine = self.clone();
        others.runtime.spawn(async move {
            let (here, answer) = oneshot::channel();
            let query = Query::Read { partition, invoke: invoke.clone(), freshness, responder: here };
            let asked = match engine.0.driver.query(query) {
                Ok(()) => tokio::time::timeout(READ_PATIENCE, answer).await,
                Err(refusal) => Ok(Ok(Err(refusal))),
            };
            match asked {
                Ok(Ok(result)) if result != Err(Refusal::NotLeader) => drop(responder.send(result)),
                _ => engine.route_call(partition, form, invoke, responder).await,
            }
        });
        Ok(receiver)
    }

    /// Hands an invocation to this node's handlers or log. `leadership` is as in [`DirectCall::leadership`].
    pub(super) fn call_here(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        leadership: Option<u64>,
        responder: Responder,
    ) -> Result<(), Refusal> {
        if form == Form::Turn {
            let call = DirectCall { partition, invoke: Box::new(invoke), leadership, responder };
            self.0.host.call(call).map_err(|refused| refused.1)
        } else {
            self.0.driver.query(Query::Call { partition, invoke, leadership, responder })
        }
    }

    /// As [`Engine::call_here`], until there is a result.
    pub(super) async fn result_here(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Invoke,
        leadership: Option<u64>,
    ) -> Result<Completion, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.call_here(partition, form, invoke, leadership, responder)?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    /// The result of an invocation of which a copy may have been taken since the partition was applied up to `since`.
    pub(super) async fn result_again(
        &self,
        partition: PartitionId,
        invoke: Invoke,
        since: u64,
    ) -> Result<Completion, Refusal> {
        let (responder, receiver) = oneshot::channel();
        self.0.driver.query(Query::Again { partition, invoke, since, responder })?;
        receiver.await.unwrap_or(Err(Refusal::Interrupted))
    }

    /// Runs an invocation and sends its result, unless the caller has stopped waiting.
    async fn route_call(self, partition: PartitionId, form: Form, invoke: Invoke, mut responder: Responder) {
        let result = tokio::select! {
            biased;
            // Stop when the caller leaves, because a forwarded request occupies a slot on both nodes.
            () = responder.closed() => return,
            result = self.routed_result(partition, form, invoke) => result,
        };
        let _ = responder.send(result);
    }

    /// Like [`Engine::route_call`], for a flow with a large argument. The flow may take days, so the argument is released once it
    /// is in the log.
    async fn route_large(self, partition: PartitionId, invoke: Invoke, mut responder: Responder) {
        let routed = async {
            let id = invoke.id().ok_or(Refusal::NotFound)?;
            // It may end before it is asked for.
            let retention_ms = invoke.retention_ms.max(Millis::of(LARGE_RETENTION));
            self.route_send(partition, Invoke { retention_ms, ..invoke }).await?;
            self.route_attach(partition, id).await
        };
        let result = tokio::select! {
            biased;
            () = responder.closed() => return,
            result = routed => result,
        };
        let _ = responder.send(result);
    }

    async fn routed_result(&self, partition: PartitionId, form: Form, invoke: Invoke) -> Result<Completion, Refusal> {
        let invoke = self.with_token(invoke);
        let repeats_freely = is_read(&invoke);
        let mut since = if repeats_freely { 0 } else { self.index_before(partition).await };
        // The first copy cannot be a duplicate.
        let mut repeated = None;
        let mut search = Search::new(self, partition, true);
        loop {
            let route = search.next().await;
            let asked = match route {
                Route::Nobody => return Err(self.after(repeated.is_some(), Refusal::NotLeader)),
                Route::Here => match repeated {
                    Some(since) => self.result_again(partition, invoke.clone(), since).await,
                    // Copies that were sent before were not taken, and the next one is made when this one has ended.
                    None => self.result_here(partition, form, invoke.clone(), None).await,
                },
                Route::There(node) => {
                    let forwarded = Forwarded {
                        partition: partition.0,
                        invoke: Some(invoke.clone()),
                        repeated: repeated.is_some(),
                        since,
                    };
                    let told = self.ask_leader(partition, node, PeerRequest::Call(forwarded), CALL_PATIENCE).await;
                    match told {
                        Ok(PeerResponse::Completed(completion)) => completion.read().ok_or(Refusal::OutcomeUnknown),
                        // The first copy was rejected and no other is in flight, so starting over is safe.
                        Ok(PeerResponse::Overtaken(now)) if repeated.is_none() => {
                            since = start_over(since, now).await;
                            continue;
                        }
                        Ok(_) => Err(Refusal::OutcomeUnknown),
                        Err(refusal) => Err(refusal),
                    }
                }
            };
            if matches!(asked, Err(Refusal::Interrupted)) && !repeats_freely {
                repeated = Some(since);
            }
            if let Some(result) = search.ended(route, repeated.is_some(), asked) {
                return result.map_err(|refusal| self.after(repeated.is_some(), refusal));
            }
        }
    }

    /// Marks a request whose id others may use, so that a leader recognizes its copies.
    fn with_token(&self, invoke: Invoke) -> Invoke {
        if self.0.others.is_none() || !shares_its_id(&invoke) {
            return invoke;
        }
        Invoke { request_token: random::u64().max(1), ..invoke }
    }

    /// The highest index of a partition that this node knows of, before it passes a call on for the first time. One that
    /// has just come waits until it was told: without an index, no later leader could say of a copy that it was not
    /// executed.
    async fn index_before(&self, partition: PartitionId) -> u64 {
        let until = Instant::now() + INDEX_PATIENCE;
        loop {
            let index = self.0.cluster.applied(partition);
            if index > 0 || Instant::now() >= until {
                return index;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Hands in an invocation, again and again until it is known to be accepted or not.
    pub(super) async fn route_send(&self, partition: PartitionId, invoke: Invoke) -> Result<Accepted, Refusal> {
        let invoke = self.with_token(invoke);
        // Leaders take index 0 for a send without an index. No request is in the first entry of a log.
        let since = if self.0.others.is_none() { 0 } else { self.index_before(partition).await.max(1) };
        let since = Arc::new(AtomicU64::new(since));
        let (shared, begun) = (shares_its_id(&invoke), Instant::now());
        let accepted = self.route(partition, Copies::InvocationRef, move |engine, route, repeated| {
            let (invoke, since) = (invoke.clone(), Arc::clone(&since));
            let retained = invoke.retention_ms > Millis::of(begun.elapsed() + RETENTION_MARGIN);
            Box::pin(async move {
                match route {
                    Route::Here if repeated => {
                        let copy = SendCopy::Retry { since: since.load(Ordering::Relaxed), retained };
                        engine.send_here(partition, invoke, copy).await
                    }
                    Route::Here => engine.send_here(partition, invoke, SendCopy::Unchecked).await,
                    Route::There(node) => loop {
                        let index = since.load(Ordering::Relaxed);
                        let forwarded =
                            Forwarded { partition: partition.0, invoke: Some(invoke.clone()), repeated, since: index };
                        let ask = if repeated && !retained {
                            PeerRequest::SendAgain(forwarded)
                        } else {
                            PeerRequest::Send(forwarded)
                        };
                        match engine.ask_leader(partition, node, ask, ASK_PATIENCE).await? {
                            PeerResponse::Accepted(accepted) => break accepted.read().ok_or(Refusal::OutcomeUnknown),
                            PeerResponse::Overtaken(now) if !repeated => {
                                since.store(start_over(index, now).await, Ordering::Relaxed)
                            }
                            _ => break Err(Refusal::OutcomeUnknown),
                        }
                    },
                    Route::Nobody => Err(Refusal::NotLeader),
                }
            })
        });
        let accepted = accepted.await?;
        // An id unique to this request can be known only from an earlier copy of the same request.
        Ok(Accepted { known: accepted.known && shared, ..accepted })
    }

    pub(super) async fn route_attach(&self, partition: PartitionId, id: InvocationId) -> Result<Completion, Refusal> {
        self.route(partition, Copies::Wait, move |engine, route, _| {
            Box::pin(async move {
                match route {
                    Route::Here => engine.attach_here(partition, id).await,
                    Route::There(node) => {
                        match engine.ask_leader(partition, node, PeerRequest::Attach(known(id)), CALL_PATIENCE).await? {
                            PeerResponse::Completed(completion) => completion.read().ok_or(Refusal::OutcomeUnknown),
                            _ => Err(Refusal::OutcomeUnknown),
                        }
                    }
                    Route::Nobody => Err(Refusal::NotLeader),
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
        self.route(partition, Copies::Look, move |engine, route, _| {
            Box::pin(async move {
                match route {
                    Route::Here => engine.output_here(partition, id).await,
                    Route::There(node) => {
                        match engine.ask_leader(partition, node, PeerRequest::Output(known(id)), ASK_PATIENCE).await? {
                            PeerResponse::Completed(completion) => {
                                completion.read().map(Some).ok_or(Refusal::OutcomeUnknown)
                            }
                            PeerResponse::NoResult(_) => Ok(None),
                            _ => Err(Refusal::OutcomeUnknown),
                        }
                    }
                    Route::Nobody => Err(Refusal::NotLeader),
                }
            })
        })
        .await
    }

    /// An order is carried out once for each time it is given, so one whose outcome is not known is not repeated. An awakeable is
    /// completed by the first completion, and further ones that say the same change nothing.
    pub(super) async fn route_control(&self, partition: PartitionId, body: Body) -> Result<Answer, Refusal> {
        let copies = if completes_awakeable(&body) { Copies::InvocationRef } else { Copies::Anew };
        self.route(partition, copies, move |engine, route, repeated| {
            let body = body.clone();
            Box::pin(async move {
                let answer = match route {
                    Route::Here => engine.control_here(partition, body).await,
                    Route::There(node) => {
                        let proposal = Proposal { partition: partition.0, command: Some(Command::new(body)) };
                        match engine.ask_leader(partition, node, PeerRequest::Control(proposal), ASK_PATIENCE).await? {
                            PeerResponse::Answered(answer) => answer.read().ok_or(Refusal::OutcomeUnknown),
                            _ => Err(Refusal::OutcomeUnknown),
                        }
                    }
                    Route::Nobody => Err(Refusal::NotLeader),
                }?;
                // The first copy may be why this one was not taken: the invocation went on, and is over.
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
        self.0.driver.query(Query::Send { partition, invoke, copy, responder })?;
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

    /// Asks leader after leader until one answers. `ask` learns whether an earlier one may have taken the request.
    async fn route<T>(
        &self,
        partition: PartitionId,
        copies: Copies,
        ask: impl Fn(Self, Route, bool) -> BoxFuture<'static, Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let mut search = Search::new(self, partition, copies == Copies::Wait);
        let (mut interrupted, mut taken) = (false, false);
        loop {
            let route = search.next().await;
            if route == Route::Nobody {
                return Err(self.after(taken, Refusal::NotLeader));
            }
            let asked = ask(self.clone(), route, interrupted).await;
            if matches!(asked, Err(Refusal::Interrupted)) {
                // Without others, what interrupted it is the end of this node.
                if copies == Copies::Anew || self.0.others.is_none() {
                    return Err(Refusal::OutcomeUnknown);
                }
                interrupted = true;
                taken = copies == Copies::InvocationRef;
            }
            if let Some(result) = search.ended(route, interrupted, asked) {
                return result.map_err(|refusal| self.after(taken, refusal));
            }
        }
    }

    /// Adjusts the refusal of a request's last copy. An earlier `interrupted` copy may have been accepted, so the outcome is then
    /// unknown.
    fn after(&self, interrupted: bool, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::NotLeader | Refusal::Overloaded | Refusal::MailboxFull | Refusal::ShuttingDown
                if interrupted && self.keeps(Rule::RefusalsAreTrue) =>
            {
                Refusal::OutcomeUnknown
            }
            refusal => refusal,
        }
    }

    /// As [`Engine::ask`], of the leader of a partition. When another one is heard of, the answer is not waited for: a node
    /// that hangs, or is cut off, would never give it.
    async fn ask_leader(
        &self,
        partition: PartitionId,
        node: NodeId,
        ask: PeerRequest,
        patience: Duration,
    ) -> Result<PeerResponse, Refusal> {
        let mut changes = self.0.cluster.changes();
        let replaced = async {
            while matches!(self.0.cluster.route(partition), Route::There(leader) if leader == node)
                || self.0.cluster.route(partition) == Route::Nobody
            {
                if changes.changed().await.is_err() {
                    return;
                }
            }
            // The old leader's answer may still be in flight.
            tokio::time::sleep(GRACE).await;
        };
        tokio::select! {
            biased;
            told = self.ask(node, ask, patience) => told,
            () = replaced => Err(Refusal::Interrupted),
        }
    }

    /// Sends a request to `node`. A transport failure becomes `NotLeader` if nothing was sent, and `Interrupted` otherwise.
    pub(super) async fn ask(
        &self,
        node: NodeId,
        ask: PeerRequest,
        patience: Duration,
    ) -> Result<PeerResponse, Refusal> {
        let Some(others) = &self.0.others else { return Err(Refusal::NotLeader) };
        match others.asker.ask(node, Request { ask: Some(ask) }, patience).await {
            Ok(PeerResponse::Refused(refusal)) => Err(refusal.read()),
            Ok(told) => Ok(told),
            Err(AskFailed::NotSent(_)) => Err(Refusal::NotLeader),
            Err(AskFailed::Unknown(_)) => Err(Refusal::Interrupted),
        }
    }
}

/// The effect of retrying a request whose first copy may have been accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Copies {
    /// It runs again.
    Anew,
    /// It is known by its id, adds nothing to what the first one did, and is answered as that was.
    InvocationRef,
    /// It changes nothing.
    Look,
    /// It changes nothing, and waits as long as the first one would have.
    Wait,
}

/// Whether an invocation changes nothing and leaves no record, so that any number of copies does no harm.
pub(super) fn is_read(invoke: &Invoke) -> bool {
    let reads =
        |target: &Target| target.form() == Form::Turn && target.access() == Access::Shared && target.key.is_some();
    invoke.target.as_ref().is_some_and(reads) && invoke.idempotency_key.is_none() && invoke.execute_at == 0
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

/// Whether other requests may ask for the same invocation.
fn shares_its_id(invoke: &Invoke) -> bool {
    invoke.idempotency_key.is_some() || invoke.target.as_ref().is_some_and(|target| target.run_object().is_some())
}

pub(super) fn known(id: InvocationId) -> InvocationRef {
    InvocationRef { id: Bytes::copy_from_slice(&id.to_bytes()) }
}

/// The search for a partition's leader, for one request.
struct Search<'a> {
    engine: &'a Engine,
    partition: PartitionId,
    /// Whether the answer may take as long as an invocation does.
    waits: bool,
    /// The time since which no leader could answer. The leader timeout counts from here, however long the request has awaited its
    /// result.
    lost: Instant,
    /// When the last route was given.
    asked: Instant,
    /// The route that failed last, and until when it is not tried again.
    failed: Option<(Route, Instant)>,
    /// The last pause for a leader that had too much to do.
    busy: Duration,
}

impl<'a> Search<'a> {
    fn new(engine: &'a Engine, partition: PartitionId, waits: bool) -> Self {
        let (now, waits) = (Instant::now(), waits && engine.keeps(Rule::WaitsLast));
        Self { engine, partition, waits, lost: now, asked: now, failed: None, busy: PAUSE }
    }

    /// Returns the next route to try, or `Nobody` after the leader timeout.
    async fn next(&mut self) -> Route {
        let cluster = &self.engine.0.cluster;
        let patience = self.engine.0.others.as_ref().map(|others| others.leader_patience);
        let until = self.lost + patience.unwrap_or(config::LEADER_PATIENCE);
        let mut changes = cluster.changes();
        loop {
            let route = cluster.route(self.partition);
            let now = Instant::now();
            let tried = self.failed.filter(|(failed, until)| *failed == route && *until > now);
            if route != Route::Nobody && tried.is_none() {
                self.asked = now;
                return route;
            }
            if now >= until {
                return Route::Nobody;
            }
            tokio::select! {
                biased;
                changed = changes.changed() => {
                    if changed.is_err() {
                        return Route::Nobody;
                    }
                }
                () = tokio::time::sleep_until(tried.map_or(until, |(_, at)| at.min(until))) => {}
            }
        }
    }

    /// Records the outcome of trying `route`. Returns the final answer, or `None` if the request must be retried. `interrupted`
    /// means that an earlier leader may have accepted it.
    fn ended<T>(&mut self, route: Route, interrupted: bool, asked: Result<T, Refusal>) -> Option<Result<T, Refusal>> {
        let now = Instant::now();
        let going = matches!(asked, Err(Refusal::ShuttingDown)) && !self.engine.0.cluster.is_alone();
        match asked {
            Err(Refusal::NotLeader) => {}
            // A node that shuts down gives up its leaderships.
            Err(refusal) if going || refusal == Refusal::Interrupted => {
                if self.waits && now - self.asked >= HELD {
                    self.lost = now;
                }
            }
            // All interrupted requests reach the new leader at once, so retry if it is overloaded.
            Err(Refusal::Overloaded) if interrupted => {
                if self.waits {
                    self.lost = now;
                }
                self.busy = (self.busy * 2).min(BUSY_PAUSE_MAX);
                let spread = random::u64() % (Millis::of(self.busy) / 2);
                self.failed = Some((route, now + self.busy / 2 + Duration::from_millis(spread)));
                return None;
            }
            result => return Some(result),
        }
        self.failed = Some((route, now + PAUSE));
        if let Route::There(node) = route {
            self.engine.0.cluster.leads_not(self.partition, node);
        }
        None
    }
}

#[cfg(test)]
mod tests;
