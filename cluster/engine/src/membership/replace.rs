//! Replaces dead members, on an operator's request or because an empty node joins at their address.
//!
//! The member is drained, so the planner rebuilds its replicas on other nodes at once. The controller removes it when
//! no partition depends on it any more. Only a join starts a replacement, because nodes that keep their folders may
//! swap addresses. A member that returns before its removal becomes active again.

use std::collections::BTreeMap;

use abide_model::id::NodeId;
use abide_model::table::{NodeRow, NodeState};
use abide_placement::{Seen, Wanted};
use tokio::time::Instant;

use crate::cluster::{Cluster, SILENCE_MAX};

/// Returns the members at `address` whose data folder is not `store_uuid`.
pub(super) fn members_at(cluster: &Cluster, address: &str, store_uuid: &str) -> Vec<NodeId> {
    let wanted = cluster.wanted();
    let has_other_folder = |row: &NodeRow| row.info.as_ref().is_some_and(|info| info.store_uuid != store_uuid);
    let others = wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed && has_other_folder(row));
    others.map(|(node, _)| *node).filter(|node| cluster.address(*node).as_deref() == Some(address)).collect()
}

/// Returns the replaced members that are dead and hold no data any more.
pub(super) fn removable(wanted: &Wanted, seen: &Seen) -> Vec<NodeId> {
    let is_alive = |node: &NodeId| seen.alive.get(node).is_some_and(|liveness| liveness.alive);
    let is_removable = |node: &NodeId, row: &NodeRow| {
        let is_leaving = row.state() == NodeState::Draining && !is_alive(node);
        is_leaving && row.replaced && abide_placement::is_empty(wanted, seen, *node)
    };
    wanted.nodes.iter().filter(|(node, row)| is_removable(node, row)).map(|(node, _)| *node).collect()
}

/// Detects replaced members that have returned with their folders.
#[derive(Default)]
pub(super) struct ReturnTracker {
    /// The time at which this node first saw each mark.
    marked_at: BTreeMap<NodeId, Instant>,
}

impl ReturnTracker {
    /// Returns the replaced members that are alive again at `now`.
    pub(super) fn observe(&mut self, cluster: &Cluster, now: Instant) -> Vec<NodeId> {
        let wanted = cluster.wanted();
        self.marked_at.retain(|node, _| wanted.nodes.get(node).is_some_and(|row| row.replaced));
        for (node, _) in wanted.nodes.iter().filter(|(_, row)| row.replaced) {
            self.marked_at.entry(*node).or_insert(now);
        }
        let reports = cluster.statuses();
        let has_returned = |node: NodeId, marked_at: Instant| {
            // A node that has just died still counts as alive, and its last reports may be in flight.
            let has_reported =
                reports.get(&node).is_some_and(|report| report.is_alive(now) && report.at > marked_at + SILENCE_MAX);
            let has_taken_address = |other: &NodeId| {
                *other != node && cluster.is_alive(*other) && cluster.address(*other) == cluster.address(node)
            };
            has_reported && !wanted.nodes.keys().any(has_taken_address)
        };
        self.marked_at.iter().filter(|(node, at)| has_returned(**node, **at)).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::NodeInfo;
    use abide_model::id::PartitionId;
    use abide_model::table::PlacementRow;
    use abide_placement::Liveness;

    use super::*;
    use crate::cluster::wire::NodeStatus;

    /// Returns a dead, draining n2 and a live n3 at the same address.
    fn cluster() -> (Wanted, Seen) {
        let row = |state: NodeState| NodeRow {
            info: Some(NodeInfo { address: "b:1".into(), ..NodeInfo::default() }),
            state: state as i32,
            ..NodeRow::default()
        };
        let nodes = [(NodeId(2), row(NodeState::Draining)), (NodeId(3), row(NodeState::Active))];
        let wanted = Wanted { nodes: nodes.into(), ..Wanted::default() };
        let alive = [(NodeId(3), Liveness { alive: true, ..Liveness::default() })].into();
        (wanted, Seen { alive, ..Seen::default() })
    }

    #[test]
    fn drained_node_is_removable_only_if_replaced_dead_and_empty() {
        let (mut wanted, mut seen) = cluster();
        assert_eq!(removable(&wanted, &seen), [], "an operator may drain a node for maintenance");
        wanted.nodes.get_mut(&NodeId(2)).unwrap().replaced = true;
        assert_eq!(removable(&wanted, &seen), [NodeId(2)]);

        let mut holding = wanted.clone();
        holding.placements.insert(PartitionId(0), PlacementRow { replicas: vec![2], ..PlacementRow::default() });
        assert_eq!(removable(&holding, &seen), []);
        seen.alive.insert(NodeId(2), Liveness { alive: true, ..Liveness::default() });
        assert_eq!(removable(&wanted, &seen), []);
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_node_has_returned_once_it_reports_from_its_own_address() {
        let (mut wanted, _) = cluster();
        wanted.nodes.get_mut(&NodeId(2)).unwrap().replaced = true;
        let cluster = Cluster::new(NodeId(1));
        cluster.set_wanted(wanted);
        let mut tracker = ReturnTracker::default();
        let mut returned_after_report = |node| {
            cluster.record_status(NodeId(node), NodeStatus::default());
            tracker.observe(&cluster, Instant::now())
        };
        assert_eq!(returned_after_report(2), [], "the report may be its last one");
        tokio::time::advance(SILENCE_MAX * 2).await;
        assert_eq!(returned_after_report(3), []);
        assert_eq!(returned_after_report(2), [], "its successor still has the address");
        tokio::time::advance(SILENCE_MAX * 2).await;
        assert_eq!(returned_after_report(2), [NodeId(2)]);
    }
}
