//! Other invocations, as a flow sees them.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, ready};

use abide_model::id::InvocationId;
use abide_model::protocol::{Code, InvocationTarget, RawMessage, SendSignal, SignalId, SignalResult, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encode;
use super::operation::{Awaited, Operation};
use crate::attempt::replay::{self, Replay};
use crate::calls::received;
use crate::error::{CallError, HandlerError, Terminal};

/// Another invocation, see [`crate::Flow::invocation`].
#[derive(Clone)]
pub struct InvocationHandle {
    replay: Rc<RefCell<Replay>>,
    id: InvocationId,
}

impl InvocationHandle {
    pub(super) fn new(replay: Rc<RefCell<Replay>>, id: InvocationId) -> Self {
        Self { replay, id }
    }

    /// Returns the invocation's id.
    #[must_use]
    pub fn id(&self) -> InvocationId {
        self.id
    }

    /// Waits for its result. An invocation that does not exist fails with code 404.
    ///
    /// The handler's own error arrives as a [`Terminal`], and `?` restores it in a [derived](macro@crate::HandlerError)
    /// error type. Use [`Operation::typed`] to match on it.
    pub fn attach<T: DeserializeOwned + 'static>(&self) -> Awaited<T> {
        self.target(Code::ATTACH_INVOCATION)
    }

    /// Returns the result, or `None` if the invocation has not finished. Fails with code 404 if it does not exist.
    pub fn output<T: DeserializeOwned + 'static>(&self) -> Awaited<Option<T>> {
        self.target::<()>(Code::GET_INVOCATION_OUTPUT).optional()
    }

    fn target<T: DeserializeOwned + 'static>(&self, code: Code) -> Operation<T> {
        let mut replay = self.replay.borrow_mut();
        let completion = replay.allocate_completion();
        let target = InvocationTarget {
            invocation_id: self.id.to_string(),
            result_completion_id: completion,
            name: String::new(),
        };
        replay.stage(RawMessage::new(code, &target));
        let op = replay.begin_completion(completion);
        drop(replay);
        Operation::new(&self.replay, op).of_handler()
    }

    /// Sends a signal. An invocation that has ended or not yet started does not receive it.
    ///
    /// # Errors
    /// [`Terminal`] when `value` does not encode.
    pub fn signal(&self, name: impl Into<String>, value: &impl Serialize) -> Result<(), Terminal> {
        let content = encode(&self.replay, value)?;
        let signal = SendSignal {
            target_invocation_id: self.id.to_string(),
            signal_id: Some(SignalId::Name(name.into())),
            result: Some(SignalResult::Value(Value { content })),
            ..SendSignal::default()
        };
        self.replay.borrow_mut().stage(RawMessage::new(Code::SEND_SIGNAL, &signal));
        Ok(())
    }

    /// Cancels the invocation.
    pub fn cancel(&self) {
        self.replay.borrow_mut().stage(replay::cancel_message(self.id.to_string()));
    }
}

impl<T> Operation<T> {
    /// Makes an [attach](InvocationHandle::attach) or an [output](InvocationHandle::output) fail like a call whose own
    /// error is `E`: `cx.attach::<Receipt>(id).typed::<BankError>().await`.
    pub fn typed<E: HandlerError>(mut self) -> impl Future<Output = Result<T, CallError<E>>> + Unpin {
        poll_fn(move |cx| match ready!(self.poll_result(cx)) {
            Ok(value) => Poll::Ready(Ok(value)),
            Err(failure) => received::call_error(&failure).map(Err),
        })
    }
}
