//! Holds read results and object activations until earlier records are applied. They need no record of their own.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use abide_host::{DirectCall, Refusal};
use abide_model::command::Outcome;
use abide_model::id::{ActivationId, ObjectId, PartitionId};

use super::Query;

/// Maximum number of void activations and disturbed objects to remember. Older ones have no results in flight.
const VOID_MAX: usize = 65_536;
/// Reads that may wait in one partition. Further ones are refused as overloaded.
const HELD_MAX: usize = 16_384;
/// Queries that one pass runs per partition, so that a backlog does not delay ticks and writes.
pub(super) const QUERIES_PER_PASS_MAX: usize = 256;
/// An inspection scans many rows, so it counts as this many queries.
const LOOK_COST: usize = 32;

#[derive(Default)]
pub(super) struct Answers {
    held: BTreeMap<PartitionId, VecDeque<Held>>,
    void: BTreeSet<ActivationId>,
    /// Objects of which an invocation was ended from outside: their activations up to this one may have run it already,
    /// and gone on from a result that does not count.
    disturbed: HashMap<ObjectId, ActivationId>,
    disturbed_order: VecDeque<(ObjectId, ActivationId)>,
}

/// Something that waits for records before it.
pub(super) struct Held {
    /// Identifies the records that must be applied first.
    pub(super) ticket: u64,
    /// The round that has to be confirmed before.
    pub(super) round: u64,
    pub(super) what: What,
}

pub(super) enum What {
    /// A result on its way.
    Answer { activation: ActivationId, outcome: Outcome, call: Box<DirectCall> },
    /// An object to load. Loading it earlier would miss the in-flight writes of its previous activation.
    Activate(ObjectId),
    /// A question to the tables.
    Query(Box<Query>),
}

impl What {
    /// Returns its share of [`QUERIES_PER_PASS_MAX`].
    pub(super) fn cost(&self) -> usize {
        match self {
            Self::Query(query) if matches!(**query, Query::Look { .. }) => LOOK_COST,
            Self::Query(_) => 1,
            Self::Answer { .. } | Self::Activate(_) => 0,
        }
    }
}

impl Answers {
    /// Queues `held`, or refuses it if the queue is full. Activations always fit, because an object requests one at a time.
    pub(super) fn hold(&mut self, partition: PartitionId, held: Held) {
        let queue = self.held.entry(partition).or_default();
        let is_full = queue.len() >= HELD_MAX;
        match held.what {
            What::Query(query) if is_full => query.refuse(Refusal::Overloaded),
            What::Answer { call, .. } if is_full => drop(call.responder.send(Err(Refusal::Overloaded))),
            _ => queue.push_back(held),
        }
    }

    /// Drops the queries whose callers have gone. Results need no such care: only a leader holds them, and a leader without a
    /// quorum steps down.
    pub(super) fn drop_abandoned(&mut self) {
        for queue in self.held.values_mut() {
            queue.retain(|held| !matches!(&held.what, What::Query(query) if query.is_abandoned_read()));
        }
    }

    /// Everything the activation made is void.
    pub(super) fn void(&mut self, activation: ActivationId) {
        self.void.insert(activation);
        if self.void.len() > VOID_MAX {
            self.void.pop_first();
        }
    }

    /// Everything that activations of `object` up to `last` made and that is not applied is void.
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

    /// Whether a result of `activation` does not count.
    pub(super) fn is_void(&self, activation: ActivationId, object: Option<&ObjectId>) -> bool {
        self.void.contains(&activation)
            || object.and_then(|object| self.disturbed.get(object)).is_some_and(|last| activation <= *last)
    }

    /// The next one of a partition whose records are applied up to `ticket`, and whose round is confirmed.
    pub(super) fn take(
        &mut self,
        partition: PartitionId,
        ticket: u64,
        confirmed: impl Fn(u64) -> bool,
    ) -> Option<Held> {
        self.held.get_mut(&partition)?.pop_front_if(|held| held.ticket <= ticket && confirmed(held.round))
    }

    /// Everything that waits in a partition that was lost.
    pub(super) fn lose(&mut self, partition: PartitionId) -> VecDeque<Held> {
        self.held.remove(&partition).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disturbed_object_voids_its_activations_so_far() {
        let object = |key: &str| ObjectId { service: "Account".into(), key: key.into() };
        let mut answers = Answers::default();
        answers.disturb(object("a"), ActivationId(5));
        assert!(answers.is_void(ActivationId(5), Some(&object("a"))));
        assert!(!answers.is_void(ActivationId(6), Some(&object("a"))));
        assert!(!answers.is_void(ActivationId(5), Some(&object("b"))));
        answers.void(ActivationId(9));
        assert!(answers.is_void(ActivationId(9), None));
    }
}
