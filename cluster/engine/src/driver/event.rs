//! The input queues of the drivers, and the routing of inputs to them.

use std::sync::Arc;

use abide_host::port::{OwnedCall, ReadCounter};
use abide_host::{DirectCall, HostRequest, Port, Refusal, Refused};
use abide_model::id::{InvocationId, PartitionId};
use abide_partition::{ChangedRows, FeedRequest};
use crossbeam_channel::{Receiver, Sender, TrySendError};
use tokio::sync::oneshot;

use super::attempts::{DelegationEvent, DrainingCommands, Relayer, SlotLimit};
use super::capacity::{QueueCapacity, SHARES};
use super::index::owner_of;
use super::peers::{PeerInput, PeerQueues};
use super::replicas::{LogPage, RewriteError, RewriteResponder, TrimDelay, TrimRequest};
use super::requests::Query;
use super::stopping::{StopPhase, StopReport};
use crate::activity::Activity;
use crate::request::Freshness;

/// An input of the driver. Large variants are boxed to keep the queue small.
pub(crate) enum Event {
    HostRequest(Box<HostRequest>),
    Query(Box<Query>),
    /// Concerns an attempt that runs on another node than its leader.
    Delegation(Box<DelegationEvent>),
    /// Reads the change feed of a local replica.
    Feed(PartitionId, FeedRequest, oneshot::Sender<Option<ChangedRows>>),
    /// Reads the applied entries after an index, for the continuous backup.
    ReadLog(PartitionId, u64, oneshot::Sender<LogPage>),
    /// Advances the trim of a compaction.
    TrimAll(Box<TrimRequest>, oneshot::Sender<Option<TrimDelay>>),
    /// Rewrites the files of the node's stores.
    Rewrite(RewriteResponder),
    /// Queries the limit for whose slot an attempt waits.
    SlotWait(InvocationId, oneshot::Sender<Option<SlotLimit>>),
    /// Hands over every leadership that another node can take, then notifies the sender.
    Retire(oneshot::Sender<()>),
    /// Ends the attempts of a stopping node.
    Stopping(StopPhase, oneshot::Sender<StopReport>),
    /// Writes a final checkpoint and ends the loop.
    Stop,
}

/// The receiving ends of the drivers' queues.
pub struct Events {
    /// By driver.
    pub(crate) events: Vec<Receiver<Event>>,
    /// By driver.
    pub(super) capacities: Arc<[Arc<QueueCapacity>]>,
    /// By driver.
    pub(super) mail: Vec<Receiver<PeerInput>>,
    pub(super) siblings: PeerQueues,
    pub(super) activity: Activity,
    pub(super) relayer: Relayer,
}

/// The sending ends of the drivers' bounded queues.
#[derive(Clone)]
pub struct DriverHandle {
    events: Arc<[Sender<Event>]>,
    capacities: Arc<[Arc<QueueCapacity>]>,
    mail: PeerQueues,
    activity: Activity,
    relayer: Relayer,
}

impl DriverHandle {
    /// Creates the queues of one driver, with room for `capacity` events of each share.
    pub fn new(capacity: usize) -> (Self, Events) {
        Self::for_drivers(1, capacity)
    }

    /// Creates the queues of at least one driver, each with room for `capacity` events of each share.
    pub fn for_drivers(drivers: usize, capacity: usize) -> (Self, Events) {
        let (senders, events): (Vec<_>, _) =
            (0..drivers.max(1)).map(|_| crossbeam_channel::bounded(SHARES * capacity)).unzip();
        let capacities: Arc<[_]> = senders.iter().map(|_| Arc::new(QueueCapacity::new(capacity))).collect();
        let (siblings, mail) = PeerQueues::new(senders.len());
        let activity = Activity::default();
        let relayer = Relayer::default();
        let handle = Self {
            events: senders.into(),
            capacities: Arc::clone(&capacities),
            mail: siblings.clone(),
            activity: activity.clone(),
            relayer: Arc::clone(&relayer),
        };
        (handle, Events { events, capacities, mail, siblings, activity, relayer })
    }

    /// Returns the recent statistics of this node's handlers.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.events.len()).unwrap_or(u32::MAX)
    }

    /// Only the first call has an effect.
    pub(crate) fn set_relayer(&self, relayer: Box<dyn Fn(DrainingCommands) + Send + Sync>) {
        self.relayer.get_or_init(|| relayer);
    }

    pub(crate) fn continue_stop(
        &self,
        driver: u32,
        phase: StopPhase,
    ) -> Result<oneshot::Receiver<StopReport>, Refusal> {
        let (responder, report) = oneshot::channel();
        // Each driver runs the partition with its own number.
        self.try_send(PartitionId(driver), Event::Stopping(phase, responder)).map(|()| report)
    }

    /// Queues an input from another node. Returns `false` if it was dropped.
    pub(crate) fn mail(&self, input: PeerInput) -> bool {
        self.mail.send(input)
    }

    /// Queues a query, unless the queue is full or the driver has stopped.
    pub(crate) fn query(&self, query: Query) -> Result<(), Refusal> {
        self.try_send(query.partition(), Event::Query(Box::new(query)))
    }

    pub(crate) fn delegation(&self, partition: PartitionId, event: DelegationEvent) -> Result<(), Refusal> {
        self.try_send(partition, Event::Delegation(Box::new(event)))
    }

    /// The response is `None` if the feed is stopped or this node has no replica.
    pub(crate) fn feed(
        &self,
        partition: PartitionId,
        request: FeedRequest,
    ) -> Result<oneshot::Receiver<Option<ChangedRows>>, Refusal> {
        let (responder, rows) = oneshot::channel();
        self.try_send(partition, Event::Feed(partition, request, responder)).map(|()| rows)
    }

    pub(crate) fn read_log(&self, partition: PartitionId, after: u64) -> Result<oneshot::Receiver<LogPage>, Refusal> {
        let (responder, page) = oneshot::channel();
        self.try_send(partition, Event::ReadLog(partition, after, responder)).map(|()| page)
    }

    /// The response is `None` once the request is finished.
    pub(crate) fn trim_all(&self, request: TrimRequest) -> Result<oneshot::Receiver<Option<TrimDelay>>, Refusal> {
        let (responder, delay) = oneshot::channel();
        self.try_send(request.partition, Event::TrimAll(Box::new(request), responder)).map(|()| delay)
    }

    /// The response follows when the files of both stores hold no deleted row.
    pub(crate) fn rewrite_stores(&self) -> Result<oneshot::Receiver<Result<(), RewriteError>>, Refusal> {
        let (responder, result) = oneshot::channel();
        // The first driver runs meta.
        self.try_send(PartitionId::META, Event::Rewrite(responder)).map(|()| result)
    }

    /// The response is `None` unless this node leads `partition` and the attempt is queued.
    pub(crate) fn slot_wait(
        &self,
        partition: PartitionId,
        id: InvocationId,
    ) -> Result<oneshot::Receiver<Option<SlotLimit>>, Refusal> {
        let (responder, limit) = oneshot::channel();
        self.try_send(partition, Event::SlotWait(id, responder)).map(|()| limit)
    }

    fn push(&self, partition: PartitionId, event: Event) -> Result<(), TrySendError<Event>> {
        let driver = owner_of(partition, self.events.len());
        let queue = &self.events[driver];
        let capacity = &self.capacities[driver];
        if !capacity.take(&event, queue.len()) {
            return Err(TrySendError::Full(event));
        }
        queue
            .try_send(event)
            .inspect_err(|(TrySendError::Full(event) | TrySendError::Disconnected(event))| capacity.release(event))
    }

    fn try_send(&self, partition: PartitionId, event: Event) -> Result<(), Refusal> {
        self.push(partition, event).map_err(|error| match error {
            TrySendError::Full(_) => Refusal::Overloaded,
            TrySendError::Disconnected(_) => Refusal::ShuttingDown,
        })
    }

    /// Makes the drivers hand over their leaderships. The future completes when all are done.
    pub fn retire(&self) -> impl Future<Output = ()> + use<> {
        let begin = |queue: &Sender<Event>| {
            let (done, retired) = oneshot::channel();
            // A driver that has ended leads nothing.
            let _ = queue.send(Event::Retire(done));
            retired
        };
        let all: Vec<_> = self.events.iter().map(begin).collect();
        async {
            for retired in all {
                let _ = retired.await;
            }
        }
    }

    /// Makes the drivers write a final checkpoint and stop. Blocks while a queue is full.
    pub fn stop(&self) {
        for queue in self.events.iter() {
            // An error means that the driver has stopped already.
            let _ = queue.send(Event::Stop);
        }
    }
}

impl Port for DriverHandle {
    fn read_counter(&self, service: &str, handler: &str) -> ReadCounter {
        crate::metrics::read_counter(&self.activity, service, handler)
    }

    fn read(&self, call: DirectCall) {
        let OwnedCall { partition, invoke, responder } = call.into_owned();
        let query = Query::Read { partition, invoke, freshness: Freshness::Linear, responder };
        match self.push(partition, Event::Query(Box::new(query))) {
            Err(TrySendError::Full(Event::Query(query))) => query.refuse(Refusal::Overloaded),
            Err(TrySendError::Disconnected(Event::Query(query))) => query.refuse(Refusal::ShuttingDown),
            _ => {}
        }
    }

    fn submit(&self, request: HostRequest) -> Result<(), Box<Refused>> {
        self.push(request.partition, Event::HostRequest(Box::new(request))).map_err(|error| {
            let (event, refusal) = match error {
                TrySendError::Full(event) => (event, Refusal::Overloaded),
                TrySendError::Disconnected(event) => (event, Refusal::ShuttingDown),
            };
            match event {
                Event::HostRequest(request) => Box::new(Refused { request: *request, refusal }),
                Event::Query(_)
                | Event::Delegation(_)
                | Event::Feed(..)
                | Event::ReadLog(..)
                | Event::TrimAll(..)
                | Event::Rewrite(_)
                | Event::SlotWait(..)
                | Event::Retire(_)
                | Event::Stopping(..)
                | Event::Stop => {
                    unreachable!("the queue returns the event that was sent")
                }
            }
        })
    }
}
