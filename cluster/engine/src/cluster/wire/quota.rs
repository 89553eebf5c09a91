//! The usage of quotas in a node's status.

use std::collections::BTreeMap;

use prost::Message;

/// A node's share of the usage. The keys are [`abide_model::quota::QuotaSubject::id`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct QuotaStatus {
    /// Requests in the last second, including refused ones. Zeros are omitted.
    #[prost(btree_map = "fixed64, uint32", tag = "1")]
    pub(crate) requests: BTreeMap<u64, u32>,
    /// Stored bytes in `partitions`. Quotas that are not measured yet are omitted.
    #[prost(btree_map = "fixed64, uint64", tag = "2")]
    pub(crate) bytes: BTreeMap<u64, u64>,
    /// The partitions that the node leads and has measured.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) partitions: Vec<u32>,
}
