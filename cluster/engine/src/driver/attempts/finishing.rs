//! The attempts that must end, because their leader moves or their node stops (decision 0043).
//!
//! Such an attempt runs until its steps have ended. A *draining* one also outlasts the leadership. Its commands then go to a
//! task that relays them to the current leader, and it receives its events from the local replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use abide_host::{AttemptRef, HostEvent};
use abide_model::command::{Body, Form, Target};
use abide_model::effect::Effect;
use abide_model::handover::{DrainMode, DrainingAttempt};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Invocations, Status};
use abide_model::view::View as _;
use abide_partition::Input;
use tokio::sync::mpsc;

use super::{Attempts, attempt_of};
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::replicas::Replicas;

/// Maximum commands of one attempt that wait for their relay. Exceeding it interrupts the attempt.
const QUEUED_MAX: usize = 4_096;

/// The commands of a draining attempt, which this node forwards to the new leader. Dropping the receiver ends the attempt.
pub(crate) struct DrainingCommands {
    pub(crate) partition: PartitionId,
    pub(crate) attempt: DrainingAttempt,
    pub(crate) commands: mpsc::Receiver<Body>,
}

/// Starts the task that relays the commands. The engine sets it, because the drivers open earlier.
pub(crate) type Relayer = Arc<OnceLock<Box<dyn Fn(DrainingCommands) + Send + Sync>>>;

/// A running attempt, and the drain mode that it has received.
pub(super) struct RunningFlow {
    reference: AttemptRef,
    /// `Service/handler`.
    pub(super) handler: String,
    drain_mode: Option<DrainMode>,
}

impl RunningFlow {
    pub(super) fn new(reference: AttemptRef, target: &Target) -> Self {
        Self { reference, handler: format!("{}/{}", target.service, target.handler), drain_mode: None }
    }

    /// Returns the event for the attempt, unless it has received this mode or a faster one.
    pub(super) fn drain(&mut self, drain_mode: DrainMode) -> Option<HostEvent> {
        if self.drain_mode >= Some(drain_mode) {
            return None;
        }
        self.drain_mode = Some(drain_mode);
        Some(HostEvent::Finish { attempt: Box::new(self.reference.clone()), drain_mode })
    }
}

struct FinishingAttempt {
    partition: PartitionId,
    flow: RunningFlow,
    path: CommandPath,
}

enum CommandPath {
    /// The attempt ends with the leadership.
    Direct,
    Relayed(mpsc::Sender<Body>),
    /// A command was lost. The later ones are dropped too, because they would leave a gap in the journal.
    Broken,
    /// As `Broken`, after the host was told to abort the attempt.
    Aborted,
}

pub(super) struct Finishing {
    relayer: Relayer,
    attempts: BTreeMap<InvocationId, FinishingAttempt>,
    /// The partitions in which no attempt starts, with the attempts that became due meanwhile.
    closed: BTreeMap<PartitionId, Vec<InvocationId>>,
    /// The partitions whose replicas have received [`Input::Observe`].
    observed: BTreeSet<PartitionId>,
}

impl Finishing {
    pub(super) fn new(relayer: Relayer) -> Self {
        Self { relayer, attempts: BTreeMap::new(), closed: BTreeMap::new(), observed: BTreeSet::new() }
    }

    /// Returns whether the attempt must wait, because its partition is closed.
    #[inline]
    pub(super) fn postpone(&mut self, partition: PartitionId, invocation: InvocationId) -> bool {
        self.closed.get_mut(&partition).map(|due| due.push(invocation)).is_some()
    }

    pub(super) fn is_closed(&self, partition: PartitionId) -> bool {
        self.closed.contains_key(&partition)
    }

    #[inline]
    pub(super) fn end(&mut self, invocation: InvocationId) {
        self.attempts.remove(&invocation);
    }

    /// Drops the attempts that end with the leadership. Returns the draining ones in ascending order.
    pub(super) fn abandon(&mut self, partition: PartitionId) -> Vec<InvocationId> {
        self.closed.remove(&partition);
        self.attempts.retain(|_, attempt| attempt.partition != partition || attempt.is_draining());
        self.attempts.iter().filter(|(_, attempt)| attempt.partition == partition).map(|(id, _)| *id).collect()
    }
}

impl FinishingAttempt {
    fn is_draining(&self) -> bool {
        matches!(self.path, CommandPath::Relayed(_))
    }
}

impl Attempts {
    /// Returns whether attempts can outlast a leadership.
    pub(crate) fn can_hand_over(&self) -> bool {
        self.finishing.relayer.get().is_some()
    }

    /// Starts no further attempts in a partition that this node leads, and lists its running flows for
    /// [`Attempts::drain`].
    pub(crate) fn close(&mut self, partition: PartitionId, replicas: &Replicas) -> Result<(), Fatal> {
        let Some(term) = replicas.leadership(partition) else { return Ok(()) };
        if self.finishing.closed.contains_key(&partition) {
            return Ok(());
        }
        self.finishing.closed.insert(partition, Vec::new());
        for id in self.started(|id| replicas.partition_of(id.partition_key) == partition) {
            if let Some(row) = check_read(partition, replicas.view(partition).get::<Invocations>(&id))?
                && let Some(target) = row.target.as_ref().filter(|target| target.form() == Form::Flow)
                && matches!(row.status, Some(Status::Running(_)))
                // The flow of a named timer has its slot before it starts. Its confirmation makes it due again.
                && !row.is_withdrawable
            {
                let flow = RunningFlow::new(AttemptRef::of_row(partition, term, id, &row), target);
                let attempt = FinishingAttempt { partition, flow, path: CommandPath::Direct };
                self.finishing.attempts.entry(id).or_insert(attempt);
            }
        }
        Ok(())
    }

    /// Starts attempts again, because the leader stays.
    pub(crate) fn reopen(&mut self, partition: PartitionId) {
        self.due.extend(self.finishing.closed.remove(&partition).unwrap_or_default());
    }

    /// Makes the attempts that [`Attempts::close`] has listed outlast the leadership. The caller must propose the result
    /// before any other command.
    pub(crate) fn hand_over(
        &mut self,
        partition: PartitionId,
        replicas: &mut Replicas,
    ) -> Result<Vec<DrainingAttempt>, Fatal> {
        let Some(relayer) = self.finishing.relayer.get() else { return Ok(Vec::new()) };
        let mut draining = Vec::new();
        for attempt in self.finishing.attempts.values_mut() {
            if attempt.partition == partition && matches!(attempt.path, CommandPath::Direct) {
                let (sender, commands) = mpsc::channel(QUEUED_MAX);
                attempt.path = CommandPath::Relayed(sender);
                draining.push(attempt.flow.reference.as_draining());
                relayer(DrainingCommands { partition, attempt: attempt.flow.reference.as_draining(), commands });
            }
        }
        if !draining.is_empty() {
            self.finishing.observed.insert(partition);
            replicas.handle(partition, Input::Observe(true))?;
        }
        Ok(draining)
    }

    /// Drains the listed attempts. If the node stops, that includes the accepted ones.
    pub(crate) fn drain(&mut self, drain_mode: DrainMode, host: &mut HostQueue) {
        let listed = self.finishing.attempts.iter_mut().map(|(id, attempt)| (*id, &mut attempt.flow));
        let is_stopping = host.handle().containment().step_times().is_stopping();
        let accepted = self.delegations.accepted_flows().filter(|_| is_stopping);
        let events: Vec<_> =
            listed.chain(accepted).filter_map(|(id, flow)| Some((id, flow.drain(drain_mode)?))).collect();
        for (id, event) in events {
            self.notify(id, event, host);
        }
    }

    /// Returns whether [`Attempts::relay`] may take a command.
    #[inline]
    pub(crate) fn has_finishing(&self) -> bool {
        !self.finishing.attempts.is_empty()
    }

    /// Takes the command of a draining attempt. Returns any other.
    pub(crate) fn relay(&mut self, body: Body) -> Option<Body> {
        let Some((id, number)) = attempt_of(&body) else { return Some(body) };
        let is_author = |attempt: &&mut FinishingAttempt| attempt.flow.reference.number() == number;
        let Some(attempt) = self.finishing.attempts.get_mut(&id).filter(is_author) else { return Some(body) };
        match &attempt.path {
            CommandPath::Direct => return Some(body),
            CommandPath::Relayed(sender) if sender.try_send(body).is_err() => attempt.path = CommandPath::Broken,
            _ => {}
        }
        None
    }

    pub(super) fn is_draining(&self, invocation: InvocationId) -> bool {
        self.finishing.attempts.get(&invocation).is_some_and(FinishingAttempt::is_draining)
    }

    pub(super) fn draining(&self) -> impl Iterator<Item = &AttemptRef> {
        self.finishing.attempts.values().filter(|attempt| attempt.is_draining()).map(|attempt| &attempt.flow.reference)
    }

    /// Passes an event from another leader's entry to its attempt, if that is draining on this node.
    pub(crate) fn observe(&mut self, effect: Effect, replicas: &Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let (invocation, event) = match effect {
            Effect::Notify { invocation, attempt, index, entry } => {
                (invocation, HostEvent::Notify { invocation, attempt, index, entry })
            }
            Effect::Appended { invocation, attempt } => (invocation, HostEvent::Appended { invocation, attempt }),
            Effect::Abort { invocation, .. } if self.is_draining(invocation) => {
                self.end(invocation);
                host.push(invocation.partition_key, HostEvent::Abort { invocation, object: None });
                return Ok(());
            }
            _ => return Ok(()),
        };
        let Some(attempt) = self.finishing.attempts.get_mut(&invocation).filter(|attempt| attempt.is_draining()) else {
            return Ok(());
        };
        let partition = attempt.partition;
        let has_foreign_entries = !replicas.partition(partition).admits_own_build()
            && check_read(partition, self.shared_flows.lacks_entries(invocation, replicas.view(partition)))?;
        // This code could misread those entries, so it sees no further event and ends with its steps. A notification may be
        // the timeout of a step, and ends it now.
        let event = match event {
            event if !has_foreign_entries => {
                self.refresh(invocation, replicas)?;
                Some(event)
            }
            HostEvent::Notify { .. } => attempt.flow.drain(DrainMode::Now),
            _ => None,
        };
        if let Some(event) = event {
            self.notify(invocation, event, host);
        }
        Ok(())
    }

    /// Ends the draining attempts of a replica that no longer applies every entry, because they would miss events.
    pub(crate) fn break_draining(&mut self, partition: PartitionId) {
        let of_partition = self.finishing.attempts.values_mut().filter(|attempt| attempt.partition == partition);
        for attempt in of_partition.filter(|attempt| attempt.is_draining()) {
            attempt.path = CommandPath::Broken;
        }
    }

    /// Cuts off the steps of all draining attempts, because the local replicas deliver no events while the disk hangs.
    pub(crate) fn interrupt_draining(&mut self, host: &mut HostQueue) {
        let mut events = Vec::new();
        for (id, attempt) in &mut self.finishing.attempts {
            if attempt.is_draining()
                && let Some(event) = attempt.flow.drain(DrainMode::Now)
            {
                events.push((*id, event));
            }
        }
        for (id, event) in events {
            self.notify(id, event, host);
        }
    }

    /// Aborts the draining attempts whose relay has ended.
    pub(crate) fn end_broken_relays(&mut self, replicas: &mut Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let mut ended = Vec::new();
        for (id, attempt) in &mut self.finishing.attempts {
            match &attempt.path {
                CommandPath::Direct => continue,
                CommandPath::Relayed(sender) if !sender.is_closed() => continue,
                CommandPath::Relayed(_) | CommandPath::Broken => {
                    host.push(id.partition_key, HostEvent::Abort { invocation: *id, object: None });
                    attempt.path = CommandPath::Aborted;
                }
                CommandPath::Aborted => {}
            }
            // Within the same term, the log would accept its further commands until its lease expires.
            if replicas.leadership(attempt.partition) != Some(attempt.flow.reference.term()) {
                ended.push(*id);
            }
        }
        for id in ended {
            self.end(id);
        }
        let in_use = self.draining_partitions();
        for partition in self.finishing.observed.extract_if(.., |partition| !in_use.contains(partition)) {
            replicas.handle(partition, Input::Observe(false))?;
        }
        Ok(())
    }

    /// Returns the partitions in which this node has draining attempts.
    pub(crate) fn draining_partitions(&self) -> BTreeSet<PartitionId> {
        self.finishing
            .attempts
            .values()
            .filter(|attempt| attempt.is_draining())
            .map(|attempt| attempt.partition)
            .collect()
    }

    /// Returns the handler of each attempt that must end and has not ended yet.
    pub(crate) fn unfinished(&mut self) -> Vec<String> {
        let is_live = |attempt: &&FinishingAttempt| !matches!(attempt.path, CommandPath::Aborted);
        let listed = self.finishing.attempts.values().filter(is_live).map(|attempt| attempt.flow.handler.clone());
        listed.chain(self.delegations.accepted_flows().map(|(_, flow)| flow.handler.clone())).collect()
    }
}
