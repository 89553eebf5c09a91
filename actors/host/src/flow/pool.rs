//! Chooses the thread for each attempt of a shard, so that a step that blocks does not stop other keys.
//!
//! Native flows run on one shared worker, apart from the turns. When a step blocks it, another worker becomes the
//! shared one, and later attempts of the blocking handler get workers of their own. Futures of flows are not `Send`, so
//! a stalled attempt moves by ending and being replayed. An attempt with a step in progress stays, because a replay
//! would repeat the step.
//!
//! Attempts in deployments run no user code here and stay on the shard's thread. So do all attempts in a simulation.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use abide_model::command::{AttemptFailed, Body, Next};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::{Awaiting, JournalRow};
use abide_sdk::attempt::STEP_FAILURES_METADATA;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::lease::{AttemptLease, LeaseGuard};
use super::routes::{AttemptRoute, FlowRoutes};
use super::worker::{FlowEvent, FlowWorker};
use super::{Flows, submit_in_background};
use crate::backlog::ShardBacklog;
use crate::env::Env;
use crate::event::StartAttempt;
use crate::port::{HostRequest, Job, Port};

/// Time between two calls of [`FlowPool::check`].
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// Workers of a shard that blocking handlers may use. Further attempts of them queue.
const BLOCKING_WORKERS_MAX: usize = 32;
/// Workers of a shard, including replacements for the shared one.
const WORKERS_MAX: usize = BLOCKING_WORKERS_MAX + 8;
/// Time for which a handler is kept off the shared worker after a warning.
const ISOLATION_TIME: Duration = Duration::from_secs(3600);
/// Time between two warnings about one handler.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The attempts of one shard, on all of its threads.
pub(crate) struct FlowPool<P> {
    env: Rc<Env<P>>,
    local: Flows<P>,
    /// The shard's backlog, to which workers add theirs. `None` if no threads may be started.
    queued: Option<Arc<ShardBacklog>>,
    workers: Vec<FlowWorker>,
    /// Index of the worker for handlers that are not known to block.
    shared: Option<usize>,
    placed: HashMap<InvocationId, WorkerAssignment>,
    /// The part of `workers` and `placed` that the drivers read.
    routes: Arc<FlowRoutes>,
    /// Handlers with a step that blocked, and the time of the last warning.
    blocking: HashMap<String, Instant>,
    report_end: mpsc::Sender<(InvocationId, Arc<AttemptLease>)>,
    ended: mpsc::Receiver<(InvocationId, Arc<AttemptLease>)>,
}

/// An attempt on a worker.
struct WorkerAssignment {
    worker: usize,
    lease: Arc<AttemptLease>,
    /// `Service/handler`.
    handler: String,
    partition: PartitionId,
    term: u64,
    attempt: u32,
    incarnation: u64,
    /// The failure before this attempt, with nothing but the failure counts of steps. A move passes them on.
    previous: Failure,
}

impl<P: Port> FlowPool<P> {
    pub(crate) fn new(env: Rc<Env<P>>, queued: Option<Arc<ShardBacklog>>, routes: Arc<FlowRoutes>) -> Self {
        let (report_end, ended) = mpsc::channel();
        let local = Flows::new(Rc::clone(&env));
        let placed = HashMap::new();
        let blocking = HashMap::new();
        Self { env, local, queued, workers: Vec::new(), shared: None, placed, routes, blocking, report_end, ended }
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
            true if self.blocking.contains_key(&handler) => self.isolated_worker(),
            true => self.shared_worker(),
            false => None,
        };
        let Some(worker) = worker else { return FlowEvent::Start(start, None).apply(&self.local) };
        let lease = Arc::<AttemptLease>::default();
        let guard = LeaseGuard { id, lease: Arc::clone(&lease), ended: self.report_end.clone() };
        let StartAttempt { partition, term, attempt, .. } = *start;
        let facts = start.last_failure.iter().flat_map(|failure| &failure.metadata);
        let metadata = facts.filter(|fact| fact.key == STEP_FAILURES_METADATA).cloned().collect();
        let previous = Failure { metadata, ..Failure::default() };
        self.routes.insert(id, AttemptRoute { worker, attempt, lease: Arc::clone(&lease) });
        self.placed.insert(
            id,
            WorkerAssignment {
                worker,
                lease,
                handler,
                partition,
                term,
                attempt,
                incarnation: start.work.incarnation,
                previous,
            },
        );
        self.workers[worker].attempts += 1;
        self.workers[worker].batch.push(FlowEvent::Start(start, Some(guard)));
    }

    /// Returns the shared worker, after replacing a blocked one if possible.
    fn shared_worker(&mut self) -> Option<usize> {
        if self.shared.is_none_or(|shared| self.workers[shared].is_blocked()) {
            self.shared = self.free_worker(WORKERS_MAX).or(self.shared);
        }
        self.shared
    }

    fn isolated_worker(&mut self) -> Option<usize> {
        let free = self.free_worker(BLOCKING_WORKERS_MAX);
        let load = |index: usize| (index, self.workers[index].is_blocked(), self.workers[index].attempts);
        free.or_else(|| least_loaded(self.unshared(BLOCKING_WORKERS_MAX).map(load))).or(self.shared)
    }

    fn unshared(&self, limit: usize) -> impl Iterator<Item = usize> {
        (0..self.workers.len().min(limit)).filter(|index| Some(*index) != self.shared)
    }

    /// Finds or starts a worker without attempts among the first `limit`.
    fn free_worker(&mut self, limit: usize) -> Option<usize> {
        let free =
            self.unshared(limit).find(|index| self.workers[*index].attempts == 0 && !self.workers[*index].is_blocked());
        if free.is_some() || self.workers.len() >= limit {
            return free;
        }
        let spawned = FlowWorker::spawn(&self.env, self.queued.as_ref()?);
        let worker = spawned.inspect_err(|error| tracing::warn!(%error, "cannot start a thread for flows")).ok()?;
        self.routes.add_worker(worker.sender.clone());
        self.workers.push(worker);
        Some(self.workers.len() - 1)
    }

    pub(crate) fn notify(&mut self, id: InvocationId, attempt: u32, index: u32, entry: JournalRow) {
        self.route(id, attempt, FlowEvent::Notify { id, attempt, index, entry });
    }

    pub(crate) fn appended(&mut self, id: InvocationId, attempt: u32) {
        self.route(id, attempt, FlowEvent::Appended { id, attempt });
    }

    fn route(&mut self, id: InvocationId, attempt: u32, event: FlowEvent) {
        match self.placed.get(&id).filter(|placed| placed.attempt == attempt) {
            Some(placed) => {
                placed.lease.count_event();
                self.workers[placed.worker].batch.push(event);
            }
            None => event.apply(&self.local),
        }
    }

    /// Reports what an attempt waits for. One on a blocked worker counts as running.
    pub(crate) fn waiting(&mut self, id: InvocationId, responder: oneshot::Sender<Option<Awaiting>>) {
        let event = FlowEvent::Waiting(id, responder);
        match self.placed.get(&id).map(|placed| &mut self.workers[placed.worker]) {
            Some(worker) if !worker.is_blocked() => worker.batch.push(event),
            _ => event.apply(&self.local),
        }
    }

    pub(crate) fn abort(&mut self, id: InvocationId) {
        match self.remove(id) {
            Some(placed) => {
                placed.lease.revoke();
                self.workers[placed.worker].batch.push(FlowEvent::Abort(id));
            }
            None => self.local.abort(id),
        }
    }

    pub(crate) fn abort_where(&mut self, of: impl Fn(InvocationId) -> bool) {
        let ids: Vec<_> = self.placed.keys().copied().filter(|id| of(*id)).collect();
        ids.into_iter().for_each(|id| self.abort(id));
        self.local.abort_where(of);
    }

    fn remove(&mut self, id: InvocationId) -> Option<WorkerAssignment> {
        let placed = self.placed.remove(&id)?;
        self.routes.remove(id);
        self.workers[placed.worker].attempts -= 1;
        Some(placed)
    }

    /// Forgets the attempts that have ended on workers.
    pub(crate) fn reap(&mut self) {
        while let Ok((id, lease)) = self.ended.try_recv() {
            if self.placed.get(&id).is_some_and(|placed| Arc::ptr_eq(&placed.lease, &lease)) {
                self.remove(id);
            }
        }
    }

    /// Sends the gathered events to the workers. Returns whether [`FlowPool::check`] has anything to watch.
    pub(crate) fn flush(&mut self) -> bool {
        self.workers.iter_mut().for_each(FlowWorker::flush);
        !self.placed.is_empty() || self.workers.iter().any(FlowWorker::is_blocked)
    }

    /// Detects blocked workers and moves the attempts that they stall.
    pub(crate) fn check(&mut self) {
        self.reap();
        self.blocking.retain(|_, warned| warned.elapsed() < ISOLATION_TIME);
        for (id, step) in self.workers.iter_mut().filter_map(FlowWorker::check) {
            if let Some(WorkerAssignment { handler, .. }) = self.placed.get(&id)
                && self.blocking.get(handler).is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL)
            {
                self.blocking.insert(handler.clone(), Instant::now());
                tracing::warn!(
                    handler, step, invocation = %id,
                    "a step blocks its thread; use an async client, or wrap the call in `tokio::task::spawn_blocking`"
                );
            }
        }
        if self.workers.iter().any(FlowWorker::is_blocked) && !self.env.draining.get() {
            self.move_stalled();
        }
    }

    fn move_stalled(&mut self) {
        let shared_runs = self.shared_worker().is_some_and(|shared| !self.workers[shared].is_blocked());
        let occupied = |index: &usize| self.workers[*index].is_blocked();
        let mut free =
            (BLOCKING_WORKERS_MAX - 1).saturating_sub(self.unshared(BLOCKING_WORKERS_MAX).filter(occupied).count());
        let mut moved = Vec::new();
        for (id, placed) in self.placed.iter().filter(|(_, placed)| self.workers[placed.worker].is_blocked()) {
            let blocks = self.blocking.contains_key(&placed.handler);
            let has_worker = if blocks { free > 0 } else { shared_runs };
            if has_worker && placed.lease.revoke_if_stalled() {
                free -= usize::from(blocks);
                submit_in_background(&self.env, placed.restart(*id));
                moved.push(*id);
            }
        }
        moved.into_iter().for_each(|id| self.abort(id));
    }

    /// Drops all attempts and waits for the workers. The host limits the wait for this thread.
    pub(crate) fn stop(&mut self) {
        self.abort_where(|_| true);
        self.routes.clear();
        self.queued = None;
        self.shared = None;
        let threads: Vec<_> = self.workers.drain(..).map(FlowWorker::stop).collect();
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("a thread for flows ended with a panic");
            }
        }
    }
}

impl<P> Drop for FlowPool<P> {
    fn drop(&mut self) {
        // The drivers may outlive a shard that ends without a stop, and their senders would keep its workers running.
        self.routes.clear();
    }
}

/// Chooses among `(index, is_blocked, attempts)`. Blocked workers come last, because their steps may never return.
fn least_loaded(workers: impl Iterator<Item = (usize, bool, usize)>) -> Option<usize> {
    workers.min_by_key(|&(_, is_blocked, attempts)| (is_blocked, attempts)).map(|(index, ..)| index)
}

impl WorkerAssignment {
    /// Returns the request that starts the next attempt at once. It does not count for the retry
    /// policy.
    fn restart(&self, id: InvocationId) -> HostRequest {
        let message = "moved to another thread, because a step of another flow blocks this one".to_owned();
        let body = Body::AttemptFailed(AttemptFailed {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            term: self.term,
            attempt: self.attempt,
            incarnation: self.incarnation,
            failure: Some(Failure { code: 503, message, ..self.previous.clone() }),
            next: Some(Next::RetryAfter(0)),
            uncounted: true,
            ..AttemptFailed::default()
        });
        HostRequest { partition: self.partition, leadership: self.term, job: Job::Propose { body, waiter: None } }
    }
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
