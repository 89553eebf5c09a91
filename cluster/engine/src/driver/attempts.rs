//! Starts the attempts of flows and retried turns, on this node or on one that has their code.
//!
//! An attempt needs a slot under its concurrency [`limits`] and then room in a [`memory`] budget. Both hold for the
//! whole node.

mod budgets;
mod cancelled;
mod delegations;
mod finishing;
mod held;
mod limits;
mod memory;
mod parts;
mod shared;
mod shares;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use abide_host::{AttemptRef, HostEvent};
use abide_model::command::{Access, Append, Body, Command, Form, Target};
use abide_model::effect::Work;
use abide_model::hold::{CodeSite, HoldCause};
use abide_model::id::{InvocationId, ObjectId, PartitionId};
use abide_model::quota::FLOW_MEMORY;
use abide_model::table::{InvocationRow, Invocations, Status};
use abide_model::view::View as _;
use abide_sdk::Registry;

use super::fatal::{Fatal, check_read};
use super::host::HostQueue;
use super::index::DriverIndex;
use super::load;
use super::offers::Offers;
use super::replicas::Replicas;
use super::shared::Shared;
use crate::activity::{HandlerName, UnfinishedByHandler};
use crate::cluster::Cluster;
use crate::cluster::wire::CodeStatus;
use crate::metrics::DriverMetrics;
pub(super) use budgets::{AttemptBudgets, SharedBudgets};
use delegations::Delegations;
pub(crate) use delegations::{
    AttemptEvent, DelegatedCollections, Delegation, DelegationEvent, DelegationSender, attempt_of,
};
use finishing::Finishing;
pub(crate) use finishing::{DrainingCommands, Relayer};
use held::HeldAttempts;
pub(crate) use limits::SlotLimit;
use parts::QueuedParts;
use shared::SharedFlows;

/// Attempts whose journals one pass reads, so that a restart with many flows does not delay other requests.
const STARTS_PER_PASS_MAX: usize = 256;

enum Admission {
    Granted,
    /// The flow of a named timer has its slot, and becomes due again when this confirmation has committed.
    Confirming(Box<Append>),
    Queued,
    Held {
        service: String,
    },
    /// A held attempt whose steps claim permits. It ends first, because other services may need those.
    Claiming {
        attempt: AttemptRef,
        cause: HoldCause,
    },
}

pub(super) struct Attempts {
    due: VecDeque<InvocationId>,
    /// The attempts that the entries of this pass have cancelled while they waited for a slot.
    cancelled: Vec<InvocationId>,
    /// Due attempts of shared handlers that wait for a prepared part of their object.
    held_reads: BTreeMap<ObjectId, BTreeSet<InvocationId>>,
    /// The number of this driver's attempts that hold a slot or wait for one.
    admitted: usize,
    driver: DriverIndex,
    budgets: SharedBudgets,
    held: HeldAttempts,
    parts: QueuedParts,
    offers: Offers,
    /// The number of abandoned threads whose attempts this driver has recovered.
    recovered: u64,
    /// Whether an attempt of any driver waited for memory when this one last checked.
    lacks_memory: bool,
    /// The revision of the cluster's settings that set the memory of flows.
    meta_revision: u64,
    delegations: Delegations,
    finishing: Finishing,
    shared_flows: SharedFlows,
    /// Cleared when the node begins to stop.
    may_accept: bool,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

impl Attempts {
    pub(super) fn new(
        shared: &Shared,
        driver: DriverIndex,
        registry: &Registry,
        delegator: Option<DelegationSender>,
    ) -> Self {
        let Shared { budgets, cluster, metrics, relayer, .. } = shared;
        Self {
            due: VecDeque::new(),
            cancelled: Vec::new(),
            held_reads: BTreeMap::new(),
            admitted: 0,
            driver,
            budgets: Arc::clone(budgets),
            held: HeldAttempts::default(),
            parts: QueuedParts::default(),
            offers: Offers::new(driver),
            recovered: 0,
            lacks_memory: false,
            meta_revision: 0,
            delegations: Delegations::new(registry, delegator, driver.count),
            finishing: Finishing::new(Arc::clone(relayer)),
            shared_flows: SharedFlows::default(),
            may_accept: true,
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn push_due(&mut self, invocation: InvocationId) {
        self.held.remove(invocation);
        self.finishing.end(invocation);
        self.due.push_back(invocation);
    }

    #[inline]
    pub(super) fn watch_part(&mut self, work: &Work) {
        self.parts.watch(work);
    }

    /// Makes the held attempts of `object` due. They start in this pass, before the next part can be prepared.
    pub(super) fn release_reads(&mut self, object: &ObjectId) {
        if let Some(held) = self.held_reads.remove(object) {
            held.into_iter().rev().for_each(|invocation| self.due.push_front(invocation));
        }
    }

    /// Returns the number of attempts that are due, queued or running.
    pub(super) fn in_flight(&self) -> usize {
        self.due.len() + self.admitted
    }

    pub(super) fn any_due(&self) -> bool {
        !self.due.is_empty() || !self.cancelled.is_empty() || self.held.any_released()
    }

    /// Returns the time until the next check for free memory, if an attempt waits for it.
    pub(super) fn time_to_poll(&self) -> Option<Duration> {
        self.lacks_memory.then_some(memory::POLL_INTERVAL)
    }

    /// Starts the due attempts. Call it after a whole batch is applied, so that each attempt has its complete journal
    /// and those that ended within the batch never start.
    pub(super) fn start_due(&mut self, replicas: &mut Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        for invocation in std::mem::take(&mut self.cancelled) {
            self.review_waiter(invocation, replicas)?;
        }
        while let Some(invocation) = self.poll_budgets(replicas) {
            self.start(invocation, replicas, host)?;
        }
        self.parts.report_held(host.handle().containment().holds(), replicas)?;
        self.held.follow(host.handle().containment().holds());
        for _ in 0..STARTS_PER_PASS_MAX {
            let Some(invocation) = self.held.pop_released() else { break };
            self.admit(invocation, replicas, host)?;
        }
        for _ in 0..STARTS_PER_PASS_MAX {
            let Some(invocation) = self.due.pop_front() else { break };
            self.admit(invocation, replicas, host)?;
        }
        Ok(())
    }

    /// Starts an attempt unless it is held or must wait for a slot.
    fn admit(&mut self, invocation: InvocationId, replicas: &mut Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let partition = replicas.partition_of(invocation.partition_key);
        if self.finishing.postpone(partition, invocation) {
            return Ok(());
        }
        let containment = host.handle().containment();
        let decide = |target: &Target, row: &InvocationRow| {
            let site = CodeSite::new(target, invocation);
            if containment.holds().stops_stored(|| site, || row.incarnation) {
                let cause = containment.holds().find(|| site).map_or(HoldCause::Restored, |hold| hold.cause());
                // The start of a node must not cost its flows their places in the queues.
                if cause != HoldCause::Unconfirmed
                    && row.permits.iter().any(|claim| claim.for_step)
                    && let Some(term) = replicas.leadership(partition)
                {
                    let attempt = AttemptRef::of_row(partition, term, invocation, row);
                    return Admission::Claiming { attempt, cause };
                }
                return Admission::Held { service: target.service.clone() };
            }
            let has_slot =
                self.budgets.lock().change_limits(&mut self.admitted, |limits| limits.start(invocation, site));
            let is_due = matches!(row.status, Some(Status::Running(_)));
            if has_slot && is_due && row.is_withdrawable && target.form() == Form::Flow {
                return Admission::Confirming(Box::new(Append {
                    id: invocation.to_bytes().to_vec().into(),
                    term: replicas.leadership(partition).unwrap_or_default(),
                    attempt: row.attempt,
                    incarnation: row.incarnation,
                    confirms_start: true,
                    ..Append::default()
                }));
            }
            if has_slot {
                return Admission::Granted;
            }
            let name = HandlerName::new(&target.service, &target.handler);
            let since = load::due_since(replicas.view(partition), invocation, row);
            let limits = &mut self.budgets.lock().limits;
            // Another driver may have freed a slot meanwhile.
            if limits.awaited_limit(invocation).is_some() {
                limits.ages.insert(invocation, name, since);
            }
            Admission::Queued
        };
        let admission = match replicas.leads(partition) {
            true => check_read(partition, load::with_target(replicas.partition(partition), invocation, decide))?,
            false => None,
        };
        match admission {
            Some(Admission::Granted) => self.start(invocation, replicas, host)?,
            Some(Admission::Confirming(append)) => replicas.propose(partition, Command::new(Body::Append(*append)))?,
            Some(Admission::Queued) => {
                self.review_waiter(invocation, replicas)?;
                self.publish_crowding(host);
            }
            Some(Admission::Held { service }) => {
                self.end(invocation);
                self.held.push(invocation, service);
            }
            Some(Admission::Claiming { attempt, cause }) => {
                self.end(invocation);
                replicas.propose(partition, Command::new(attempt.deferral(cause)))?;
            }
            None => self.end(invocation),
        }
        Ok(())
    }

    /// Makes idle flows suspend while others wait for the node's slots.
    pub(super) fn publish_crowding(&self, host: &mut HostQueue) {
        let budgets = self.budgets.lock();
        let is_crowded = budgets.limits.is_node_full();
        host.handle().containment().set_queued_flows(budgets.limits.queued() > 0);
        if !host.handle().containment().set_crowded(is_crowded) && is_crowded {
            host.broadcast(|| HostEvent::Crowded);
        }
    }

    pub(super) fn has_due_offers(&self, host: &HostQueue) -> bool {
        self.offers.is_due(host)
    }

    /// Offers one chunk of the queued turns that a hold or an abandoned thread has left.
    pub(super) fn offer_turns(&mut self, replicas: &Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        self.offers.advance(replicas, host)
    }

    pub(super) fn awaited_limit(&self, invocation: InvocationId) -> Option<SlotLimit> {
        self.budgets.lock().limits.awaited_limit(invocation)
    }

    /// Lists the running attempts for the handler threads, if one of those was abandoned since the last call.
    pub(super) fn recover(&mut self, replicas: &Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let abandoned = host.handle().containment().abandoned();
        if std::mem::replace(&mut self.recovered, abandoned) == abandoned {
            return Ok(());
        }
        for attempt in self.draining().filter(|attempt| !self.delegations.is_delegated(attempt.id)) {
            host.push(attempt.id.partition_key, HostEvent::Recover(attempt.clone().into()));
        }
        for id in self.started(|id| !self.delegations.is_delegated(id) && !self.is_draining(id)) {
            let partition = replicas.partition_of(id.partition_key);
            if let Some(term) = replicas.leadership(partition)
                && let Some(row) = check_read(partition, replicas.view(partition).get::<Invocations>(&id))?
                && matches!(row.status, Some(Status::Running(_)))
            {
                host.push(id.partition_key, HostEvent::Recover(AttemptRef::of_row(partition, term, id, &row).into()));
            }
        }
        Ok(())
    }

    /// Returns the matching attempts of all drivers that have a slot, except those that this one has yet to start.
    pub(super) fn started(&self, matches: impl Fn(InvocationId) -> bool) -> Vec<InvocationId> {
        let budgets = self.budgets.lock();
        let unstarted: BTreeSet<_> = self.due.iter().chain(&budgets.granted[self.driver.number]).copied().collect();
        budgets.limits.running().filter(|id| matches(*id) && !unstarted.contains(id)).collect()
    }

    /// Collects the slots that other drivers have freed. Returns an attempt that waited for memory and may start now.
    fn poll_budgets(&mut self, replicas: &Replicas) -> Option<InvocationId> {
        let mut budgets = self.budgets.lock();
        let revision = self.cluster.wanted_revision();
        if std::mem::replace(&mut self.meta_revision, revision) != revision {
            budgets.memory.set_flow_memory(self.cluster.wanted().number(&FLOW_MEMORY));
        }
        self.due.extend(budgets.granted[self.driver.number].drain(..));
        let next = budgets.memory.next(|waiting| self.driver.owns(replicas.partition_of(waiting.partition_key)));
        self.lacks_memory = budgets.memory.has_waiters();
        next
    }

    fn start(&mut self, invocation: InvocationId, replicas: &Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let partition = replicas.partition_of(invocation.partition_key);
        if self.finishing.postpone(partition, invocation) {
            return Ok(());
        }
        if let Some(term) = replicas.leadership(partition)
            && let Some(mut attempt) =
                check_read(partition, load::attempt(replicas.partition(partition), partition, invocation, term))?
        {
            if let Some(object) = attempt.object.as_ref().filter(|_| attempt.work.target.access() == Access::Shared)
                && check_read(partition, load::holds_reads(replicas.view(partition), object))?
            {
                self.held_reads.entry(object.clone()).or_default().insert(invocation);
                self.end(invocation);
                return Ok(());
            }
            // An attempt that waits for memory keeps its slot.
            let has_memory = self.budgets.lock().memory.admit(&mut attempt);
            self.lacks_memory |= !has_memory;
            if has_memory {
                self.run_or_delegate(attempt, replicas, host)?;
            }
        } else {
            self.end(invocation);
        }
        Ok(())
    }

    /// Gives a shared flow the current version of its object. Call it before each event of the attempt.
    pub(super) fn refresh(&mut self, invocation: InvocationId, replicas: &Replicas) -> Result<(), Fatal> {
        if !self.shared_flows.contains(invocation) {
            return Ok(());
        }
        let partition = replicas.partition_of(invocation.partition_key);
        let applied = replicas.partition(partition).applied_index();
        check_read(partition, self.shared_flows.refresh(invocation, replicas.view(partition), applied))
    }

    /// Sends an event to the thread or the node that runs the attempt.
    pub(super) fn notify(&mut self, invocation: InvocationId, event: HostEvent, host: &mut HostQueue) {
        if !self.delegations.forward(invocation, &event) {
            host.push(invocation.partition_key, event);
        }
    }

    /// Releases an attempt's resources. Attempts that waited for its slot become due.
    pub(super) fn end(&mut self, invocation: InvocationId) {
        self.held.remove(invocation);
        self.parts.remove(invocation);
        self.delegations.end(invocation);
        self.finishing.end(invocation);
        self.shared_flows.end(invocation);
        let mut budgets = self.budgets.lock();
        budgets.memory.forget(|waiting| waiting == invocation);
        let started = budgets.change_limits(&mut self.admitted, |limits| limits.end(invocation));
        self.due.extend(budgets.distribute(started, self.driver));
    }

    /// Drops the attempts of a partition that this node no longer leads. Returns the draining ones in ascending order.
    pub(super) fn abandon(&mut self, id: PartitionId, replicas: &Replicas) -> Vec<InvocationId> {
        let draining = self.finishing.abandon(id);
        let is_lost = |invocation: InvocationId| replicas.partition_of(invocation.partition_key) == id;
        self.due.retain(|invocation| !is_lost(*invocation));
        self.held_reads.retain(|_, held| !held.first().copied().is_some_and(is_lost));
        self.held.abandon(is_lost);
        self.parts.abandon(is_lost);
        let is_dropped = |invocation| is_lost(invocation) && draining.binary_search(&invocation).is_err();
        self.delegations.abandon(is_dropped);
        self.shared_flows.abandon(is_dropped);
        let mut budgets = self.budgets.lock();
        budgets.memory.forget(is_lost);
        budgets.granted[self.driver.number].retain(|invocation| !is_lost(*invocation));
        let started = budgets.change_limits(&mut self.admitted, |limits| limits.abandon(is_dropped));
        self.due.extend(budgets.distribute(started, self.driver));
        draining
    }

    /// Refuses further delegations from other nodes.
    pub(super) fn stop_accepting(&mut self) {
        self.may_accept = false;
    }

    /// Returns the code versions that this node can run.
    pub(super) fn code(&self) -> Vec<CodeStatus> {
        self.delegations.code()
    }

    /// Adds the attempts of all drivers that wait for a slot.
    pub(super) fn add_slot_waits(&self, handlers: &mut UnfinishedByHandler) {
        for wait in self.budgets.lock().limits.ages.handlers() {
            let counts = handlers.entry(wait.name.clone()).or_default();
            counts.waiting_for_slot += wait.count;
            counts.note_wait(wait.since);
        }
    }

    pub(super) fn set_gauges(&self) {
        let mut budgets = self.budgets.lock();
        budgets.memory.set_gauges();
        metrics::gauge!("abide_flows_waiting_for_slots")
            .set(u32::try_from(budgets.limits.queued()).unwrap_or(u32::MAX));
        budgets.accepted[self.driver.number] = self.delegations.accepted();
        self.metrics.set_attempts_borrowed(budgets.accepted.iter().sum());
    }
}
