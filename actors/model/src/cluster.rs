//! The rows of the tables of [`PartitionId::META`]. They describe the wanted state of the cluster. Each group's own log
//! records its actual members.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

#[cfg(doc)]
use crate::id::PartitionId;
use crate::id::{NodeId, ReplicaId};
use crate::protocol::Header;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClusterRow {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Number of partitions, excluding meta.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    /// The last assigned node id.
    #[prost(uint32, tag = "3")]
    pub last_node: u32,
    /// The active feature level, which every node supports.
    #[prost(uint32, tag = "4")]
    pub features: u32,
    /// Log time of its founding.
    #[prost(uint64, tag = "5")]
    pub created_at: u64,
    /// Counts the changes of deployments. Since level 14.
    #[prost(uint64, tag = "6")]
    pub deploys: u64,
}

/// The information that a node reports about itself.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeInfo {
    /// Identifies the node's data directory.
    #[prost(string, tag = "1")]
    pub store_uuid: String,
    /// The peer address, `host:port`.
    #[prost(string, tag = "2")]
    pub address: String,
    /// The ingress address, `host:port`, for display; may be empty.
    #[prost(string, tag = "3")]
    pub ingress: String,
    /// The admin address, `host:port`, for display; may be empty.
    #[prost(string, tag = "4")]
    pub admin: String,
    /// The node's failure domain; may be empty.
    #[prost(string, tag = "5")]
    pub zone: String,
    #[prost(string, tag = "6")]
    pub build: String,
    /// The highest feature level that the build supports.
    #[prost(uint32, tag = "7")]
    pub features: u32,
}

/// A node. The row outlives its removal, so its id and data directory cannot rejoin.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeRow {
    /// The information that the node last reported.
    #[prost(message, optional, tag = "1")]
    pub info: Option<NodeInfo>,
    #[prost(enumeration = "NodeState", tag = "2")]
    pub state: i32,
    /// Log time at which it joined.
    #[prost(uint64, tag = "3")]
    pub joined_at: u64,
    /// Whether the cluster removes this draining node once it is dead and empty.
    #[prost(bool, tag = "4")]
    pub replaced: bool,
}

impl NodeRow {
    /// Returns the node's failure domain, or an empty string if it reported none.
    #[must_use]
    pub fn zone(&self) -> &str {
        self.info.as_ref().map_or("", |info| &info.zone)
    }

    #[must_use]
    pub fn address(&self) -> &str {
        self.info.as_ref().map_or("", |info| &info.address)
    }

    #[must_use]
    pub fn features(&self) -> u32 {
        self.info.as_ref().map_or(0, |info| info.features)
    }
}

/// Whether a node is used. The numbers are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum NodeState {
    Active = 0,
    /// Leaders and replicas move away from it.
    Draining = 1,
    Removed = 2,
}

impl NodeState {
    /// Returns the name used in the API, the CLI and logs.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Removed => "removed",
        }
    }
}

/// The desired placement of a partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PlacementRow {
    /// Wanted replicas as [`ReplicaId::to_u64`], one per node, sorted by node.
    #[prost(uint64, repeated, tag = "1")]
    pub replicas: Vec<u64>,
    /// The latest incarnation on every node that ever had a replica.
    #[prost(message, repeated, tag = "2")]
    pub incarnations: Vec<Incarnation>,
    /// The preferred leader; 0 means any node.
    #[prost(uint32, tag = "3")]
    pub pinned: u32,
    /// Number of changes of this row.
    #[prost(uint64, tag = "4")]
    pub version: u64,
}

impl PlacementRow {
    /// Wanted replicas, in the order of their nodes.
    pub fn wanted(&self) -> impl Iterator<Item = ReplicaId> {
        self.replicas.iter().map(|number| ReplicaId::from_u64(*number))
    }

    #[must_use]
    pub fn on(&self, node: NodeId) -> Option<ReplicaId> {
        self.wanted().find(|replica| replica.node == node)
    }

    #[must_use]
    pub fn pinned_node(&self) -> Option<NodeId> {
        (self.pinned != 0).then_some(NodeId(self.pinned))
    }

    /// Returns the next unused replica id on `node`, or `None` if its incarnations are exhausted.
    #[must_use]
    pub fn next_on(&self, node: NodeId) -> Option<ReplicaId> {
        let incarnation = match self.incarnations.iter().find(|given| given.node == node.0) {
            Some(given) => given.last.checked_add(1)?,
            None => 0,
        };
        Some(ReplicaId { node, incarnation })
    }
}

/// The last replica of a partition on a node.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Incarnation {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// The highest [`ReplicaId::incarnation`] that was ever wanted there.
    #[prost(uint32, tag = "2")]
    pub last: u32,
}

/// A deployment: services that run elsewhere.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeploymentRow {
    /// A URL, or the ARN of a Lambda function.
    #[prost(string, tag = "1")]
    pub uri: String,
    /// The JSON manifest, exactly as the deployment sent it.
    #[prost(bytes = "bytes", tag = "2")]
    pub manifest: Bytes,
    /// Whether the deployment supports only HTTP/1.1.
    #[prost(bool, tag = "3")]
    pub http1: bool,
    /// Headers of every request to it; may be secret.
    #[prost(message, repeated, tag = "4")]
    pub headers: Vec<Header>,
    /// The SDK and its version, if reported.
    #[prost(string, tag = "5")]
    pub sdk: String,
    /// Sequence number of the registration. If two deployments offer a service, the higher revision serves it.
    #[prost(uint64, tag = "6")]
    pub revision: u64,
    /// Log time of its first registration.
    #[prost(uint64, tag = "7")]
    pub created_at: u64,
    /// Number of changes since the last registration.
    #[prost(uint64, tag = "8")]
    pub changes: u64,
    /// Whether its handlers receive all credential headers, not only the default ones.
    #[prost(bool, tag = "9")]
    pub credentials: bool,
    /// Operator overrides of the manifest's service options. A new registration keeps only some of them.
    #[prost(message, repeated, tag = "10")]
    pub overrides: Vec<ServiceOverrides>,
    /// Metadata supplied at registration, for tools. Since level 8.
    #[prost(btree_map = "string, string", tag = "11")]
    pub metadata: BTreeMap<String, String>,
    /// Whether its handlers receive no credential headers. Proposed only from level 9 on.
    #[prost(bool, tag = "12")]
    pub withholds_credentials: bool,
    /// The role with which nodes invoke a Lambda function, or empty. Proposed only from level 14 on.
    #[prost(string, tag = "13")]
    pub assume_role_arn: String,
}

impl DeploymentRow {
    /// Returns the operator's choice between all credential headers and none, or `None` for the default.
    #[must_use]
    pub fn credentials_choice(&self) -> Option<bool> {
        (self.credentials || self.withholds_credentials).then_some(self.credentials)
    }
}

/// Operator overrides for one service of a deployment. Times are in ms.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ServiceOverrides {
    #[prost(string, tag = "1")]
    pub service: String,
    /// Whether the ingress may call it.
    #[prost(bool, optional, tag = "2")]
    pub public: Option<bool>,
    /// How long results of requests with an idempotency key are kept.
    #[prost(uint64, optional, tag = "3")]
    pub idempotency_retention: Option<u64>,
    /// How long the result of a workflow is kept.
    #[prost(uint64, optional, tag = "4")]
    pub workflow_completion_retention: Option<u64>,
    /// How long journals are kept.
    #[prost(uint64, optional, tag = "5")]
    pub journal_retention: Option<u64>,
    /// Idle time after which an attempt must suspend.
    #[prost(uint64, optional, tag = "6")]
    pub inactivity_timeout: Option<u64>,
    /// Further time after which the attempt is aborted.
    #[prost(uint64, optional, tag = "7")]
    pub abort_timeout: Option<u64>,
    /// Replaces the declarations of turns in the manifest.
    #[prost(message, optional, tag = "8")]
    pub turns: Option<TurnHandlers>,
}

/// The handlers of a deployment's service that run as turns. All others are flows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TurnHandlers {
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
}

/// A setting that differs from its default.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SettingRow {
    #[prost(string, tag = "1")]
    pub value: String,
    /// Log time at which it was set.
    #[prost(uint64, tag = "2")]
    pub changed_at: u64,
}

/// The forms in which the accepted builds store the state of one object or workflow. Since level 17.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TypeHistoryRow {
    /// Counts the changes of this row, from 1.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// Only starting nodes interpret it.
    #[prost(bytes = "bytes", tag = "2")]
    pub json: Bytes,
}

impl TypeHistoryRow {
    /// The size limit of [`Self::json`], in bytes.
    pub const JSON_BYTES_MAX: usize = 1 << 20;
}
