//! The wait for a condition on the flow's own object.

use std::any::Any;
use std::cell::RefCell;
use std::future::Future;
use std::panic::Location;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::Flow;
use super::operation::Watch;
use crate::attempt::replay::{KeyProbe, ObjectAddress, Replay};
use crate::attempt::scope;
use crate::condition::WaitCondition;
use crate::entity::Object;
use crate::error::Terminal;

impl Flow {
    /// Waits until `condition` holds for `object`, which is the `self` of an exclusive flow or its helper.
    ///
    /// This is the only await that frees the key. Other handlers of the object run meanwhile, and `self` is current
    /// afterwards. If the condition already holds, the flow continues and keeps the key.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::prelude::*;
    /// #[object]
    /// struct Stock {
    ///     count: u32,
    /// }
    ///
    /// #[handlers]
    /// impl Stock {
    ///     async fn take(&mut self, cx: &mut Flow, count: u32) -> Result<(), Terminal> {
    ///         let hour = Duration::from_secs(3600);
    ///         cx.timeout(hour, cx.until(self, move |stock| stock.count >= count)).await??;
    ///         self.count -= count;
    ///         Ok(())
    ///     }
    ///
    ///     fn add(&mut self, _cx: &mut Turn, count: u32) {
    ///         self.count += count;
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// After each handler that changes the object, the waiting flows are asked in their order, before the next message
    /// starts. A flow also holds the key again before it sees a timeout, a cancellation or the other side of a race. If
    /// the condition holds by then, the wait succeeds.
    ///
    /// The condition must depend only on the stored fields and on the values that it owns, so capture those with `move`.
    /// It runs often, and on other threads. Fields with `#[serde(skip)]` are reset by a wait.
    ///
    /// Call it inside the expression that you await, because a variable would borrow `self` across that `.await`.
    /// The flow keeps the key while one of its steps runs or waits for a retry.
    ///
    /// # Errors
    /// [`Terminal`] with code 409 if the flow is cancelled, and with 429 if 128 flows of the object already wait
    /// ([`abide_model::limits::KEY_WAITERS_MAX`]).
    ///
    /// [`Terminal`] with code 403, whatever the condition says, if another handler changes the object so that `authorize`
    /// withholds the flow's result from its caller. As after a cancellation, `self` is current and the flow can undo its
    /// work. That code sees and changes the next owner's state.
    ///
    /// [`Terminal`] with code 500 inside a step, if `object` is a copy, or if a variable holds a [`crate::Map`] or
    /// [`crate::Log`] that the flow has taken out of its field.
    #[track_caller]
    pub fn until<'a, T: Object>(
        &self,
        object: &'a mut T,
        condition: impl Fn(&T) -> bool + Send + Sync + 'static,
    ) -> Until<'a> {
        Until {
            replay: Rc::clone(&self.replay),
            object,
            condition: WaitCondition::new(condition),
            place: Location::caller(),
            watch: None,
        }
    }
}

/// The operations that need the object's type. All others are compiled once.
trait WaitedObject: Any {
    fn address(&self) -> ObjectAddress;

    fn journal_changes(&self);

    fn swap(&mut self, loaded: &mut dyn Any);
}

impl<T: Object> WaitedObject for T {
    fn address(&self) -> ObjectAddress {
        ObjectAddress::of(self)
    }

    fn journal_changes(&self) {
        scope::at_await(self);
    }

    fn swap(&mut self, loaded: &mut dyn Any) {
        std::mem::swap(self, loaded.downcast_mut().expect("a flow's code loads the type of its object"));
    }
}

/// See [`Flow::until`].
#[must_use = "a wait does nothing until it is awaited"]
pub struct Until<'a> {
    replay: Rc<RefCell<Replay>>,
    object: &'a mut dyn WaitedObject,
    condition: WaitCondition,
    place: &'static Location<'static>,
    /// Present once the condition was false.
    watch: Option<Watch>,
}

impl Until<'_> {
    /// Returns `None` if the condition already holds.
    fn begin(&mut self) -> Result<Option<Watch>, Terminal> {
        self.replay.borrow().check_until(self.object.address())?;
        // An `async` block or a plain function may have changed the object since the last visible await.
        self.object.journal_changes();
        if self.holds() {
            return Ok(None);
        }
        let op = self.replay.borrow_mut().begin_key_wait(self.condition.clone(), self.place)?;
        Ok(Some(Watch::new(&self.replay, op)))
    }

    fn holds(&self) -> bool {
        self.replay.borrow_mut().defer_reads(true);
        let holds = self.condition.holds(self.object);
        self.replay.borrow_mut().defer_reads(false);
        holds
    }

    /// Replaces the object with the state on which the flow has got its key back.
    fn resume(&mut self) {
        let Some(loaded) = self.replay.borrow_mut().pass_key_release() else { return };
        loaded.visit(&mut |loaded| self.object.swap(loaded));
        // A refusal of the caller has already ended the wait.
        let is_waiting = self.replay.borrow().has_key_wait();
        if is_waiting && self.holds() {
            self.replay.borrow_mut().fulfil_key_wait();
        }
    }
}

impl Future for Until<'_> {
    type Output = Result<(), Terminal>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.watch.is_none() {
            self.watch = self.begin()?;
        }
        let probe = self.replay.borrow_mut().key_probe();
        match probe {
            Some(KeyProbe::Resume) => self.resume(),
            Some(KeyProbe::Release) => self.replay.borrow_mut().prepare_key_release(self.object),
            None => {}
        }

        let Some(watch) = &mut self.watch else {
            // A race compares the order of results, and this one precedes them all.
            scope::took(0);
            return Poll::Ready(Ok(()));
        };
        watch.poll(cx).map(|result| result.map(drop).map_err(|failure| Terminal::of(&failure)))
    }
}
