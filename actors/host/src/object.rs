//! The actor of an activated object: a thin shell around [`Activation`].
//!
//! The shard queues inputs in the object's [`ObjectInbox`] and wakes the actor once per batch. A busy object therefore
//! needs fewer messages than inputs, and the actor's own mailbox holds at most one.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll};

use actix::{Actor, ActorFuture, AsyncContext, Context, Handler, Message, SpawnHandle};
use tokio::time::Instant;

use crate::activation::{Activation, ActivationInput, AwayObject, AwayObjects, Interruption};
use crate::port::Port;

/// State shared by the shard and an object's actor, which run on the same thread.
pub(crate) struct ObjectInbox {
    inputs: RefCell<VecDeque<ActivationInput>>,
    /// The number of direct calls in `inputs`.
    calls: Cell<usize>,
    /// Whether a [`Wake`] is queued.
    waking: Cell<bool>,
    used_at: Cell<Instant>,
    /// The last values that the activation reported.
    is_idle: Cell<bool>,
    is_loading: Cell<bool>,
    pins_rows: Cell<bool>,
    waiting: Cell<usize>,
    /// The size of this object's state. `memory` is the total of the shard.
    bytes: Cell<usize>,
    memory: Rc<Cell<usize>>,
    all_away: AwayObjects,
    /// Receives the inputs while the object is on a side thread.
    away: RefCell<Option<Arc<AwayObject>>>,
}

impl ObjectInbox {
    pub(crate) fn new(now: Instant, memory: Rc<Cell<usize>>, all_away: AwayObjects) -> Self {
        Self {
            all_away,
            away: RefCell::default(),
            bytes: Cell::new(0),
            memory,
            inputs: RefCell::default(),
            calls: Cell::new(0),
            waking: Cell::new(false),
            used_at: Cell::new(now),
            is_idle: Cell::new(true),
            is_loading: Cell::new(false),
            pins_rows: Cell::new(false),
            waiting: Cell::new(0),
        }
    }

    /// Adds an input. Returns whether the actor needs a [`Wake`].
    #[must_use]
    pub(crate) fn push(&self, input: ActivationInput) -> bool {
        let input = if self.is_away() { self.forward(input) } else { Some(input) };
        let Some(input) = input else { return false };
        self.enqueue(input);
        !self.waking.replace(true)
    }

    /// Returns the input if the object has come back.
    #[cold]
    fn forward(&self, input: ActivationInput) -> Option<ActivationInput> {
        let input = self.away.borrow().as_ref()?.forward(input)?;
        self.enqueue(self.away.take()?.take_back());
        Some(input)
    }

    pub(crate) fn is_away(&self) -> bool {
        self.away.borrow().is_some()
    }

    /// Forwards the waiting inputs and all later ones.
    pub(crate) fn follow(&self, away: Arc<AwayObject>) {
        self.away.replace(Some(away));
        self.calls.set(0);
        for input in self.inputs.take() {
            // Inputs wait only while the actor is awake.
            let _ = self.push(input);
        }
    }

    #[inline]
    fn enqueue(&self, input: ActivationInput) {
        if matches!(input, ActivationInput::Call(_)) {
            self.calls.set(self.calls.get() + 1);
        }
        self.inputs.borrow_mut().push_back(input);
    }

    /// Returns the number of direct calls that the actor has not yet handled.
    pub(crate) fn calls(&self) -> usize {
        self.calls.get()
    }

    /// Direct calls that wait for the object's state.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.get()
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading.get()
    }

    pub(crate) fn pins_rows(&self) -> bool {
        self.pins_rows.get()
    }

    /// Returns the time of last use, if the object may be evicted.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let is_here = self.away.borrow().as_ref().is_none_or(|away| away.has_ended());
        (is_here && self.is_idle.get() && self.inputs.borrow().is_empty()).then(|| self.used_at.get())
    }

    /// Records the current size of the object's state in memory.
    pub(crate) fn weigh(&self, bytes: usize) {
        let before = self.bytes.replace(bytes);
        self.memory.set(self.memory.get() - before + bytes);
    }

    fn pop(&self) -> Option<ActivationInput> {
        let input = self.inputs.borrow_mut().pop_front()?;
        if matches!(input, ActivationInput::Call(_)) {
            self.calls.set(self.calls.get() - 1);
        }
        Some(input)
    }

    /// Lets the next input wake the actor. An idle object keeps no buffer.
    fn rest(&self) {
        self.waking.set(false);
        self.inputs.take();
    }
}

impl Drop for ObjectInbox {
    fn drop(&mut self) {
        // A pending `Wake` weighs an evicted object again.
        self.weigh(0);
    }
}

/// Stops when the shard drops its address.
pub(crate) struct ObjectActor<P> {
    activation: Activation<P>,
    inbox: Rc<ObjectInbox>,
    retry: Option<SpawnHandle>,
    /// Whether a [`DeploymentPoller`] is running.
    is_polling: bool,
}

impl<P: Port> ObjectActor<P> {
    pub(crate) fn new(activation: Activation<P>, inbox: Rc<ObjectInbox>) -> Self {
        Self { activation, inbox, retry: None, is_polling: false }
    }

    /// Handles inputs for one slice.
    fn run(&mut self, cx: &mut Context<Self>) {
        let now = Instant::now();
        self.activation.env().begin_slice();
        self.activation.env().marker.has_activation.store(true, Ordering::Relaxed);
        self.activation.proceed(now);
        // A successor has the calls of an abandoned thread.
        while !self.activation.env().is_abandoned() {
            if matches!(self.activation.interruption(), Some(Interruption::Leaving(_)))
                && let Some(away) = self.activation.leave(&self.inbox.all_away)
            {
                self.inbox.follow(away);
                self.activation.handle(ActivationInput::Lost, now);
            }
            if self.activation.interruption().is_some() || self.activation.env().is_slice_spent() {
                wake_later(cx);
                break;
            }
            let Some(input) = self.inbox.pop() else {
                self.inbox.rest();
                break;
            };
            if !matches!(input, ActivationInput::Tick) {
                self.inbox.used_at.set(now);
            }
            self.activation.handle(input, now);
        }
        self.activation.env().marker.has_activation.store(false, Ordering::Relaxed);
        self.settle(cx);
    }

    fn settle(&mut self, cx: &mut Context<Self>) {
        self.inbox.is_idle.set(self.activation.is_idle());
        self.inbox.is_loading.set(self.activation.is_loading());
        self.inbox.pins_rows.set(self.activation.pins_rows());
        self.inbox.waiting.set(self.activation.waiting());
        self.inbox.weigh(self.activation.bytes());
        if self.activation.awaits_deployment() && !std::mem::replace(&mut self.is_polling, true) {
            cx.spawn(DeploymentPoller);
        }
        if self.retry.is_none()
            && let Some(delay) = self.activation.retry_after()
        {
            self.retry = Some(cx.run_later(delay, |object, cx| {
                object.retry = None;
                if object.inbox.push(ActivationInput::Tick) {
                    object.run(cx);
                }
            }));
        }
    }
}

/// Wakes the actor after all other work of the thread. A message to itself would come before inputs from other threads.
fn wake_later<P: Port>(cx: &Context<ObjectActor<P>>) {
    let actor = cx.address();
    actix::spawn(async move {
        tokio::task::yield_now().await;
        // An error means that the shard has stopped.
        let _ = actor.try_send(Wake);
    });
}

impl<P: Port> Actor for ObjectActor<P> {
    type Context = Context<Self>;
}

/// Polls the turns that run in a deployment, within the actor's own task.
struct DeploymentPoller;

impl<P: Port> ActorFuture<ObjectActor<P>> for DeploymentPoller {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        object: &mut ObjectActor<P>,
        cx: &mut Context<ObjectActor<P>>,
        task: &mut task::Context<'_>,
    ) -> Poll<()> {
        object.activation.env().begin_slice();
        let polled = object.activation.poll_deployment(task);
        object.is_polling = polled.is_pending();
        object.settle(cx);
        polled
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Wake;

impl Message for Wake {
    type Result = ();
}

impl<P: Port> Handler<Wake> for ObjectActor<P> {
    type Result = ();

    fn handle(&mut self, _wake: Wake, cx: &mut Context<Self>) {
        self.run(cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inbox_dropped_releases_its_last_weight() {
        let memory = Rc::new(Cell::new(5));
        let inbox = ObjectInbox::new(Instant::now(), Rc::clone(&memory), AwayObjects::default());
        inbox.weigh(100);
        drop(inbox);
        assert_eq!(memory.get(), 5);
    }
}
