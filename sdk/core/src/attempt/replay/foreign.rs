//! Finds the foreign futures of a flow that is about to be suspended.
//!
//! A pending future keeps a clone of its waker, but operations need none. The clones that remain after a poll with a
//! new waker therefore belong to foreign futures. A combinator such as `FuturesUnordered` gives its children wakers of
//! their own, which hides such clones.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use super::Replay;
use super::mistakes::FlowMistake;
use crate::attempt::{Attempt, Execution as _, Progress};

struct CountedWaker(Waker);

impl Wake for CountedWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
    }
}

impl Replay {
    pub(in crate::attempt) fn may_poll_foreign_future(&self) -> bool {
        self.mistakes.may_poll_foreign_future
    }

    pub(in crate::attempt) fn report_foreign_future(&mut self) {
        self.report(FlowMistake::ForeignInLongWait);
    }
}

impl Attempt {
    pub(in crate::attempt) fn poll_for_foreign_futures(&mut self, task: &Waker) -> Progress<()> {
        let counted = Arc::new(CountedWaker(task.clone()));
        self.replay.borrow_mut().mistakes.is_counting_wakers = true;
        let progress = self.advance(&mut Context::from_waker(&Waker::from(Arc::clone(&counted))));
        let mut replay = self.replay.borrow_mut();
        replay.polled_by(task);
        replay.mistakes.is_counting_wakers = false;
        replay.mistakes.may_poll_foreign_future = false;
        if matches!(&progress, Progress::Pending { messages, waiting: Some(()) } if messages.is_empty()) {
            // A combinator such as `FuturesUnordered` holds a clone for its operations, and drops it when one wakes.
            // An operation holds one if a combinator wraps the waker.
            let has_other_wakers = replay.ops.wake_all();
            let has_foreign_future = Arc::strong_count(&counted) > 1;
            replay.mistakes.may_poll_foreign_future = has_foreign_future || has_other_wakers;
            if has_foreign_future {
                replay.report_foreign_future();
            }
            if replay.runs_step() {
                replay.report(FlowMistake::UnpolledStep);
            }
        }
        progress
    }
}
