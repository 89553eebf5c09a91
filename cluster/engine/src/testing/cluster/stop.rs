//! Stops a simulated node in the order of a real one.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use super::SimulatedCluster;
use crate::engine::{Engine, StopRole};

/// Time for the transfer of the leaderships, as on a real node.
const RETIRE_TIME: Duration = Duration::from_secs(3);

impl SimulatedCluster {
    /// Hands over the leaderships at `place`, gives the running steps up to `wait`, and then cuts the power.
    ///
    /// A caller that drops the future must call [`SimulatedCluster::kill`], because the node no longer starts steps.
    pub async fn stop(&self, place: usize, wait: Duration) {
        // The process may be dead already, or die meanwhile.
        let _ = self.with_engine(place, |engine| wind_down(engine, wait)).await;
        self.kill(place);
    }
}

async fn wind_down(engine: Engine, wait: Duration) {
    let steps = engine.step_wait();
    let retired = engine.driver().retire();
    let _ = timeout(RETIRE_TIME, retired).await;
    let deadline = Instant::now() + wait;
    let role = if steps.leads_any() { StopRole::Serving } else { StopRole::Closed };
    let _ = timeout_at(deadline, steps.finish_work(role, deadline)).await;
    steps.allow_only_short_steps(deadline);
    let _ = timeout_at(deadline, steps.finish_steps(deadline)).await;
    let _ = timeout_at(deadline, steps.stay_for_peers()).await;
    steps.end().await;
}
