//! The handler threads and their channels.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc as blocking;
use std::time::Instant;

use abide_model::handover::InterruptReason;
use abide_model::id::{InvocationId, PartitionId, PartitionKey};
use abide_model::protocol::Failure;
use abide_model::table::Awaiting;
use abide_sdk::host::QuerySlot;
use abide_sdk::service::Registry;
use actix::Actor;
use metrics::Counter;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::backlog::{ShardBacklog, calls_in};
use crate::cluster_rules::ClusterRules;
use crate::containment::Containment;
use crate::containment::watchdog::WatchdogThread;
use crate::env::Env;
use crate::event::HostEvent;
use crate::flow::FlowRoutes;
use crate::layout::ThreadLayout;
use crate::locality::Locality;
use crate::metrics::{SpanMetrics, attempts_lost, overloaded_mailbox, steps_cut_off};
use crate::port::{DirectCall, Port, Refusal};
use crate::settings::HostSettings;
use crate::shard::thread::{ShardSpawner, ShardThread};
use crate::shard::{Inbound, Shard, ShardEstate};
use crate::throttle::SendAllowance;
use crate::trace::Tracer;

/// Owns the handler threads. Dropping it stops them without waiting.
pub struct Host {
    handle: HostHandle,
    /// The current thread of each shard.
    threads: Vec<Arc<Mutex<Option<ShardThread>>>>,
    settings: HostSettings,
    _watchdog: Option<WatchdogThread>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("host settings: {0}")]
    Settings(&'static str),
    #[error("handler thread {shard} cannot be started: {source}")]
    Thread { shard: usize, source: std::io::Error },
    /// The thread could not create its event loop.
    #[error("handler thread {shard} ended while it was starting")]
    Ended { shard: usize },
}

impl Host {
    /// Starts the threads. Install the process's metrics recorder first.
    pub fn start<P: Port>(registry: Registry, port: P, settings: HostSettings) -> Result<Self, StartError> {
        if let Some(fault) = settings.fault() {
            return Err(StartError::Settings(fault));
        }
        let mut threads = Vec::with_capacity(settings.threads);
        let mut shards = Vec::with_capacity(settings.threads);
        let watchdog = WatchdogThread::start(&settings).map_err(|source| StartError::Thread { shard: 0, source })?;
        for shard in 0..settings.threads {
            let (channel, estate) = ShardSender::new();
            let spawner = ShardSpawner {
                shard,
                registry: registry.clone(),
                port: port.clone(),
                settings: settings.clone(),
                estate,
                current: Arc::default(),
            };
            spawner.start()?;
            threads.push(spawner.current);
            shards.push(channel);
        }
        Ok(Self { handle: HostHandle::new(shards, &settings), threads, settings, _watchdog: Some(watchdog) })
    }

    /// Starts the shards as tasks of the current [`tokio::task::LocalSet`] instead of as threads. They run while the
    /// set runs and end when it is dropped.
    ///
    /// # Panics
    /// Outside a `LocalSet`.
    pub fn start_in_place<P: Port>(registry: &Registry, port: &P, settings: HostSettings) -> Result<Self, StartError> {
        if let Some(fault) = settings.fault() {
            return Err(StartError::Settings(fault));
        }
        let shards = (0..settings.threads).map(|shard| {
            let (channel, estate) = ShardSender::new();
            let env = Env::new(registry, port.clone(), settings.clone(), shard);
            // The shard is dropped with the task set, so nothing awaits its stop.
            let (running, _) = oneshot::channel();
            Shard::new(env, estate, running).start();
            channel
        });
        let shards = shards.collect();
        Ok(Self { handle: HostHandle::new(shards, &settings), threads: Vec::new(), settings, _watchdog: None })
    }

    #[must_use]
    pub fn handle(&self) -> HostHandle {
        self.handle.clone()
    }

    /// Stops the threads and drops their attempts and objects, whose progress is in the log. Waits up to
    /// [`HostSettings::stop_timeout`] for running handlers, then detaches any thread that is still blocked.
    pub fn stop(self) {
        self.order_stop();
        let deadline = Instant::now() + self.settings.stop_timeout;
        for (shard, thread) in self.threads.iter().enumerate() {
            let Some(ShardThread { join, ended }) = thread.lock().take() else { continue };
            let left = deadline.saturating_duration_since(Instant::now());
            if ended.recv_timeout(left) == Err(blocking::RecvTimeoutError::Timeout) {
                tracing::warn!(shard, "a handler is still running; detaching its thread");
            } else if join.join().is_err() {
                tracing::error!(shard, "a handler thread ended with a panic");
            }
        }
    }

    fn order_stop(&self) {
        for channel in &self.handle.0.shards {
            // A closed channel means that the thread has ended already.
            let _ = channel.sender.send(Inbound::Stop);
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.order_stop();
    }
}

/// Sends calls and events to the handler threads. Cheap to clone.
#[derive(Clone)]
pub struct HostHandle(Arc<HostChannels>);

struct HostChannels {
    shards: Vec<ShardSender>,
    layout: ThreadLayout,
    locality: Locality,
    mailbox: usize,
    partitions: u32,
    overloaded: Counter,
    cluster_rules: ClusterRules,
    sends: SendAllowance,
    queries: QuerySlot,
    tracer: Option<Tracer>,
    containment: Containment,
}

struct ShardSender {
    sender: UnboundedSender<Inbound>,
    queued: Arc<ShardBacklog>,
    routes: Arc<FlowRoutes>,
}

impl ShardSender {
    fn new() -> (Self, Arc<ShardEstate>) {
        let (sender, inputs) = unbounded_channel();
        let estate = Arc::new(ShardEstate::new(inputs));
        (Self { sender, queued: Arc::clone(&estate.queued), routes: Arc::clone(&estate.routes) }, estate)
    }
}

impl HostHandle {
    fn new(shards: Vec<ShardSender>, settings: &HostSettings) -> Self {
        let mailbox = settings.mailbox;
        let partitions = settings.partitions;
        // Dashboards expect these counters on every node.
        SpanMetrics::new();
        InterruptReason::ALL.into_iter().for_each(|reason| steps_cut_off(reason).increment(0));
        attempts_lost().increment(0);
        Self(Arc::new(HostChannels {
            shards,
            layout: ThreadLayout::new(partitions, settings.locality.drivers(), settings.threads),
            locality: settings.locality.clone(),
            mailbox,
            partitions,
            overloaded: overloaded_mailbox(),
            cluster_rules: settings.cluster_rules.clone(),
            sends: settings.sends.clone(),
            queries: settings.queries.clone(),
            tracer: settings.tracer.clone(),
            containment: settings.containment.clone(),
        }))
    }

    /// Returns the rules that the handler threads observe.
    #[must_use]
    pub fn cluster_rules(&self) -> &ClusterRules {
        &self.0.cluster_rules
    }

    #[must_use]
    pub fn locality(&self) -> &Locality {
        &self.0.locality
    }

    #[must_use]
    #[inline]
    pub fn containment(&self) -> &Containment {
        &self.0.containment
    }

    /// Returns the allowance that limits the messages of handlers.
    #[must_use]
    pub fn sends(&self) -> &SendAllowance {
        &self.0.sends
    }

    /// Returns the slot through which flows reach the engine.
    #[must_use]
    pub fn queries(&self) -> &QuerySlot {
        &self.0.queries
    }

    /// Returns the tracer, if the node exports traces.
    #[must_use]
    pub fn tracer(&self) -> Option<&Tracer> {
        self.0.tracer.as_ref()
    }

    /// Queues a direct call on the thread of its target.
    ///
    /// Returns the call if [`HostSettings::mailbox`] calls are waiting, the thread has ended, or
    /// the id belongs to another partition.
    pub fn call(&self, call: DirectCall) -> Result<(), Box<(DirectCall, Refusal)>> {
        let id = call.invoke.id().filter(|id| PartitionId::of(id.partition_key, self.0.partitions) == call.partition);
        let Some(id) = id else {
            let text = format!("the invocation's id does not belong to partition {}", call.partition);
            return Err(Box::new((call, Refusal::Invalid(Failure::new(400, text)))));
        };
        let channel = &self.0.shards[self.shard_of(id.partition_key)];
        if channel.queued.calls.fetch_add(1, Ordering::Relaxed) >= self.0.mailbox {
            channel.queued.calls.fetch_sub(1, Ordering::Relaxed);
            self.0.overloaded.increment(1);
            return Err(Box::new((call, Refusal::Overloaded)));
        }
        match channel.sender.send(Inbound::Call(Box::new(call))) {
            Ok(()) => Ok(()),
            Err(returned) => {
                channel.queued.calls.fetch_sub(1, Ordering::Relaxed);
                match returned.0 {
                    Inbound::Call(call) => Err(Box::new((*call, Refusal::ShuttingDown))),
                    Inbound::Events(_) | Inbound::Waiting(..) | Inbound::Stop => {
                        unreachable!("a failed send returns its message")
                    }
                }
            }
        }
    }

    /// Applies the limit of [`HostHandle::call`] to a call that will arrive as an event.
    #[must_use]
    pub fn has_room(&self, partition_key: PartitionKey) -> bool {
        let channel = &self.0.shards[self.shard_of(partition_key)];
        let has_room = channel.queued.calls.load(Ordering::Relaxed) < self.0.mailbox;
        if !has_room {
            self.0.overloaded.increment(1);
        }
        has_room
    }

    /// Delivers events, which the shard handles in order and before any later direct call. This never blocks, because
    /// the channel is unbounded. Admission limits its length, since each event belongs to an admitted command. Events
    /// are dropped only if the thread has ended. A batch that concerns only running flows goes straight to their
    /// workers.
    pub fn deliver(&self, shard: usize, events: Vec<HostEvent>) {
        if events.is_empty() {
            return;
        }
        let channel = &self.0.shards[shard];
        let Err(events) = channel.routes.bypass(events) else { return };
        channel.queued.events.fetch_add(events.len(), Ordering::Relaxed);
        channel.queued.calls.fetch_add(calls_in(&events), Ordering::Relaxed);
        if channel.sender.send(Inbound::Events(events)).is_err() {
            tracing::debug!(shard, "events for a handler thread that has ended");
        }
    }

    /// Returns the smallest backlog of events among the driver's threads, so that one blocked thread does not make all
    /// appear behind.
    #[must_use]
    pub fn behind(&self, driver: usize) -> usize {
        self.backlogs(driver).map(|queued| queued.events.load(Ordering::Relaxed)).min().unwrap_or(0)
    }

    /// Returns the number of events and loads that wait for the driver's threads.
    #[must_use]
    pub fn stored_backlog(&self, driver: usize) -> usize {
        let stored =
            |queued: &ShardBacklog| queued.events.load(Ordering::Relaxed) + queued.loads.load(Ordering::Relaxed);
        self.backlogs(driver).map(stored).sum()
    }

    /// Returns the number of direct calls that wait for the driver's threads.
    #[must_use]
    pub fn queued_calls(&self, driver: usize) -> usize {
        self.backlogs(driver).map(|queued| queued.calls.load(Ordering::Relaxed)).sum()
    }

    fn backlogs(&self, driver: usize) -> impl Iterator<Item = &ShardBacklog> {
        self.0.shards[self.0.layout.threads_of(driver)].iter().map(|channel| &*channel.queued)
    }

    /// Returns the results that a flow awaits, or `None` if it is running or has no attempt on this node. The reply
    /// waits for the thread's current work.
    pub async fn waiting(&self, id: InvocationId) -> Option<Awaiting> {
        let (responder, receiver) = oneshot::channel();
        let channel = &self.0.shards[self.shard_of(id.partition_key)];
        channel.sender.send(Inbound::Waiting(id, responder)).ok()?;
        receiver.await.ok().flatten()
    }

    /// Returns the index of the thread for this partition key.
    #[must_use]
    pub fn shard_of(&self, partition_key: PartitionKey) -> usize {
        self.0.layout.thread_of(partition_key)
    }

    #[must_use]
    pub fn shards(&self) -> usize {
        self.0.shards.len()
    }
}

impl fmt::Debug for HostHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostHandle").field("shards", &self.shards()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("handle", &self.handle).finish_non_exhaustive()
    }
}
