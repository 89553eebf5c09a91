//! Reviews the waiting steps of an attempt at intervals, because they may have to start or to stop waiting for a thread.

use std::pin::Pin;
use std::task::Context;

use abide_sdk::host::monitor::REVIEW_INTERVAL;
use tokio::time::{Instant, Sleep, sleep};

#[derive(Default)]
pub(super) struct ReviewTimer(Option<Pin<Box<Sleep>>>);

impl ReviewTimer {
    /// Returns whether a review is due. The first one is due at once.
    pub(super) fn is_due(&self) -> bool {
        self.0.as_ref().is_none_or(|timer| Instant::now() >= timer.deadline())
    }

    /// Wakes the task when the next review is due. `has_reviewed` starts a new interval.
    pub(super) fn arm(&mut self, has_reviewed: bool, cx: &mut Context<'_>) {
        if has_reviewed {
            self.0 = None;
        }
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep(REVIEW_INTERVAL)));
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }
}
