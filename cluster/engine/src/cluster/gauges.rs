//! Gauges of this node's view of the cluster. A scrape sets them, so they stay true while the driver is stuck.

use std::time::Duration;

use abide_model::id::PartitionId;
use abide_model::table::NodeState;
use metrics::gauge;
use tokio::time::Instant;

use super::Cluster;

/// Sets the gauges of readiness, members, quorums and certificates.
pub fn observe_cluster(cluster: &Cluster, partitions: u32, is_ready: bool) {
    let wanted = cluster.wanted();
    let reports = cluster.statuses();
    let now = Instant::now();
    gauge!("abide_ready").set(u8::from(is_ready));
    gauge!("abide_disk_size_bytes").set(cluster.space().total as f64);
    gauge!("abide_snapshot_interval_seconds").set(cluster.snapshot_interval());
    gauge!("abide_node_info", "member" => cluster.node().to_string()).set(1.0);
    gauge!("abide_node_unreachable", "member" => cluster.node().to_string()).set(0.0);
    gauge!("abide_node_round_trip_seconds", "member" => cluster.node().to_string()).set(0.0);
    for (node, row) in wanted.nodes.iter().filter(|(node, _)| **node != cluster.node()) {
        let is_alive = reports.get(node).is_some_and(|report| report.is_alive(now));
        let is_missed = !is_alive && row.state() != NodeState::Removed;
        gauge!("abide_node_unreachable", "member" => node.to_string()).set(u8::from(is_missed));
        let link = reports.get(&cluster.node()).and_then(|own| own.status.link_to(*node));
        if let Some(micros) = link.and_then(|link| link.round_trip_us) {
            gauge!("abide_node_round_trip_seconds", "member" => node.to_string()).set(Duration::from_micros(micros));
        }
    }
    for (id, state) in cluster.availability((0..partitions).map(PartitionId).chain([PartitionId::META])) {
        gauge!("abide_partition_available", "partition" => id.to_string()).set(u8::from(state.serves));
        gauge!("abide_partition_voters", "partition" => id.to_string()).set(state.voters as f64);
        gauge!("abide_partition_voters_reachable", "partition" => id.to_string()).set(state.reachable as f64);
    }
    for (name, at) in cluster.certificates().iter() {
        gauge!("abide_certificate_expiry_timestamp_seconds", "certificate" => name.clone())
            .set(Duration::from_millis(*at));
    }
}
