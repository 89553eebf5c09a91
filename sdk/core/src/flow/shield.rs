//! A part of a flow that defers cancellations.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::Flow;
use crate::attempt::replay::Replay;

impl Flow {
    /// Runs `future` to its end in spite of cancellations. Use it for an undo, or for operations that belong together.
    ///
    /// ```
    /// # use abide_sdk::{Flow, Terminal};
    /// async fn book(cx: &Flow) -> Result<(), Terminal> {
    ///     cx.run("charge", || async { Ok(()) }).await?;
    ///     let confirmed = cx.signal("confirmed").await;
    ///     if confirmed.is_err() {
    ///         cx.shield(cx.run("refund", || async { Ok(()) })).await?;
    ///     }
    ///     confirmed
    /// }
    /// ```
    ///
    /// `future` may be an operation, an `async` block or a call of a [helper](macro@crate::helper). Its steps keep their
    /// retries, and its callees are not cancelled. A cancellation arrives at the first `.await` after the shield. If there
    /// is none, the flow ends normally.
    ///
    /// The cancellation waits for the whole flow. Operations that run beside the shield stand still, and get it when the
    /// shield ends. Timeouts still expire, and a kill still ends the flow.
    pub fn shield<A: IntoFuture>(&self, future: A) -> Shield<A::IntoFuture> {
        // The conversion starts a call.
        let _scope = ShieldScope::enter(&self.replay);
        Shield { future: Box::pin(future.into_future()), replay: Rc::clone(&self.replay) }
    }
}

/// See [`Flow::shield`].
#[must_use = "futures do nothing until they are awaited"]
pub struct Shield<F> {
    future: Pin<Box<F>>,
    replay: Rc<RefCell<Replay>>,
}

impl<F: Future> Future for Shield<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { future, replay } = self.get_mut();
        let _scope = ShieldScope::enter(replay);
        let polled = future.as_mut().poll(cx);
        if polled.is_pending() {
            replay.borrow_mut().note_pending_shield();
        }
        polled
    }
}

/// Leaves the shield when dropped, also if the flow catches a panic inside it.
struct ShieldScope<'a>(&'a RefCell<Replay>);

impl<'a> ShieldScope<'a> {
    fn enter(replay: &'a RefCell<Replay>) -> Self {
        replay.borrow_mut().enter_shield();
        Self(replay)
    }
}

impl Drop for ShieldScope<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().leave_shield();
    }
}
