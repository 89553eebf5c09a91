//! The origin of a flow that repeats another one, since level 13.

use bytes::Bytes;
use prost::Message;

use crate::id::InvocationId;

/// The name of a journal entry that stores the default of a missing field, since level 14. A replay skips it and reads
/// the stored field, so it does not bind a restart.
pub const DEFAULT_ENTRY: &str = "default value";

/// Follows the [`crate::protocol::Input`] in entry 0 of a restarted or redriven flow, so its tags continue that
/// message's. Deployments skip them.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestartOrigin {
    /// Binary id of the invocation that this one repeats; empty for other flows.
    #[prost(bytes = "bytes", tag = "1001")]
    pub repeats: Bytes,
    /// The number of entries with which the journal began, including the input.
    #[prost(uint32, tag = "1002")]
    pub copied: u32,
    /// Binary id of the invocation that wrote the first kept entry; empty after a restart from the beginning.
    #[prost(bytes = "bytes", tag = "1003")]
    pub begun_by: Bytes,
}

impl RestartOrigin {
    /// Reads the origin from the payload of entry 0. It is empty for a flow that repeats none.
    #[must_use]
    pub fn of_input(payload: &Bytes) -> Self {
        Self::decode(payload.clone()).unwrap_or_default()
    }

    #[must_use]
    pub fn repeated(&self) -> Option<InvocationId> {
        InvocationId::from_bytes(&self.repeats)
    }

    /// Returns the id that seeds the random numbers of the flow `own`. Kept entries may have used those numbers.
    #[must_use]
    pub fn random_source(&self, own: InvocationId) -> InvocationId {
        InvocationId::from_bytes(&self.begun_by).unwrap_or(own)
    }
}
