//! Connects this node to the other members.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::NodeState;
use abide_peer::Peers;
use tokio::time::Instant;

use super::wire::NodeAddress;
use super::{Cluster, Route};
use crate::health::Health;
use crate::shutdown::Stop;

/// Maximum time a starting node waits to learn all leaders.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(5);
const KNOWN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Keeps the transport connected to all members until the node stops. Uses `seeds`, the nodes that admitted this one,
/// until the local meta replica lists the members.
#[boxed]
pub async fn roster(cluster: Cluster, peers: Peers, seeds: Vec<NodeAddress>, health: Health, stop: Stop) {
    let mut changes = cluster.changes();
    let mut connected = BTreeMap::new();
    loop {
        let wanted = cluster.wanted();
        let mut addresses: BTreeMap<u32, String> = BTreeMap::new();
        for (node, row) in &wanted.nodes {
            if row.state() == NodeState::Removed {
                if *node == cluster.node() {
                    health.note_removal(None);
                    return;
                }
                peers.ban(node.0);
            } else {
                addresses.insert(node.0, cluster.address(*node).unwrap_or_default());
            }
        }
        if addresses.is_empty() {
            addresses.extend(seeds.iter().map(|seed| (seed.node, seed.address.clone())));
        }
        addresses.extend(cluster.newcomers().into_iter().map(|new| (new.node, new.address)));
        if !addresses.is_empty() && addresses != connected {
            let others = addresses.keys().copied().map(NodeId).filter(|node| *node != cluster.node());
            cluster.set_contacts(others.collect());
            peers.set_peers(addresses.clone());
            connected = addresses;
        }
        tokio::select! {
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = stop.requested() => return,
        }
    }
}

/// Waits until this node knows each partition's leader and progress, so that its first requests are not delayed. The
/// wait times out, so a leaderless partition does not block the others.
#[boxed]
pub async fn until_known(cluster: &Cluster, partitions: u32) {
    let known = |partition| cluster.route(partition) != Route::NoLeader && cluster.applied(partition) > 0;
    let until = Instant::now() + KNOWN_TIMEOUT;
    while Instant::now() < until && !(0..partitions).map(PartitionId).all(known) {
        // Poll, because status reports do not wake watchers.
        tokio::time::sleep(KNOWN_POLL_INTERVAL).await;
    }
    // Deployments may have been registered while the node was away.
    if !cluster.is_alone() {
        cluster.until_published_here(until).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::wire::{NodeStatus, ReplicaStatus};

    #[tokio::test(start_paused = true)]
    async fn until_known_waits_for_leaders_with_timeout() {
        let cluster = Cluster::new(NodeId(1));
        let begun = Instant::now();
        let leads =
            |partition| ReplicaStatus { partition, term: 1, leads: true, applied: 5, ..ReplicaStatus::default() };
        let report = |replicas| NodeStatus { replicas, ..NodeStatus::default() };
        cluster.record_status(NodeId(2), report(vec![leads(0)]));
        until_known(&cluster, 1).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        // The second partition has a leader but no known applied index.
        cluster.leads(PartitionId(1), 1, Some(NodeId(2)));
        let speaker = cluster.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            speaker.record_status(NodeId(2), report(vec![leads(1)]));
        });
        until_known(&cluster, 2).await;
        assert!((50..60).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
        until_known(&cluster, 3).await;
        assert!(begun.elapsed() > KNOWN_TIMEOUT);
    }
}
