//! Stops a running attempt when a hold covers it, without repeating a step.
//!
//! The attempt receives no more results or commits, so it cannot begin the steps that wait for those. It ends once its
//! running steps have ended. A deployment does not report its steps, so its attempt lasts until it suspends or the
//! grace is over.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use abide_model::hold::Hold;
use tokio::time::{Instant, Sleep};

/// Time after which a running step is dropped. It runs again after the hold.
const GRACE: Duration = Duration::from_secs(60);
/// Time between two checks for the end of the hold.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(super) enum HaltStep {
    Run,
    /// Poll the attempt, but deliver no events.
    FinishSteps,
    Stop(Arc<Hold>),
}

#[derive(Default)]
pub(super) struct Halt {
    /// Whether the last poll left a step in progress, or a result that may not be submitted yet.
    pub(super) is_busy: bool,
    grace: Option<HaltGrace>,
}

struct HaltGrace {
    ends_at: Instant,
    check: Pin<Box<Sleep>>,
}

impl Halt {
    pub(super) fn has_begun(&self) -> bool {
        self.grace.is_some()
    }

    pub(super) fn poll(&mut self, hold: Option<Arc<Hold>>, cx: &mut Context<'_>) -> HaltStep {
        let Some(hold) = hold else {
            self.grace = None;
            return HaltStep::Run;
        };
        let now = Instant::now();
        let begin = || HaltGrace { ends_at: now + GRACE, check: Box::pin(tokio::time::sleep(CHECK_INTERVAL)) };
        let grace = self.grace.get_or_insert_with(begin);
        if !self.is_busy || now >= grace.ends_at {
            return HaltStep::Stop(hold);
        }
        while grace.check.as_mut().poll(cx).is_ready() {
            grace.check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
        HaltStep::FinishSteps
    }
}
