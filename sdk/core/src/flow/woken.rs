//! Selects the branches that a combinator polls.
//!
//! The attempt polls its whole future after each result, so a join that polled all its branches would be quadratic. A
//! wide combinator therefore gives each branch a waker, and polls only the woken ones.
//!
//! The order of polls decides the order of commands, and journals depend on it. Branches are thus polled by place and
//! not in the order of their wakes. A branch that wakes a later one continues in it within the same poll, and an earlier
//! one waits for the next poll. That equals a poll of all branches, without those that would do nothing.
//!
//! Branches may also wait for each other, and an unfair lock goes to the first waiter that is polled, woken or not. Once
//! the flow's own code wakes a branch, the combinator therefore polls all branches, in this poll and in the next.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

use crate::attempt::replay::Surroundings;
use crate::attempt::scope;

/// Most branches of a combinator that polls them all, because wakers would cost more than they save.
const NARROW_BRANCHES_MAX: usize = 16;

/// The wakers of one combinator's branches.
#[derive(Default)]
pub(super) struct WokenBranches {
    /// Empty until a poll needs them.
    wakers: Vec<Waker>,
    queue: Option<Arc<WakeQueue>>,
    /// Those of the previous poll, if it has used `wakers`.
    surroundings: Option<Surroundings>,
}

/// The action of a step may wake its branch from another thread.
#[derive(Default)]
struct WakeQueue(Mutex<Wakes>);

#[derive(Default)]
struct Wakes {
    places: BTreeSet<usize>,
    /// The branch that is being polled.
    current: Option<usize>,
    /// Whether all remaining branches of this poll count as woken.
    polls_all: bool,
    /// The same for the next poll.
    next_polls_all: bool,
    /// The waker of the combinator, until a branch has woken it.
    parent: Option<Waker>,
}

struct BranchWaker {
    place: usize,
    queue: Arc<WakeQueue>,
}

impl WokenBranches {
    /// Calls `poll_branch` with the places below `count` that may progress, in ascending order. It may name a branch
    /// that has ended.
    pub(super) fn poll(
        &mut self,
        count: usize,
        cx: &mut Context<'_>,
        poll_branch: &mut dyn FnMut(usize, &mut Context<'_>),
    ) {
        let replay = (count > NARROW_BRANCHES_MAX).then(scope::current).flatten();
        let surroundings = replay.and_then(|replay| replay.borrow().surroundings());
        let previous = std::mem::replace(&mut self.surroundings, surroundings);
        if surroundings.is_none() {
            return (0..count).for_each(|place| poll_branch(place, cx));
        }

        let queue = self.queue.get_or_insert_default();
        let new_waker = |place| Waker::from(Arc::new(BranchWaker { place, queue: Arc::clone(queue) }));
        self.wakers.extend((self.wakers.len()..count).map(new_waker));
        let mut wakes = queue.lock();
        wakes.parent = Some(cx.waker().clone());
        wakes.polls_all = std::mem::take(&mut wakes.next_polls_all) || previous != surroundings;
        drop(wakes);

        let mut first = 0;
        while let Some(place) = queue.take_next(first..count) {
            poll_branch(place, &mut Context::from_waker(&self.wakers[place]));
            first = place + 1;
        }
    }
}

impl WakeQueue {
    fn lock(&self) -> MutexGuard<'_, Wakes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the first woken place in `remaining`, and makes it the current one.
    fn take_next(&self, mut remaining: Range<usize>) -> Option<usize> {
        let mut wakes = self.lock();
        wakes.current = if wakes.polls_all { remaining.next() } else { wakes.places.range(remaining).next().copied() };
        let place = wakes.current?;
        wakes.places.remove(&place);
        Some(place)
    }
}

impl Wake for BranchWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_by_flow_code = scope::journaling().is_some();
        let mut wakes = self.queue.lock();
        wakes.places.insert(self.place);
        // A combinator inside a branch may wake that branch to yield, which concerns no other.
        if is_by_flow_code && wakes.current != Some(self.place) {
            wakes.polls_all = true;
            wakes.next_polls_all = true;
        }
        let parent = wakes.parent.take();
        // The parent's waker is foreign code, which must not run under the lock.
        drop(wakes);
        if let Some(parent) = parent {
            parent.wake();
        }
    }
}
