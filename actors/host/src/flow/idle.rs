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
    /// Set while other flows wait for memory. `None` if the memory of this attempt is not counted.
    contended: Option<Arc<AtomicBool>>,
    /// The next check of `contended`. A restart keeps it, so a flow that wakes often also suspends.
    check: Option<Pin<Box<Sleep>>>,
}

impl IdleTimer {
    pub(super) fn new(limit: Duration, contended: Option<Arc<AtomicBool>>) -> Self {
        Self { limit, timer: None, since: None, contended, check: None }
    }

    /// Restarts the wait at the next poll.
    pub(super) fn restart(&mut self) {
        self.since = None;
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
        let limit = if containment.is_crowded() { self.limit.min(CROWDED_IDLE_MAX) } else { self.limit };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        let deadline = *self.since.get_or_insert_with(Instant::now) + limit;
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(cx)
    }
}
