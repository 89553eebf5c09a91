//! Lets the steps of a join start together, even if some of them end at once.
//!
//! A step starts only while all commands are durable. The first step of a join that ends without waiting issues its
//! result, so each further step would wait for a commit of its own. But those steps do not depend on that result: the
//! code has not seen it, and a join drops no branch. They would have started if the first action had waited for one poll.
//!
//! A join therefore lets its later branches *overlap* the results of its earlier ones. It takes that back when its poll
//! ends, because a race around the join may drop a later step for these results.

use super::Replay;

/// Most results that steps overlap in one poll. They enter the log as one command.
const OVERLAPPED_STEPS_MAX: usize = 1_024;
/// Most bytes of those results.
const OVERLAPPED_BYTES_MAX: usize = 1 << 20;
/// Most time of those steps, in ms. The host takes a poll of 50 ms for a step that blocks its thread.
const OVERLAPPED_MS_MAX: u32 = 10;

/// The commands that the end of a step issues: its `Run` and its result.
const COMMANDS_PER_STEP: usize = 2;

/// The steps that have ended in the current poll.
#[derive(Default)]
pub(super) struct EndedSteps {
    count: usize,
    bytes: usize,
    took_ms: u32,
    /// The number of those that ended in earlier branches of the joins around the current code.
    overlapped: usize,
}

impl EndedSteps {
    pub(super) fn add(&mut self, bytes: usize, took_ms: u32) {
        self.count += 1;
        self.bytes += bytes;
        self.took_ms = self.took_ms.saturating_add(took_ms);
    }

    fn has_room(&self) -> bool {
        self.count < OVERLAPPED_STEPS_MAX && self.bytes <= OVERLAPPED_BYTES_MAX && self.took_ms < OVERLAPPED_MS_MAX
    }

    /// Returns the number of staged commands that a step need not wait for.
    pub(super) fn overlapped_commands(&self) -> usize {
        if self.has_room() { COMMANDS_PER_STEP * self.overlapped } else { 0 }
    }
}

/// The state that a join restores at the end of its poll.
#[derive(Clone, Copy)]
pub(crate) struct OuterOverlap(usize);

impl Replay {
    /// Begins the poll of a join. Returns `None` if none of its steps can start in it.
    pub(crate) fn enter_join(&self) -> Option<OuterOverlap> {
        let EndedSteps { count, overlapped, .. } = self.steps.ended;
        // Otherwise a step outside of all enclosing joins has ended, and may win a race against this join.
        (self.steps.is_starting() && overlapped == count).then_some(OuterOverlap(overlapped))
    }

    /// Lets the remaining branches of the join overlap the results so far.
    pub(crate) fn end_branch(&mut self) {
        self.steps.ended.overlapped = self.steps.ended.count;
    }

    pub(crate) fn leave_join(&mut self, outer: OuterOverlap) {
        self.steps.ended.overlapped = outer.0;
    }

    /// Emits the overlapped results of a poll that has panicked. Their steps would otherwise run again in every retry.
    pub(in crate::attempt) fn salvage_overlapped(&mut self) {
        if self.outgoing.keep_passed() {
            // A future that the panic has dropped may have failed the attempt, and nothing settles after a failure.
            self.failure = None;
            self.settle();
        }
    }
}
