//! Moves all leaderships of a simulated cluster to one node.

use std::time::Duration;

use abide_model::command::{Body, MetaAction, MetaCommand, PinLeader};
use abide_model::id::PartitionId;
use tokio::time::{sleep, timeout};

use super::SimulatedCluster;
use crate::cluster::Route;

/// The virtual time after which [`SimulatedCluster::lead_all`] gives up.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two rounds of pins and transfers.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(50);

impl SimulatedCluster {
    /// Makes the node at `place` lead all partitions, and returns once it does. The leaders are pinned, so they stay
    /// there while the node runs, and return to it some time after a restart. The meta group keeps its leader.
    ///
    /// # Panics
    /// Panics if the node does not lead them within two virtual minutes, for example because it lacks a replica.
    pub async fn lead_all(&self, place: usize) {
        let transfer = async {
            while !self.request_leaderships(place).await {
                sleep(TRANSFER_INTERVAL).await;
            }
        };
        let result = timeout(TRANSFER_TIMEOUT, transfer).await;
        assert!(result.is_ok(), "the node at place {place} does not lead all partitions after {TRANSFER_TIMEOUT:?}");
    }

    /// Requests the pins and transfers that are still missing. Returns whether none was.
    async fn request_leaderships(&self, place: usize) -> bool {
        let Some(view) = self.known(place) else { return false };
        let mut is_complete = true;
        for partition in (0..self.0.plan.partitions).map(PartitionId) {
            let pinned = view.wanted().placements.get(&partition).and_then(|row| row.pinned_node());
            if pinned != Some(view.node()) {
                is_complete = false;
                let pin = PinLeader { partition: partition.0, node: view.node().0 };
                let command = Body::Meta(MetaCommand::new(MetaAction::Pin(pin)));
                // The next round repeats a refused or lost command.
                let _ =
                    self.with_engine(place, |engine| async move {
                        engine.propose_in(PartitionId::META, command).await.is_ok()
                    })
                    .await;
            }
            if view.route(partition) != Route::Here {
                is_complete = false;
                // The controller would move only leaders that have settled, and only a few at a time.
                for from in (0..self.len()).filter(|from| *from != place) {
                    self.hand_over_if(from, place, |selected| selected == partition);
                }
            }
        }
        is_complete
    }
}
