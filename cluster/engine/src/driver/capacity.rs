//! Divides a driver's queue among clients, stored work and operators, so that a flood of one refuses none of the others.
//! All three share one channel, because the requests of a thread must keep their order.

use std::sync::atomic::{AtomicUsize, Ordering};

use abide_host::Job;
use abide_model::command::Body;

use super::event::Event;
use super::requests::Query;

/// Clients, stored work and operators.
pub(super) const SHARES: usize = 3;

pub(super) struct QueueCapacity {
    /// The events that each share may have in the queue.
    capacity: usize,
    stored: AtomicUsize,
    operators: AtomicUsize,
}

impl QueueCapacity {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, stored: AtomicUsize::new(0), operators: AtomicUsize::new(0) }
    }

    /// Takes capacity for `event` in a queue of length `queued`. Returns `false` if its share is full.
    #[inline]
    pub(super) fn take(&self, event: &Event, queued: usize) -> bool {
        let Some(count) = self.count_of(event) else {
            return queued
                < self.capacity + self.stored.load(Ordering::Relaxed) + self.operators.load(Ordering::Relaxed);
        };
        count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < self.capacity).then_some(count + 1))
            .is_ok()
    }

    #[inline]
    pub(super) fn release(&self, event: &Event) {
        if let Some(count) = self.count_of(event) {
            // Tests pass events to a driver without its queue.
            let _ = count.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1));
        }
    }

    /// Returns `None` for the events of clients, which are the rest of the queue. Loads count among them, because the
    /// handler threads pace those of stored work.
    #[inline]
    fn count_of(&self, event: &Event) -> Option<&AtomicUsize> {
        match event {
            Event::HostRequest(request) => {
                matches!(request.job, Job::Propose { waiter: None, .. }).then_some(&self.stored)
            }
            Event::Delegation(_) => Some(&self.stored),
            Event::Query(query) => match **query {
                Query::Control { body: Body::Signal(_), .. } => None,
                Query::Control { body: Body::Relay(_), .. } => Some(&self.stored),
                Query::Control { .. } | Query::Inspect { .. } | Query::Tables { .. } => Some(&self.operators),
                _ => None,
            },
            Event::Feed(..)
            | Event::ReadLog(..)
            | Event::TrimAll(..)
            | Event::Rewrite(_)
            | Event::SlotWait(..)
            | Event::Stopping(..) => Some(&self.operators),
            Event::Retire(_) | Event::Stop => None,
        }
    }
}
