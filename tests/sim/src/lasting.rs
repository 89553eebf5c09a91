//! One fault that lasts until all work through ready nodes has ended.
//!
//! The other scenarios check progress only in the calm, so they accept a cluster that stalls until its fault is repaired.

use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_engine::cluster::ReadyScope;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::Clients;
use crate::monitor::Monitor;
use crate::progress;
use crate::rng::Rng;
use crate::run::wait_until;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};

const CLIENTS: u64 = 4;
/// The time in which a request must end. A flow needs about ten syncs in sequence, and may wait behind others.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// Times of a sync around each threshold of the engine, up to a disk that hangs.
const SYNC_MS: [u64; 9] = [15, 40, 100, 190, 250, 450, 600, 2_500, 3_600_000];

#[derive(Clone, Copy, Debug)]
pub(crate) enum LastingFault {
    SlowDisk(Duration),
    BrokenLink,
    OneWayLink,
    /// Messages between partitions are lost. No node notices that, so the check must fail.
    #[cfg(test)]
    LostMessages,
}

impl LastingFault {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "lasting fault");
        let ms = rng.pick(&SYNC_MS);
        let slow_disk = Self::SlowDisk(rng.millis(ms * 3 / 4, ms));
        rng.pick(&[slow_disk, slow_disk, Self::BrokenLink, Self::OneWayLink])
    }
}

pub(crate) struct LastingFailure<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
    pub(crate) clients: &'a Clients<'a>,
}

impl LastingFailure<'_> {
    /// Applies the scenario's fault, if it has one, and repairs it after the check.
    pub(crate) async fn run(&self) {
        let Some(fault) = self.scenario.lasting_fault else { return };
        let mut rng = Rng::stream(self.scenario.seed, "lasting places");
        sleep(rng.millis(500, 4_000)).await;
        let nodes = self.cluster.len();
        let place = rng.index(nodes);
        let peer = (place + 1 + rng.index(nodes - 1)) % nodes;
        let set = |is_on: bool| match fault {
            LastingFault::SlowDisk(time) => self.cluster.slow_disk(place, if is_on { time } else { Duration::ZERO }),
            LastingFault::OneWayLink => self.cluster.cut(place, peer, is_on),
            LastingFault::BrokenLink => {
                self.cluster.cut(place, peer, is_on);
                self.cluster.cut(peer, place, is_on);
            }
            #[cfg(test)]
            LastingFault::LostMessages => self.cluster.lose_messages(is_on),
        };
        tracing::info!(?fault, place, peer, "the lasting fault begins");
        self.monitor.count(if matches!(fault, LastingFault::SlowDisk(_)) { "slow disks" } else { "cut links" });
        set(true);
        let result = self.check_progress().await;
        self.monitor.check(|_| result);
        set(false);
    }

    async fn check_progress(&self) -> Check {
        let until = Instant::now() + Duration::from_millis(self.scenario.storm_ms);
        try_join_all((0..CLIENTS).map(|client| self.work(client, until))).await?;
        // A send is answered before its work begins.
        let active = || progress::active(&self.monitor.lock().history.model);
        let accepted = active();
        let has_ended = timeout(REQUEST_TIME_MAX, wait_until(|| accepted.is_disjoint(&active()))).await.is_ok();
        let stuck = || format!("the fault stalls {:?}", Vec::from_iter(accepted.intersection(&active())));
        check(has_ended, Invariant::L13ProgressInFaults, stuck)
    }

    async fn work(&self, client: u64, until: Instant) -> Check {
        let mut rng = Rng::stream(self.scenario.seed, &format!("balanced client {client}"));
        while Instant::now() < until {
            sleep(rng.millis(1, self.scenario.think_ms)).await;
            let request = self.clients.request_through(|place| self.is_ready(place), &mut rng);
            let has_ended = timeout(REQUEST_TIME_MAX, request).await.is_ok();
            check(has_ended, Invariant::L13ProgressInFaults, || format!("{:?}", self.clients.check_answered()))?;
            self.monitor.count("requests during faults");
        }
        Ok(())
    }

    fn is_ready(&self, place: usize) -> bool {
        self.cluster
            .known(place)
            .is_some_and(|view| view.check_readiness(self.scenario.partition_count, ReadyScope::All).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_that_ends_with_its_fault_is_a_violation() {
        let mut scenario = Scenario::draw_lasting(0);
        scenario.lasting_fault = Some(LastingFault::LostMessages);
        let violation = crate::run::play(scenario).violation.unwrap();
        assert_eq!(violation.invariant, Invariant::L13ProgressInFaults, "{violation}");
    }
}
