//! Tracks the proposals of activations by key, so that a load does not wait for the commits of other objects.
//!
//! An activation receives no event for its own successful turns, so its next load must include them. Every other change
//! reaches it as an event: flows, messages, edits, erasures and the decisions of transactions. An object that loads
//! before such a command commits is in the same position as one that was in memory already.

use std::collections::BTreeMap;

use abide_model::command::Body;
use abide_model::id::{InvocationId, PartitionId, PartitionKey};

/// Tickets per partition. Keys that share a slot wait for each other's commits.
const SLOTS: usize = 1024;

/// The ticket of the latest proposal for each hash of a key.
#[derive(Default)]
pub(super) struct KeyTickets(BTreeMap<PartitionId, Vec<u64>>);

impl KeyTickets {
    pub(super) fn record(&mut self, partition: PartitionId, key: PartitionKey, ticket: u64) {
        self.0.entry(partition).or_insert_with(|| vec![0; SLOTS])[slot_of(key)] = ticket;
    }

    /// Returns a ticket that covers all recorded proposals of `key`.
    pub(super) fn latest(&self, partition: PartitionId, key: PartitionKey) -> u64 {
        self.0.get(&partition).map_or(0, |tickets| tickets[slot_of(key)])
    }

    /// Forgets the tickets of a partition, because its next leadership counts from zero.
    pub(super) fn abandon(&mut self, partition: PartitionId) {
        self.0.remove(&partition);
    }
}

/// Returns the key of a command that an activation can propose.
pub(crate) fn key_of(body: &Body) -> Option<PartitionKey> {
    let id = match body {
        Body::Turn(turn) => &turn.id,
        Body::Invoke(invoke) => &invoke.id,
        Body::AttemptFailed(failed) => &failed.id,
        _ => return None,
    };
    InvocationId::from_bytes(id).map(|id| id.partition_key)
}

fn slot_of(key: PartitionKey) -> usize {
    // The keys of a partition share their high bits.
    (key.0 % SLOTS as u64) as usize
}
