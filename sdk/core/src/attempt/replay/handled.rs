//! Decides whether an earlier attempt has run the code that runs now.
//!
//! Two facts prove it: the journal has a command that the code has yet to issue, or the partition has recorded that the
//! code has handled every result so far. Without a proof the code counts as new, because a lost count is worse than a
//! repeated one. The actions of steps are always new, because they start only after the code has seen all results.

use super::Replay;
use crate::replayed::{self, ReplayMarker, ReplayedCode};

#[derive(Default)]
pub(super) struct HandledResults {
    /// See [`abide_model::table::InvocationRow::handled_len`]. It drops to 0 once the code is past these results.
    len: u32,
    marker: ReplayMarker,
}

impl HandledResults {
    /// Records that the code receives the result at journal position `index`.
    pub(super) fn reveal(&mut self, index: u32) {
        if index >= self.len {
            self.len = 0;
        }
    }
}

impl Replay {
    pub(super) fn set_handled_len(&mut self, len: u32) {
        self.handled.len = len;
    }

    fn repeats_code(&self) -> bool {
        self.handled.len > 0 || self.is_replaying() || self.observation.is_rehearsal()
    }

    /// Marks the next poll of the code, if it is a replay.
    #[inline]
    pub(in crate::attempt) fn mark_poll(&mut self) -> Option<ReplayedCode> {
        self.repeats_code().then(|| self.handled.marker.enter(&self.facts.headers))
    }

    /// Marks the destructors of a flow that stops to wait. The next attempt rebuilds its values in a replay, so a guard
    /// would otherwise count its end more often than its start. The values of a running step were created by new code.
    pub(in crate::attempt) fn mark_drop(&mut self) -> Option<ReplayedCode> {
        (!self.runs_step()).then(|| self.handled.marker.enter(&self.facts.headers))
    }

    /// Ends the mark within a poll once the last command has matched. The earlier attempt may have panicked after it.
    #[inline]
    pub(super) fn review_mark(&self) {
        if !self.repeats_code() {
            replayed::end();
        }
    }

    /// Records that no result is left to reveal, so the code stands where the earlier attempt has stopped.
    #[inline]
    pub(in crate::attempt) fn catch_up(&mut self) {
        if !self.is_replaying() {
            self.handled.len = 0;
        }
    }
}
