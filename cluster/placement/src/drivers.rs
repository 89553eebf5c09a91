//! Spreads the leaders of each node over its drivers.
//!
//! A partition's number fixes its driver, so two nodes *swap* leaderships. A swap keeps the number of leaders on both
//! nodes, so the balance between nodes never undoes it. It also lowers the sum of the squared counts of all drivers, so
//! swaps come to an end.

use std::collections::BTreeMap;

use abide_model::id::{NodeId, PartitionId, ReplicaId};

use crate::Seen;

/// A possible transfer of a leadership.
#[derive(Clone, Copy)]
pub(crate) struct LeaderMove {
    pub(crate) partition: PartitionId,
    pub(crate) from: NodeId,
    pub(crate) to: ReplicaId,
}

/// The number of leaders of each driver, by node.
pub(crate) struct DriverCounts(BTreeMap<NodeId, Vec<i64>>);

impl DriverCounts {
    pub(crate) fn of(seen: &Seen) -> Self {
        let nodes = seen.alive.iter().map(|(node, liveness)| (*node, vec![0; liveness.drivers.max(1)]));
        let mut counts = Self(nodes.collect());
        for (partition, group) in &seen.groups {
            if let Some(leader) = group.leader.filter(|_| *partition != PartitionId::META) {
                counts.add(leader.node, *partition, 1);
            }
        }
        counts
    }

    pub(crate) fn add(&mut self, node: NodeId, partition: PartitionId, change: i64) {
        let driver = self.driver(node, partition);
        if let Some(counts) = self.0.get_mut(&node) {
            counts[driver] += change;
        }
    }

    /// Returns the leaders of the driver that runs `partition` on `node`.
    pub(crate) fn beside(&self, node: NodeId, partition: PartitionId) -> i64 {
        self.0.get(&node).map_or(0, |counts| counts[self.driver(node, partition)])
    }

    fn driver(&self, node: NodeId, partition: PartitionId) -> usize {
        driver_of(partition, self.0.get(&node).map_or(1, Vec::len))
    }

    /// Returns the two opposite moves that even the drivers most, if any do.
    pub(crate) fn best_swap(&self, moves: impl Iterator<Item = LeaderMove>) -> Option<[LeaderMove; 2]> {
        // Moves between the same two drivers are equivalent, so one of them stands for all.
        let mut by_nodes = BTreeMap::<[NodeId; 2], BTreeMap<[usize; 2], LeaderMove>>::new();
        for step in moves {
            let nodes = [step.from, step.to.node];
            let drivers = nodes.map(|node| self.driver(node, step.partition));
            by_nodes.entry(nodes).or_default().entry(drivers).or_insert(step);
        }
        let mut best = None;
        let mut best_gain = 0;
        for (&[from, to], outward) in by_nodes.iter().filter(|([from, to], _)| from < to) {
            for back in by_nodes.get(&[to, from]).into_iter().flat_map(BTreeMap::values) {
                for out in outward.values() {
                    let gain = self.gain(*out, back.partition) + self.gain(*back, out.partition);
                    if gain > best_gain {
                        best_gain = gain;
                        best = Some([*out, *back]);
                    }
                }
            }
        }
        best
    }

    /// Returns half of the amount by which a node's squared counts fall if it trades `given` for `taken`.
    fn gain(&self, given: LeaderMove, taken: PartitionId) -> i64 {
        let node = given.from;
        if self.driver(node, given.partition) == self.driver(node, taken) {
            return 0;
        }
        self.beside(node, given.partition) - self.beside(node, taken) - 1
    }
}

/// Returns the number of the driver that runs `partition`, among `drivers`.
#[must_use]
#[inline]
pub fn driver_of(partition: PartitionId, drivers: usize) -> usize {
    if partition == PartitionId::META { 0 } else { partition.0 as usize % drivers }
}
