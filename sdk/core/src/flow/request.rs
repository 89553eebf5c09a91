//! Calls and sends from a flow.

use std::cell::RefCell;
use std::future::{Future, IntoFuture};
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use abide_model::command::Next;
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::{Call, Code, Failure, NotificationResult, OneWayCall, RawMessage};
use abide_model::timer::{SendExtension, TimerRule};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::operation::{Watch, content};
use crate::attempt::replay::{self, OpId, Replay};
use crate::calls::{Caller, InsideCaller, Request, UNENCODABLE, received};
use crate::error::{CallError, HandlerError, Terminal};
use crate::wire;

/// The caller inside a flow.
#[derive(Clone)]
pub struct FlowCaller {
    pub(crate) replay: Rc<RefCell<Replay>>,
}

impl Caller for FlowCaller {}

impl InsideCaller for FlowCaller {}

impl<T, E> Request<FlowCaller, T, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError,
{
    /// Starts the call now. Awaiting the request also starts it.
    pub fn call(self) -> CallFuture<T, E> {
        self.into_future()
    }

    /// Sends the request, exactly once, without waiting for its result.
    pub fn send(self) -> Sent {
        self.begin_send(None, None)
    }

    /// Like [`Request::send`], to start after `delay`.
    pub fn send_after(self, delay: Duration) -> Sent {
        let at = self.caller.replay.borrow().now().plus(wire::millis(delay));
        self.begin_send(Some(at), None)
    }

    /// Like [`Request::send`], to start at `time`, or at once if that is past.
    pub fn send_at(self, time: Millis) -> Sent {
        self.begin_send(Some(time), None)
    }

    pub(crate) fn begin_send(self, at: Option<Millis>, timer_rule: Option<Box<TimerRule>>) -> Sent {
        let shared = self.caller.replay;
        let mut replay = shared.borrow_mut();
        // A refused value would be the same in every attempt. A new build can repair a malformed transaction, and a
        // type that other code has encoded before.
        let is_repairable = self.target.service == abide_model::transaction::SERVICE || replay.is_replaying();
        let next = (self.input.is_ok() || !is_repairable).then_some(Next::Fail(true));
        let parameter = self.input.and_then(|input| replay.admit(input)).unwrap_or_else(|reason| {
            let target = format!("{}/{}", self.target.service, self.target.handler);
            let message = format!("the argument of a send does not encode: {reason} (to `{target}`)");
            replay.fail(Failure::new(500, message), next);
            Bytes::new()
        });
        let completion = replay.allocate_completion();
        let command = OneWayCall {
            service_name: self.target.service,
            handler_name: self.target.handler,
            parameter,
            invoke_time: at.map(|at| at.0).unwrap_or_default(),
            headers: self.headers,
            key: self.target.key.unwrap_or_default(),
            idempotency_key: self.idempotency_key,
            invocation_id_notification_idx: completion,
            name: String::new(),
        };
        replay.send_calls_before(&command);
        let mut message = RawMessage::new(Code::ONE_WAY_CALL, &command);
        if let Some(rule) = timer_rule {
            SendExtension::add(&mut message, rule);
        }
        replay.stage(message);
        let op = replay.begin_invocation_id(completion);
        drop(replay);
        Sent { replay: shared, op }
    }
}

impl<T, E> IntoFuture for Request<FlowCaller, T, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError,
{
    type Output = Result<T, CallError<E>>;
    type IntoFuture = CallFuture<T, E>;

    fn into_future(self) -> CallFuture<T, E> {
        let shared = self.caller.replay;
        let mut replay = shared.borrow_mut();
        let parameter = match self.input.and_then(|input| replay.admit(input)) {
            Ok(parameter) => parameter,
            Err(reason) => {
                let message = format!("{UNENCODABLE}{reason}");
                return CallFuture { state: CallState::Rejected(Some(message)), result: PhantomData };
            }
        };
        if self.target.key.as_ref().is_some_and(String::is_empty) {
            // The key may be user input. Return an error, so that the flow can compensate.
            let message = format!("`{}` was called with an empty key", self.target.service);
            return CallFuture { state: CallState::Rejected(Some(message)), result: PhantomData };
        }
        let id_completion = replay.allocate_completion();
        let completion = replay.allocate_completion();
        let command = Call {
            service_name: self.target.service,
            handler_name: self.target.handler,
            parameter,
            headers: self.headers,
            key: self.target.key.unwrap_or_default(),
            idempotency_key: self.idempotency_key,
            invocation_id_notification_idx: id_completion,
            result_completion_id: completion,
            name: String::new(),
        };
        let (id_op, op) = replay.begin_call(command);
        drop(replay);
        let id = Sent { replay: Rc::clone(&shared), op: id_op };
        CallFuture { state: CallState::Begun { watch: Watch::new(&shared, op), id }, result: PhantomData }
    }
}

/// A call in flight. Dropping it stops the wait but does not cancel the callee.
#[must_use = "a call's result has to be awaited"]
pub struct CallFuture<T, E> {
    state: CallState,
    result: PhantomData<fn() -> (T, E)>,
}

enum CallState {
    Begun {
        watch: Watch,
        id: Sent,
    },
    /// The call is invalid and never started.
    Rejected(Option<String>),
}

/// The error of a call, with all of its metadata.
pub(super) enum CallFault {
    Failed(Failure),
    /// The call never started.
    Invalid(String),
}

impl<T, E> CallFuture<T, E> {
    pub(super) fn poll_encoded(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, CallFault>> {
        match &mut self.state {
            CallState::Begun { watch, .. } => watch.poll(cx).map_ok(content).map_err(CallFault::Failed),
            CallState::Rejected(message) => match message.take() {
                Some(message) => Poll::Ready(Err(CallFault::Invalid(message))),
                None => Poll::Pending,
            },
        }
    }

    /// Returns the callee's invocation, or `None` if the call was invalid and never started.
    #[must_use]
    pub fn invocation(&self) -> Option<&Sent> {
        match &self.state {
            CallState::Begun { id, .. } => Some(id),
            CallState::Rejected(_) => None,
        }
    }
}

impl<T, E> Future for CallFuture<T, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError,
{
    type Output = Result<T, CallError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match ready!(self.poll_encoded(cx)) {
            Ok(value) => Poll::Ready(decoded(&value)),
            Err(CallFault::Failed(failure)) => received::call_error(&failure).map(Err),
            Err(CallFault::Invalid(message)) => Poll::Ready(Err(CallError::Rejected { code: 400, message })),
        }
    }
}

fn decoded<T: DeserializeOwned + 'static, E>(value: &[u8]) -> Result<T, CallError<E>> {
    wire::decode_result(value).map_err(|reason| CallError::Terminal {
        code: 500,
        message: format!("the result is not a `{}`: {reason}", std::any::type_name::<T>()),
    })
}

/// An invocation that this flow created.
#[derive(Clone)]
pub struct Sent {
    replay: Rc<RefCell<Replay>>,
    op: OpId,
}

impl Sent {
    /// Waits until the invocation is accepted and returns its id.
    ///
    /// # Errors
    /// [`Terminal`] when this invocation is cancelled meanwhile.
    pub async fn invocation_id(&self) -> Result<InvocationId, Terminal> {
        let mut watch = Watch::new(&self.replay, self.op);
        match std::future::poll_fn(|cx| watch.poll(cx)).await {
            Ok(NotificationResult::InvocationId(id)) => {
                id.parse().map_err(|error| Terminal::new(500, format!("invocation id: {error}")))
            }
            Ok(_) => Err(Terminal::new(500, "the answer to a call has no invocation id")),
            Err(failure) => Err(Terminal::of(&failure)),
        }
    }

    /// Cancels the invocation once it is accepted. Dropping a `Sent` does not cancel it.
    ///
    /// # Errors
    /// [`Terminal`] when this invocation is cancelled meanwhile.
    pub async fn cancel(&self) -> Result<(), Terminal> {
        let id = self.invocation_id().await?;
        self.replay.borrow_mut().stage(replay::cancel_message(id.to_string()));
        Ok(())
    }
}
