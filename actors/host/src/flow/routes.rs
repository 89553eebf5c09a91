//! Lets a driver send the events of running attempts straight to their workers, so that the shard can stay asleep.
//!
//! A batch bypasses the shard only as a whole, and only after the shard has passed on all earlier batches. Each attempt
//! therefore receives its events in log order. In all other cases the shard is awake or has to wake anyway.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::id::InvocationId;

use super::AttemptMap;
use super::lease::AttemptLease;
use super::worker::{FlowEvent, WorkerSender};
use crate::event::HostEvent;

/// The attempts on the workers of one shard. Only the shard changes them.
#[derive(Default)]
pub(crate) struct FlowRoutes {
    /// Batches that were sent to the shard and whose events may not have reached the workers' channels.
    in_shard: AtomicUsize,
    table: Mutex<WorkerTable>,
}

#[derive(Default)]
struct WorkerTable {
    workers: Vec<WorkerSender>,
    attempts: AttemptMap<AttemptRoute>,
}

pub(super) struct AttemptRoute {
    pub(super) worker: usize,
    pub(super) attempt: u32,
    pub(super) lease: Arc<AttemptLease>,
}

impl FlowRoutes {
    /// Sends `events` to the workers, or returns them if the caller must send them to the shard.
    pub(crate) fn bypass(&self, events: Vec<HostEvent>) -> Result<(), Vec<HostEvent>> {
        if self.in_shard.load(Ordering::Acquire) == 0 {
            let table = self.table();
            if events.iter().all(|event| table.covers(event)) {
                table.send(events);
                return Ok(());
            }
        }
        self.in_shard.fetch_add(1, Ordering::Relaxed);
        Err(events)
    }

    /// Records that the shard has handled `batches` and has sent their events to the workers.
    pub(crate) fn count_handled(&self, batches: usize) {
        self.in_shard.fetch_sub(batches, Ordering::Release);
    }

    pub(super) fn add_worker(&self, worker: WorkerSender) {
        self.table().workers.push(worker);
    }

    pub(super) fn insert(&self, id: InvocationId, route: AttemptRoute) {
        self.table().attempts.insert(id, route);
    }

    pub(super) fn remove(&self, id: InvocationId) {
        self.table().attempts.remove(&id);
    }

    /// Drops all routes and senders. A worker ends only after its last sender is dropped.
    pub(crate) fn clear(&self) {
        *self.table() = WorkerTable::default();
    }

    fn table(&self) -> MutexGuard<'_, WorkerTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WorkerTable {
    /// Returns whether `event` needs nothing from the shard.
    fn covers(&self, event: &HostEvent) -> bool {
        match event {
            HostEvent::Notify { invocation, attempt, .. } | HostEvent::Appended { invocation, attempt } => {
                self.attempts.get(invocation).is_some_and(|route| route.attempt == *attempt)
            }
            // The normal end of a flow that holds no key leaves nothing to stop or to reload.
            HostEvent::Abort { invocation, object: None } => {
                self.attempts.get(invocation).is_some_and(|route| route.lease.is_revoked())
            }
            _ => false,
        }
    }

    /// Sends covered events, in one batch per worker.
    fn send(&self, events: Vec<HostEvent>) {
        let mut batches = BTreeMap::<usize, Vec<FlowEvent>>::new();
        let mut push = |id: InvocationId, event: FlowEvent| {
            let route = &self.attempts[&id];
            // The shard moves an attempt off a blocked worker once it has unread events.
            route.lease.count_event();
            batches.entry(route.worker).or_default().push(event);
        };
        for event in events {
            match event {
                HostEvent::Notify { invocation: id, attempt, index, entry } => {
                    push(id, FlowEvent::Notify { id, attempt, index, entry });
                }
                HostEvent::Appended { invocation: id, attempt } => push(id, FlowEvent::Appended { id, attempt }),
                HostEvent::Abort { .. } => {}
                _ => unreachable!("only the shard handles other events"),
            }
        }
        for (worker, batch) in batches {
            self.workers[worker].send(batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::UnboundedReceiver;

    use super::*;
    use crate::flow::lease::LeaseGuard;
    use crate::testing::{id, object};

    /// The first attempt of a flow, on a worker that reads nothing.
    struct RoutedFlow {
        routes: FlowRoutes,
        guard: LeaseGuard,
        worker: UnboundedReceiver<Vec<FlowEvent>>,
    }

    fn routed() -> RoutedFlow {
        let routes = FlowRoutes::default();
        let (sender, worker) = WorkerSender::channel(&Arc::default());
        let guard = LeaseGuard { id: id("a", 1), lease: Arc::default(), ended: std::sync::mpsc::channel().0 };
        routes.add_worker(sender);
        routes.insert(guard.id, AttemptRoute { worker: 0, attempt: 1, lease: Arc::clone(&guard.lease) });
        RoutedFlow { routes, guard, worker }
    }

    fn appended(attempt: u32) -> HostEvent {
        HostEvent::Appended { invocation: id("a", 1), attempt }
    }

    fn abort() -> HostEvent {
        HostEvent::Abort { invocation: id("a", 1), object: None }
    }

    #[test]
    fn steps_and_normal_end_do_not_wake_the_shard() {
        let RoutedFlow { routes, guard, worker } = routed();
        for _ in 0..3 {
            assert!(routes.bypass(vec![appended(1)]).is_ok());
        }
        drop(guard);
        assert!(routes.bypass(vec![abort()]).is_ok());
        assert_eq!(worker.len(), 3);
    }

    #[test]
    fn end_of_an_exclusive_flow_reaches_the_shard() {
        let RoutedFlow { routes, guard, .. } = routed();
        drop(guard);
        assert!(routes.bypass(vec![HostEvent::Abort { invocation: id("a", 1), object: Some(object("a")) }]).is_err());
    }

    #[test]
    fn batch_with_an_event_for_the_shard_stays_whole() {
        for other in [abort(), appended(2), HostEvent::StateChanged { object: object("a") }] {
            let flow = routed();
            assert_eq!(flow.routes.bypass(vec![appended(1), other]).unwrap_err().len(), 2);
            assert!(flow.worker.is_empty());
        }
    }

    #[test]
    fn event_never_overtakes_a_batch_in_the_shard() {
        let flow = routed();
        assert!(flow.routes.bypass(vec![HostEvent::Drain]).is_err());
        assert!(flow.routes.bypass(vec![appended(1)]).is_err());
        flow.routes.count_handled(2);
        assert!(flow.routes.bypass(vec![appended(1)]).is_ok());
    }

    #[test]
    fn unread_direct_event_lets_the_shard_move_the_attempt() {
        let flow = routed();
        assert!(flow.guard.enter(0));
        flow.guard.rest();
        assert!(!flow.guard.lease.revoke_if_stalled());
        assert!(flow.routes.bypass(vec![appended(1)]).is_ok());
        assert!(flow.guard.lease.revoke_if_stalled());
    }
}
