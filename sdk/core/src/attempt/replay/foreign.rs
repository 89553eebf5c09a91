//! Finds the foreign futures of a flow that is about to be suspended.
//!
//! A pending future keeps a clone of its waker, but operations need none. The clones that remain after a poll with a
//! new waker therefore belong to foreign futures.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use super::mistakes::FlowMistake;
use crate::attempt::{Attempt, Progress};

struct CountedWaker(Waker);

impl Wake for CountedWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
    }
}

impl Attempt {
    pub(in crate::attempt) fn poll_for_foreign_futures(&mut self, task: &Waker) -> Progress {
        let counted = Arc::new(CountedWaker(task.clone()));
        let progress = self.poll(&mut Context::from_waker(&Waker::from(Arc::clone(&counted))));
        let mut replay = self.replay.borrow_mut();
        replay.polled_by(task);
        if matches!(&progress, Progress::Pending { messages, waiting: Some(_) } if messages.is_empty()) {
            // A combinator such as `FuturesUnordered` holds a clone for its operations, and drops it when one wakes.
            // An operation holds one if a combinator wraps the waker, or if `Waker::will_wake` misses a match.
            replay.ops.wake_all();
            if Arc::strong_count(&counted) > 1 {
                replay.report(FlowMistake::ForeignSuspension);
            }
            if replay.runs_step() {
                replay.report(FlowMistake::UnpolledStep);
            }
        }
        progress
    }
}
