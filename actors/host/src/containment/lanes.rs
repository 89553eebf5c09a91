//! Side threads for user code that may block. Each handler has a lane of its own, so it cannot take another's threads.
//!
//! A lane begins with one thread. The watchdog adds another whenever the queue has not moved for three samples.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_model::hold::CodeSite;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::watchdog::ThreadRole;
use super::{Containment, STACK_BYTES, marker};

pub(super) const LANE_THREADS_MAX: usize = 8;
/// Waiting jobs from which a lane refuses requests. Slots and the pacing of loads bound the jobs of stored work.
const LANE_JOBS_MAX: usize = 16_384;
const STALLED_SAMPLES: u32 = 3;
/// Time without a job after which a thread ends.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// A value that the jobs of one thread may reuse.
pub(crate) type LaneCache = Option<Box<dyn Any>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneKey {
    service: String,
    handler: String,
    /// Checks never wait for turns, so a slow handler still accepts messages.
    is_for_checks: bool,
}

impl LaneKey {
    pub(crate) fn for_turns(site: CodeSite<'_>) -> Self {
        Self { service: site.service.to_owned(), handler: site.handler.to_owned(), is_for_checks: false }
    }

    pub(super) fn for_checks(site: CodeSite<'_>) -> Self {
        Self { is_for_checks: true, ..Self::for_turns(site) }
    }
}

#[derive(Default)]
pub(super) struct SideLanes {
    lanes: Mutex<BTreeMap<LaneKey, Arc<SideLane>>>,
    replies: Mutex<VecDeque<AwaitedReply>>,
    samples: AtomicU64,
}

#[derive(Default)]
struct SideLane {
    queue: Mutex<LaneQueue>,
    filled: Condvar,
}

#[derive(Default)]
struct LaneQueue {
    jobs: VecDeque<LaneJob>,
    threads: usize,
    /// Samples since a thread last took a job.
    stalled: u32,
}

struct LaneJob {
    run: Box<dyn FnOnce(&mut LaneCache) + Send>,
    /// The runtime of the thread that queued the job, because user code may spawn tasks.
    runtime: Option<Handle>,
}

struct AwaitedReply {
    sample: u64,
    reply: Weak<dyn Expiring>,
}

trait Expiring: Send + Sync {
    fn expire(&self);
}

/// A reply channel that the watchdog closes if its job takes too long.
pub(super) struct ExpiringReply<T>(Mutex<Option<oneshot::Sender<T>>>);

impl<T: Send> Expiring for ExpiringReply<T> {
    fn expire(&self) {
        self.0.lock().take();
    }
}

impl<T> ExpiringReply<T> {
    pub(super) fn is_awaited(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Returns the same channel without a deadline.
    pub(super) fn detach(&self) -> Arc<Self> {
        Arc::new(Self(Mutex::new(self.0.lock().take())))
    }

    pub(super) fn send(&self, value: T) {
        let sender = self.0.lock().take();
        if let Some(sender) = sender {
            // The caller may have stopped waiting.
            let _ = sender.send(value);
        }
    }
}

impl SideLanes {
    pub(super) fn has_room(&self, key: &LaneKey) -> bool {
        self.lanes.lock().get(key).is_none_or(|lane| lane.queue.lock().jobs.len() < LANE_JOBS_MAX)
    }

    pub(super) fn push(&self, containment: &Containment, key: LaneKey, run: Box<dyn FnOnce(&mut LaneCache) + Send>) {
        let mut lanes = self.lanes.lock();
        let lane = Arc::clone(lanes.entry(key).or_default());
        let mut queue = lane.queue.lock();
        queue.jobs.push_back(LaneJob { run, runtime: Handle::try_current().ok() });
        if queue.threads == 0 {
            lane.add_thread(&mut queue, containment);
        }
        drop((queue, lanes));
        lane.filled.notify_one();
    }

    pub(super) fn expiring<T: Send + 'static>(&self, sender: oneshot::Sender<T>) -> Arc<ExpiringReply<T>> {
        let reply = Arc::new(ExpiringReply(Mutex::new(Some(sender))));
        let weak = Arc::downgrade(&reply);
        self.replies.lock().push_back(AwaitedReply { sample: self.samples.load(Ordering::Relaxed), reply: weak });
        reply
    }

    /// Adds threads to stalled lanes, and closes the replies that are older than `patience` samples.
    pub(super) fn sample(&self, containment: &Containment, patience: u64) {
        let now = self.samples.fetch_add(1, Ordering::Relaxed);
        self.replies.lock().retain(|awaited| {
            let Some(reply) = awaited.reply.upgrade() else { return false };
            let is_late = now.saturating_sub(awaited.sample) > patience;
            if is_late {
                reply.expire();
            }
            !is_late
        });
        self.lanes.lock().retain(|_, lane| {
            let mut queue = lane.queue.lock();
            queue.stalled = if queue.jobs.is_empty() { 0 } else { queue.stalled.saturating_add(1) };
            if queue.stalled >= STALLED_SAMPLES && queue.threads < LANE_THREADS_MAX {
                queue.stalled = 0;
                lane.add_thread(&mut queue, containment);
            }
            queue.threads > 0 || !queue.jobs.is_empty()
        });
    }

    /// Drops the waiting jobs, and lets idle threads end.
    pub(super) fn stop(&self) {
        let lanes = std::mem::take(&mut *self.lanes.lock());
        for lane in lanes.values() {
            lane.queue.lock().jobs.clear();
            lane.filled.notify_all();
        }
        self.replies.lock().drain(..).filter_map(|awaited| awaited.reply.upgrade()).for_each(|reply| reply.expire());
    }
}

impl SideLane {
    /// After a failure, the watchdog tries again.
    fn add_thread(self: &Arc<Self>, queue: &mut LaneQueue, containment: &Containment) {
        let lane = Arc::clone(self);
        let containment = containment.clone();
        let thread = std::thread::Builder::new().name("abide-aside".into()).stack_size(STACK_BYTES);
        match thread.spawn(move || lane.serve(&containment)) {
            Ok(_) => queue.threads += 1,
            Err(error) => tracing::warn!(%error, "cannot start a side thread for user code"),
        }
    }

    fn serve(self: Arc<Self>, containment: &Containment) {
        let lane = Arc::clone(&self);
        let on_abandon = Box::new(move || lane.queue.lock().threads -= 1);
        let _watched = containment.watch_thread(Arc::default(), ThreadRole::Side { on_abandon });
        let marker = marker::current();
        let mut cache = None;
        let mut queue = self.queue.lock();
        while !marker.is_abandoned() {
            if let Some(job) = queue.jobs.pop_front() {
                queue.stalled = 0;
                MutexGuard::unlocked(&mut queue, || {
                    let _runtime = job.runtime.as_ref().map(Handle::enter);
                    (job.run)(&mut cache);
                });
                continue;
            }
            let is_over = !containment.is_watched() || self.filled.wait_for(&mut queue, IDLE_TIME).timed_out();
            if is_over && queue.jobs.is_empty() {
                queue.threads -= 1;
                return;
            }
        }
    }
}
