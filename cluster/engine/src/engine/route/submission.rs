//! Passes turns to the handler threads, one by one or together.

use abide_host::{DirectCall, HostEvent, HostHandle, Refusal};

/// The way in which the first copy of a turn reaches its handler thread on this node.
pub(in crate::engine) enum TurnSubmission {
    AtOnce,
    /// The turns of each thread wait for [`TurnSubmission::flush`], so that the thread wakes once.
    Grouped(Vec<Vec<HostEvent>>),
}

impl TurnSubmission {
    pub(in crate::engine) fn grouped(host: &HostHandle) -> Self {
        Self::Grouped((0..host.shards()).map(|_| Vec::new()).collect())
    }

    pub(super) fn submit(&mut self, host: &HostHandle, call: DirectCall) -> Result<(), Refusal> {
        let Self::Grouped(shards) = self else { return host.call(call).map_err(|refused| refused.1) };
        let key = call.invoke.id().ok_or(Refusal::NotFound)?.partition_key;
        // The waiting turns do not count yet, so a queue can exceed its limit by one batch.
        if !host.has_room(key) {
            return Err(Refusal::Overloaded);
        }
        shards[host.shard_of(key)].push(HostEvent::Call(Box::new(call)));
        Ok(())
    }

    pub(in crate::engine) fn flush(self, host: &HostHandle) {
        if let Self::Grouped(shards) = self {
            for (shard, events) in shards.into_iter().enumerate() {
                host.deliver(shard, events);
            }
        }
    }
}
