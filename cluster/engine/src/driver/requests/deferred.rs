//! Defers read results and object activations until earlier records are applied. They need no record of their own.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use abide_host::{DirectCall, Refusal};
use abide_model::command::Outcome;
use abide_model::id::{ActivationId, ObjectId, PartitionId};

use super::query::Query;

/// Maximum number of void activations and disturbed objects to remember. Older ones have no results in flight.
const VOID_MAX: usize = 65_536;
/// Reads that may wait in one partition. Further ones are refused as overloaded.
const DEFERRED_MAX: usize = 16_384;
/// Queries per partition that a pass runs before its write and again after it, so that a backlog does not delay ticks.
pub(super) const QUERIES_PER_PASS_MAX: usize = 256;
/// An inspection scans many rows, so it counts as this many queries.
const INSPECTION_COST: usize = 32;

#[derive(Default)]
pub(super) struct DeferredQueues {
    deferred: BTreeMap<PartitionId, VecDeque<DeferredRequest>>,
    void: BTreeSet<ActivationId>,
    /// The last void activation of each object whose invocation was aborted. Activations up to it may have run that
    /// invocation and built on its result.
    disturbed: HashMap<ObjectId, ActivationId>,
    disturbed_order: VecDeque<(ObjectId, ActivationId)>,
}

/// Work that waits for earlier records.
pub(super) struct DeferredRequest {
    /// Identifies the records that must be applied first.
    pub(super) ticket: u64,
    /// The read round that must be confirmed first, or 0.
    pub(super) round: u64,
    pub(super) work: DeferredWork,
}

pub(super) enum DeferredWork {
    Answer {
        activation: ActivationId,
        is_speculative: bool,
        outcome: Outcome,
        call: Box<DirectCall>,
    },
    /// An object to load. Loading it earlier would miss the in-flight writes of its previous activation.
    Activate {
        object: ObjectId,
        loader: u32,
    },
    Query(Box<Query>),
}

impl DeferredWork {
    /// Returns its share of [`QUERIES_PER_PASS_MAX`].
    pub(super) fn cost(&self) -> usize {
        match self {
            Self::Query(query) if matches!(**query, Query::Inspect { .. } | Query::Tables { .. }) => INSPECTION_COST,
            Self::Query(_) => 1,
            Self::Answer { .. } | Self::Activate { .. } => 0,
        }
    }
}

impl DeferredQueues {
    /// Queues `deferred`, or refuses it if the queue is full. Activations always fit, because an object requests one at a
    /// time.
    pub(super) fn defer(&mut self, partition: PartitionId, deferred: DeferredRequest) {
        let queue = self.deferred.entry(partition).or_default();
        let is_full = queue.len() >= DEFERRED_MAX;
        match deferred.work {
            DeferredWork::Query(query) if is_full => query.refuse(Refusal::Overloaded),
            DeferredWork::Answer { call, .. } if is_full => call.refuse(Refusal::Overloaded),
            _ => queue.push_back(deferred),
        }
    }

    /// Drops the queries whose callers have gone. Results need no such care: only a leader defers them, and a leader
    /// without a quorum steps down.
    pub(super) fn drop_abandoned(&mut self) {
        for queue in self.deferred.values_mut() {
            queue.retain(|deferred| !matches!(&deferred.work, DeferredWork::Query(query) if query.is_abandoned_read()));
        }
    }

    /// Voids the pending speculative results of an activation.
    pub(super) fn void(&mut self, activation: ActivationId) {
        self.void.insert(activation);
        if self.void.len() > VOID_MAX {
            self.void.pop_first();
        }
    }

    /// Voids the pending results of the activations of `object` up to `last`.
    pub(super) fn disturb(&mut self, object: ObjectId, last: ActivationId) {
        self.disturbed.insert(object.clone(), last);
        self.disturbed_order.push_back((object, last));
        if self.disturbed_order.len() > VOID_MAX
            && let Some((oldest, last)) = self.disturbed_order.pop_front()
            && self.disturbed.get(&oldest) == Some(&last)
        {
            self.disturbed.remove(&oldest);
        }
    }

    pub(super) fn is_void(&self, activation: ActivationId) -> bool {
        self.void.contains(&activation)
    }

    pub(super) fn is_disturbed(&self, activation: ActivationId, object: Option<&ObjectId>) -> bool {
        object.and_then(|object| self.disturbed.get(object)).is_some_and(|last| activation <= *last)
    }

    /// Returns the partitions in which work waits.
    pub(super) fn partitions(&self) -> Vec<PartitionId> {
        self.deferred.iter().filter(|(_, queue)| !queue.is_empty()).map(|(id, _)| *id).collect()
    }

    /// Removes the oldest element of a partition if it is ready.
    pub(super) fn take_if(
        &mut self,
        partition: PartitionId,
        is_ready: impl FnOnce(&DeferredRequest) -> bool,
    ) -> Option<DeferredRequest> {
        self.deferred.get_mut(&partition)?.pop_front_if(|deferred| is_ready(deferred))
    }

    pub(super) fn abandon(&mut self, partition: PartitionId) -> VecDeque<DeferredRequest> {
        self.deferred.remove(&partition).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disturbed_object_voids_only_its_earlier_activations() {
        let object = |key: &str| ObjectId { service: "Account".into(), key: key.into() };
        let mut queues = DeferredQueues::default();
        queues.disturb(object("a"), ActivationId(5));
        assert!(queues.is_disturbed(ActivationId(5), Some(&object("a"))));
        assert!(!queues.is_disturbed(ActivationId(6), Some(&object("a"))));
        assert!(!queues.is_disturbed(ActivationId(5), Some(&object("b"))));
        queues.void(ActivationId(9));
        assert!(queues.is_void(ActivationId(9)));
    }
}
