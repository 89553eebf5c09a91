//! Side threads for user code that may block. Each handler has a lane of its own, so it cannot take another's threads.
//!
//! A lane of turns starts a thread for each job that finds none idle. Checks are usually short, so their lane grows only
//! when a job has waited. A stuck thread leaves its lane, so that the waiting jobs can find the hold.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_model::hold::CodeSite;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::watchdog::ThreadRole;
use super::{Containment, STACK_BYTES};
use crate::rotation::GroupId;

/// A node with more handler threads allows that number.
const LANE_THREADS_MAX: usize = 8;
/// Waiting jobs from which a lane refuses requests. Slots and the pacing of loads bound the jobs of stored work.
pub(super) const LANE_JOBS_MAX: usize = 16_384;
const STALLED_SAMPLES: u64 = 3;
/// Time without a job after which a thread ends.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// A value that the jobs of one thread may reuse.
pub(crate) type LaneCache = Option<Box<dyn Any>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneKey {
    handler: GroupId,
    /// Checks never wait for turns, so a slow handler still accepts messages.
    is_for_checks: bool,
}

impl LaneKey {
    pub(crate) fn for_turns(site: CodeSite<'_>) -> Self {
        Self::for_turns_of(GroupId::of_handler(site))
    }

    pub(crate) fn for_turns_of(handler: GroupId) -> Self {
        Self { handler, is_for_checks: false }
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
    pub(super) handler_threads: AtomicUsize,
}

#[derive(Default)]
struct SideLane {
    queue: Mutex<LaneQueue>,
    filled: Condvar,
}

#[derive(Default)]
struct LaneQueue {
    jobs: VecDeque<LaneJob>,
    /// The number of `jobs` from [`JobSource::Load`].
    loads: usize,
    threads: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobSource {
    /// An object that was loaded for its messages. Only such jobs delay further loads, or callers could starve those.
    Load,
    Other,
}

struct LaneJob {
    source: JobSource,
    /// The sample at its arrival.
    sample: u64,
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
    pub(super) fn waiting(&self, key: LaneKey) -> usize {
        self.lanes.lock().get(&key).map_or(0, |lane| lane.queue.lock().jobs.len())
    }

    pub(super) fn waiting_loads(&self, key: LaneKey) -> usize {
        self.lanes.lock().get(&key).map_or(0, |lane| lane.queue.lock().loads)
    }

    fn threads_max(&self) -> usize {
        LANE_THREADS_MAX.max(self.handler_threads.load(Ordering::Relaxed))
    }

    pub(super) fn push(
        &self,
        containment: &Containment,
        key: LaneKey,
        source: JobSource,
        run: Box<dyn FnOnce(&mut LaneCache) + Send>,
    ) {
        let threads_at_once = if key.is_for_checks { 1 } else { self.threads_max() };
        let sample = self.samples.load(Ordering::Relaxed);
        let mut lanes = self.lanes.lock();
        let lane = Arc::clone(lanes.entry(key).or_default());
        let mut queue = lane.queue.lock();
        queue.loads += usize::from(source == JobSource::Load);
        queue.jobs.push_back(LaneJob { source, sample, run, runtime: Handle::try_current().ok() });
        if !lane.filled.notify_one() && queue.threads < threads_at_once {
            lane.add_thread(&mut queue, containment);
        }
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
            let is_stalled = queue.jobs.front().is_some_and(|job| now >= job.sample + STALLED_SAMPLES);
            if is_stalled && queue.threads < self.threads_max() {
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
        let seat = Arc::new(LaneSeat { lane: Arc::clone(&self), is_vacated: AtomicBool::new(false) });
        let _watched = containment.watch_thread(Arc::default(), ThreadRole::Side(Arc::clone(&seat)));
        let mut cache = None;
        let mut queue = self.queue.lock();
        while !seat.is_vacated.load(Ordering::Relaxed) {
            if let Some(job) = queue.jobs.pop_front() {
                queue.loads -= usize::from(job.source == JobSource::Load);
                MutexGuard::unlocked(&mut queue, || {
                    let _runtime = job.runtime.as_ref().map(Handle::enter);
                    (job.run)(&mut cache);
                });
                continue;
            }
            let is_over = !containment.is_watched() || self.filled.wait_for(&mut queue, IDLE_TIME).timed_out();
            if is_over && queue.jobs.is_empty() {
                return seat.vacate_in(&mut queue);
            }
        }
    }
}

/// The place of one thread in its lane.
pub(crate) struct LaneSeat {
    lane: Arc<SideLane>,
    is_vacated: AtomicBool,
}

impl LaneSeat {
    /// Makes room for another thread. This one ends after its current job.
    pub(super) fn vacate(&self) {
        self.vacate_in(&mut self.lane.queue.lock());
    }

    fn vacate_in(&self, queue: &mut LaneQueue) {
        if !self.is_vacated.swap(true, Ordering::Relaxed) {
            queue.threads -= 1;
        }
    }
}
