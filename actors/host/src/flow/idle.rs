//! Decides when a waiting attempt is suspended.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

use crate::containment::Containment;

/// Time between two checks of an idle attempt for flows that wait for its memory.
const CONTENTION_INTERVAL: Duration = Duration::from_millis(100);
/// Idle time after which an attempt gives its slot to waiting flows. Most calls return sooner, and need no replay.
const CROWDED_IDLE_MAX: Duration = Duration::from_millis(200);

pub(super) struct IdleTimer {
    limit: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    /// The start of the current wait.
    since: Option<Instant>,
    /// The time by which [`IdleTimer::extend`] has lengthened the current wait.
    extension: Duration,
    /// Set while other flows wait for memory. `None` if the memory of this attempt is not counted.
    contended: Option<Arc<AtomicBool>>,
    /// The next check of `contended`. A restart keeps it, so a flow that wakes often also suspends.
    check: Option<Pin<Box<Sleep>>>,
}

impl IdleTimer {
    pub(super) fn new(limit: Duration, contended: Option<Arc<AtomicBool>>) -> Self {
        Self { limit, timer: None, since: None, extension: Duration::ZERO, contended, check: None }
    }

    /// Restarts the wait at the next poll.
    pub(super) fn restart(&mut self) {
        self.since = None;
        self.extension = Duration::ZERO;
    }

    /// Keeps an idle attempt for a while, unless other flows need its memory or its slot. Returns whether it does. The
    /// wait continues at the next poll.
    pub(super) fn extend(&mut self, containment: &Containment, has_concurrency_limit: bool) -> bool {
        let is_contended = self.contended.as_ref().is_some_and(|contended| contended.load(Ordering::Relaxed));
        if is_contended || containment.is_crowded() || has_concurrency_limit && containment.has_queued_flows() {
            return false;
        }
        let waited = self.since.map_or(Duration::ZERO, |since| since.elapsed());
        // No event announces a queue at a concurrency limit. Without such a limit the wait doubles, so that a test
        // world can skip months.
        self.extension = if has_concurrency_limit { waited } else { 2 * waited };
        true
    }

    /// Ready when the attempt has waited long enough without a restart, or other flows need its memory or its slot.
    pub(super) fn poll(&mut self, containment: &Containment, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(contended) = &self.contended {
            let check = self.check.get_or_insert_with(|| Box::pin(tokio::time::sleep(CONTENTION_INTERVAL)));
            while check.as_mut().poll(cx).is_ready() {
                check.as_mut().reset(Instant::now() + CONTENTION_INTERVAL);
                if contended.load(Ordering::Relaxed) {
                    return Poll::Ready(());
                }
            }
        }
        let limit =
            if containment.is_crowded() { self.limit.min(CROWDED_IDLE_MAX) } else { self.limit + self.extension };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        let deadline = *self.since.get_or_insert_with(Instant::now) + limit;
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(cx)
    }
}
