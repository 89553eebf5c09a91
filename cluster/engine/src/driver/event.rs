//! The driver's input queues.

use abide_host::{HostRequest, Port, Refusal, Refused};
use abide_model::id::PartitionId;
use abide_partition::{ChangedRows, FeedRequest};
use crossbeam_channel::{Receiver, Sender, TrySendError};
use tokio::sync::oneshot;

use super::attempts::LoanEvent;
use super::peers::PeerInput;
use super::requests::Query;
use crate::activity::Activity;

/// An input of the driver. Large variants are boxed to keep the queue small.
pub(crate) enum Event {
    HostRequest(Box<HostRequest>),
    Query(Box<Query>),
    /// Concerns an attempt that runs on another node than its leader.
    Loan(Box<LoanEvent>),
    /// Reads the change feed of a local replica.
    Feed(PartitionId, FeedRequest, oneshot::Sender<Option<ChangedRows>>),
    /// Hands over every leadership that another node can take, then notifies the sender.
    Retire(oneshot::Sender<()>),
    /// Writes a final checkpoint and ends the loop.
    Stop,
}

/// Capacity of the queue of peer inputs. Further inputs are dropped, and raft resends them.
const PEER_INPUTS_MAX: usize = 16_384;

/// The receiving ends of the driver's queues.
pub struct Events {
    pub(crate) events: Receiver<Event>,
    pub(super) mail: Receiver<PeerInput>,
    pub(super) activity: Activity,
}

/// The sending ends of the driver's bounded queues.
#[derive(Clone)]
pub struct DriverHandle {
    events: Sender<Event>,
    mail: Sender<PeerInput>,
    activity: Activity,
}

impl DriverHandle {
    /// Creates the queues, with room for `capacity` events.
    pub fn new(capacity: usize) -> (Self, Events) {
        let (events, receiver) = crossbeam_channel::bounded(capacity);
        let (mail, peer_inputs) = crossbeam_channel::bounded(PEER_INPUTS_MAX);
        let activity = Activity::default();
        let events = Self { events, mail, activity: activity.clone() };
        (events, Events { events: receiver, mail: peer_inputs, activity })
    }

    /// Returns the recent statistics of this node's handlers.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Queues an input from another node. Returns `false` if it was dropped.
    pub(crate) fn mail(&self, input: PeerInput) -> bool {
        self.mail.try_send(input).is_ok()
    }

    /// Queues a query, unless the queue is full or the driver has stopped.
    pub(crate) fn query(&self, query: Query) -> Result<(), Refusal> {
        self.try_send(Event::Query(Box::new(query)))
    }

    pub(crate) fn loan(&self, event: LoanEvent) -> Result<(), Refusal> {
        self.try_send(Event::Loan(Box::new(event)))
    }

    /// The response is `None` if the feed is stopped or this node has no replica.
    pub(crate) fn feed(
        &self,
        partition: PartitionId,
        request: FeedRequest,
    ) -> Result<oneshot::Receiver<Option<ChangedRows>>, Refusal> {
        let (responder, rows) = oneshot::channel();
        self.try_send(Event::Feed(partition, request, responder)).map(|()| rows)
    }

    fn try_send(&self, event: Event) -> Result<(), Refusal> {
        self.events.try_send(event).map_err(|error| match error {
            TrySendError::Full(_) => Refusal::Overloaded,
            TrySendError::Disconnected(_) => Refusal::ShuttingDown,
        })
    }

    /// Makes the driver hand over its leaderships. The receiver completes when it is done.
    pub fn retire(&self) -> oneshot::Receiver<()> {
        let (done, retired) = oneshot::channel();
        // A driver that has ended leads nothing.
        let _ = self.events.send(Event::Retire(done));
        retired
    }

    /// Makes the driver write a final checkpoint and stop. Blocks while the queue is full.
    pub fn stop(&self) {
        // An error means that the driver has stopped already.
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
                Event::Query(_) | Event::Loan(_) | Event::Feed(..) | Event::Retire(_) | Event::Stop => {
                    unreachable!("the queue returns the event that was sent")
                }
            }
        })
    }
}
