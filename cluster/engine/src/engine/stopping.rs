//! Lets the running steps of a stopping node finish (decision 0043).

use std::collections::BTreeMap;
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::command::{Body, Control};
use abide_model::id::{InvocationId, PartitionId};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::route::RequestRouter;
use crate::driver::{StopPhase, StopReport};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which the log first names the awaited steps. Most stops end sooner.
const NOTICE_DELAY: Duration = Duration::from_millis(300);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// Time in which a handler thread describes an idle attempt.
const IDLE_ANSWER_TIME: Duration = Duration::from_millis(100);
/// Time that the steps which are cut off have for their records.
const RECORD_TIME: Duration = Duration::from_secs(1);

/// The wait of a stopping node. The caller bounds each method by dropping its future.
pub struct StepWait {
    router: RequestRouter,
}

impl StepWait {
    /// Asks the peers that stop at the same time to stay, because the results of the steps need a quorum.
    pub(super) fn begin(router: RequestRouter) -> Self {
        router.cluster().set_awaits_steps(true);
        Self { router }
    }

    /// Lets the flows for which callers wait run on, and refuses further calls of flows. Returns `false` if they wait
    /// for other things than steps.
    #[boxed]
    pub async fn serve_callers(&self) -> bool {
        loop {
            let report = self.request(StopPhase::ServeCallers).await;
            if !report.has_callers {
                return true;
            }
            if report.unfinished.is_empty() && !self.is_any_busy(report.running).await {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn is_any_busy(&self, attempts: Vec<InvocationId>) -> bool {
        for id in attempts {
            if !matches!(timeout(IDLE_ANSWER_TIME, self.router.host().waiting(id)).await, Ok(Some(_))) {
                return true;
            }
        }
        false
    }

    /// Starts no further steps, and waits until the results of the running ones have committed. The log names them, and
    /// the time until `deadline`.
    #[boxed]
    pub async fn finish_steps(&self, deadline: Instant) {
        let mut notice_at = Instant::now() + NOTICE_DELAY;
        loop {
            let unfinished = self.request(StopPhase::FinishSteps).await.unfinished;
            if unfinished.is_empty() {
                return self.router.cluster().set_awaits_steps(false);
            }
            if Instant::now() >= notice_at {
                notice_at += NOTICE_INTERVAL;
                let seconds_left = deadline.saturating_duration_since(Instant::now()).as_secs();
                tracing::info!(flows = summary(unfinished), seconds_left, "waiting for running steps");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits while another stopping node waits for its steps.
    #[boxed]
    pub async fn stay_for_peers(&self) {
        while self.router.cluster().has_peer_awaiting_steps() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Cuts off the remaining steps, and records the end of this node's leaderships.
    #[boxed]
    pub async fn end(self) {
        let record = async {
            let mut phase = StopPhase::Interrupt;
            while !self.request(phase).await.unfinished.is_empty() {
                phase = StopPhase::FinishSteps;
                sleep(POLL_INTERVAL).await;
            }
            // An order without a target changes nothing, and commits after the records.
            let flush = |partition| self.router.control_here(PartitionId(partition), Body::Control(Control::default()));
            if self.router.cluster().is_alone() {
                join_all((0..self.router.partitions()).map(flush)).await;
            }
        };
        let _ = timeout(RECORD_TIME, record).await;
    }

    /// Merges the reports of all drivers.
    async fn request(&self, phase: StopPhase) -> StopReport {
        let mut all = StopReport::default();
        for driver in 0..self.router.driver().count() {
            let report = loop {
                match self.router.driver().continue_stop(driver, phase) {
                    Ok(report) => break report.await.unwrap_or_default(),
                    Err(Refusal::Overloaded) => sleep(POLL_INTERVAL).await,
                    Err(_) => break StopReport::default(),
                }
            };
            all.has_callers |= report.has_callers;
            all.running.extend(report.running);
            all.unfinished.extend(report.unfinished);
        }
        all
    }
}

/// Counts the attempts of each handler, as in `2 of Shop/pay, 1 of Shop/ship`.
fn summary(handlers: Vec<String>) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for handler in handlers {
        *counts.entry(handler).or_default() += 1;
    }
    let parts: Vec<_> = counts.iter().map(|(handler, count)| format!("{count} of {handler}")).collect();
    parts.join(", ")
}
