//! Limits that depend on the feature level.

use super::{
    BODY_BYTES_MAX, COMMAND_BYTES_MAX, DEPLOYMENTS_MAX, HEADERS_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX,
    MANIFEST_BYTES_MAX, RESULT_BYTES_MAX, STATE_NAME_BYTES_MAX, STATE_VALUE_BYTES_MAX, TURN_BYTES_MAX,
};
use crate::level;

/// The size limits of one feature level. A cluster keeps the lower ones until all its nodes are upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    /// The limits of levels 1 to 8.
    pub const BEFORE_LEVEL_9: Self = Self {
        body: 8 << 20,
        key: 1 << 10,
        idempotency_key: 256,
        state_value: 4 << 20,
        result: 16 << 20,
        turn: 16 << 20,
        command: 24 << 20,
        headers: 64,
        ..Self::BEFORE_LEVEL_14
    };

    /// The limits of levels 9 to 13.
    const BEFORE_LEVEL_14: Self = Self { state_name: 256, manifest: 256 << 10, deployments: 256, ..Self::NEWEST };

    /// The limits of the newest format.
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

    /// Returns the limits for log entries of `version`.
    #[inline]
    #[must_use]
    pub const fn of(version: u8) -> &'static Self {
        if version >= level::LARGER_DEPLOYMENTS {
            &Self::NEWEST
        } else if version >= level::LARGER_SIZES {
            &Self::BEFORE_LEVEL_14
        } else {
            &Self::BEFORE_LEVEL_9
        }
    }
}

/// A flow's call with a larger argument, in bytes, carries it only in the journal entry and not again in
/// [`FlowMessage::callee`](crate::command::FlowMessage::callee). Builds before level 9 never proposed such a call.
pub const REPEATED_ARGUMENT_BYTES_MAX: usize = SizeLimits::BEFORE_LEVEL_9.body;
