//! Messages about indexes.

use abide_model::index::IndexScan;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PartitionScan {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(message, required, tag = "2")]
    pub(crate) scan: IndexScan,
}

/// The indexes of a node's code.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeclaredIndexes {
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) ids: Vec<u64>,
}
