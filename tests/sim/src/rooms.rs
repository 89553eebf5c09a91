//! Runs the visitors of the crate `promises` beside the ordinary workload, so that the model judges their commands.

use std::time::Duration;

use abide::Client;
use abide::testing::cluster::SimulatedCluster;
use promises::{Breach, ClientHost, RoomPlan};

use crate::run::wait_until;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};

/// Runs requests within the nodes, so a member ends with its node's process.
pub(crate) struct InProcessClients<'a>(pub(crate) &'a SimulatedCluster);

impl ClientHost for InProcessClients<'_> {
    async fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        node: usize,
        request: impl FnOnce(Client) -> F,
    ) -> Option<T> {
        self.0.ask(node % self.0.len(), request).await.ok()
    }
}

/// Returns when all rooms are empty again. `is_healthy` holds once the cluster has recovered from the storm.
pub(crate) async fn run(scenario: Scenario, cluster: &SimulatedCluster, is_healthy: impl Fn() -> bool) -> Check {
    if !scenario.has_rooms {
        return Ok(());
    }
    wait_until(|| cluster.len() >= scenario.node_count).await;

    // The model does not interpret a handler's deletion.
    let duration = Duration::from_millis(scenario.storm_ms);
    let plan = RoomPlan { seed: scenario.seed, duration, has_deletion: false };
    let clients = InProcessClients(cluster);
    check_breaches(&plan.run(&clients, wait_until(is_healthy)).await)?;
    check_breaches(&plan.audit_empty(&clients).await)
}

pub(crate) fn check_breaches(breaches: &[Breach]) -> Check {
    let texts: Vec<_> = breaches.iter().map(ToString::to_string).collect();
    check(texts.is_empty(), Invariant::ClientPromises, || texts.join("\n"))
}
