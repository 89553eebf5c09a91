//! Collects the messages of an attempt until the deployment waits for one of them.
//!
//! SDKs write a step and its result separately, and likewise changes of state and the end. Each piece would otherwise
//! take a commit of its own, and delay the commit of the next.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use abide_model::protocol::{Code, RawMessage};
use tokio::time::{Sleep, sleep};

/// Default of the maximum time for which a message is buffered, so that a long step shows in the journal.
pub(crate) const HOLD_TIME: Duration = Duration::from_millis(5);
/// A batch ends once its messages count as this many bytes.
const BATCH_BYTES_SOFT_MAX: usize = 1 << 20;
/// A smaller message counts as this many bytes, which bounds the number of messages in a batch.
const MESSAGE_BYTES_MIN: usize = 1 << 10;

/// Returns the bytes with which a message counts towards the limits of an attempt.
pub(crate) fn counted_bytes(message: &RawMessage) -> usize {
    message.payload.len().max(MESSAGE_BYTES_MIN)
}

/// Returns whether a command only reads or changes the state that came with the request, or sets the result.
pub(crate) fn is_local(code: Code) -> bool {
    matches!(
        code,
        Code::GET_EAGER_STATE
            | Code::GET_EAGER_STATE_KEYS
            | Code::SET_STATE
            | Code::CLEAR_STATE
            | Code::CLEAR_ALL_STATE
            | Code::OUTPUT
    )
}

/// The next batch of an attempt.
pub(crate) struct BufferedMessages {
    hold_time: Duration,
    messages: Vec<RawMessage>,
    bytes: usize,
    is_awaited: bool,
    /// Created only once a poll leaves messages behind.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl BufferedMessages {
    pub(crate) fn new(hold_time: Duration) -> Self {
        Self { hold_time, messages: Vec::new(), bytes: 0, is_awaited: false, deadline: None }
    }

    pub(crate) fn push(&mut self, message: RawMessage) {
        self.is_awaited |= !is_local(message.code) && message.code != Code::RUN;
        self.bytes += counted_bytes(&message);
        self.messages.push(message);
    }

    /// Makes the messages so far due, because the deployment waits.
    pub(crate) fn mark_awaited(&mut self) {
        self.is_awaited = !self.messages.is_empty();
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES_SOFT_MAX
    }

    pub(crate) fn take(&mut self) -> Vec<RawMessage> {
        std::mem::replace(self, Self::new(self.hold_time)).messages
    }

    /// Returns the messages if they must be proposed now. Otherwise `cx` wakes when they are due.
    pub(crate) fn take_if_due(&mut self, cx: &mut Context<'_>) -> Vec<RawMessage> {
        if self.messages.is_empty() || self.is_awaited || self.is_full() {
            return self.take();
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(self.hold_time)));
        if deadline.as_mut().poll(cx).is_ready() { self.take() } else { Vec::new() }
    }
}
