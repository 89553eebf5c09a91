//! Reads rows on other threads before the driver needs them, so that a cold disk does not stall other keys.
//!
//! A reader only fills the caches. The driver then repeats the read, so no result can be outdated, and the rules do not
//! depend on this module. It is idle until reads wait for the disk for a fifth of the time, because the detour costs
//! more than a read from memory.
//!
//! | input while the store is cold | result |
//! |---|---|
//! | a request that needs a stored object | waits for its reader |
//! | a request of a caller or an activation, for a key with waiting requests | waits after them |
//! | an append of a running flow | passes, because the machine has already ordered its invocation |
//! | a new log entry | its rows are read while it commits, except for large fields that a recent entry has needed |
//!
//! The driver still reads from the cold disk for timers, expiries, resumed flows and stored results, and for an entry
//! that commits before its objects are read.

mod readers;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_host::Job;
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::table::{Objects, Table as _};
use abide_storage::{EntryKind, LogEntry, Overlay};

use super::due::TICK;
use super::event::Event;
use super::replicas::Replicas;
use super::requests::{Query, key_of};
use super::store::DriverStore;
use readers::{ReadJob, ReaderPool, WantedRows};

/// Waiting events at which the driver stops taking further ones from its queue.
const WAITING_EVENTS_SOFT_MAX: usize = 4096;

pub(super) struct ReadAhead {
    store: Arc<DriverStore>,
    readers: ReaderPool,
    /// Stays unset in a simulation, which must depend on neither threads nor real time.
    is_enabled: bool,
    /// The events of each key that is being read, in their order.
    waiting: BTreeMap<PartitionKey, Vec<Event>>,
    waiting_events: usize,
}

impl ReadAhead {
    /// `wake` must make the driver run a pass.
    pub(super) fn new(store: &Arc<DriverStore>, wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            store: Arc::clone(store),
            readers: ReaderPool::new(Arc::new(wake)),
            is_enabled: false,
            waiting: BTreeMap::new(),
            waiting_events: 0,
        }
    }

    pub(super) fn enable(&mut self) {
        self.is_enabled = true;
    }

    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.waiting_events > 0 || (self.store.is_cold() && self.is_enabled)
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting_events >= WAITING_EVENTS_SOFT_MAX
    }

    /// Lets a store with few slow reads become warm.
    pub(super) fn tick(&self) {
        self.store.record_time(TICK);
    }

    #[cfg(test)]
    pub(super) fn store(&self) -> &DriverStore {
        &self.store
    }

    /// Keeps `event` until its rows are read, or returns it if it need not wait.
    #[cold]
    pub(super) fn hold(&mut self, event: Event, replicas: &Replicas) -> Option<Event> {
        let Some(key) = key_of_event(&event) else { return Some(event) };
        if !self.waiting.contains_key(&key) && !self.begin_read(key, &event, replicas) {
            return Some(event);
        }
        self.waiting.entry(key).or_default().push(event);
        self.waiting_events += 1;
        None
    }

    fn begin_read(&mut self, key: PartitionKey, event: &Event, replicas: &Replicas) -> bool {
        let Some(replica) = replicas.get(replicas.partition_of(key)) else { return false };
        let Some(rows) = wanted_by(event).filter(|_| self.store.is_cold()) else { return false };
        // A busy object must not queue for the readers.
        !replica.view().is_buffered(&Objects::encode_key(&rows.object))
            && self.readers.submit(replica.view(), ReadJob::Request { key, rows })
    }

    /// Returns the events of a key whose read has ended.
    #[inline]
    pub(super) fn take_ready(&mut self) -> Option<Vec<Event>> {
        if self.waiting_events == 0 {
            return None;
        }
        let events = self.waiting.remove(&self.readers.take_finished()?)?;
        self.waiting_events -= events.len();
        Some(events)
    }

    /// Begins to read the rows that `entries` need when they are applied.
    #[cold]
    pub(super) fn prepare(&mut self, id: PartitionId, entries: &[LogEntry], view: &Overlay) {
        for entry in entries.iter().filter(|entry| id != PartitionId::META && entry.kind == EntryKind::Normal) {
            self.readers.submit(view, ReadJob::Entry(entry.data.clone()));
        }
    }
}

fn key_of_event(event: &Event) -> Option<PartitionKey> {
    match event {
        Event::HostRequest(request) => match &request.job {
            Job::Activate { object, .. } => Some(PartitionKey::of(&object.key)),
            Job::Propose { body, .. } => key_of(body),
            Job::Answer { call, .. } => Some(call.invoke.id()?.partition_key),
        },
        Event::Query(query) => match &**query {
            Query::Attach { id, .. } | Query::Output { id, .. } => Some(id.partition_key),
            other => Some(other.invoke()?.id()?.partition_key),
        },
        _ => None,
    }
}

fn wanted_by(event: &Event) -> Option<WantedRows> {
    match event {
        Event::HostRequest(request) => match &request.job {
            Job::Activate { object, .. } => Some(WantedRows { object: object.clone(), invocation: None }),
            Job::Propose { .. } | Job::Answer { .. } => None,
        },
        Event::Query(query) => WantedRows::of(query.invoke()?),
        _ => None,
    }
}
