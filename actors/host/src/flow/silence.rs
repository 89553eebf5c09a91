//! Notices a native step that runs while its flow journals nothing.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use abide_model::id::Millis;
use tokio::time::{Sleep, sleep};

use super::AttemptSlot;
use crate::containment::{SilentListing, SilentStep};
use crate::env::Env;
use crate::port::Port;

/// Time without progress after which a step is reported.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Watches the time between two flushes of an attempt.
#[derive(Default)]
pub(super) struct SilenceWatch {
    timer: Option<Pin<Box<Sleep>>>,
    listing: Option<SilentListing>,
}

impl SilenceWatch {
    /// Call this after each poll that has left the attempt pending.
    pub(super) fn poll<P: Port>(&mut self, slot: &AttemptSlot, env: &Env<P>, cx: &mut Context<'_>) {
        let attempt = slot.attempt.borrow();
        let Some(attempt) = attempt.as_ref().filter(|attempt| attempt.runs_step()) else {
            *self = Self::default();
            return;
        };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(SILENCE_MAX)));
        if self.listing.is_some() || timer.as_mut().poll(cx).is_pending() {
            return;
        }
        let Some(name) = attempt.steps_without_timeout().and_then(|steps| steps.names.into_iter().next()) else {
            return;
        };
        let silent_ms = Millis::of(SILENCE_MAX + timer.deadline().elapsed());
        let step = SilentStep {
            invocation: slot.reference.id,
            service: slot.target.service.clone(),
            handler: slot.target.handler.clone(),
            name,
            since: Millis(env.now().0.saturating_sub(silent_ms)),
        };
        self.listing = Some(env.settings.containment.list_silent(step, slot.reference.number()));
    }
}
