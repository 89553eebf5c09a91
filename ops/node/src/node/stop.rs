//! Stops a node.
//!
//! | step | limit |
//! |---|---|
//! | Health checks fail, and the leaders move. | [`RETIRE_TIME`], or `ingress.shutdown_delay` if that is longer |
//! | In partitions that had no successor, flows with waiting callers run on. | [`DRAIN_TIME`] |
//! | Running steps finish. | `handlers.stop_wait` |
//! | The listeners close, and requests in flight finish. | [`DRAIN_TIME`] |
//! | A single node saves its last cut. | `snapshot.stop_timeout` |
//!
//! A node with a last cut closes its listeners before it waits for steps, and saves a first cut meanwhile. A kill during
//! the wait would otherwise lose acknowledged writes together with the disk.

use std::future::pending;
use std::time::Duration;

use abide_engine::engine::StepWait;
use abide_engine::health::Phase;
use abide_engine::shutdown::Stop;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Node;
use super::backups::NodeBackups;

/// Time that a stopping node allows for transferring its leaderships.
const RETIRE_TIME: Duration = Duration::from_secs(3);
/// Time that requests in flight have to finish once the listeners close.
pub(super) const DRAIN_TIME: Duration = Duration::from_secs(5);
/// Further time for each of background tasks, handler threads and peers to end before the node abandons them.
pub(super) const ABANDON_TIME: Duration = Duration::from_millis(300);
/// Time that the collector has for the last spans. It shrinks to [`ABANDON_TIME`] after a slow stop.
const FLUSH_TIME: Duration = Duration::from_secs(3);
/// Time in which most steps end. A node that waits for longer saves a cut meanwhile.
const EARLY_CUT_DELAY: Duration = Duration::from_millis(200);

// Docker kills a container 10 s after SIGTERM. Without running steps, one second remains for the last checkpoint.
const _: () = assert!(RETIRE_TIME.as_millis() + DRAIN_TIME.as_millis() + 3 * ABANDON_TIME.as_millis() <= 9_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopOutcome {
    Complete,
    /// The last cut of a single node failed, so only its data folder has the newest changes.
    Unsaved,
}

/// The time that running steps have. It begins when the node starts no further ones.
struct StepBudget<'a> {
    wait: Duration,
    deadline: Option<Instant>,
    hurry: &'a Stop,
}

impl StepBudget<'_> {
    /// Runs the future that `work` makes of the deadline, until that has passed.
    async fn spend<F: Future<Output = ()>>(&mut self, work: impl FnOnce(Instant) -> F) {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + self.wait);
        tokio::select! {
            biased;
            () = self.hurry.requested() => {}
            () = sleep_until(deadline) => {}
            () = work(deadline) => {}
        }
    }
}

impl Node {
    /// Stops the node and blocks until its state is written.
    pub fn stop(self) -> StopOutcome {
        self.stop_or_hurry(&Stop::default())
    }

    /// Like [`Node::stop`]. A request of `hurry` ends the wait for running steps.
    pub fn stop_or_hurry(mut self, hurry: &Stop) -> StopOutcome {
        let was_ready = self.health.phase() == Phase::Ready;
        let delay = if was_ready { self.shutdown_delay } else { Duration::ZERO };
        let wait = if was_ready { self.stop_wait } else { Duration::ZERO };
        let mut budget = StepBudget { wait, deadline: None, hurry };
        let begun = Instant::now();
        self.health.enter(Phase::Stopping);
        let steps = self.engine.step_wait();
        let retired = self.driver.retire();
        let tasks = std::mem::take(&mut self.tasks);
        self.runtimes.listeners.handle().block_on(async {
            // If the leadership transfer times out, the other replicas hold an election.
            let _ = tokio::join!(timeout(RETIRE_TIME, retired), sleep(delay));
            let last_cut = self.backups.as_ref().filter(|backups| was_ready && backups.saves_last_cut());
            if last_cut.is_none() && !wait.is_zero() {
                finish_while_serving(&steps, &mut budget).await;
            }
            self.stop.request();
            if let Some(backups) = self.backups.as_ref().filter(|_| last_cut.is_none()) {
                backups.stop_early();
            }
            drain(tasks).await;
            budget.spend(|deadline| finish_after_serving(&steps, deadline, last_cut)).await;
            steps.end().await;
        });
        self.host.stop();
        let outcome = self.backups.map_or(StopOutcome::Complete, NodeBackups::finish);
        self.driver.stop();
        if self.runtimes.peers.handle().block_on(async { timeout(ABANDON_TIME, self.peers.stop()).await }).is_err() {
            tracing::warn!("abandoning connections to other nodes that did not close in time");
        }
        self.driver_threads.join();
        if let Some(exporter) = self.exporter {
            let left = (RETIRE_TIME.max(delay) + DRAIN_TIME).saturating_sub(begun.elapsed());
            exporter.flush(left.clamp(ABANDON_TIME, FLUSH_TIME));
        }
        outcome
    }
}

async fn finish_while_serving(steps: &StepWait, budget: &mut StepBudget<'_>) {
    let may_halt = tokio::select! {
        () = budget.hurry.requested() => false,
        served = timeout(DRAIN_TIME, steps.serve_callers()) => served.unwrap_or(true),
    };
    // Otherwise the callers' flows may still wake and finish during the drain.
    if may_halt {
        budget.spend(|deadline| steps.finish_steps(deadline)).await;
    }
}

async fn finish_after_serving(steps: &StepWait, deadline: Instant, last_cut: Option<&NodeBackups>) {
    let save_meanwhile = async {
        if let Some(backups) = last_cut {
            sleep(EARLY_CUT_DELAY).await;
            backups.save_early_cut().await;
        }
        pending().await
    };
    tokio::select! {
        () = steps.finish_steps(deadline) => {}
        () = save_meanwhile => {}
    }
    steps.stay_for_peers().await;
}

/// Waits for the listeners and the background tasks.
async fn drain(tasks: Vec<JoinHandle<()>>) {
    let ended = async {
        for task in tasks {
            // The panic hook has already reported a failed task.
            let _ = task.await;
        }
    };
    if timeout(DRAIN_TIME + ABANDON_TIME, ended).await.is_err() {
        tracing::warn!("abandoning background tasks that did not stop in time");
    }
}
