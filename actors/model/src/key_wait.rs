//! Flows that have freed their object's key until a condition on its state holds.

use bytes::Bytes;
use prost::Message;

use crate::command::{FieldChange, StateVersion};
use crate::table::Fields;

/// Names one wait within its partition. An attempt ends when it frees its key, so it has at most one wait.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WaitId {
    /// As [`crate::table::InvocationRow::incarnation`].
    #[prost(uint64, tag = "1")]
    pub incarnation: u64,
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
}

/// An element of [`crate::table::ObjectRow::waiters`]. It stays until its flow ends or begins another wait.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyWaiter {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
    #[prost(message, required, tag = "2")]
    pub wait: WaitId,
    /// The latest state on which its condition was false. Absent if the flow needs the key whatever the state is.
    #[prost(message, optional, tag = "3")]
    pub false_at: Option<StateVersion>,
}

/// The payload of [`crate::protocol::Code::KEY_RELEASE`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyRelease {
    /// The completion id under which the wait can be refused.
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// The file and line of the wait, for operators. A replay does not compare it.
    #[prost(string, tag = "2")]
    pub place: String,
    /// The stored fields, as changes to those of the journal's previous release. Other handlers may now overwrite them,
    /// and a replay needs them for the code before this entry.
    #[prost(message, repeated, tag = "3")]
    pub fields: Vec<FieldChange>,
    /// Whether `authorize` withholds the flow's result from its caller on these fields. The flow has then handed its
    /// object over itself, or has already received its refusal, so this wait does not check the caller.
    #[prost(bool, tag = "4")]
    pub excludes_caller: bool,
}

impl KeyRelease {
    /// Turns the fields of the journal's previous release into those of this one.
    pub fn apply_to(self, fields: &mut Fields) {
        for FieldChange { field, value } in self.fields {
            match value {
                Some(value) => fields.insert(field, value),
                None => fields.remove(&field),
            };
        }
    }
}

/// The payload of [`crate::protocol::Code::STILL_WAITING`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StillWaiting {
    /// The waits whose conditions are false on the state that the sender has written.
    #[prost(message, repeated, tag = "1")]
    pub waits: Vec<WaitId>,
}
