//! Chooses the node for each try of a request, and decides whether a refusal deserves another try.

use std::time::Duration;

use abide_host::Refusal;
use abide_model::backoff::Backoff;
use abide_model::id::{Millis, PartitionId};
use tokio::time::Instant;

use super::{PAUSE, RequestRouter};
use crate::cluster::Route;
use crate::config;
use crate::random;

/// Maximum backoff before retrying an overloaded leader. The backoff doubles, so the retries after a failover do not
/// swamp the new leader.
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// A node that held a request this long was leading, so the leader timeout restarts. After less time, it may never have
/// been able to answer.
const HELD: Duration = Duration::from_millis(100);

/// The time that a working leader takes to answer a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AnswerTime {
    Short,
    /// As long as an invocation runs.
    Unbounded,
}

/// The search for a partition's leader, for one request.
pub(super) struct LeaderSearch<'a> {
    router: &'a RequestRouter,
    partition: PartitionId,
    /// Whether the answer may take as long as an invocation does.
    waits: bool,
    /// The time since which no leader could answer. The leader timeout counts from here, however long the request has
    /// awaited its result.
    lost_at: Instant,
    /// The start of the latest try.
    tried_at: Instant,
    failed: Option<FailedRoute>,
    /// The pauses for an overloaded leader.
    backoff: Backoff,
}

/// The route that failed last. Any other route is tried without a delay.
#[derive(Clone, Copy)]
struct FailedRoute {
    route: Route,
    retry_at: Instant,
}

impl<'a> LeaderSearch<'a> {
    pub(super) fn new(router: &'a RequestRouter, partition: PartitionId, answer_time: AnswerTime) -> Self {
        let waits = answer_time == AnswerTime::Unbounded;
        #[cfg(feature = "testing")]
        let waits = router.0.broken_rules.alter_waits(waits);
        let now = Instant::now();
        let backoff = Backoff::new(2 * PAUSE, BUSY_PAUSE_MAX);
        Self { router, partition, waits, lost_at: now, tried_at: now, failed: None, backoff }
    }

    /// Continues the search of a request whose first try began before this search existed.
    pub(super) fn backdate(&mut self, begun: Instant) {
        self.lost_at = begun;
        self.tried_at = begun;
    }

    /// Returns the next route to try, or `NoLeader` after the leader timeout.
    pub(super) async fn next(&mut self) -> Route {
        let cluster = self.router.cluster();
        let patience = self.router.peers().map_or(config::LEADER_PATIENCE, |peers| peers.leader_patience);
        let deadline = self.lost_at + patience;
        // Subscribe before reading the route, so that no change between the two is missed.
        let mut changes = cluster.changes();
        loop {
            let route = cluster.route(self.partition);
            let now = Instant::now();
            let paused = self.failed.filter(|failed| failed.route == route && failed.retry_at > now);
            if route != Route::NoLeader && paused.is_none() {
                self.tried_at = now;
                return route;
            }
            if now >= deadline {
                return Route::NoLeader;
            }
            let wake_at = paused.map_or(deadline, |failed| failed.retry_at.min(deadline));
            tokio::select! {
                biased;
                changed = changes.changed() => {
                    if changed.is_err() {
                        return Route::NoLeader;
                    }
                }
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    /// Records the result of trying `route`. Returns the final answer, or `None` if the request must be retried.
    /// `interrupted` means that an earlier leader may have accepted it.
    pub(super) fn ended<T>(
        &mut self,
        route: Route,
        interrupted: bool,
        result: Result<T, Refusal>,
    ) -> Option<Result<T, Refusal>> {
        let now = Instant::now();
        // A node that shuts down gives up its leaderships, unless no other node can take them.
        let hands_over = matches!(result, Err(Refusal::ShuttingDown)) && !self.router.cluster().is_alone();
        match result {
            Err(Refusal::NotLeader) => {}
            Err(refusal) if hands_over || refusal == Refusal::Interrupted => {
                let was_leading = now - self.tried_at >= HELD;
                if self.waits && was_leading {
                    self.lost_at = now;
                }
            }
            // All interrupted requests reach the new leader at once, so retry if it is overloaded.
            Err(Refusal::Overloaded) if interrupted => {
                if self.waits {
                    self.lost_at = now;
                }
                let pause = self.backoff.next_pause();
                // Jitter keeps these requests from returning together.
                let jitter = Duration::from_millis(random::u64() % (Millis::of(pause) / 2));
                self.failed = Some(FailedRoute { route, retry_at: now + pause / 2 + jitter });
                return None;
            }
            result => return Some(result),
        }
        self.failed = Some(FailedRoute { route, retry_at: now + PAUSE });
        if let Route::There(node) = route {
            // Other requests now wait for news of a leader, instead of failing at the same node.
            self.router.cluster().forget_leader(self.partition, node);
        }
        None
    }
}
