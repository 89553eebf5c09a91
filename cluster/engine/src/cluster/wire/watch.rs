//! The poll with which a node follows the changes of a partition that it has no replica of.

use prost::Message;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ChangePosition {
    /// A random number that identifies the history.
    #[prost(fixed64, tag = "1")]
    pub(crate) history: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ChangePoll {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    /// The end of the previous report.
    #[prost(message, optional, tag = "2")]
    pub(crate) after: Option<ChangePosition>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ChangeReport {
    #[prost(message, required, tag = "1")]
    pub(crate) end: ChangePosition,
    /// Whether `objects` has all changes since the poll's position. Otherwise any object may have changed.
    #[prost(bool, tag = "2")]
    pub(crate) is_complete: bool,
    /// By [`abide_partition::object_hash`].
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) objects: Vec<u64>,
}
