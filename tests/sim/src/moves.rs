//! Planned operations under long steps: moves of leaders, pins, graceful restarts, rolling deploys and rollbacks. In a
//! scenario with faults, kills interrupt them.

use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_model::command::{Body, MetaAction, MetaCommand, PinLeader};
use abide_model::id::PartitionId;
use tokio::time::{Instant, sleep, timeout};

use crate::app;
use crate::app::basket::Build;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::run::wait_until;
use crate::scenario::Scenario;
use crate::workload::{Workload, request};

/// A wait that outlasts every step.
const FULL_WAIT: Duration = Duration::from_secs(20);
/// The time after which a send is abandoned.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for a restarted node.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The chance in 10,000 that a kill interrupts an operation.
const KILL_CHANCE: u64 = 3_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MovePlan {
    pub(crate) has_faults: bool,
    /// Whether the cluster is founded with `partition_builds = one`.
    pub(crate) runs_one_build: bool,
    /// Whether each node stops only for its upgrade, and no leader is pinned.
    pub(crate) is_forward_only: bool,
}

impl MovePlan {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "move plan");
        let runs_one_build = rng.chance(8_000);
        Self { runs_one_build, has_faults: rng.chance(7_500), is_forward_only: runs_one_build && rng.chance(4_000) }
    }
}

pub(crate) struct PlannedMoves<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) plan: MovePlan,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
}

impl PlannedMoves<'_> {
    /// Runs one operation at a time until `until`, and then upgrades the remaining nodes.
    pub(crate) async fn run(&self, until: Instant) {
        tokio::select! {
            biased;
            () = self.operate(until) => {}
            () = self.send_hauls() => {}
        }
    }

    /// Never returns.
    async fn send_hauls(&self) {
        let Self { scenario, cluster, monitor, .. } = *self;
        let workload = Workload { scenario, cluster, monitor };
        let mut rng = Rng::stream(scenario.seed, "hauls");
        loop {
            sleep(rng.millis(1, 600)).await;
            let send = workload.send(rng.index(cluster.len()), request("Haul", None, "run", &rng.next()));
            let _ = timeout(SEND_TIMEOUT, send).await;
        }
    }

    async fn operate(&self, until: Instant) {
        let rng = &mut Rng::stream(self.scenario.seed, "moves");
        let is_free = !self.plan.is_forward_only;
        let mut goal = Build::New;
        while Instant::now() < until {
            sleep(rng.millis(100, 1_000)).await;
            let place = rng.index(self.cluster.len());
            match rng.below(8) {
                0..=2 => self.move_leaders(place, rng).await,
                3 if is_free => self.pin_briefly(place, rng).await,
                4 if is_free => self.restart(place, self.build_at(place), rng).await,
                _ => {
                    // The direction turns at the end of a rollout, and sometimes in its middle.
                    if is_free && (self.next_without(goal, place).is_none() || rng.chance(2_500)) {
                        goal = if goal == Build::New { Build::Old } else { Build::New };
                    }
                    if let Some(place) = self.next_without(goal, place) {
                        self.restart(place, goal, rng).await;
                    }
                }
            }
        }
        while let Some(place) = self.next_without(Build::New, 0) {
            sleep(rng.millis(100, 500)).await;
            self.restart(place, Build::New, rng).await;
        }
    }

    fn build_at(&self, place: usize) -> Build {
        self.monitor.lock().builds.build_at(place)
    }

    /// Returns the next machine from `first` on that lacks `build`.
    fn next_without(&self, build: Build, first: usize) -> Option<usize> {
        (first..self.cluster.len()).chain(0..first).find(|place| self.build_at(*place) != build)
    }

    /// Moves all leaders to `to`, even if that node lacks the active build.
    async fn move_leaders(&self, to: usize, rng: &mut Rng) {
        let cluster = self.cluster;
        tracing::info!(to, "moving leaders");
        for from in (0..cluster.len()).filter(|from| *from != to) {
            cluster.hand_over(from, to);
        }
        if let Some(delay) = self.draw_kill(rng) {
            sleep(delay).await;
            let victim = rng.index(cluster.len());
            self.kill(victim);
            sleep(rng.millis(1, 1_000)).await;
            cluster.start(victim);
        }
    }

    async fn pin_briefly(&self, place: usize, rng: &mut Rng) {
        let Some(node) = self.cluster.known(place).map(|view| view.node()) else { return };
        let partition = rng.below(self.scenario.partition_count.into()) as u32;
        self.monitor.count("pins");
        self.propose(PinLeader { partition, node: node.0 }, rng).await;
        // The controller would move only a leader that has settled.
        self.move_leaders(place, rng).await;
        sleep(rng.millis(500, 2_000)).await;
        self.propose(PinLeader { partition, node: 0 }, rng).await;
    }

    /// Repeats the command until the meta group has answered it.
    async fn propose(&self, pin: PinLeader, rng: &mut Rng) {
        tracing::info!(?pin, "ordering");
        let command = Body::Meta(MetaCommand::new(MetaAction::Pin(pin)));
        loop {
            let body = command.clone();
            let place = rng.index(self.cluster.len());
            let answer = self
                .cluster
                .with_engine(place, |engine| async move { engine.propose_in(PartitionId::META, body).await });
            if matches!(answer.await, Ok(Ok(_))) {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Stops a node gracefully, and starts it with `build`.
    async fn restart(&self, place: usize, build: Build, rng: &mut Rng) {
        let cluster = self.cluster;
        let short_wait = rng.millis(0, 500);
        let wait = if self.plan.has_faults && rng.chance(5_000) { short_wait } else { FULL_WAIT };
        tracing::info!(place, ?build, ?wait, "stopping");
        self.monitor.count("graceful stops");
        match self.draw_kill(rng) {
            Some(delay) => {
                if timeout(delay, cluster.stop(place, wait)).await.is_err() {
                    self.kill(place);
                }
            }
            None => cluster.stop(place, wait).await,
        }
        // No await may precede this, because the storm could start the machine.
        if self.build_at(place) != build {
            self.monitor.count(if build == Build::New { "deploys" } else { "rollbacks" });
            self.monitor.lock().builds.install(place, build);
            cluster.install(place, app::registry(build, self.scenario));
            cluster.set_build(place, build.fingerprint());
        }
        sleep(rng.millis(1, 500)).await;
        cluster.start(place);
        if !self.plan.has_faults {
            let _ = timeout(RECOVERY_TIMEOUT, wait_until(|| cluster.is_whole())).await;
        }
    }

    /// Returns the time from the start of an operation to a kill: during the record, the transfer or the kept steps.
    fn draw_kill(&self, rng: &mut Rng) -> Option<Duration> {
        let longest = rng.pick(&[10, 100, 1_500]);
        (self.plan.has_faults && rng.chance(KILL_CHANCE)).then(|| rng.millis(0, longest))
    }

    fn kill(&self, place: usize) {
        tracing::info!(place, "cutting the power during a handover");
        self.monitor.count("kills during handovers");
        self.cluster.kill(place);
    }
}
