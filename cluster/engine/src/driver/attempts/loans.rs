//! Runs attempts on a node that has their code.
//!
//! A flow stays on the code version that it started on. During an upgrade, the partition's leader may lack that
//! version. The leader then *lends* the attempt to a node that has it. Only user code runs there: commands still go
//! through the leader's log, and the leader forwards notifications. Every command carries the term and attempt number,
//! so a superseded attempt has no effect (decision 0009).
//!
//! A loan lasts as long as its two tasks ([`crate::transport::loan`]). If either ends or lags too far, its channel
//! closes. The leader then starts a new attempt, and the borrower drops the old one.

mod entries;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_host::{AttemptRef, HostEvent, Refusal, StartAttempt};
use abide_model::command::{AttemptFailed, Body, Command, Form, Next};
use abide_model::error::NO_CODE;
use abide_model::handover::Urgency;
use abide_model::id::{InvocationId, NodeId, ObjectId, PartitionId};
use abide_model::level;
use abide_model::protocol::Failure;
use abide_model::table::JournalRow;
use abide_sdk::Registry;
use abide_sdk::attempt::{LatestState, ObjectVersion, StateSender};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Attempts;
use super::finishing::RunningFlow;
use super::shared::{BorrowerKind, shared_object};
use crate::cluster::Cluster;
use crate::cluster::wire::{CodeStatus, LentVersion, NodeStatus};
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::load::{self, journal};
use crate::driver::replicas::Replicas;
pub(crate) use entries::{LentCollections, UnsentVersion};

/// Maximum number of queued messages to or from one attempt. Exceeding it ends the loan.
const QUEUED_MAX: usize = 4_096;
/// Maximum number of attempts lent to one node. Each holds a request open, and two nodes allow only 4,096 of those.
/// Further attempts wait as if no node had their code.
const LENT_MAX: usize = 1_024;
/// Largest attempt that is lent, with its journal, state and entries: it travels as one request. A larger one waits for
/// its code here. Builds before feature level 9 accept requests of up to 32 MiB.
const LOAN_BYTES_MAX: usize = 30 << 20;
/// Delay before the attempt that follows a broken loan.
const PAUSE_MS: u64 = 500;
/// Attempts of a flow per warning about a recall. A flow that polls a busy object is recalled in every attempt.
const ATTEMPTS_PER_WARNING: u32 = 16;

/// An event from the leader's log for a lent attempt.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AttemptEvent {
    /// The machine appended an entry to its journal.
    Entry { index: u32, entry: JournalRow },
    /// The attempt's proposal is durable.
    Durable,
    /// The attempt must end, because the lender hands over or stops.
    Finish(Urgency),
}

/// An attempt for another node and its later events. Dropping the receiver ends the loan.
pub struct Loan {
    pub(crate) start: StartAttempt,
    pub(crate) collections: LentCollections,
    pub(crate) events: mpsc::Receiver<AttemptEvent>,
}

/// Sends a loan to a node.
pub(crate) type Lender = Arc<dyn Fn(NodeId, Loan) + Send + Sync>;

/// An event from another node or from a loan's task.
pub(crate) enum LoanEvent {
    /// Runs an attempt and sends its commands to `commands`. Closing that channel ends the loan.
    Borrow { start: Box<StartAttempt>, collections: LentCollections, commands: mpsc::Sender<Body> },
    /// Events from the leader's log for a borrowed attempt.
    AttemptEvent {
        id: InvocationId,
        attempt: u32,
        events: Vec<AttemptEvent>,
        version: Option<LentVersion>,
        responder: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Commands from a lent attempt.
    AttemptCommands {
        id: InvocationId,
        attempt: u32,
        bodies: Vec<Body>,
        responder: oneshot::Sender<Result<(), Refusal>>,
    },
}

/// An attempt that another node runs.
struct Lent {
    to: NodeId,
    term: u64,
    attempt: u32,
    incarnation: u64,
    /// `None` after the channel overflowed, or the attempt was recalled.
    events: Option<mpsc::Sender<AttemptEvent>>,
    /// Whether the leader stopped the attempt because it would use old entries.
    is_recalled: bool,
}

impl Lent {
    /// Returns the failure that records the end of the loan in the invocation's history.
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
struct Borrowed {
    attempt: u32,
    flow: RunningFlow,
    /// `None` after the channel overflowed.
    commands: Option<mpsc::Sender<Body>>,
    shared: Option<BorrowedObject>,
}

/// The object of a borrowed shared flow.
struct BorrowedObject {
    id: ObjectId,
    versions: StateSender,
}

/// All loans of one driver, in both directions.
pub(super) struct Loans {
    registry: Registry,
    /// The code versions that this node advertises.
    code: Vec<CodeStatus>,
    lender: Option<Lender>,
    /// This driver's share of [`LENT_MAX`].
    lent_max: usize,
    lent: BTreeMap<InvocationId, Lent>,
    borrowed: BTreeMap<InvocationId, Borrowed>,
}

impl Loans {
    pub(super) fn new(registry: &Registry, lender: Option<Lender>, drivers: usize) -> Self {
        let status = |descriptor: &abide_sdk::service::ServiceDescriptor, current| CodeStatus {
            service: descriptor.name.clone(),
            version: descriptor.version.clone(),
            current,
        };
        let current = registry.bound().map(|service| status(service.descriptor(), true));
        let kept = registry.bound_kept().map(|service| status(service.descriptor(), false));
        let code = current.chain(kept).collect();
        let lent_max = LENT_MAX / drivers;
        Self { registry: registry.clone(), code, lender, lent_max, lent: BTreeMap::new(), borrowed: BTreeMap::new() }
    }

    pub(super) fn is_lent(&self, id: InvocationId) -> bool {
        self.lent.contains_key(&id)
    }

    pub(super) fn code(&self) -> Vec<CodeStatus> {
        self.code.clone()
    }

    pub(super) fn borrowed(&self) -> usize {
        self.borrowed.len()
    }

    pub(super) fn borrowed_flows(&mut self) -> impl Iterator<Item = (InvocationId, &mut RunningFlow)> {
        self.borrowed.iter_mut().map(|(id, borrowed)| (*id, &mut borrowed.flow))
    }

    fn has_code(&self, service: &str, version: Option<&str>) -> bool {
        match version {
            Some(version) => self.registry.version(service, version).is_some(),
            None => self.registry.get(service).is_some(),
        }
    }

    /// Returns a node that has the attempt's code, if this node lacks it.
    fn choose_borrower(&self, cluster: &Cluster, start: &StartAttempt) -> Option<NodeId> {
        let service = &start.work.target.service;
        let version = start.version.as_deref();
        if self.lender.is_none() || start.work.target.form() != Form::Flow || self.has_code(service, version) {
            return None;
        }
        // Another node cannot read the journal in this node's store.
        if start.stored.is_some() || bytes(start) > LOAN_BYTES_MAX {
            return None;
        }
        let has_code = |status: &NodeStatus| {
            status
                .code
                .iter()
                .any(|code| code.service == *service && version.map_or(code.current, |version| code.version == version))
        };
        let has_room = |node: NodeId| self.lent.values().filter(|lent| lent.to == node).count() < self.lent_max;
        let reports = cluster.statuses();
        let now = Instant::now();
        // Earlier builds would ignore the collections of a loan.
        let reads_entries = |status: &NodeStatus| {
            start.collections.is_none() || status.features >= u32::from(level::COLLECTION_CHANGES)
        };
        let mut able: Vec<NodeId> = reports
            .iter()
            .filter(|(node, report)| {
                **node != cluster.node()
                    && report.is_alive(now)
                    && !report.status.stopping
                    && has_code(&report.status)
                    && reads_entries(&report.status)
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
            // A borrower refuses while its replica lags, so the next attempt tries another one.
            number = number.wrapping_add(start.attempt.into());
        }
        // Spread the attempts over the candidates.
        let number = number % u128::try_from(able.len().max(1)).unwrap_or(1);
        able.get(usize::try_from(number).unwrap_or(0)).copied()
    }

    fn lend(&mut self, to: NodeId, start: StartAttempt, collections: LentCollections) {
        let Some(lender) = &self.lender else { return };
        let (sender, events) = mpsc::channel(QUEUED_MAX);
        let StartAttempt { term, attempt, .. } = start;
        let incarnation = start.work.incarnation;
        let lent = Lent { to, term, attempt, incarnation, events: Some(sender), is_recalled: false };
        self.lent.insert(start.work.id, lent);
        lender(to, Loan { start, collections, events });
    }

    /// Forwards an event to the borrower of its attempt. Returns `false` if the event is for a local thread.
    pub(super) fn forward(&mut self, invocation: InvocationId, event: &HostEvent) -> bool {
        let Some(lent) = self.lent.get_mut(&invocation) else { return false };
        let (attempt, event) = match event {
            HostEvent::Notify { attempt, index, entry, .. } => {
                (*attempt, AttemptEvent::Entry { index: *index, entry: entry.clone() })
            }
            HostEvent::Appended { attempt, .. } => (*attempt, AttemptEvent::Durable),
            HostEvent::Finish { attempt, urgency } => (attempt.number(), AttemptEvent::Finish(*urgency)),
            _ => return false,
        };
        if attempt == lent.attempt && lent.events.as_ref().is_some_and(|sender| sender.try_send(event).is_err()) {
            lent.events = None;
        }
        true
    }

    /// Passes a version of its object to a borrowed flow. Returns a refusal if the replica is missing or lags.
    fn receive(
        &self,
        id: InvocationId,
        attempt: u32,
        version: LentVersion,
        replicas: &Replicas,
    ) -> Result<Option<Refusal>, Fatal> {
        let borrowed = self.borrowed.get(&id).filter(|borrowed| borrowed.attempt == attempt);
        let Some(object) = borrowed.and_then(|borrowed| borrowed.shared.as_ref()) else { return Ok(None) };
        let partition = replicas.partition_of(id.partition_key);
        object.versions.send(match version.applied {
            None => version.into_received(object.id.clone()),
            Some(_) if !replicas.is_readable(partition) => return Ok(Some(Refusal::NotFound)),
            // The lender repeats the batch.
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

    /// Ends an attempt, and stops it on the borrower if it was lent.
    pub(super) fn end(&mut self, invocation: InvocationId) {
        self.lent.remove(&invocation);
    }

    /// Stops a lent attempt that would use old entries. The next tick starts another one.
    fn recall(&mut self, invocation: InvocationId) {
        if let Some(lent) = self.lent.get_mut(&invocation) {
            lent.events = None;
            lent.is_recalled = true;
        }
    }

    /// Ends the loans that match `of`, in both directions.
    pub(super) fn abandon(&mut self, of: impl Fn(InvocationId) -> bool) {
        self.lent.retain(|id, _| !of(*id));
        self.borrowed.retain(|id, _| !of(*id));
    }

    pub(super) fn send_to_lender(&mut self, body: Body) {
        let Some((id, attempt)) = attempt_of(&body) else { return };
        if let Some(borrowed) = self.borrowed.get_mut(&id)
            && borrowed.attempt == attempt
            && borrowed.commands.as_ref().is_some_and(|sender| sender.try_send(body).is_err())
        {
            borrowed.commands = None;
        }
    }

    /// Removes and returns the lent and the borrowed attempts whose channel has closed.
    fn take_broken(&mut self) -> (Vec<(InvocationId, Lent)>, Vec<InvocationId>) {
        let gone = |lent: &Lent| lent.events.as_ref().is_none_or(mpsc::Sender::is_closed);
        let lent = self.lent.extract_if(.., |_, lent| gone(lent)).collect();
        let gone = |borrowed: &Borrowed| borrowed.commands.as_ref().is_none_or(mpsc::Sender::is_closed);
        let borrowed = self.borrowed.extract_if(.., |_, borrowed| gone(borrowed)).map(|(id, _)| id).collect();
        (lent, borrowed)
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
    /// Runs an attempt here, or lends it if only another node has its code.
    pub(super) fn run_or_lend(
        &mut self,
        mut start: StartAttempt,
        replicas: &Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        if start.stored.is_some() && !self.loans.has_code(&start.work.target.service, start.version.as_deref()) {
            // Another node cannot read this node's store.
            journal::load_whole(&mut start, LOAN_BYTES_MAX);
        }
        let invocation = start.work.id;
        self.loans.end(invocation);
        let partition = start.partition;
        if let Some(node) = self.loans.choose_borrower(&self.cluster, &start) {
            let has_replica =
                self.cluster.statuses().get(&node).is_some_and(|report| has_replica(&report.status, partition));
            let borrower = match self.cluster.statuses().get(&node).map_or(0, |report| report.status.features) {
                features if features < level::LENT_VERSIONS.into() => BorrowerKind::OlderBuild,
                _ if has_replica => BorrowerKind::WithReplica,
                _ => BorrowerKind::WithoutReplica,
            };
            let collections = LentCollections::read(replicas.view(partition), &start, has_replica);
            if let Some(collections) = check_read(partition, collections)? {
                tracing::debug!(%invocation, %node, version = start.version, "lending an attempt to a node with its code");
                self.metrics.attempt_lent();
                check_read(
                    partition,
                    self.shared_flows.add_lent(&start, replicas.view(partition), &collections, borrower),
                )?;
                self.loans.lend(node, start, collections);
                return Ok(());
            }
        }
        // This attempt replaces one that was borrowed from the previous leader.
        self.loans.borrowed.remove(&invocation);
        check_read(partition, self.shared_flows.add_local(&mut start, replicas.view(partition)))?;
        host.push(invocation.partition_key, HostEvent::Start(Box::new(start)));
        Ok(())
    }

    /// Sends a command to the leader that lent its attempt. Drops other commands.
    pub(crate) fn send_to_lender(&mut self, body: Body) {
        self.loans.send_to_lender(body);
    }

    /// Retries lent attempts and aborts borrowed ones whose channel has closed.
    pub(crate) fn end_broken_loans(&mut self, replicas: &mut Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let (lent, borrowed) = self.loans.take_broken();
        for (invocation, loan) in lent {
            let Lent { term, attempt, incarnation, is_recalled, .. } = loan;
            let partition = replicas.partition_of(invocation.partition_key);
            let failure = loan.failure(partition);
            if is_recalled && attempt.is_multiple_of(ATTEMPTS_PER_WARNING) {
                tracing::warn!(%invocation, attempt, cause = %failure.message, "restarted a lent shared flow");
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
            self.submit_lent(partition, body, replicas)?;
        }
        for invocation in borrowed {
            host.push(invocation.partition_key, HostEvent::Abort { invocation, object: None });
        }
        Ok(())
    }

    pub(crate) fn on_loan_event(
        &mut self,
        event: LoanEvent,
        replicas: &mut Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        match event {
            LoanEvent::Borrow { mut start, collections, commands } => {
                let partition = start.partition;
                let replica = replicas.is_readable(partition).then(|| replicas.view(partition));
                if check_read(partition, collections.attach(&mut start, replica))? {
                    self.borrow(start, commands, replicas, host);
                }
            }
            LoanEvent::AttemptEvent { id, attempt, events, version, responder } => {
                let refusal = version.map_or(Ok(None), |version| self.loans.receive(id, attempt, version, replicas))?;
                let _ = responder.send(refusal.map_or_else(|| self.notify_borrowed(id, attempt, events, host), Err));
            }
            LoanEvent::AttemptCommands { id, attempt, bodies, responder } => {
                let partition = replicas.partition_of(id.partition_key);
                let has_leader = replicas.leads(partition) || self.is_draining(id);
                if !has_leader || self.loans.lent.get(&id).is_none_or(|lent| lent.attempt != attempt) {
                    let _ = responder.send(Err(Refusal::NotFound));
                    return Ok(());
                }
                for body in bodies {
                    if self.shared_flows.uses_old_entries(id, &body) {
                        self.loans.recall(id);
                        let _ = responder.send(Err(Refusal::NotFound));
                        return Ok(());
                    }
                    self.submit_lent(partition, body, replicas)?;
                }
                let _ = responder.send(Ok(()));
            }
        }
        Ok(())
    }

    fn submit_lent(&mut self, partition: PartitionId, body: Body, replicas: &mut Replicas) -> Result<(), Fatal> {
        self.relay(body).map_or(Ok(()), |body| replicas.propose(partition, Command::new(body)))
    }

    /// Runs an attempt for another node. A refusal drops the channel, which ends the loan.
    fn borrow(
        &mut self,
        mut start: Box<StartAttempt>,
        commands: mpsc::Sender<Body>,
        replicas: &Replicas,
        host: &mut HostQueue,
    ) {
        let has_code = self.loans.has_code(&start.work.target.service, start.version.as_deref());
        if replicas.leads(start.partition) || !has_code || !self.may_borrow {
            return;
        }
        let invocation = start.work.id;
        let object = shared_object(&start).cloned();
        let shared =
            object.map(|id| BorrowedObject { id, versions: start.latest.insert(LatestState::default()).sender() });
        // This attempt replaces one that is draining on this node.
        self.end(invocation);
        let flow = RunningFlow::new(AttemptRef::of(&start), &start.work.target);
        let borrowed = Borrowed { attempt: start.attempt, flow, commands: Some(commands), shared };
        self.loans.borrowed.insert(invocation, borrowed);
        host.push(invocation.partition_key, HostEvent::Start(start));
    }

    #[inline]
    pub(crate) fn is_borrowed(&self, invocation: InvocationId, attempt: u32) -> bool {
        self.loans.borrowed.get(&invocation).is_some_and(|borrowed| borrowed.attempt == attempt)
    }

    fn notify_borrowed(
        &mut self,
        invocation: InvocationId,
        attempt: u32,
        events: Vec<AttemptEvent>,
        host: &mut HostQueue,
    ) -> Result<(), Refusal> {
        if !self.is_borrowed(invocation, attempt) {
            return Err(Refusal::NotFound);
        }
        for event in events {
            let event = match event {
                AttemptEvent::Entry { index, entry } => HostEvent::Notify { invocation, attempt, index, entry },
                AttemptEvent::Durable => HostEvent::Appended { invocation, attempt },
                AttemptEvent::Finish(urgency) => {
                    let borrowed = self.loans.borrowed.get_mut(&invocation);
                    let Some(event) = borrowed.and_then(|borrowed| borrowed.flow.urge(urgency)) else { continue };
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
