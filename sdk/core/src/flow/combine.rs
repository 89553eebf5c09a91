//! Deterministic combinators for concurrent operations.
//!
//! The code sees results one at a time in journal order ([`crate::attempt`]), so usually only one branch becomes ready
//! per poll. Several can be ready if their results arrived during another `.await`; then the earliest result in the
//! journal wins. Every poll visits the branches by place ([`super::woken`]), so polling is deterministic too.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::Slept;
#[cfg(feature = "sqlx")]
use super::transact::Enclosure;
use super::woken::WokenBranches;
use crate::attempt::hash_order::check_operations;
use crate::attempt::replay::{Contest, OpId, OuterOverlap, Replay};
use crate::attempt::scope;
use crate::error::{IntoTerminal, Terminal};

/// The result of [`crate::Flow::race`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Either<A, B> {
    /// The first future won.
    Left(A),
    /// The second future won.
    Right(B),
}

/// A future, or its result with its position in the order of reveals.
enum Branch<F: Future> {
    Pending(Pin<Box<F>>),
    Ready(u64, F::Output),
    Taken,
}

/// The inner future is boxed, and outputs are not pinned.
impl<F: Future> Unpin for Branch<F> {}

impl<F: Future> Branch<F> {
    fn new(future: F) -> Self {
        Self::Pending(Box::pin(future))
    }

    /// Polls the future if it is pending. Returns the position of its result, if any.
    fn advance(&mut self, cx: &mut Context<'_>) -> Option<u64> {
        if let Self::Pending(future) = self
            && let Poll::Ready(output) = future.as_mut().poll(cx)
        {
            *self = Self::Ready(scope::last_taken(), output);
        }
        match self {
            Self::Ready(order, _) => Some(*order),
            Self::Pending(_) | Self::Taken => None,
        }
    }

    fn is_pending(&self) -> bool {
        matches!(self, Self::Pending(_))
    }

    fn take(&mut self) -> Option<F::Output> {
        match std::mem::replace(self, Self::Taken) {
            Self::Ready(_, output) => Some(output),
            Self::Pending(_) | Self::Taken => None,
        }
    }
}

/// Shows the steps inside a combinator that they have a rival, until it is dropped.
struct ContestScope(Option<Rc<RefCell<Replay>>>);

impl ContestScope {
    fn enter(contest: Contest) -> Self {
        let replay = scope::current();
        if let Some(replay) = &replay {
            replay.borrow_mut().enter_contest(contest);
        }
        Self(replay)
    }
}

impl Drop for ContestScope {
    fn drop(&mut self) {
        if let Some(replay) = &self.0 {
            replay.borrow_mut().leave_contest();
        }
    }
}

/// Lets the steps in the later branches of a join start beside the results of earlier ones, until it is dropped.
struct JoinScope(Option<(Rc<RefCell<Replay>>, OuterOverlap)>);

impl JoinScope {
    fn enter() -> Self {
        let replay = scope::current();
        let outer = replay.as_ref().and_then(|replay| replay.borrow().enter_join());
        Self(replay.zip(outer))
    }

    fn end_branch(&self) {
        if let Some((replay, _)) = &self.0 {
            replay.borrow_mut().end_branch();
        }
    }
}

impl Drop for JoinScope {
    fn drop(&mut self) {
        if let Some((replay, outer)) = &self.0 {
            replay.borrow_mut().leave_join(*outer);
        }
    }
}

/// See [`crate::Flow::join`].
#[must_use = "futures do nothing until they are awaited"]
pub struct Join<A: Future, B: Future> {
    a: Branch<A>,
    b: Branch<B>,
}

impl<A: Future, B: Future> Join<A, B> {
    pub(super) fn new(a: A, b: B) -> Self {
        Self { a: Branch::new(a), b: Branch::new(b) }
    }
}

impl<A: Future, B: Future> Future for Join<A, B> {
    type Output = (A::Output, B::Output);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        #[cfg(feature = "sqlx")]
        let _enclosure = Enclosure::Join.enter();
        let join = JoinScope::enter();
        let this = &mut *self;
        let a = this.a.advance(cx);
        join.end_branch();
        let b = this.b.advance(cx);
        if a.is_none() || b.is_none() {
            return Poll::Pending;
        }
        match (this.a.take(), this.b.take()) {
            (Some(a), Some(b)) => Poll::Ready((a, b)),
            _ => Poll::Pending,
        }
    }
}

/// See [`crate::Flow::join_all`].
#[must_use = "futures do nothing until they are awaited"]
pub struct JoinAll<F: Future> {
    branches: Vec<Branch<F>>,
    woken: WokenBranches,
    /// The number of branches that hold their result.
    ready: usize,
}

impl<F: Future> JoinAll<F> {
    pub(super) fn new(all: impl Iterator<Item = F>) -> Self {
        check_operations(&all);
        Self { branches: all.map(Branch::new).collect(), woken: WokenBranches::default(), ready: 0 }
    }
}

impl<F: Future> Future for JoinAll<F> {
    type Output = Vec<F::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        #[cfg(feature = "sqlx")]
        let _enclosure = Enclosure::Join.enter();
        let join = JoinScope::enter();
        let Self { branches, woken, ready } = &mut *self;
        woken.poll(branches.len(), cx, &mut |place, cx| {
            let branch = &mut branches[place];
            *ready += usize::from(branch.is_pending() && branch.advance(cx).is_some());
            join.end_branch();
        });
        if *ready < branches.len() {
            return Poll::Pending;
        }
        *ready = 0;
        Poll::Ready(branches.iter_mut().filter_map(Branch::take).collect())
    }
}

/// See [`crate::Flow::race`].
#[must_use = "futures do nothing until they are awaited"]
pub struct Race<A: Future, B: Future> {
    a: Branch<A>,
    b: Branch<B>,
}

impl<A: Future, B: Future> Race<A, B> {
    pub(super) fn new(a: A, b: B) -> Self {
        Self { a: Branch::new(a), b: Branch::new(b) }
    }
}

impl<A: Future, B: Future> Future for Race<A, B> {
    type Output = Either<A::Output, B::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        #[cfg(feature = "sqlx")]
        let _enclosure = Enclosure::Race.enter();
        let _contest = ContestScope::enter(Contest::Race);
        let this = &mut *self;
        let a = this.a.advance(cx);
        let b = this.b.advance(cx);
        let winner = match (a, b) {
            (None, None) => None,
            (Some(a), Some(b)) if b < a => this.b.take().map(Either::Right),
            (Some(_), _) => this.a.take().map(Either::Left),
            (None, Some(_)) => this.b.take().map(Either::Right),
        };
        let Some(winner) = winner else { return Poll::Pending };
        this.a = Branch::Taken;
        this.b = Branch::Taken;
        Poll::Ready(winner)
    }
}

/// See [`crate::Flow::select_all`].
#[must_use = "futures do nothing until they are awaited"]
pub struct SelectAll<F: Future> {
    branches: Vec<Branch<F>>,
    woken: WokenBranches,
}

impl<F: Future> SelectAll<F> {
    pub(super) fn new(all: impl Iterator<Item = F>) -> Self {
        check_operations(&all);
        Self { branches: all.map(Branch::new).collect(), woken: WokenBranches::default() }
    }
}

impl<F: Future> Future for SelectAll<F> {
    type Output = (usize, F::Output);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        #[cfg(feature = "sqlx")]
        let _enclosure = Enclosure::Race.enter();
        let _contest = ContestScope::enter(Contest::Race);
        let mut first: Option<(u64, usize)> = None;
        let Self { branches, woken } = &mut *self;
        woken.poll(branches.len(), cx, &mut |place, cx| {
            let found = branches[place].advance(cx).map(|order| (order, place));
            first = [first, found].into_iter().flatten().min();
        });
        let winner = first.and_then(|(_, place)| Some((place, self.branches[place].take()?)));
        let Some(winner) = winner else { return Poll::Pending };
        self.branches.clear();
        self.woken = WokenBranches::default();
        Poll::Ready(winner)
    }
}

/// The error of an expired [`crate::Flow::timeout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

impl IntoTerminal for Elapsed {
    fn into_terminal(self) -> Terminal {
        Terminal::new(408, self.to_string())
    }
}

/// See [`crate::Flow::timeout`].
#[must_use = "futures do nothing until they are awaited"]
pub struct Timeout<F: Future> {
    future: Branch<F>,
    sleep: Branch<Slept>,
    timer: Option<OpId>,
}

impl<F: Future> Timeout<F> {
    pub(super) fn new(future: F, sleep: Slept) -> Self {
        Self { future: Branch::new(future), timer: sleep.op(), sleep: Branch::new(sleep) }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        #[cfg(feature = "sqlx")]
        let _enclosure = Enclosure::Race.enter();
        let _contest = self.timer.map(|op| ContestScope::enter(Contest::Timeout(op)));
        let this = &mut *self;
        let future = this.future.advance(cx);
        let sleep = this.sleep.advance(cx);
        let in_time = match (future, sleep) {
            (None, None) => return Poll::Pending,
            (Some(future), Some(sleep)) => future <= sleep,
            (future, _) => future.is_some(),
        };
        if !in_time {
            this.future = Branch::Taken;
            this.sleep = Branch::Taken;
            return Poll::Ready(Err(Elapsed));
        }
        this.sleep = Branch::Taken;
        this.future.take().map_or(Poll::Pending, |output| Poll::Ready(Ok(output)))
    }
}
