//! Chooses the thread for each attempt of a shard, so that a step that blocks does not stop other keys.
//!
//! Native flows run on one shared worker, apart from the turns. When a step blocks it, another worker becomes the
//! shared one, and later attempts of the blocking handler get workers of their own. Futures of flows are not `Send`, so
//! a stalled attempt moves by ending and being replayed. An attempt with a step in progress waits for at least a
//! minute, because a replay repeats the step.
//!
//! Attempts in deployments run no user code here and stay on the shard's thread. So do all attempts in a simulation.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use abide_model::handover::{DrainMode, InterruptReason, InterruptedSteps};
use abide_model::hold::SlowCall;
use abide_model::id::InvocationId;
use abide_model::table::{Awaiting, JournalRow};
use tokio::sync::oneshot;

use super::lease::{AttemptLease, LeaseGuard};
use super::routes::{AttemptRoute, FlowRoutes};
use super::worker::{FlowEvent, FlowWorker};
use super::{AttemptMap, Flows, submit_in_background};
use crate::backlog::ShardBacklog;
use crate::containment::watchdog::SAMPLE_INTERVAL;
use crate::env::Env;
use crate::event::{AttemptRef, StartAttempt};
use crate::port::Port;

/// Time between two calls of [`FlowPool::check`].
pub(crate) const CHECK_INTERVAL: Duration = SAMPLE_INTERVAL;
/// Workers of a shard that one blocking handler may use. Its further attempts queue.
const HANDLER_WORKERS_MAX: usize = 32;
/// The same for all blocking handlers, including workers that ended attempts still block.
const BLOCKING_WORKERS_MAX: usize = 3 * HANDLER_WORKERS_MAX;
/// Workers of a shard, including replacements for the shared one.
const WORKERS_MAX: usize = BLOCKING_WORKERS_MAX + 8;
/// Spare workers have lower indexes. The last worker is reserved to replace the shared one.
const SPARE_WORKERS_END: usize = WORKERS_MAX - 1;
/// Time for which a handler is kept off the shared worker after it has blocked one.
const ISOLATION_TIME: Duration = Duration::from_secs(3600);

/// The attempts of one shard, on all of its threads.
pub(crate) struct FlowPool<P> {
    env: Rc<Env<P>>,
    local: Flows<P>,
    /// The shard's backlog, to which workers add theirs. `None` if no threads may be started.
    queued: Option<Arc<ShardBacklog>>,
    /// The part of `set` that the drivers read.
    routes: Arc<FlowRoutes>,
    /// Empty unless the shard has taken it from its estate.
    pub(crate) set: Box<WorkerSet>,
}

/// The workers of a shard and their attempts. They keep running when the shard's thread is replaced.
pub(crate) struct WorkerSet {
    workers: Vec<FlowWorker>,
    /// Index of the worker for handlers that are not known to block.
    shared: Option<usize>,
    placed: AttemptMap<WorkerAssignment>,
    /// Handlers with a step that blocked, and the last time that one did.
    blocking: HashMap<String, Instant>,
    report_end: mpsc::Sender<(InvocationId, Arc<AttemptLease>)>,
    ended: mpsc::Receiver<(InvocationId, Arc<AttemptLease>)>,
}

impl Default for WorkerSet {
    fn default() -> Self {
        let (report_end, ended) = mpsc::channel();
        Self {
            workers: Vec::new(),
            shared: None,
            placed: AttemptMap::default(),
            blocking: HashMap::new(),
            report_end,
            ended,
        }
    }
}

/// An attempt on a worker.
struct WorkerAssignment {
    worker: usize,
    lease: Arc<AttemptLease>,
    /// `Service/handler`.
    handler: String,
    reference: AttemptRef,
}

impl<P: Port> FlowPool<P> {
    pub(crate) fn new(env: Rc<Env<P>>, queued: Option<Arc<ShardBacklog>>, routes: Arc<FlowRoutes>) -> Self {
        Self { local: Flows::new(Rc::clone(&env)), env, queued, routes, set: Box::default() }
    }

    /// Starts an attempt, and ends an older one of the same invocation.
    pub(crate) fn start(&mut self, mut start: Box<StartAttempt>) {
        self.env.pin_unversioned(&mut start);
        let id = start.work.id;
        let target = &start.work.target;
        self.abort(id);
        let code = self.env.code(&target.service, &target.handler, start.version.as_deref());
        let handler = [target.service.as_str(), &target.handler].join("/");
        let worker = match code.is_ok_and(|code| code.executable.remote().is_none()) {
            true if self.set.blocking.contains_key(&handler) => self.isolated_worker(&handler),
            true => self.shared_worker(),
            false => None,
        };
        let Some(worker) = worker else { return FlowEvent::Start(start, None).apply(&self.local) };
        let lease = Arc::<AttemptLease>::default();
        let guard = LeaseGuard { id, lease: Arc::clone(&lease), ended: self.set.report_end.clone() };
        self.routes.insert(id, AttemptRoute { worker, attempt: start.attempt, lease: Arc::clone(&lease) });
        self.set.placed.insert(id, WorkerAssignment { worker, lease, handler, reference: AttemptRef::of(&start) });
        self.set.workers[worker].attempts += 1;
        self.set.workers[worker].batch.push(FlowEvent::Start(start, Some(guard)));
    }

    /// Returns the shared worker, after replacing a blocked one if possible.
    fn shared_worker(&mut self) -> Option<usize> {
        if self.set.shared.is_none_or(|shared| self.set.workers[shared].is_blocked()) {
            self.set.shared = self.free_worker(WORKERS_MAX).or(self.set.shared);
        }
        self.set.shared
    }

    fn isolated_worker(&mut self, handler: &str) -> Option<usize> {
        let owned = self.owned_by(handler).count();
        let limit = if self.may_use_spare(handler) { SPARE_WORKERS_END } else { BLOCKING_WORKERS_MAX };
        if owned < HANDLER_WORKERS_MAX
            && let Some(free) = self.free_worker(limit)
        {
            self.set.workers[free].owner = Some(handler.to_owned());
            return Some(free);
        }
        let load = |index: usize| (index, self.set.workers[index].is_blocked(), self.set.workers[index].attempts);
        let of_others = || least_loaded(self.unshared(BLOCKING_WORKERS_MAX).map(load));
        let chosen = least_loaded(self.owned_by(handler).map(load)).or_else(of_others).or(self.set.shared)?;
        if self.set.workers[chosen].is_blocked()
            && self.env.settings.containment.warnings().admit(format!("{handler} threads"), self.env.now()).is_some()
        {
            tracing::warn!(
                handler,
                "flows wait, because the threads for blocking steps are in use; `abide holds` lists the steps"
            );
        }
        Some(chosen)
    }

    /// Others may have taken all workers for good, so a handler that has none may use a spare one.
    fn may_use_spare(&self, handler: &str) -> bool {
        let is_blocker = |call: &SlowCall| call.site.for_all_keys().to_string() == handler;
        let mut blockers = self.set.workers.iter().filter_map(|worker| worker.blocker.as_ref());
        self.owned_by(handler).next().is_none() && !blockers.any(is_blocker)
    }

    fn owned_by(&self, handler: &str) -> impl Iterator<Item = usize> {
        self.unshared(WORKERS_MAX).filter(move |index| {
            let worker = &self.set.workers[*index];
            !worker.is_free() && worker.owner.as_deref() == Some(handler)
        })
    }

    /// Returns the number of workers that could run an attempt of a blocking handler now.
    fn room_for(&self, handler: &str) -> usize {
        let workers = &self.set.workers;
        let used = self.unshared(BLOCKING_WORKERS_MAX).filter(|index| !workers[*index].is_free()).count();
        let unclaimed = HANDLER_WORKERS_MAX.saturating_sub(self.owned_by(handler).count());
        let running = self.owned_by(handler).filter(|index| !workers[*index].is_blocked()).count();
        let regular = running + unclaimed.min((BLOCKING_WORKERS_MAX - 1).saturating_sub(used));
        let has_spare =
            workers.len() < SPARE_WORKERS_END || self.unshared(SPARE_WORKERS_END).any(|index| workers[index].is_free());
        regular.max(usize::from(has_spare && self.may_use_spare(handler)))
    }

    fn unshared(&self, limit: usize) -> impl Iterator<Item = usize> {
        (0..self.set.workers.len().min(limit)).filter(|index| Some(*index) != self.set.shared)
    }

    /// Finds or starts a worker without attempts among the first `limit`.
    fn free_worker(&mut self, limit: usize) -> Option<usize> {
        let free = self.unshared(limit).find(|index| self.set.workers[*index].is_free());
        if free.is_some() || self.set.workers.len() >= limit {
            return free;
        }
        let spawned = FlowWorker::spawn(&self.env, self.queued.as_ref()?);
        let worker = spawned.inspect_err(|error| tracing::warn!(%error, "cannot start a thread for flows")).ok()?;
        self.routes.add_worker(worker.sender.clone());
        self.set.workers.push(worker);
        Some(self.set.workers.len() - 1)
    }

    pub(crate) fn notify(&mut self, id: InvocationId, attempt: u32, index: u32, entry: JournalRow) {
        self.route(id, attempt, FlowEvent::Notify { id, attempt, index, entry });
    }

    pub(crate) fn appended(&mut self, id: InvocationId, attempt: u32) {
        self.route(id, attempt, FlowEvent::Appended { id, attempt });
    }

    fn route(&mut self, id: InvocationId, attempt: u32, event: FlowEvent) {
        match self.set.placed.get(&id).filter(|placed| placed.reference.attempt == attempt) {
            Some(placed) => {
                placed.lease.count_event();
                self.set.workers[placed.worker].batch.push(event);
            }
            None => event.apply(&self.local),
        }
    }

    pub(crate) fn finish(&mut self, attempt: Box<AttemptRef>, drain_mode: DrainMode) {
        let placed = self.set.placed.get(&attempt.id).filter(|placed| placed.reference.attempt == attempt.attempt);
        let event = FlowEvent::Finish(attempt, drain_mode);
        match placed {
            Some(placed) => self.set.workers[placed.worker].batch.push(event),
            None => event.apply(&self.local),
        }
    }

    /// Reports what an attempt waits for. One on a blocked worker counts as running.
    pub(crate) fn waiting(&mut self, id: InvocationId, responder: oneshot::Sender<Option<Awaiting>>) {
        let event = FlowEvent::Waiting(id, responder);
        match self.set.placed.get(&id).map(|placed| &mut self.set.workers[placed.worker]) {
            Some(worker) if !worker.is_blocked() => worker.batch.push(event),
            _ => event.apply(&self.local),
        }
    }

    pub(crate) fn contains(&self, id: InvocationId) -> bool {
        self.set.placed.contains_key(&id) || self.local.contains(id)
    }

    pub(crate) fn wake_all(&mut self) {
        self.local.wake_all();
        for worker in self.set.workers.iter_mut().filter(|worker| worker.attempts > 0 && !worker.is_blocked()) {
            worker.batch.push(FlowEvent::WakeAll);
        }
    }

    pub(crate) fn abort(&mut self, id: InvocationId) {
        match self.remove(id) {
            Some(placed) => {
                placed.lease.revoke();
                let worker = &mut self.set.workers[placed.worker];
                if worker.is_blocked_by(id) {
                    // A kill cannot free the thread, but it lets the handler start another.
                    worker.owner = None;
                }
                worker.batch.push(FlowEvent::Abort(id));
            }
            None => self.local.abort(id),
        }
    }

    pub(crate) fn abort_where(&mut self, of: impl Fn(InvocationId) -> bool) {
        let ids: Vec<_> = self.set.placed.keys().copied().filter(|id| of(*id)).collect();
        ids.into_iter().for_each(|id| self.abort(id));
        self.local.abort_where(of);
    }

    fn remove(&mut self, id: InvocationId) -> Option<WorkerAssignment> {
        let placed = self.set.placed.remove(&id)?;
        self.routes.remove(id);
        self.set.workers[placed.worker].attempts -= 1;
        Some(placed)
    }

    /// Forgets the attempts that have ended on workers.
    pub(crate) fn reap(&mut self) {
        while let Ok((id, lease)) = self.set.ended.try_recv() {
            if self.set.placed.get(&id).is_some_and(|placed| Arc::ptr_eq(&placed.lease, &lease)) {
                self.remove(id);
            }
        }
    }

    /// Sends the gathered events to the workers. Returns whether [`FlowPool::check`] has anything to watch.
    pub(crate) fn flush(&mut self) -> bool {
        self.set.workers.iter_mut().for_each(FlowWorker::flush);
        !self.set.placed.is_empty() || self.set.workers.iter().any(FlowWorker::was_busy)
    }

    /// Detects blocked workers and moves the attempts that they stall.
    pub(crate) fn check(&mut self) {
        self.reap();
        self.set.blocking.retain(|_, blocked_at| blocked_at.elapsed() < ISOLATION_TIME);
        for worker in &mut self.set.workers {
            let Some(call) = worker.check() else { continue };
            let handler = call.site.for_all_keys().to_string();
            worker.owner = Some(handler.clone());
            self.set.blocking.insert(handler, Instant::now());
        }
        if self.set.workers.iter().any(FlowWorker::is_blocked) && !self.env.is_draining() {
            self.move_stalled();
        }
    }

    fn move_stalled(&mut self) {
        let shared_runs = self.shared_worker().is_some_and(|shared| !self.set.workers[shared].is_blocked());
        let mut rooms: HashMap<_, _> =
            self.set.blocking.keys().map(|handler| (handler, self.room_for(handler))).collect();
        let mut moved = Vec::new();
        for (id, placed) in self.set.placed.iter().filter(|(_, placed)| self.set.workers[placed.worker].is_blocked()) {
            let room = rooms.get_mut(&placed.handler);
            let has_worker = room.as_deref().map_or(shared_runs, |room| *room > 0);
            let worker = &self.set.workers[placed.worker];
            if has_worker && !worker.is_blocked_by(*id) && self.revoke_if_due(placed, worker) {
                if let Some(room) = room {
                    *room -= 1;
                }
                let reason = "moved to another thread, because a step of another flow blocks this one";
                submit_in_background(&self.env, placed.reference.restart(reason, 0));
                moved.push(*id);
            }
        }
        moved.into_iter().for_each(|id| self.abort(id));
    }

    /// Takes an attempt from its blocked worker, unless it should wait there. Returns whether it did.
    fn revoke_if_due(&self, placed: &WorkerAssignment, worker: &FlowWorker) -> bool {
        let settings = &self.env.settings;
        // An idle attempt needs its thread to suspend, and keeps a slot until then.
        let moves_idle = worker.time_in_call >= settings.move_after.min(settings.stuck_after);
        if placed.lease.revoke_if_stalled() || (moves_idle && placed.lease.revoke_if_resting()) {
            return true;
        }
        if worker.time_in_call < settings.neighbour_wait() {
            return false;
        }
        placed.lease.revoke();
        self.env.metrics.flow_interruptions.increment(1);
        let (service, handler) = placed.handler.split_once('/').unwrap_or_default();
        let interrupted = InterruptedSteps {
            invocation: placed.reference.id,
            service: service.to_owned(),
            handler: handler.to_owned(),
            reason: InterruptReason::Blocked,
            steps: None,
        };
        settings.containment.interruptions().record(interrupted, self.env.now());
        // This warning has no budget, because an operator may have to check each repeated effect.
        tracing::warn!(
            handler = placed.handler,
            invocation = %placed.reference.id,
            blocked_by = worker.blocker.as_ref().map(|call| call.site.for_all_keys().to_string()),
            "a running step is repeated, because another flow blocks its thread; use `cx.run_blocking` in that flow"
        );
        true
    }

    /// Drops all attempts and waits for the workers. The host limits the wait for this thread.
    pub(crate) fn stop(&mut self) {
        self.abort_where(|_| true);
        self.routes.clear();
        self.queued = None;
        self.set.shared = None;
        let threads: Vec<_> = self.set.workers.drain(..).map(FlowWorker::stop).collect();
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("a thread for flows ended with a panic");
            }
        }
    }
}

/// Chooses among `(index, is_blocked, attempts)`. Blocked workers come last, because their steps may never return.
fn least_loaded(workers: impl Iterator<Item = (usize, bool, usize)>) -> Option<usize> {
    workers.min_by_key(|&(_, is_blocked, attempts)| (is_blocked, attempts)).map(|(index, ..)| index)
}

#[cfg(test)]
mod tests {
    use super::least_loaded;

    #[test]
    fn blocked_worker_with_fewest_attempts_is_chosen_last() {
        assert_eq!(least_loaded([(0, true, 1), (1, false, 9), (2, false, 5)].into_iter()), Some(2));
        assert_eq!(least_loaded([(0, true, 2), (1, true, 1)].into_iter()), Some(1));
    }
}
