//! Batches the events of a pass, so that each handler thread wakes once.

use abide_host::{HostEvent, HostHandle};
use abide_model::effect::Work;
use abide_model::id::{ObjectId, PartitionKey};
use bytes::Bytes;

/// Input size from which a request body counts against the ingress's memory budget.
const COPIED_BYTES_MIN: usize = 64 << 10;
/// Maximum events for which a batch reserves memory in advance.
const RESERVED_EVENTS_MAX: usize = 256;

pub(super) struct HostQueue {
    handle: HostHandle,
    shards: Vec<Vec<HostEvent>>,
}

impl HostQueue {
    pub(super) fn new(handle: HostHandle) -> Self {
        Self { shards: (0..handle.shards()).map(|_| Vec::new()).collect(), handle }
    }

    pub(super) fn handle(&self) -> &HostHandle {
        &self.handle
    }

    /// Queues an event for the thread that owns `key`.
    #[inline]
    pub(super) fn push(&mut self, key: PartitionKey, event: HostEvent) {
        self.shards[self.handle.shard_of(key)].push(event);
    }

    pub(super) fn push_for(&mut self, object: ObjectId, event: impl FnOnce(ObjectId) -> HostEvent) {
        self.push(PartitionKey::of(&object.key), event(object));
    }

    pub(super) fn push_work(&mut self, object: ObjectId, mut work: Work) {
        if work.input.len() >= COPIED_BYTES_MIN {
            // The work may wait for a long time, and a copy releases the budget of its request body.
            work.input = Bytes::copy_from_slice(&work.input);
        }
        self.push(work.id.partition_key, HostEvent::Enqueued { object, work });
    }

    pub(super) fn broadcast(&mut self, event: impl Fn() -> HostEvent) {
        for shard in &mut self.shards {
            shard.push(event());
        }
    }

    pub(super) fn flush(&mut self) {
        for (shard, events) in self.shards.iter_mut().enumerate() {
            if !events.is_empty() {
                // Batches have similar sizes, and one that grows copies all its events.
                let next = Vec::with_capacity(events.len().min(RESERVED_EVENTS_MAX));
                self.handle.deliver(shard, std::mem::replace(events, next));
            }
        }
    }
}
