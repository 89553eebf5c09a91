//! Stops a node.
//!
//! | stage | limit |
//! |---|---|
//! | Health checks fail, and the leaders move. | [`RETIRE_TIME`], or `ingress.shutdown_delay` if that is longer |
//! | Running steps finish, and waiting callers get their results. | `handlers.stop_wait` |
//! | The listeners close, and the work that has begun meanwhile finishes. | [`DRAIN_TIME`], and the rest of that wait |
//! | A single node saves its last cut. | `snapshot.stop_timeout` |
//!
//! The ingress stays open during the second stage only if no other node could take the requests. Even then it closes if
//! the node may be restored on an empty disk, because a kill during the wait would lose acknowledged writes.

use std::future::pending;
use std::time::Duration;

use abide_engine::engine::StopRole;
use abide_engine::health::Phase;
use abide_engine::shutdown::Stop;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Node;
use super::backups::NodeBackups;

/// Time that a stopping node allows for transferring its leaderships.
pub(super) const RETIRE_TIME: Duration = Duration::from_secs(3);
/// Time that requests in flight have to finish after the wait for steps and callers.
pub(super) const DRAIN_TIME: Duration = Duration::from_secs(5);
/// Further time for each of background tasks, handler threads and peers to end before the node abandons them.
pub(super) const ABANDON_TIME: Duration = Duration::from_millis(300);
/// Time that the collector has for the last spans. It shrinks to [`ABANDON_TIME`] after a slow stop.
const FLUSH_TIME: Duration = Duration::from_secs(3);
/// Time in which most steps end. A node that waits for longer saves a cut meanwhile.
const EARLY_CUT_DELAY: Duration = Duration::from_millis(200);

// Docker kills a container 10 s after SIGTERM. Without steps and callers, one second remains for the last checkpoint.
const _: () = assert!(RETIRE_TIME.as_millis() + DRAIN_TIME.as_millis() + 3 * ABANDON_TIME.as_millis() <= 9_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopOutcome {
    Complete,
    /// The last cut of a single node failed, so only its data folder has the newest changes.
    Unsaved,
}

/// The time that running steps and waiting callers share.
struct WaitBudget<'a> {
    deadline: Instant,
    hurry: &'a Stop,
}

impl WaitBudget<'_> {
    /// Runs `work` until the budget is spent.
    async fn spend(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.hurry.requested() => {}
            () = sleep_until(self.deadline) => {}
            () = work => {}
        }
    }
}

impl Node {
    /// Stops the node and blocks until its state is written.
    pub fn stop(self) -> StopOutcome {
        self.stop_or_hurry(&Stop::default())
    }

    /// Like [`Node::stop`]. A request of `hurry` ends the wait for steps and callers.
    pub fn stop_or_hurry(mut self, hurry: &Stop) -> StopOutcome {
        let was_ready = matches!(self.health.phase(), Phase::Ready | Phase::Leaving);
        let delay = if was_ready { self.shutdown_delay } else { Duration::ZERO };
        let wait = if was_ready { self.stop_wait } else { Duration::ZERO };
        let begun = Instant::now();
        self.health.enter(Phase::Stopping);
        let steps = self.engine.step_wait();
        let retired = self.driver.retire();
        let mut tasks = std::mem::take(&mut self.tasks);
        self.runtimes.listeners.handle().block_on(async {
            // If the leadership transfer times out, the other replicas hold an election.
            let _ = tokio::join!(timeout(RETIRE_TIME, retired), sleep(delay));

            let deadline = Instant::now() + wait;
            let budget = WaitBudget { deadline, hurry };
            let last_cut = self.backups.as_ref().filter(|backups| was_ready && backups.saves_last_cut());
            let is_replaceable = last_cut.is_some_and(NodeBackups::is_replaceable);
            let role = if steps.leads_any() && !is_replaceable { StopRole::Serving } else { StopRole::Closed };
            if role == StopRole::Closed {
                self.close_ingress.request();
            }
            let save_meanwhile = async {
                if is_replaceable {
                    // The cut must follow the last acknowledgement.
                    self.stop.request();
                    drain(&mut tasks).await;
                }
                if let Some(backups) = last_cut {
                    sleep(EARLY_CUT_DELAY).await;
                    backups.save_early_cut().await;
                }
                pending().await
            };
            tokio::select! {
                () = budget.spend(steps.finish_work(role, deadline)) => {}
                () = save_meanwhile => {}
            }

            steps.allow_only_short_steps(deadline);
            self.stop.request();
            if let Some(backups) = self.backups.as_ref().filter(|_| last_cut.is_none()) {
                backups.stop_early();
            }
            drain(&mut tasks).await;
            budget.spend(steps.finish_steps(deadline)).await;
            budget.spend(steps.stay_for_peers()).await;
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

/// Waits for the listeners and the background tasks. If this future is dropped, `tasks` keeps those that still run.
async fn drain(tasks: &mut Vec<JoinHandle<()>>) {
    let ended = async {
        while let Some(task) = tasks.last_mut() {
            // The panic hook has already reported a failed task.
            let _ = task.await;
            tasks.pop();
        }
    };
    if timeout(DRAIN_TIME + ABANDON_TIME, ended).await.is_err() {
        tracing::warn!("abandoning background tasks that did not stop in time");
        tasks.clear();
    }
}
