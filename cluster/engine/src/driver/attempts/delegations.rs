//! Runs attempts on a node that has their code.
//!
//! A flow stays on the code version that it started on. During an upgrade, the partition's leader may lack that
//! version. The leader then *delegates* the attempt to a node that has it. Only user code runs there: commands still go
//! through the leader's log, and the leader forwards notifications. Every command carries the term and attempt number,
//! so a superseded attempt has no effect (decision 0009).
//!
//! A delegation lasts as long as its two tasks ([`crate::transport::delegation`]). If either ends or lags too far, its channel
//! closes. The leader then starts a new attempt, and the delegate drops the old one.

mod entries;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_host::{AttemptRef, HostEvent, Refusal, StartAttempt};
use abide_model::command::{AttemptFailed, Body, Command, Form, Next};
use abide_model::error::NO_CODE;
use abide_model::handover::DrainMode;
use abide_model::id::{InvocationId, NodeId, ObjectId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::JournalRow;
use abide_sdk::Registry;
use abide_sdk::host::{LatestState, ObjectVersion, StateSender};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Attempts;
use super::finishing::RunningFlow;
use super::shared::{DelegateKind, shared_object};
use crate::cluster::Cluster;
use crate::cluster::wire::{CodeStatus, DelegatedVersion, NodeStatus};
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::load::{self, journal};
use crate::driver::replicas::Replicas;
pub(crate) use entries::{DelegatedCollections, UnsentVersion};

/// Maximum number of queued messages to or from one attempt. Exceeding it ends the delegation.
const QUEUED_MAX: usize = 4_096;
/// Maximum number of attempts delegated to one node. Each holds a request open, and two nodes allow only 4,096 of those.
/// Further attempts wait as if no node had their code.
const DELEGATED_MAX: usize = 1_024;
/// Largest attempt that is delegated, with its journal, state and entries: it travels as one request. A larger one waits for
/// its code here.
const DELEGATION_BYTES_MAX: usize = 30 << 20;
/// Delay before the attempt that follows a broken delegation.
const PAUSE_MS: u64 = 500;
/// Attempts of a flow per warning about a recall. A flow that polls a busy object is recalled in every attempt.
const ATTEMPTS_PER_WARNING: u32 = 16;

/// An event from the leader's log for a delegated attempt.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AttemptEvent {
    /// The machine appended an entry to its journal.
    Entry { index: u32, entry: JournalRow },
    /// The attempt's proposal is durable.
    Durable,
    /// The attempt must end, because the delegator hands over or stops.
    Finish(DrainMode),
}

/// An attempt for another node and its later events. Dropping the receiver ends the delegation.
pub struct Delegation {
    pub(crate) start: StartAttempt,
    pub(crate) collections: DelegatedCollections,
    pub(crate) events: mpsc::Receiver<AttemptEvent>,
}

/// Sends a delegation to a node.
pub(crate) type DelegationSender = Arc<dyn Fn(NodeId, Delegation) + Send + Sync>;

/// An event from another node or from a delegation's task.
pub(crate) enum DelegationEvent {
    /// Runs an attempt and sends its commands to `commands`. Closing that channel ends the delegation.
    Accept { start: Box<StartAttempt>, collections: DelegatedCollections, commands: mpsc::Sender<Body> },
    /// Events from the leader's log for an accepted attempt.
    AttemptEvent {
        id: InvocationId,
        attempt: u32,
        events: Vec<AttemptEvent>,
        version: Option<DelegatedVersion>,
        responder: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Commands from a delegated attempt.
    AttemptCommands {
        id: InvocationId,
        attempt: u32,
        bodies: Vec<Body>,
        responder: oneshot::Sender<Result<(), Refusal>>,
    },
}

/// An attempt that another node runs.
struct DelegatedAttempt {
    to: NodeId,
    term: u64,
    attempt: u32,
    incarnation: u64,
    /// `None` after the channel overflowed, or the attempt was recalled.
    events: Option<mpsc::Sender<AttemptEvent>>,
    /// Whether the leader stopped the attempt because it would use old entries.
    is_recalled: bool,
}

impl DelegatedAttempt {
    /// Returns the failure that records the end of the delegation in the invocation's history.
    fn failure(&self, partition: PartitionId) -> Failure {
        let to = self.to;
        let text = if self.is_recalled {
            format!(
                "{NO_CODE}: the object changed, so this shared flow restarts on {to} and aborts its running steps; \
                 if a step never ends, let a node with its code lead: `abide cluster leader pin {partition} {to}`"
            )
        } else {
            format!("{NO_CODE}: {to}, which has the code of the attempt, let go of it; another one begins")
        };
        Failure::new(u32::from(NO_CODE.0), text)
    }
}

/// An attempt that runs here for another node.
struct AcceptedAttempt {
    attempt: u32,
    flow: RunningFlow,
    /// `None` after the channel overflowed.
    commands: Option<mpsc::Sender<Body>>,
    shared: Option<AcceptedObject>,
}

/// The object of an accepted shared flow.
struct AcceptedObject {
    id: ObjectId,
    versions: StateSender,
}

/// All delegations of one driver, in both directions.
pub(super) struct Delegations {
    registry: Registry,
    /// The code versions that this node advertises.
    code: Vec<CodeStatus>,
    delegator: Option<DelegationSender>,
    /// This driver's share of [`DELEGATED_MAX`].
    delegated_max: usize,
    delegated: BTreeMap<InvocationId, DelegatedAttempt>,
    accepted: BTreeMap<InvocationId, AcceptedAttempt>,
}

impl Delegations {
    pub(super) fn new(registry: &Registry, delegator: Option<DelegationSender>, drivers: usize) -> Self {
        let status = |descriptor: &abide_sdk::service::ServiceDescriptor, current| CodeStatus {
            service: descriptor.name.clone(),
            version: descriptor.version.clone(),
            current,
        };
        let current = registry.bound().map(|service| status(service.descriptor(), true));
        let kept = registry.bound_kept().map(|service| status(service.descriptor(), false));
        let code = current.chain(kept).collect();
        let delegated_max = DELEGATED_MAX / drivers;
        Self {
            registry: registry.clone(),
            code,
            delegator,
            delegated_max,
            delegated: BTreeMap::new(),
            accepted: BTreeMap::new(),
        }
    }

    pub(super) fn is_delegated(&self, id: InvocationId) -> bool {
        self.delegated.contains_key(&id)
    }

    pub(super) fn code(&self) -> Vec<CodeStatus> {
        self.code.clone()
    }

    pub(super) fn accepted(&self) -> usize {
        self.accepted.len()
    }

    pub(super) fn accepted_flows(&mut self) -> impl Iterator<Item = (InvocationId, &mut RunningFlow)> {
        self.accepted.iter_mut().map(|(id, accepted)| (*id, &mut accepted.flow))
    }

    fn has_code(&self, service: &str, version: Option<&str>) -> bool {
        match version {
            Some(version) => self.registry.version(service, version).is_some(),
            None => self.registry.get(service).is_some(),
        }
    }

    /// Returns a node that has the attempt's code, if this node lacks it.
    fn choose_delegate(&self, cluster: &Cluster, start: &StartAttempt) -> Option<NodeId> {
        let service = &start.work.target.service;
        let version = start.version.as_deref();
        if self.delegator.is_none() || start.work.target.form() != Form::Flow || self.has_code(service, version) {
            return None;
        }
        // Another node cannot read the journal in this node's store.
        if start.stored.is_some() || bytes(start) > DELEGATION_BYTES_MAX {
            return None;
        }
        let has_code = |status: &NodeStatus| {
            status
                .code
                .iter()
                .any(|code| code.service == *service && version.map_or(code.current, |version| code.version == version))
        };
        let has_room = |node: NodeId| {
            self.delegated.values().filter(|delegated| delegated.to == node).count() < self.delegated_max
        };
        let reports = cluster.statuses();
        let now = Instant::now();
        let mut able: Vec<NodeId> = reports
            .iter()
            .filter(|(node, report)| {
                **node != cluster.node()
                    && report.is_alive(now)
                    && !report.status.stopping
                    && has_code(&report.status)
                    && has_room(**node)
            })
            .map(|(node, _)| *node)
            .collect();
        let mut number = start.work.id.unique;
        if start.collections.is_some() {
            let replicates = |node: &NodeId| has_replica(&reports[node].status, start.partition);
            if able.iter().any(replicates) {
                able.retain(replicates);
            }
            // A delegate refuses while its replica lags, so the next attempt tries another one.
            number = number.wrapping_add(start.attempt.into());
        }
        // Spread the attempts over the candidates.
        let number = number % u128::try_from(able.len().max(1)).unwrap_or(1);
        able.get(usize::try_from(number).unwrap_or(0)).copied()
    }

    fn delegate(&mut self, to: NodeId, start: StartAttempt, collections: DelegatedCollections) {
        let Some(delegator) = &self.delegator else { return };
        let (sender, events) = mpsc::channel(QUEUED_MAX);
        let StartAttempt { term, attempt, .. } = start;
        let incarnation = start.work.incarnation;
        let delegated = DelegatedAttempt { to, term, attempt, incarnation, events: Some(sender), is_recalled: false };
        self.delegated.insert(start.work.id, delegated);
        delegator(to, Delegation { start, collections, events });
    }

    /// Forwards an event to the delegate of its attempt. Returns `false` if the event is for a local thread.
    pub(super) fn forward(&mut self, invocation: InvocationId, event: &HostEvent) -> bool {
        let Some(delegated) = self.delegated.get_mut(&invocation) else { return false };
        let (attempt, event) = match event {
            HostEvent::Notify { attempt, index, entry, .. } => {
                (*attempt, AttemptEvent::Entry { index: *index, entry: entry.clone() })
            }
            HostEvent::Appended { attempt, .. } => (*attempt, AttemptEvent::Durable),
            HostEvent::Finish { attempt, drain_mode } => (attempt.number(), AttemptEvent::Finish(*drain_mode)),
            _ => return false,
        };
        if attempt == delegated.attempt
            && delegated.events.as_ref().is_some_and(|sender| sender.try_send(event).is_err())
        {
            delegated.events = None;
        }
        true
    }

    /// Passes a version of its object to an accepted flow. Returns a refusal if the replica is missing or lags.
    fn receive(
        &self,
        id: InvocationId,
        attempt: u32,
        version: DelegatedVersion,
        replicas: &Replicas,
    ) -> Result<Option<Refusal>, Fatal> {
        let accepted = self.accepted.get(&id).filter(|accepted| accepted.attempt == attempt);
        let Some(object) = accepted.and_then(|accepted| accepted.shared.as_ref()) else { return Ok(None) };
        let partition = replicas.partition_of(id.partition_key);
        object.versions.send(match version.applied {
            None => version.into_received(object.id.clone()),
            Some(_) if !replicas.is_readable(partition) => return Ok(Some(Refusal::NotFound)),
            // The delegator repeats the batch.
            Some(index) if replicas.partition(partition).applied_index() < index => {
                return Ok(Some(Refusal::Overloaded));
            }
            Some(_) => {
                let (fields, collections) =
                    check_read(partition, load::state(replicas.view(partition), &object.id, false))?;
                ObjectVersion { fields, collections }
            }
        });
        Ok(None)
    }

    /// Ends an attempt, and stops it on the delegate if it was delegated.
    pub(super) fn end(&mut self, invocation: InvocationId) {
        self.delegated.remove(&invocation);
    }

    /// Stops a delegated attempt that would use old entries. The next tick starts another one.
    fn recall(&mut self, invocation: InvocationId) {
        if let Some(delegated) = self.delegated.get_mut(&invocation) {
            delegated.events = None;
            delegated.is_recalled = true;
        }
    }

    /// Ends the delegations that match `of`, in both directions.
    pub(super) fn abandon(&mut self, of: impl Fn(InvocationId) -> bool) {
        self.delegated.retain(|id, _| !of(*id));
        self.accepted.retain(|id, _| !of(*id));
    }

    pub(super) fn send_to_delegator(&mut self, body: Body) {
        let Some((id, attempt)) = attempt_of(&body) else { return };
        if let Some(accepted) = self.accepted.get_mut(&id)
            && accepted.attempt == attempt
            && accepted.commands.as_ref().is_some_and(|sender| sender.try_send(body).is_err())
        {
            accepted.commands = None;
        }
    }

    /// Removes and returns the delegated and the accepted attempts whose channel has closed.
    fn take_broken(&mut self) -> (Vec<(InvocationId, DelegatedAttempt)>, Vec<InvocationId>) {
        let gone = |delegated: &DelegatedAttempt| delegated.events.as_ref().is_none_or(mpsc::Sender::is_closed);
        let delegated = self.delegated.extract_if(.., |_, delegated| gone(delegated)).collect();
        let gone = |accepted: &AcceptedAttempt| accepted.commands.as_ref().is_none_or(mpsc::Sender::is_closed);
        let accepted = self.accepted.extract_if(.., |_, accepted| gone(accepted)).map(|(id, _)| id).collect();
        (delegated, accepted)
    }
}

fn has_replica(status: &NodeStatus, partition: PartitionId) -> bool {
    status.replicas.iter().any(|replica| replica.partition == partition.0)
}

/// Returns the invocation and the attempt that produced a command, if an attempt did.
pub(crate) fn attempt_of(body: &Body) -> Option<(InvocationId, u32)> {
    let (id, attempt) = match body {
        Body::Append(append) => (&append.id, append.attempt),
        Body::AttemptFailed(failed) if failed.accept.is_none() => (&failed.id, failed.attempt),
        Body::Yield(order) => (&order.attempt.id, order.attempt.attempt),
        _ => return None,
    };
    Some((InvocationId::from_bytes(id)?, attempt))
}

/// Estimates the bytes of an attempt's input, journal and state.
pub(super) fn bytes(start: &StartAttempt) -> usize {
    const HEAD: usize = 64;
    let journal: usize = start.journal.iter().map(|entry| entry.payload.len() + HEAD).sum();
    let fields: usize = start.fields.iter().map(|(field, value)| field.len() + value.len() + HEAD).sum();
    start.work.input.len() + journal + fields
}

impl Attempts {
    /// Runs an attempt here, or delegates it if only another node has its code.
    pub(super) fn run_or_delegate(
        &mut self,
        mut start: StartAttempt,
        replicas: &Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        if start.stored.is_some() && !self.delegations.has_code(&start.work.target.service, start.version.as_deref()) {
            // Another node cannot read this node's store.
            journal::load_whole(&mut start, DELEGATION_BYTES_MAX);
        }
        let invocation = start.work.id;
        self.delegations.end(invocation);
        let partition = start.partition;
        if let Some(node) = self.delegations.choose_delegate(&self.cluster, &start) {
            let has_replica =
                self.cluster.statuses().get(&node).is_some_and(|report| has_replica(&report.status, partition));
            let delegate = if has_replica { DelegateKind::WithReplica } else { DelegateKind::WithoutReplica };
            let collections = DelegatedCollections::read(replicas.view(partition), &start, has_replica);
            if let Some(collections) = check_read(partition, collections)? {
                tracing::debug!(%invocation, %node, version = start.version, "delegating an attempt to a node with its code");
                self.metrics.attempt_lent();
                check_read(
                    partition,
                    self.shared_flows.add_delegated(&start, replicas.view(partition), &collections, delegate),
                )?;
                self.delegations.delegate(node, start, collections);
                return Ok(());
            }
        }
        // This attempt replaces one that came from the previous leader.
        self.delegations.accepted.remove(&invocation);
        check_read(partition, self.shared_flows.add_local(&mut start, replicas.view(partition)))?;
        host.push(invocation.partition_key, HostEvent::Start(Box::new(start)));
        Ok(())
    }

    /// Sends a command to the leader that delegated its attempt. Drops other commands.
    pub(crate) fn send_to_delegator(&mut self, body: Body) {
        self.delegations.send_to_delegator(body);
    }

    /// Retries delegated attempts and aborts accepted ones whose channel has closed.
    pub(crate) fn end_broken_delegations(
        &mut self,
        replicas: &mut Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        let (delegated, accepted) = self.delegations.take_broken();
        for (invocation, delegation) in delegated {
            let DelegatedAttempt { term, attempt, incarnation, is_recalled, .. } = delegation;
            let partition = replicas.partition_of(invocation.partition_key);
            let failure = delegation.failure(partition);
            if is_recalled && attempt.is_multiple_of(ATTEMPTS_PER_WARNING) {
                let cause = &failure.message;
                tracing::warn!(%invocation, attempt, %cause, "restarted a lent shared flow");
            }
            let body = Body::AttemptFailed(AttemptFailed {
                id: Bytes::copy_from_slice(&invocation.to_bytes()),
                accept: None,
                term,
                attempt,
                failure: Some(failure),
                next: Some(Next::RetryAfter(PAUSE_MS)),
                incarnation,
                uncounted: true,
                registered: None,
                retries: None,
            });
            self.submit_delegated(partition, body, replicas)?;
        }
        for invocation in accepted {
            host.push(invocation.partition_key, HostEvent::Abort { invocation, object: None });
        }
        Ok(())
    }

    pub(crate) fn on_delegation_event(
        &mut self,
        event: DelegationEvent,
        replicas: &mut Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        match event {
            DelegationEvent::Accept { mut start, collections, commands } => {
                let partition = start.partition;
                let replica = replicas.is_readable(partition).then(|| replicas.view(partition));
                if check_read(partition, collections.attach(&mut start, replica))? {
                    self.accept(start, commands, replicas, host);
                }
            }
            DelegationEvent::AttemptEvent { id, attempt, events, version, responder } => {
                let refusal =
                    version.map_or(Ok(None), |version| self.delegations.receive(id, attempt, version, replicas))?;
                let _ = responder.send(refusal.map_or_else(|| self.notify_accepted(id, attempt, events, host), Err));
            }
            DelegationEvent::AttemptCommands { id, attempt, bodies, responder } => {
                let partition = replicas.partition_of(id.partition_key);
                let has_leader = replicas.leads(partition) || self.is_draining(id);
                if !has_leader
                    || self.delegations.delegated.get(&id).is_none_or(|delegated| delegated.attempt != attempt)
                {
                    let _ = responder.send(Err(Refusal::NotFound));
                    return Ok(());
                }
                for body in bodies {
                    if self.shared_flows.uses_old_entries(id, &body) {
                        self.delegations.recall(id);
                        let _ = responder.send(Err(Refusal::NotFound));
                        return Ok(());
                    }
                    self.submit_delegated(partition, body, replicas)?;
                }
                let _ = responder.send(Ok(()));
            }
        }
        Ok(())
    }

    fn submit_delegated(&mut self, partition: PartitionId, body: Body, replicas: &mut Replicas) -> Result<(), Fatal> {
        self.relay(body).map_or(Ok(()), |body| replicas.propose(partition, Command::new(body)))
    }

    /// Runs an attempt for another node. A refusal drops the channel, which ends the delegation.
    fn accept(
        &mut self,
        mut start: Box<StartAttempt>,
        commands: mpsc::Sender<Body>,
        replicas: &Replicas,
        host: &mut HostQueue,
    ) {
        let has_code = self.delegations.has_code(&start.work.target.service, start.version.as_deref());
        if replicas.leads(start.partition) || !has_code || !self.may_accept {
            return;
        }
        let invocation = start.work.id;
        let object = shared_object(&start).cloned();
        let shared =
            object.map(|id| AcceptedObject { id, versions: start.latest.insert(LatestState::default()).sender() });
        // This attempt replaces one that is draining on this node.
        self.end(invocation);
        let flow = RunningFlow::new(AttemptRef::of(&start), &start.work.target);
        let accepted = AcceptedAttempt { attempt: start.attempt, flow, commands: Some(commands), shared };
        self.delegations.accepted.insert(invocation, accepted);
        host.push(invocation.partition_key, HostEvent::Start(start));
    }

    #[inline]
    pub(crate) fn is_accepted(&self, invocation: InvocationId, attempt: u32) -> bool {
        self.delegations.accepted.get(&invocation).is_some_and(|accepted| accepted.attempt == attempt)
    }

    fn notify_accepted(
        &mut self,
        invocation: InvocationId,
        attempt: u32,
        events: Vec<AttemptEvent>,
        host: &mut HostQueue,
    ) -> Result<(), Refusal> {
        if !self.is_accepted(invocation, attempt) {
            return Err(Refusal::NotFound);
        }
        for event in events {
            let event = match event {
                AttemptEvent::Entry { index, entry } => HostEvent::Notify { invocation, attempt, index, entry },
                AttemptEvent::Durable => HostEvent::Appended { invocation, attempt },
                AttemptEvent::Finish(drain_mode) => {
                    let accepted = self.delegations.accepted.get_mut(&invocation);
                    let Some(event) = accepted.and_then(|accepted| accepted.flow.drain(drain_mode)) else { continue };
                    event
                }
            };
            self.notify(invocation, event, host);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
