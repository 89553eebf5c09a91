//! A request being built.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::time::Duration;

use abide_model::command::Priority;
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::Header;
use abide_model::timer::TimerRule;
use abide_model::transaction;
use bytes::Bytes;
use serde::Serialize;

use super::TurnCaller;
use crate::transport::TypedHandlers;
use crate::turn::OutgoingSend;
use crate::wire::{self, Encoded};

/// The start of the message for a call whose argument is refused before it leaves.
pub(crate) const UNENCODABLE: &str = "the argument does not encode: ";

/// The calling context, which determines the methods available on a [`Request`].
pub trait Caller: Clone {}

/// A caller inside a handler.
pub trait InsideCaller: Caller {}

impl Caller for TurnCaller<'_> {}

impl InsideCaller for TurnCaller<'_> {}

/// A request to a handler that returns `T` or fails with `E`. Nothing happens before it is sent or awaited.
#[must_use = "a request does nothing until it is sent or awaited"]
pub struct Request<C, T, E> {
    pub(crate) caller: C,
    pub(crate) target: RequestTarget,
    /// The encoded argument, or why it does not encode.
    pub(crate) input: Result<Encoded, String>,
    pub(crate) idempotency_key: Option<String>,
    pub(crate) headers: Vec<Header>,
    pub(crate) typed: TypedHandlers,
    result: PhantomData<fn() -> (T, E)>,
}

#[derive(Clone, Debug)]
pub(crate) struct RequestTarget {
    pub(crate) service: String,
    pub(crate) key: Option<String>,
    pub(crate) handler: String,
}

impl<C: Caller, T, E> Request<C, T, E> {
    /// Creates a request. An `argument` of `None` is an empty body.
    pub fn new<A: Serialize>(
        caller: C,
        service: impl Into<String>,
        key: Option<String>,
        handler: impl Into<String>,
        argument: Option<&A>,
    ) -> Self {
        let input = argument.map_or_else(|| Ok(Encoded::default()), Encoded::new);
        let target = RequestTarget { service: service.into(), key, handler: handler.into() };
        let typed = TypedHandlers::default();
        Self { caller, target, input, idempotency_key: None, headers: Vec::new(), typed, result: PhantomData }
    }

    /// Deduplicates requests with this key for as long as the result is retained.
    ///
    /// A client that repeats the key with another argument is rejected with 422.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.idempotency_key = Some(key.into());
        self
    }

    /// Returns the invocation's id if the request has an idempotency key. Use it to attach later.
    #[must_use]
    pub fn invocation_id(&self) -> Option<InvocationId> {
        let RequestTarget { service, key, handler } = &self.target;
        let idempotency_key = self.idempotency_key.as_ref()?;
        if transaction::is_target(service, handler) {
            return transaction_id(&self.input.as_ref().ok()?.bytes, idempotency_key);
        }
        Some(InvocationId::idempotent(service, key.as_deref(), handler, idempotency_key))
    }

    /// Adds a request header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push(Header { key: name.into().to_ascii_lowercase(), value: value.into() });
        self
    }

    /// Overrides the handler's priority, which orders exclusive invocations while their object is busy. High runs
    /// before normal, and normal before low. Invocations of equal priority run in order of acceptance. A running
    /// invocation is never interrupted, and a steady stream of high-priority invocations starves the lower ones.
    ///
    /// The ingress ignores this priority unless the handler has `request_priority = true`.
    pub fn priority(mut self, priority: Priority) -> Self {
        self.headers.retain(|header| header.key != Priority::HEADER);
        self.header(Priority::HEADER, priority.word())
    }
}

impl<C, T, E> Request<C, T, E> {
    pub(super) fn untyped<Other>(self) -> Request<C, (), Other> {
        let Self { caller, target, input, idempotency_key, headers, typed, result: _ } = self;
        Request { caller, target, input, idempotency_key, headers, typed, result: PhantomData }
    }
}

impl TypedHandlers {
    /// Omits each handler that an untyped request may name too, so that a typed neighbour lends it no access.
    pub(super) fn of_all<C, T, E>(requests: &[Request<C, T, E>]) -> Self {
        let mut handlers = Vec::new();
        for handler in requests.iter().flat_map(|request| request.typed.0.iter()) {
            if !handlers.contains(handler) {
                handlers.push(*handler);
            }
        }
        for Request { target, .. } in requests.iter().filter(|request| request.typed.is_empty()) {
            // The argument of an untyped transaction can name any handler.
            let names_any = transaction::is_target(&target.service, &target.handler);
            handlers.retain(|typed| !names_any && !typed.has_names(&target.service, &target.handler));
        }
        Self(Cow::Owned(handlers))
    }
}

pub(super) fn transaction_id(argument: &Bytes, idempotency_key: &str) -> Option<InvocationId> {
    Some(transaction::idempotent_id(transaction::parse(argument).ok()?, idempotency_key))
}

impl<T, E> Request<TurnCaller<'_>, T, E> {
    /// Sends the request when the turn commits, exactly once.
    pub fn send(self) {
        self.push(None, None);
    }

    /// Sends the request when the turn commits; it starts after `delay`, counted from now.
    pub fn send_after(self, delay: Duration) {
        let at = self.caller.turn.now().plus(wire::millis(delay));
        self.push(Some(at), None);
    }

    /// Sends the request when the turn commits; it starts at `time`, or at once if that is past.
    pub fn send_at(self, time: Millis) {
        self.push(Some(time), None);
    }

    pub(crate) fn push(self, execute_at: Option<Millis>, timer_rule: Option<Box<TimerRule>>) {
        let turn = self.caller.turn;
        let RequestTarget { service, key, handler } = self.target;
        let input = match self.input.and_then(Encoded::lossless) {
            Ok(input) => input,
            Err(reason) => {
                return turn
                    .refuse(format!("the argument of a message to `{service}/{handler}` does not encode: {reason}"));
            }
        };
        let idempotency_key = self.idempotency_key;
        let headers = self.headers;
        turn.push(OutgoingSend { service, handler, key, input, execute_at, idempotency_key, headers, timer_rule });
    }
}
