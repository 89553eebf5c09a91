//! Named timers, for turns and flows.

#[cfg(feature = "cron")]
mod cron;

use std::time::Duration;

use abide_model::id::{InvocationId, Millis};
use abide_model::timer::NAME_HEADER;
use serde::de::DeserializeOwned;

use crate::calls::{Request, TurnCaller};
use crate::entity::Keyed;
use crate::error::HandlerError;
use crate::flow::{Flow, FlowCaller};
use crate::turn::Turn;

impl<T, E> Request<TurnCaller<'_>, T, E> {
    /// Sends the request after `delay`, as the timer `name` of the object that receives it. It replaces that object's
    /// earlier timer of this name, unless that has started.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// use abide::prelude::*;
    ///
    /// #[object]
    /// struct Cart {
    ///     items: u32,
    /// }
    ///
    /// #[handlers]
    /// impl Cart {
    ///     /// Reminds an hour after the last change, and not after earlier ones.
    ///     fn add(&mut self, cx: &mut Turn) {
    ///         self.items += 1;
    ///         cx.object::<Cart>(cx.key()).remind().set_timer("reminder", Duration::from_secs(3_600));
    ///     }
    ///
    ///     fn remind(&mut self, _cx: &mut Turn) {}
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// The turn fails with code 400 if the request has an idempotency key, calls a service or starts a workflow. The
    /// name has at most [`abide_model::limits::NAME_BYTES_MAX`] bytes.
    pub fn set_timer(self, name: impl Into<String>, delay: Duration) {
        self.header(NAME_HEADER, name).send_after(delay);
    }

    /// Like `set_timer`, to start at `time`, or at once if that is past.
    pub fn set_timer_at(self, name: impl Into<String>, time: Millis) {
        self.header(NAME_HEADER, name).send_at(time);
    }
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Request<FlowCaller, T, E> {
    /// Like `set_timer` in a turn. A request that would fail a turn fails the flow.
    pub fn set_timer(self, name: impl Into<String>, delay: Duration) {
        self.header(NAME_HEADER, name).send_after(delay);
    }

    /// Like `set_timer`, to start at `time`, or at once if that is past.
    pub fn set_timer_at(self, name: impl Into<String>, time: Millis) {
        self.header(NAME_HEADER, name).send_at(time);
    }
}

impl Turn {
    /// Cancels the timer `name` of the object `T` with this key when the turn commits. Does nothing if the timer is not
    /// set or has started. A repeating timer starts no further run.
    pub fn cancel_timer<T: Keyed>(&self, key: impl Into<String>, name: &str) {
        self.cancel(InvocationId::timer_alias(T::NAME, &key.into(), name));
    }
}

impl Flow {
    /// Like [`Turn::cancel_timer`].
    pub fn cancel_timer<T: Keyed>(&self, key: impl Into<String>, name: &str) {
        self.cancel(InvocationId::timer_alias(T::NAME, &key.into(), name));
    }
}
