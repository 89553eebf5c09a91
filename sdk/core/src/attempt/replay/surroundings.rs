//! Decides when a combinator may skip the branches that nothing has woken.
//!
//! A poll of a pending operation is not always idle. It records the shield and the race around the operation, and some
//! probes ask which futures the code still polls. Journals depend on those answers, so a combinator may skip a poll only
//! if it would record the same as the previous one.

use super::Replay;

/// The facts that the poll of a pending operation depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Surroundings {
    is_shielded: bool,
    is_in_race: bool,
    /// See [`super::operations::Operations::waker_losses`].
    waker_losses: u64,
}

impl Replay {
    /// Returns the surroundings of the code that is being polled. A combinator polls all branches when they change.
    ///
    /// Returns `None` while every poll must reach all branches, with the combinator's own waker.
    pub(crate) fn surroundings(&self) -> Option<Surroundings> {
        // Steps judge a cancellation and a stop anew in each poll.
        let reviews_steps = self.ops.has_open_steps() && (self.results.has_cancel() || self.postponed.is_possible());
        if reviews_steps || self.mistakes.is_counting_wakers || self.has_unseen_save() {
            return None;
        }
        Some(Surroundings {
            is_shielded: self.ops.shields.depth > 0,
            is_in_race: self.postponed.is_in_race(),
            waker_losses: self.ops.waker_losses(),
        })
    }
}
