//! Detects that a node must not serve: its build is too old for the cluster, or it has founded a second cluster.

use abide_model::codec;
use abide_model::error::BUILD_TOO_OLD;
use tokio::time::Instant;

use super::join::JoinError;
use crate::cluster::wire::NodeStatus;
use crate::cluster::{Claim, Cluster};

/// Checks that this build has the feature level that the cluster uses.
///
/// # Errors
/// [`JoinError::Refused`] with both levels.
pub fn check_features(cluster: &Cluster) -> Result<(), JoinError> {
    let has = codec::features();
    let needs = cluster.wanted().cluster.features;
    if needs <= has {
        return Ok(());
    }
    Err(too_old(&format!("this build has features up to level {has}, the cluster uses level {needs}")))
}

pub(super) fn too_old(reason: &str) -> JoinError {
    JoinError::Refused(format!("{reason}; start a newer build ({BUILD_TOO_OLD})"))
}

/// Waits until [`check_features`] fails.
pub(super) async fn until_too_old(cluster: &Cluster) -> JoinError {
    until(cluster, || check_features(cluster).err()).await
}

/// Returns an upper bound for the feature level in force, even if this node's meta replica lags: a level takes effect
/// only when every running node offers it.
#[must_use]
pub fn level_bound(cluster: &Cluster) -> u32 {
    let now = Instant::now();
    let alive = cluster.statuses().into_values().filter(|report| report.is_alive(now));
    let own = NodeStatus { features: codec::features(), held_level: cluster.held_level(), ..NodeStatus::default() };
    let lowest = alive.map(|report| report.status.offered_level()).fold(own.offered_level(), u32::min);
    lowest.max(cluster.level().0)
}

/// Waits until another cluster expects one of its nodes here while this node is alone, and returns the evidence.
///
/// A cluster with more nodes keeps serving, because an operator has chosen to grow it.
pub async fn until_second_cluster(cluster: &Cluster) -> String {
    let Claim { cluster_id, by, address, meant, .. } =
        until(cluster, || cluster.claim().filter(|_| cluster.is_alone())).await;
    format!(
        "{by} of cluster {} at {} expects its node {meant} at this address",
        cluster_id.escape_debug(),
        address.as_deref().unwrap_or("an unknown address").escape_debug()
    )
}

/// Waits until `find` returns a value. It runs after each change of `cluster`.
async fn until<T>(cluster: &Cluster, find: impl Fn() -> Option<T>) -> T {
    let mut changes = cluster.changes();
    loop {
        if let Some(found) = find() {
            return found;
        }
        // `cluster` owns the sender, so the channel stays open.
        let _ = changes.changed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use abide_model::id::NodeId;
    use abide_model::table::{ClusterRow, NodeRow};
    use abide_placement::Wanted;
    use futures_util::poll;

    use super::*;

    fn wanted(nodes: u32, features: u32) -> Wanted {
        let nodes = (1..=nodes).map(|node| (NodeId(node), NodeRow::default())).collect();
        Wanted { nodes, cluster: ClusterRow { features, ..ClusterRow::default() }, ..Wanted::default() }
    }

    #[tokio::test]
    async fn running_node_cluster_passes_its_level_is_too_old() {
        let cluster = Cluster::new(NodeId(1));
        cluster.set_wanted(wanted(3, codec::features()));
        let mut too_old = pin!(until_too_old(&cluster));
        assert!(poll!(too_old.as_mut()).is_pending());
        cluster.set_wanted(wanted(3, codec::features() + 1));
        assert!(too_old.await.to_string().contains("AB0481"));
    }

    #[tokio::test(start_paused = true)]
    async fn level_bound_older_node_counts_only_while_alive() {
        let cluster = Cluster::new(NodeId(1));
        cluster.record_status(NodeId(2), NodeStatus { features: codec::FLOOR.into(), ..NodeStatus::default() });
        assert_eq!(level_bound(&cluster), u32::from(codec::FLOOR));
        cluster.silent(NodeId(2));
        assert_eq!(level_bound(&cluster), codec::features());
    }

    /// A node of the previous release can hold such a level, but its snapshots contain the entries of this build.
    #[tokio::test(start_paused = true)]
    async fn level_bound_with_a_hold_below_the_floor_is_the_floor() {
        let floor = u32::from(codec::FLOOR);
        let cluster = Cluster::new(NodeId(1));
        cluster.set_wanted(wanted(3, floor - 1));
        cluster
            .record_status(NodeId(2), NodeStatus { features: floor, held_level: floor - 1, ..NodeStatus::default() });
        assert_eq!(level_bound(&cluster), floor);
    }

    #[tokio::test(start_paused = true)]
    async fn claim_of_another_cluster_stops_only_a_lone_node() {
        for (nodes, stops) in [(1, true), (3, false)] {
            let cluster = Cluster::new(NodeId(1));
            cluster.set_wanted(wanted(nodes, 1));
            let mut second = pin!(until_second_cluster(&cluster));
            assert!(poll!(second.as_mut()).is_pending());
            let by = NodeId(2);
            let meant = NodeId(1);
            cluster.claimed(Claim { cluster_id: "old".into(), by, address: None, meant, at: Instant::now() });
            assert_eq!(poll!(second.as_mut()).is_ready(), stops);
        }
    }
}
