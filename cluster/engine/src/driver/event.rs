//! Everything that can wake the driver.

use std::sync::Weak;

use abide_host::{Completion, HostRequest, Port, Refusal, Refused, Responder};
use abide_model::command::{Body, Command, Invoke};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, NodeId, PartitionId, ReplicaId};
use abide_model::view::{RawView, ReadError};
use abide_partition::Message;
use crossbeam_channel::{Receiver, Sender, TrySendError};
use tokio::sync::oneshot;

use super::loans::LoanEvent;
use super::snapshots::Load;
use crate::activity::Activity;
use crate::cluster::wire::{GroupChange, NodeStatus};
use crate::request::{Accepted, Freshness};

/// Reads a partition's tables and answers the caller, or passes on the refusal. It runs on the driver thread, so it must read a
/// bounded number of rows.
pub(crate) type Look = Box<dyn FnOnce(Result<&dyn RawView, Refusal>) -> Result<(), ReadError> + Send>;

/// One thing for the driver. Boxed where large, so that the queue stays small.
pub(crate) enum Event {
    /// From a handler thread.
    HostRequest(Box<HostRequest>),
    /// From the ingress, the admin API, or a client in the process.
    Query(Box<Query>),
    /// From another node, about an attempt that runs elsewhere than where its partition is led.
    Loan(Box<LoanEvent>),
    /// Give all leaderships away that another node can take, and tell when it is done.
    Retire(oneshot::Sender<()>),
    /// Write everything out and end.
    Stop,
}

/// Which copy of a send the leader received. `since` is an index that was applied before the first copy left.
#[derive(Debug)]
pub(crate) enum SendCopy {
    /// No other copy exists, or an older node sent it without an index.
    Unchecked,
    /// A forwarded first copy. If a retry may have overtaken it, it is dropped and `start_over` receives a newer index.
    First { since: u64, start_over: oneshot::Sender<u64> },
    /// With `retained`, the retention outlasts the retries, so the tables would still show an earlier copy.
    Retry { since: u64, retained: bool },
}

/// A request to the tables of a partition.
pub(crate) enum Query {
    /// Accept an invocation and answer when it is complete. `leadership` is as in [`abide_host::DirectCall::leadership`].
    Call { partition: PartitionId, invoke: Invoke, leadership: Option<u64>, responder: Responder },
    /// Accept an invocation and answer when it is accepted.
    Send {
        partition: PartitionId,
        invoke: Invoke,
        copy: SendCopy,
        responder: oneshot::Sender<Result<Accepted, Refusal>>,
    },
    /// Answer when an invocation is complete.
    Attach { partition: PartitionId, id: InvocationId, responder: Responder },
    /// Returns an invocation's result, if it has one.
    Output { partition: PartitionId, id: InvocationId, responder: oneshot::Sender<Result<Option<Completion>, Refusal>> },
    /// As [`Query::Call`], of a request that was made before and may have been executed: `since` is an index that was
    /// applied before that.
    Again { partition: PartitionId, invoke: Invoke, since: u64, responder: Responder },
    /// A call that another node passes on for the first time. It may have been on its way for longer than the copy that came after
    /// it; `since` is as in [`Query::Again`]. When nothing is known of the call any more it is not carried out, and `forgotten` is told
    /// the index from which to begin again.
    PassedOn {
        partition: PartitionId,
        invoke: Invoke,
        since: u64,
        forgotten: oneshot::Sender<u64>,
        responder: Responder,
    },
    /// Run a shared turn on the state of this node's replica, if that is new enough.
    Read { partition: PartitionId, invoke: Invoke, freshness: Freshness, responder: Responder },
    /// Inspects the tables. `caller` is alive while the result is awaited.
    Look { partition: PartitionId, look: Look, caller: Weak<()> },
    /// A signal or an operator's order.
    Control { partition: PartitionId, body: Body, responder: oneshot::Sender<Result<Answer, Refusal>> },
}

impl Query {
    /// Answers the query with `refusal`.
    pub(crate) fn refuse(self, refusal: Refusal) {
        // Send errors are ignored, because the caller may have stopped waiting.
        match self {
            Self::Call { responder, .. }
            | Self::Attach { responder, .. }
            | Self::Read { responder, .. }
            | Self::Again { responder, .. }
            | Self::PassedOn { responder, .. } => {
                let _ = responder.send(Err(refusal));
            }
            Self::Send { responder, .. } => drop(responder.send(Err(refusal))),
            Self::Output { responder, .. } => drop(responder.send(Err(refusal))),
            Self::Control { responder, .. } => drop(responder.send(Err(refusal))),
            // It does not read what is not there, so it cannot fail.
            Self::Look { look, .. } => drop(look(Err(refusal))),
        }
    }

    /// Returns whether the query changes nothing and its caller has gone.
    pub(super) fn is_abandoned_read(&self) -> bool {
        match self {
            Self::Attach { responder, .. } | Self::Read { responder, .. } => responder.is_closed(),
            Self::Output { responder, .. } => responder.is_closed(),
            Self::Look { caller, .. } => caller.strong_count() == 0,
            _ => false,
        }
    }

    /// The partition that it is about.
    pub(crate) fn partition(&self) -> PartitionId {
        match self {
            Self::Call { partition, .. }
            | Self::Send { partition, .. }
            | Self::Attach { partition, .. }
            | Self::Output { partition, .. }
            | Self::Again { partition, .. }
            | Self::PassedOn { partition, .. }
            | Self::Read { partition, .. }
            | Self::Look { partition, .. }
            | Self::Control { partition, .. } => *partition,
        }
    }
}

/// Input from or about other nodes. A full queue drops it, so senders must retry.
pub(crate) enum PeerInput {
    /// A message for a replica of this node.
    RaftMessage { partition: PartitionId, message: Box<Message> },
    /// A command that another partition's leader makes.
    Propose { partition: PartitionId, command: Box<Command> },
    /// A change requested from the leader of a group.
    GroupChange(GroupChange),
    /// A status report from another node.
    Status { from: NodeId, status: Box<NodeStatus> },
    /// Messages to a node are lost.
    Disconnected(NodeId),
    /// Another node wants to send a snapshot: where to load its rows, if it is of use.
    BeginRestore { partition: PartitionId, replica: ReplicaId, ready: oneshot::Sender<Option<Load>> },
    /// A cut is to begin, unless it has.
    Cut { number: u64 },
}

/// Most inputs of other nodes that wait; more are dropped, which raft repairs.
const MAIL_MAX: usize = 16_384;

/// The receiving ends of the driver's queues.
pub struct Events {
    pub(crate) events: Receiver<Event>,
    pub(super) mail: Receiver<PeerInput>,
    pub(super) activity: Activity,
}

/// The way to the driver: bounded queues. Clones share them.
#[derive(Clone)]
pub struct DriverHandle {
    events: Sender<Event>,
    mail: Sender<PeerInput>,
    activity: Activity,
}

impl DriverHandle {
    /// A queue of at most `capacity` events.
    pub fn new(capacity: usize) -> (Self, Events) {
        let (events, receiver) = crossbeam_channel::bounded(capacity);
        let (mail, letters) = crossbeam_channel::bounded(MAIL_MAX);
        let activity = Activity::default();
        let events = Self { events, mail, activity: activity.clone() };
        (events, Events { events: receiver, mail: letters, activity })
    }

    /// Returns the recent statistics of this node's handlers.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Hands in something of another node. Whether it was taken.
    pub(crate) fn mail(&self, input: PeerInput) -> bool {
        self.mail.try_send(input).is_ok()
    }

    /// Hands in a query, unless the queue is full or the driver has ended.
    pub(crate) fn query(&self, query: Query) -> Result<(), Refusal> {
        self.hand_in(Event::Query(Box::new(query)))
    }

    /// As [`DriverHandle::query`], of a loan.
    pub(crate) fn loan(&self, event: LoanEvent) -> Result<(), Refusal> {
        self.hand_in(Event::Loan(Box::new(event)))
    }

    fn hand_in(&self, event: Event) -> Result<(), Refusal> {
        self.events.try_send(event).map_err(|error| match error {
            TrySendError::Full(_) => Refusal::Overloaded,
            TrySendError::Disconnected(_) => Refusal::ShuttingDown,
        })
    }

    /// Asks the driver to give its leaderships away; the receiver hears of it.
    pub fn retire(&self) -> oneshot::Receiver<()> {
        let (done, retired) = oneshot::channel();
        // A driver that has ended leads nothing.
        let _ = self.events.send(Event::Retire(done));
        retired
    }

    /// Asks the driver to write everything out and end; waits for a place in the queue.
    pub fn stop(&self) {
        // A driver that has ended needs no telling.
        let _ = self.events.send(Event::Stop);
    }
}

impl Port for DriverHandle {
    fn submit(&self, order: HostRequest) -> Result<(), Box<Refused>> {
        self.events.try_send(Event::HostRequest(Box::new(order))).map_err(|error| {
            let (event, refusal) = match error {
                TrySendError::Full(event) => (event, Refusal::Overloaded),
                TrySendError::Disconnected(event) => (event, Refusal::ShuttingDown),
            };
            match event {
                Event::HostRequest(order) => Box::new(Refused { order: *order, refusal }),
                Event::Query(_) | Event::Loan(_) | Event::Retire(_) | Event::Stop => {
                    unreachable!("the queue gives back what was handed in")
                }
            }
        })
    }
}
