//! Lost disks and changes of members. This module only gives an operator's orders, and the real controller carries them
//! out.

use std::time::Duration;

use abide::testing::cluster::{REPLICAS, SimulatedCluster};
use abide_model::command::{Body, MetaAction, MetaCommand, PlaceReplicas, SetNodeState, SetSetting};
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::setting::REPLICATION_FACTOR;
use abide_model::table::NodeState;
use tokio::time::sleep;

use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

struct MemberChanges<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
    rng: Rng,
}

/// Makes one change at a time. Returns when the storm is over and the last change is complete.
pub(crate) async fn disturb(scenario: Scenario, cluster: &SimulatedCluster, monitor: &Monitor) {
    let mut changes = MemberChanges { scenario, cluster, monitor, rng: Rng::stream(scenario.seed, "members") };
    loop {
        sleep(changes.rng.millis(10, 1_000)).await;
        if monitor.lock().is_calm {
            return;
        }
        if cluster.len() >= 3 {
            changes.round().await;
        }
    }
}

impl MemberChanges<'_> {
    async fn round(&mut self) {
        let place = self.rng.index(self.cluster.len());
        if self.rng.chance(self.scenario.disk_loss) && self.tolerates_loss() {
            self.lose_disks(place).await;
        } else if self.rng.chance(self.scenario.member_change) {
            match self.rng.below(3) {
                0 => self.drain_briefly(place).await,
                1 => self.rebuild_replica(place).await,
                _ => self.change_replication().await,
            }
        }
    }

    /// A group that has yet to rebuild a voter on the same node will have only two voters meanwhile. The end of a drain
    /// causes such a rebuild if the placement has already moved away.
    fn tolerates_loss(&self) -> bool {
        let monitor = self.monitor.lock();
        let mut views = (0..self.cluster.len()).filter_map(|place| self.cluster.known(place));
        let awaits_rebuild = views.any(|view| {
            let wanted = view.wanted();
            wanted.placements.iter().any(|(id, row)| row.wanted().any(|replica| monitor.displaces_voter(*id, replica)))
        });
        monitor.tolerates_loss() && !awaits_rebuild
    }

    /// The machine returns as a new node, which replaces the old one. In half of the seeds, the operator removes the
    /// old one too.
    async fn lose_disks(&mut self, place: usize) {
        let lost = self.cluster.replace_disks(place, self.scenario.has(Canary::AmnesiacVote));
        self.cluster.start(place);
        let Some(node) = lost else { return };
        tracing::info!(place, %node, "disks lost");
        self.monitor.count("lost disks");
        self.monitor.lock().consensus.lose(node);
        if self.scenario.seed.is_multiple_of(2) && !self.scenario.has(Canary::AmnesiacVote) {
            while !self.is_removed(node) {
                sleep(RETRY_INTERVAL).await;
            }
            return;
        }
        self.set_state(node, NodeState::Draining).await;
        while self.monitor.lock().holds_data(node) {
            sleep(RETRY_INTERVAL).await;
        }
        self.set_state(node, NodeState::Removed).await;
    }

    async fn drain_briefly(&mut self, place: usize) {
        let Some(node) = self.cluster.known(place).map(|view| view.node()) else { return };
        self.monitor.count("drained nodes");
        self.set_state(node, NodeState::Draining).await;
        sleep(self.rng.millis(500, 4_000)).await;
        self.set_state(node, NodeState::Active).await;
    }

    /// Replaces one of the node's replicas with its next incarnation.
    async fn rebuild_replica(&mut self, place: usize) {
        let Some(view) = self.cluster.known(place) else { return };
        let partition = self.rng.below(self.scenario.partition_count.into()) as u32;
        let wanted = view.wanted();
        let Some(row) = wanted.placements.get(&PartitionId(partition)) else { return };
        let Some(next) = row.next_on(view.node()).filter(|_| self.monitor.lock().tolerates_loss()) else { return };
        let replicas = row.wanted().map(|replica| if replica.node == next.node { next } else { replica });
        let replicas = replicas.map(ReplicaId::to_u64).collect();
        self.monitor.count("rebuilt replicas");
        self.try_propose(MetaAction::Place(PlaceReplicas { partition, replicas, version: row.version })).await;
        self.forbid_disk_loss();
    }

    async fn change_replication(&mut self) {
        let set = |factor: u32| {
            MetaAction::SetSetting(SetSetting { name: REPLICATION_FACTOR.name.into(), value: Some(factor.to_string()) })
        };
        let factor = self.rng.pick(&[1, 2, 5]);
        self.monitor.count("replication changes");
        self.propose(set(factor)).await;
        sleep(self.rng.millis(500, 4_000)).await;
        self.propose(set(REPLICAS)).await;
        self.forbid_disk_loss();
    }

    /// A group may now shrink at any time, and one with fewer than three voters does not survive a loss.
    fn forbid_disk_loss(&mut self) {
        self.scenario.disk_loss = 0;
    }

    async fn set_state(&mut self, node: NodeId, state: NodeState) {
        let action = MetaAction::SetNodeState(SetNodeState { node: node.0, state: state as i32 });
        // The cluster may remove a lost node first, and then refuses every other state.
        while !self.is_removed(node) && !self.try_propose(action.clone()).await {
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn is_removed(&self, node: NodeId) -> bool {
        let mut views = (0..self.cluster.len()).filter_map(|place| self.cluster.known(place));
        views.any(|view| view.wanted().nodes.get(&node).is_some_and(|row| row.state() == NodeState::Removed))
    }

    async fn propose(&mut self, action: MetaAction) {
        while !self.try_propose(action.clone()).await {
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_propose(&mut self, action: MetaAction) -> bool {
        tracing::info!(?action, "ordering");
        let place = self.rng.index(self.cluster.len());
        let body = Body::Meta(MetaCommand::new(action));
        let answer =
            self.cluster.with_engine(place, |engine| async move { engine.propose_in(PartitionId::META, body).await });
        matches!(answer.await, Ok(Ok(Answer::Done)))
    }
}

#[cfg(test)]
mod tests;
