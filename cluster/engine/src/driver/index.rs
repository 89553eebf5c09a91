//! Assigns partitions to the drivers of a node. The assignment is not stored, so a folder opens with any number of
//! drivers.

use abide_model::id::PartitionId;
pub(super) use abide_placement::driver_of as owner_of;

/// One of a node's drivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DriverIndex {
    /// Counts from 0.
    pub(super) number: usize,
    /// The number of drivers on the node.
    pub(super) count: usize,
}

impl DriverIndex {
    /// The first driver also runs the meta group and sends the node's status.
    pub(super) fn is_first(self) -> bool {
        self.number == 0
    }

    pub(super) fn owns(self, partition: PartitionId) -> bool {
        owner_of(partition, self.count) == self.number
    }
}
