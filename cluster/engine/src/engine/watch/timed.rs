//! Repeats the evaluations that have read the time, because their results can change without a commit.
//!
//! The pause counts from the end of a shared evaluation, so equal watches become due together and share the next one.

use std::future::pending;
use std::time::Duration;

use abide_host::Refusal;
use tokio::time::{Instant, sleep_until};

use crate::engine::route::RequestRouter;

/// Time after which an evaluation that has read the time is repeated.
const TIME_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// In a test world, the pause is at least the age of the result divided by this. A day then costs 2,000 evaluations.
const WORLD_AGE_PER_PAUSE: u32 = 300;
/// Age of a result after which a test world stops the repeats, so that it can report a stuck test.
const WORLD_AGE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The result of a subscription whose last evaluation has read the time.
#[derive(Clone, Copy)]
pub(super) struct TimedResult {
    evaluated_at: Instant,
    /// The first evaluation with this result.
    changed_at: Instant,
}

impl TimedResult {
    /// `equal` is the previous evaluation, if that had the same result.
    pub(super) fn new(evaluated_at: Instant, equal: Option<Self>) -> Self {
        Self { evaluated_at, changed_at: equal.map_or(evaluated_at, |equal| equal.changed_at) }
    }

    /// Waits until the next evaluation is due.
    pub(super) async fn expire(self, router: &RequestRouter) -> Result<(), Refusal> {
        // The clock of a node without peers is that of a test world. It jumps from timer to timer, for as long as one is set.
        let pause = if router.peers().is_some() { Some(TIME_REFRESH_INTERVAL) } else { self.pause_in_world() };
        let Some(pause) = pause else { return pending().await };

        let due_at = self.evaluated_at + pause;
        let expiry = async move {
            sleep_until(due_at).await;
            Ok(())
        };
        router.on_runtime(expiry).await
    }

    fn pause_in_world(self) -> Option<Duration> {
        let age = self.evaluated_at.duration_since(self.changed_at);
        (age < WORLD_AGE_MAX).then(|| TIME_REFRESH_INTERVAL.max(age / WORLD_AGE_PER_PAUSE))
    }
}
