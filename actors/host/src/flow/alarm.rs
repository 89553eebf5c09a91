//! Wakes an attempt when a step that failed in an earlier one is due, so the retry starts beside the running steps.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use abide_model::id::Millis;
use abide_model::retries::{StepRetries, StepRetry};
use tokio::time::Sleep;

pub(super) struct RetryAlarm {
    /// In ms since the Unix epoch.
    due_times: BTreeSet<u64>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl RetryAlarm {
    pub(super) fn new(retries: &StepRetries) -> Self {
        let due_times = retries.steps.iter().map(|step| step.due).filter(|due| *due != StepRetry::NEVER);
        Self { due_times: due_times.collect(), timer: None }
    }

    /// Wakes the task at the first due time after `now`. Call it before each poll of the attempt.
    pub(super) fn arm(&mut self, now: Millis, cx: &mut Context<'_>) {
        while self.timer.as_mut().is_none_or(|timer| timer.as_mut().poll(cx).is_ready()) {
            let Some(due) = self.due_times.range(now.plus(1).0..).next() else { return };
            self.timer = Some(Box::pin(tokio::time::sleep(Duration::from_millis(due - now.0))));
        }
    }
}
