//! Lets branches that wait for each other continue before the code sees the next result.
//!
//! A branch that releases a lock may wake one that the poll has already passed. A live attempt usually continues that
//! branch long before the next result arrives, but a replay has all results at hand. Both would then issue their
//! commands in different orders. So both reveal a result only once the code can do nothing without it.
//!
//! Tokio's locks and channels also stop the code when its task has used up its budget, at a point that no replay repeats.
//! But the actions of steps need that budget, or a busy one would never yield. The two therefore get separate polls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use super::Replay;

/// Most polls that precede one result. Code that yields until a result arrives would otherwise never receive it.
const POLLS_BEFORE_REVEAL_MAX: u32 = 16_384;

/// The part of a flow that a poll advances.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::attempt) enum PollPurpose {
    /// The code outside of steps. The poll has no budget, and skips the running actions.
    Code,
    Actions,
}

/// Passes wakes on to the task, and records them.
struct WakeRecord {
    task: Waker,
    is_woken: AtomicBool,
}

impl Wake for WakeRecord {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.task.wake_by_ref();
    }
}

pub(super) struct Wakes {
    /// Backs the waker with which the flow is polled.
    record: Option<Arc<WakeRecord>>,
    current: PollPurpose,
    next: PollPurpose,
    /// The polls that wakes have caused since the latest result.
    polls: u32,
    /// The completion ids of the running steps whose actions were skipped.
    skipped: BTreeSet<u32>,
}

impl Wakes {
    pub(super) fn new() -> Self {
        Self { record: None, current: PollPurpose::Code, next: PollPurpose::Code, polls: 0, skipped: BTreeSet::new() }
    }
}

impl Replay {
    /// Returns the waker with which `task` polls the flow.
    pub(in crate::attempt) fn polled_by(&mut self, task: &Waker) -> Waker {
        if !self.wakes.record.as_ref().is_some_and(|record| record.task.will_wake(task)) {
            let record = Arc::new(WakeRecord { task: task.clone(), is_woken: false.into() });
            self.ops.polled_by(Waker::from(Arc::clone(&record)));
            self.wakes.record = Some(record);
        }
        self.ops.top_waker().clone()
    }

    /// Forgets the wakes so far, because this poll serves them.
    pub(in crate::attempt) fn begin_poll(&mut self) -> PollPurpose {
        if let Some(record) = &self.wakes.record {
            record.is_woken.store(false, Ordering::Relaxed);
        }
        self.wakes.current = std::mem::replace(&mut self.wakes.next, PollPurpose::Actions);
        self.wakes.current
    }

    /// Makes the next poll one for [`PollPurpose::Code`].
    pub(in crate::attempt) fn continue_code(&mut self) {
        self.wakes.next = PollPurpose::Code;
    }

    /// Returns whether the code has woken itself in the latest poll, and must continue before the next result.
    pub(in crate::attempt) fn has_woken_branch(&mut self) -> bool {
        let wakes = &mut self.wakes;
        let is_woken = wakes.current == PollPurpose::Code
            && self.facts.continues_woken_branches
            && wakes.polls < POLLS_BEFORE_REVEAL_MAX
            && wakes.record.as_ref().is_some_and(|record| record.is_woken.load(Ordering::Relaxed));
        wakes.polls = if is_woken { wakes.polls + 1 } else { 0 };
        is_woken
    }

    /// Returns whether the action of a running step must wait for a later poll.
    pub(crate) fn skips_action(&mut self, completion: u32) -> bool {
        let skips = self.wakes.current == PollPurpose::Code;
        if skips {
            self.wakes.skipped.insert(completion);
        }
        skips
    }

    /// Wakes the skipped actions, because their combinators may have used up their own wakes. Returns whether to poll.
    pub(in crate::attempt) fn wake_skipped_actions(&mut self) -> bool {
        let has_any = !self.wakes.skipped.is_empty();
        while let Some(completion) = self.wakes.skipped.pop_first() {
            self.ops.wake_step(completion);
        }
        has_any
    }
}
