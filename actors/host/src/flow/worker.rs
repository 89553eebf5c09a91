//! A thread that runs attempts of native flows for one shard.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use abide_model::handover::DrainMode;
use abide_model::hold::{CodePhase, SlowCall};
use abide_model::id::InvocationId;
use abide_model::table::{Awaiting, JournalRow};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::Flows;
use super::lease::LeaseGuard;
use crate::backlog::ShardBacklog;
use crate::containment::STACK_BYTES;
use crate::containment::marker::{Marker, MarkerSample};
use crate::containment::watchdog::ThreadRole;
use crate::env::Env;
use crate::event::{AttemptRef, StartAttempt};
use crate::port::Port;

/// Time in one poll of a step from which its thread counts as blocked.
const BLOCKED_TIME: Duration = Duration::from_millis(50);
/// The same outside of steps, where the replay of a long journal takes its time.
const BLOCKED_TIME_OUTSIDE_STEPS: Duration = Duration::from_millis(500);

/// An input for the attempts of one thread.
pub(super) enum FlowEvent {
    Start(Box<StartAttempt>, Option<LeaseGuard>),
    Notify { id: InvocationId, attempt: u32, index: u32, entry: JournalRow },
    Appended { id: InvocationId, attempt: u32 },
    Abort(InvocationId),
    Finish(Box<AttemptRef>, DrainMode),
    WakeAll,
    Waiting(InvocationId, oneshot::Sender<Option<Awaiting>>),
}

impl FlowEvent {
    pub(super) fn apply<P: Port>(self, flows: &Flows<P>) {
        match self {
            Self::Start(start, lease) => flows.start(*start, lease),
            Self::Notify { id, attempt, index, entry } => flows.notify(id, attempt, index, entry),
            Self::Appended { id, attempt } => flows.appended(id, attempt),
            Self::Abort(id) => flows.abort(id),
            Self::Finish(attempt, drain_mode) => flows.finish(&attempt, drain_mode),
            Self::WakeAll => flows.wake_all(),
            Self::Waiting(id, responder) => drop(responder.send(flows.waiting(id))),
        }
    }
}

/// The sending half of a worker's channel. Its events count towards the shard's backlog.
#[derive(Clone)]
pub(super) struct WorkerSender {
    /// Bounded like the shard's channel: by the work that the node admits.
    batches: UnboundedSender<Vec<FlowEvent>>,
    queued: Arc<ShardBacklog>,
}

impl WorkerSender {
    pub(super) fn channel(queued: &Arc<ShardBacklog>) -> (Self, UnboundedReceiver<Vec<FlowEvent>>) {
        let (batches, receiver) = unbounded_channel();
        (Self { batches, queued: Arc::clone(queued) }, receiver)
    }

    pub(super) fn send(&self, batch: Vec<FlowEvent>) {
        self.queued.events.fetch_add(batch.len(), Ordering::Relaxed);
        if self.batches.send(batch).is_err() {
            tracing::error!("a thread for flows has ended; its attempts are dropped");
        }
    }
}

/// The shard's handle of a worker. The thread lives as long as the shard, because steps may have spawned tasks on it.
pub(super) struct FlowWorker {
    pub(super) sender: WorkerSender,
    thread: JoinHandle<()>,
    marker: Arc<Marker>,
    seen: MarkerSample,
    /// See [`Marker::time_in`].
    pub(super) time_in_call: Duration,
    /// The call that blocks the thread.
    pub(super) blocker: Option<SlowCall>,
    /// Events for the next [`FlowWorker::flush`].
    pub(super) batch: Vec<FlowEvent>,
    pub(super) attempts: usize,
    /// The blocking handler whose limit counts this worker while it is in use, as `Service/handler`.
    pub(super) owner: Option<String>,
}

impl FlowWorker {
    pub(super) fn spawn<P: Port>(env: &Env<P>, queued: &Arc<ShardBacklog>) -> io::Result<Self> {
        let (sender, mut batches) = WorkerSender::channel(queued);
        let marker = Arc::<Marker>::default();
        let containment = env.settings.containment.clone();
        let make_env = env.for_worker();
        let attached = Arc::clone(&marker);
        let counter = Arc::clone(queued);
        // Built here, so that a lack of file descriptors is an error for the caller.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (give, take) = std::sync::mpsc::channel();
        let run = move || {
            let Ok(runtime): Result<tokio::runtime::Runtime, _> = take.recv() else { return };
            let _watched = containment.watch_thread(attached, ThreadRole::Flows);
            abide_sdk::host::blocking::attach(containment.clone());
            actix::System::with_tokio_rt(|| runtime).block_on(async move {
                let flows = Flows::new(Rc::new(make_env()));
                while let Some(batch) = batches.recv().await {
                    counter.events.fetch_sub(batch.len(), Ordering::Relaxed);
                    batch.into_iter().for_each(|event| event.apply(&flows));
                }
                flows.abort_all();
            });
        };
        match std::thread::Builder::new().name("abide-flows".into()).stack_size(STACK_BYTES).spawn(run) {
            Ok(thread) => {
                let _ = give.send(runtime);
                Ok(Self {
                    sender,
                    thread,
                    marker,
                    seen: MarkerSample::default(),
                    time_in_call: Duration::ZERO,
                    blocker: None,
                    batch: Vec::new(),
                    attempts: 0,
                    owner: None,
                })
            }
            Err(error) => {
                // Dropping a runtime inside another one panics.
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    pub(super) fn flush(&mut self) {
        if !self.batch.is_empty() {
            self.sender.send(std::mem::take(&mut self.batch));
        }
    }

    /// Samples the thread. Returns its call at the moment when it starts to count as blocked.
    pub(super) fn check(&mut self) -> Option<SlowCall> {
        let sample = self.marker.sample();
        if std::mem::replace(&mut self.seen, sample) != sample || !sample.is_open() {
            self.blocker = None;
        }
        self.time_in_call = self.marker.time_in(sample);
        if self.is_blocked() || self.time_in_call < BLOCKED_TIME {
            return None;
        }
        let is_due =
            |call: &SlowCall| call.phase() == CodePhase::Step || self.time_in_call >= BLOCKED_TIME_OUTSIDE_STEPS;
        self.blocker = self.marker.describe(sample).filter(is_due);
        self.blocker.clone()
    }

    /// Returns whether the last check found the thread in user code.
    pub(super) fn was_busy(&self) -> bool {
        self.seen.is_open()
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocker.is_some()
    }

    pub(super) fn is_free(&self) -> bool {
        self.attempts == 0 && !self.is_blocked()
    }

    pub(super) fn is_blocked_by(&self, id: InvocationId) -> bool {
        self.blocker.as_ref().is_some_and(|call| call.site.as_site().invocation == Some(id))
    }

    /// Closes the channel. The thread drops its attempts and ends.
    pub(super) fn stop(self) -> JoinHandle<()> {
        self.thread
    }
}
