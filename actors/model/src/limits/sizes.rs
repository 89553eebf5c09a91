//! The size limits that the rules of the machine check.

use super::{
    BODY_BYTES_MAX, COMMAND_BYTES_MAX, DEPLOYMENTS_MAX, HEADERS_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX,
    MANIFEST_BYTES_MAX, RESULT_BYTES_MAX, STATE_NAME_BYTES_MAX, STATE_VALUE_BYTES_MAX, TURN_BYTES_MAX,
};

/// A set of size limits. Nodes use [`SizeLimits::NEWEST`], and the machine has lower ones for old log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLimits {
    /// Bytes of a handler's argument.
    pub body: usize,
    /// Bytes of an object key.
    pub key: usize,
    /// Bytes of an idempotency key.
    pub idempotency_key: usize,
    /// Bytes of a state field's value, or of a promise's.
    pub state_value: usize,
    /// Bytes of a step's or a handler's result.
    pub result: usize,
    /// Bytes of a turn's input, changes, messages and result together.
    pub turn: usize,
    /// Bytes of a log command.
    pub command: usize,
    /// Number of headers.
    pub headers: usize,
    /// Bytes of a state field's name, or of a promise's.
    pub state_name: usize,
    /// Bytes of a deployment's manifest.
    pub manifest: usize,
    /// Number of deployments.
    pub deployments: usize,
}

impl SizeLimits {
    /// The limits of every level that a node runs at.
    pub const NEWEST: Self = Self {
        body: BODY_BYTES_MAX,
        key: KEY_BYTES_MAX,
        idempotency_key: IDEMPOTENCY_KEY_BYTES_MAX,
        state_value: STATE_VALUE_BYTES_MAX,
        result: RESULT_BYTES_MAX,
        turn: TURN_BYTES_MAX,
        command: COMMAND_BYTES_MAX,
        headers: HEADERS_MAX,
        state_name: STATE_NAME_BYTES_MAX,
        manifest: MANIFEST_BYTES_MAX,
        deployments: DEPLOYMENTS_MAX,
    };
}

/// A flow's call with a larger argument, in bytes, carries it only in the journal entry and not again in
/// [`FlowMessage::callee`](crate::command::FlowMessage::callee). Builds before level 9 never proposed such a call.
pub const REPEATED_ARGUMENT_BYTES_MAX: usize = 8 << 20;
