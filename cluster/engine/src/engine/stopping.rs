//! Lets the running steps and the waiting callers of a stopping node finish (decision 0043).

use std::collections::BTreeMap;
use std::time::Duration;

use abide_host::Refusal;
use abide_host::containment::{AwaitedSteps, SHORT_STEP_TIME, StepTimes, TimeLeft};
use abide_macros::boxed;
use abide_model::command::{Body, Control, Form};
use abide_model::id::PartitionId;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::route::RequestRouter;
use crate::cluster::Route;
use crate::driver::{StopPhase, StopReport};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which the log first names the awaited work. Most stops end sooner.
const NOTICE_DELAY: Duration = Duration::from_millis(300);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// Time that the interrupted steps have for their records.
const RECORD_TIME: Duration = Duration::from_secs(1);
/// A new call may have several steps, so each must fit this many times into the remaining time.
const STEPS_PER_CALL: u32 = 3;

/// The duty of a node while it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopRole {
    /// It accepts new requests, because no other node could answer them.
    Serving,
    /// It only finishes the work that it has.
    Closed,
}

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

    /// Returns whether this node still leads a partition, because that has no successor.
    #[must_use]
    pub fn leads_any(&self) -> bool {
        let cluster = self.router.cluster();
        let is_led = |partition| cluster.route(PartitionId(partition)) == Route::Here;
        cluster.is_alone() || (0..self.router.partitions()).any(is_led)
    }

    /// Waits for the running steps and the waiting callers, and then for the long steps that have started meanwhile.
    /// Steps that are unlikely to end before `deadline` do not start.
    #[boxed]
    pub async fn finish_work(&self, role: StopRole, deadline: Instant) {
        self.step_times().mark(self.leads_any());
        let callers = self.router.callers();
        let mut notice = WaitNotice::new(deadline);

        // A turn may be queued behind the steps of a flow. Without those, a serving node does not stay open for a turn.
        let mut last_step_at = None;
        let mut count_callers = |steps: &AwaitedSteps| {
            if !steps.handlers.is_empty() {
                last_step_at = Some(Instant::now());
            }
            let has_recent_step = last_step_at.is_some_and(|at: Instant| at.elapsed() < SHORT_STEP_TIME);
            let turns = if role == StopRole::Closed || has_recent_step { callers.count(Form::Turn) } else { 0 };
            turns + callers.count(Form::Flow)
        };

        // The node stays for this work anyway, so new work may use that time.
        callers.close_group();
        loop {
            let left = time_until(deadline);
            let for_calls = (left / STEPS_PER_CALL).max(SHORT_STEP_TIME);
            let steps = self.step_times().restrict(TimeLeft { at_most: left, for_steps: left, for_calls });
            let waiting = count_callers(&steps);
            let awaits_steps = role == StopRole::Serving && steps.has_marked;
            if !awaits_steps && waiting == 0 {
                break;
            }
            notice.pause(steps.handlers, waiting).await;
        }

        // The calls that were accepted meanwhile still need their steps.
        callers.close_group();
        loop {
            let left = time_until(deadline);
            let left = TimeLeft { at_most: left, for_steps: left, for_calls: SHORT_STEP_TIME };
            let steps = self.step_times().restrict(left);
            let waiting = count_callers(&steps);
            if waiting == 0 {
                break;
            }
            notice.pause(steps.handlers, waiting).await;
        }

        loop {
            let steps = self.allow_only_short_steps(deadline);
            let draining = self.request(StopPhase::Serve).await.unfinished;
            if steps.handlers.is_empty() && draining.is_empty() {
                return;
            }
            notice.pause(if draining.is_empty() { steps.handlers } else { draining }, 0).await;
        }
    }

    /// Postpones all steps that would prolong the stop. Call it if [`StepWait::finish_work`] has not ended by itself.
    pub fn allow_only_short_steps(&self, deadline: Instant) -> AwaitedSteps {
        let left = TimeLeft { at_most: time_until(deadline), for_steps: SHORT_STEP_TIME, for_calls: SHORT_STEP_TIME };
        self.step_times().restrict(left)
    }

    /// Drains all attempts, and waits until the results of their steps have committed.
    #[boxed]
    pub async fn finish_steps(&self, deadline: Instant) {
        let mut notice = WaitNotice::new(deadline);
        loop {
            self.allow_only_short_steps(deadline);
            let unfinished = self.request(StopPhase::Drain).await.unfinished;
            if unfinished.is_empty() {
                break;
            }
            notice.pause(unfinished, 0).await;
        }

        // The record that no step runs also needs the peers that stop at the same time.
        if !self.router.cluster().is_alone() {
            let announced = self.request(StopPhase::Interrupt).await.announced;
            let _ = timeout(RECORD_TIME, self.flush(announced)).await;
        }
        self.router.cluster().set_awaits_steps(false);
    }

    /// Waits until the earlier proposals have committed. An order without a target changes nothing, and follows them.
    async fn flush(&self, partitions: Vec<PartitionId>) {
        let flush = |partition| self.router.control_here(partition, Body::Control(Control::default()));
        join_all(partitions.into_iter().map(flush)).await;
    }

    fn step_times(&self) -> &StepTimes {
        self.router.host().containment().step_times()
    }

    /// Waits while another stopping node waits for its steps.
    #[boxed]
    pub async fn stay_for_peers(&self) {
        while self.router.cluster().has_peer_awaiting_steps() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Interrupts the remaining steps, and records the end of this node's leaderships.
    #[boxed]
    pub async fn end(self) {
        let record = async {
            let mut phase = StopPhase::Interrupt;
            while !self.request(phase).await.unfinished.is_empty() {
                phase = StopPhase::Drain;
                sleep(POLL_INTERVAL).await;
            }
            if self.router.cluster().is_alone() {
                self.flush((0..self.router.partitions()).map(PartitionId).collect()).await;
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
            all.unfinished.extend(report.unfinished);
            all.announced.extend(report.announced);
        }
        all
    }
}

/// Short steps may start even at the deadline, because their callers get some further seconds.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(SHORT_STEP_TIME)
}

/// Names the awaited work in the log at intervals.
struct WaitNotice {
    due: Instant,
    deadline: Instant,
}

impl WaitNotice {
    fn new(deadline: Instant) -> Self {
        Self { due: Instant::now() + NOTICE_DELAY, deadline }
    }

    /// Logs the work if a notice is due, and sleeps until the next check.
    async fn pause(&mut self, handlers: Vec<String>, callers: usize) {
        let now = Instant::now();
        if now >= self.due {
            self.due = now + NOTICE_INTERVAL;
            let seconds_left = self.deadline.saturating_duration_since(now).as_secs();
            if handlers.is_empty() {
                tracing::info!(callers, seconds_left, "waiting for the results of open calls");
            } else {
                tracing::info!(flows = summary(handlers), seconds_left, "waiting for running steps");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Counts the entries of each handler, as in `2 of Shop/pay, 1 of Shop/ship`.
fn summary(handlers: Vec<String>) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for handler in handlers {
        *counts.entry(handler).or_default() += 1;
    }
    let parts: Vec<_> = counts.iter().map(|(handler, count)| format!("{count} of {handler}")).collect();
    parts.join(", ")
}
