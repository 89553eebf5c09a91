//! Futures of operations that a notification completes.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use abide_model::protocol::{Failure, NotificationResult};
use serde::de::DeserializeOwned;

use crate::attempt::replay::{OpId, OpResult, Replay};
use crate::attempt::scope;
use crate::error::Terminal;
use crate::json::marked::Author;
use crate::wire;

/// A pending sleep.
pub type Slept = Operation<()>;

/// A pending value, such as a signal or a promise.
pub type Awaited<T> = Operation<T>;

/// A pending operation. Dropping it stops the wait but does not undo the operation.
#[must_use = "an operation's result has to be awaited"]
pub struct Operation<T> {
    state: OperationState,
    author: Author,
    decode: fn(Author, NotificationResult) -> Result<T, String>,
}

enum OperationState {
    Begun(Watch),
    /// The operation never started. `None` once the error has been returned.
    Refused(Option<Terminal>),
}

impl<T: DeserializeOwned + 'static> Operation<T> {
    pub(super) fn new(replay: &Rc<RefCell<Replay>>, op: OpId) -> Self {
        let decode = |author, result| wire::decode_from(author, &content(result));
        Self { state: OperationState::Begun(Watch::new(replay, op)), author: Author::Any, decode }
    }

    /// Declares that the value is the result of a handler.
    pub(super) fn of_handler(self) -> Self {
        Self { author: Author::Handler, ..self }
    }
}

impl<T> Operation<T> {
    pub(super) fn refused(failure: Terminal) -> Self {
        Self {
            state: OperationState::Refused(Some(failure)),
            author: Author::Any,
            decode: |_, _| Err("nothing was begun".to_owned()),
        }
    }

    /// Returns `None` if the operation never started.
    pub(super) fn op(&self) -> Option<OpId> {
        match &self.state {
            OperationState::Begun(watch) => watch.op,
            OperationState::Refused(_) => None,
        }
    }

    /// Maps a void result to `None`. A JSON `null` is still a value.
    pub(super) fn optional<V: DeserializeOwned + 'static>(self) -> Operation<Option<V>> {
        let decode = |author, result| match result {
            NotificationResult::Void(_) => Ok(None),
            result => wire::decode_from(author, &content(result)).map(Some),
        };
        Operation { state: self.state, author: self.author, decode }
    }

    /// Polls for the value, or for the failure with all of its metadata.
    pub(super) fn poll_result(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, Failure>> {
        let Self { author, decode, .. } = *self;
        let watch = match &mut self.state {
            OperationState::Begun(watch) => watch,
            OperationState::Refused(refusal) => {
                return refusal.take().map_or(Poll::Pending, |refusal| Poll::Ready(Err(refusal.failure())));
            }
        };
        watch.poll(cx).map(|result| {
            decode(author, result?)
                .map_err(|reason| Failure::new(500, format!("the value does not fit its type: {reason}")))
        })
    }
}

impl<T> Future for Operation<T> {
    type Output = Result<T, Terminal>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_result(cx).map_err(|failure| Terminal::of(&failure))
    }
}

pub(super) fn content(result: NotificationResult) -> bytes::Bytes {
    match result {
        NotificationResult::Value(value) => value.content,
        NotificationResult::InvocationId(id) => serde_json::Value::String(id).to_string().into(),
        NotificationResult::Void(_) | NotificationResult::Failure(_) | NotificationResult::StateKeys(_) => {
            bytes::Bytes::new()
        }
    }
}

/// Waits for an operation's result, and abandons it when dropped.
pub(super) struct Watch {
    replay: Rc<RefCell<Replay>>,
    /// `None` once the result was taken.
    op: Option<OpId>,
}

impl Watch {
    pub(super) fn new(replay: &Rc<RefCell<Replay>>, op: OpId) -> Self {
        Self { replay: Rc::clone(replay), op: Some(op) }
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<OpResult> {
        let Some(op) = self.op else { return Poll::Pending };
        let mut replay = self.replay.borrow_mut();
        match replay.poll_op(op, cx.waker()) {
            Some((order, result)) => {
                if let Err(failure) = &result {
                    replay.record_cause(failure);
                }
                self.op = None;
                scope::took(order);
                Poll::Ready(result)
            }
            None => Poll::Pending,
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(op) = self.op.take() {
            self.replay.borrow_mut().abandon(op);
        }
    }
}
