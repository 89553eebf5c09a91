//! The orders of operators for invocations, and their commands for dead letters.

use bytes::Bytes;
use prost::Message;

use crate::id::InvocationId;
use crate::permit::PermitMessage;
use crate::repeat::Repeat;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Control {
    /// Binary id of the target.
    #[prost(bytes = "bytes", tag = "1")]
    pub target: Bytes,
    #[prost(enumeration = "Verb", tag = "2")]
    pub verb: i32,
    /// [`Verb::Restart`]: binary id of the new invocation, in the partition of the target.
    #[prost(bytes = "bytes", tag = "3")]
    pub new_id: Bytes,
    /// [`Verb::Restart`]: number of journal entries that are kept, Input included; 0 is 1.
    #[prost(uint32, tag = "4")]
    pub keep: u32,
    /// [`Verb::Resume`] and [`Verb::Restart`]: the code version to use. `None` keeps the pinned one; empty selects the
    /// current one.
    #[prost(string, optional, tag = "5")]
    pub version: Option<String>,
    /// [`Verb::Reschedule`]: the new time, in ms since the Unix epoch.
    #[prost(uint64, tag = "6")]
    pub execute_at: u64,
    /// Makes a restart idempotent. An order without a target only stores its receipt, which reserves the key for a
    /// batch.
    #[prost(message, optional, boxed, tag = "20")]
    pub receipt: Option<Box<Receipt>>,
    /// A permit to release in its limit's partition, in an order without a target. Since level 13. From level 14 on, an
    /// update resizes the limit instead.
    #[prost(message, optional, boxed, tag = "21")]
    pub release: Option<Box<PermitMessage>>,
    /// Binary id of the flow that passes its cancellation or kill on. The order applies only if that flow created the
    /// target. Since level 14.
    #[prost(bytes = "vec", optional, tag = "22")]
    pub creator: Option<Vec<u8>>,
    /// [`Verb::Restart`]: the repeat to check and record. It is absent below [`crate::level::RECORDED_REPEATS`].
    #[prost(message, optional, boxed, tag = "23")]
    pub repeat: Option<Box<Repeat>>,
}

impl Control {
    #[must_use]
    pub fn new(target: InvocationId, verb: Verb) -> Self {
        Self { target: Bytes::copy_from_slice(&target.to_bytes()), verb: verb as i32, ..Self::default() }
    }
}

/// An operator's action on an invocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Verb {
    /// Requests a stop and lets compensation run.
    Cancel = 0,
    /// Ends the invocation and its callees immediately.
    Kill = 1,
    /// Retries a paused or backing-off invocation now.
    Resume = 2,
    /// Stops attempts until the invocation is resumed.
    Pause = 3,
    /// Removes a completed invocation's result and journal, and a workflow's state and promises.
    Purge = 4,
    /// Removes a completed invocation's journal and keeps its result.
    PurgeJournal = 5,
    /// Reruns a completed invocation under a new id, optionally after a prefix of its journal.
    Restart = 6,
    /// Changes the start time of a delayed invocation.
    Reschedule = 7,
    /// Continues a prepared turn as if it had received a success. Since level 13.
    Commit = 8,
    /// Ends a prepared turn as if it had received a failure. Since level 13.
    Abort = 9,
}

/// A command to drop or redrive a dead letter.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LetterCommand {
    #[prost(string, tag = "1")]
    pub service: String,
    /// Number of the letter among those of the service in this partition.
    #[prost(uint64, tag = "2")]
    pub seq: u64,
    /// Binary id under which it is invoked again, in the letter's partition; empty drops the letter.
    #[prost(bytes = "bytes", tag = "3")]
    pub redrive_as: Bytes,
    /// The [`crate::command::Invoke::awakeable_token`] of the new invocation.
    #[prost(bytes = "bytes", tag = "4")]
    pub awakeable_token: Bytes,
    /// Whether a redrive is recorded as a [repeat](crate::repeat). Never set below [`crate::level::RECORDED_REPEATS`].
    #[prost(bool, tag = "5")]
    pub records_repeat: bool,
    /// Makes a redrive idempotent.
    #[prost(message, optional, boxed, tag = "20")]
    pub receipt: Option<Box<Receipt>>,
}

/// The idempotency key of an order and the invocation that the order creates. Ignored before level 11.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Receipt {
    /// A hash of the key and the order's subject, in the form of a binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    invocation: Bytes,
}

impl Receipt {
    #[must_use]
    pub fn new(key: InvocationId, invocation: InvocationId) -> Self {
        let [key, invocation] = [key, invocation].map(|id| Bytes::copy_from_slice(&id.to_bytes()));
        Self { key, invocation }
    }

    #[must_use]
    pub fn invocation(&self) -> Option<InvocationId> {
        InvocationId::from_bytes(&self.invocation)
    }
}
