//! Commands that change the cluster itself. Only [`crate::id::PartitionId::META`] accepts them.

use prost::Message;

use crate::access::AccessCommand;
use crate::cluster::{DeploymentRow, NodeInfo, NodeState, TypeHistoryRow};
use crate::hold::HoldCommand;
use crate::scope_rule::ScopeRuleCommand;
use crate::subscription::SubscriptionsRow;

/// A command that changes the cluster's nodes, placements or settings.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MetaCommand {
    #[prost(oneof = "MetaAction", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 18, 19")]
    pub action: Option<MetaAction>,
}

impl MetaCommand {
    #[must_use]
    pub fn new(action: MetaAction) -> Self {
        Self { action: Some(action) }
    }
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum MetaAction {
    #[prost(message, tag = "1")]
    Found(FoundCluster),
    #[prost(message, tag = "2")]
    Join(JoinNode),
    #[prost(message, tag = "3")]
    Announce(AnnounceNode),
    #[prost(message, tag = "4")]
    SetNodeState(SetNodeState),
    #[prost(message, tag = "5")]
    Place(PlaceReplicas),
    #[prost(message, tag = "6")]
    Pin(PinLeader),
    #[prost(message, tag = "7")]
    SetSetting(SetSetting),
    #[prost(message, tag = "8")]
    RaiseFeatures(RaiseFeatures),
    #[prost(message, tag = "9")]
    Deploy(Deploy),
    #[prost(message, tag = "10")]
    Undeploy(Undeploy),
    #[prost(message, tag = "11")]
    Access(AccessCommand),
    /// Drains the node with this number, and marks it as [replaced](crate::table::NodeRow::replaced). Needs feature
    /// level 13.
    #[prost(uint32, tag = "12")]
    ReplaceNode(u32),
    /// Needs level 14.
    #[prost(message, tag = "13")]
    Hold(Box<HoldCommand>),
    /// Needs level 14.
    #[prost(message, tag = "14")]
    Subscriptions(Box<SubscriptionsRow>),
    /// Needs level 14.
    #[prost(message, tag = "18")]
    ScopeRules(ScopeRuleCommand),
    /// Needs [`crate::level::TYPE_HISTORIES`].
    #[prost(message, tag = "19")]
    RecordType(RecordType),
}

/// Replaces the history of a stored type with its next version.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RecordType {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(message, required, tag = "2")]
    pub row: TypeHistoryRow,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FoundCluster {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Number of partitions, excluding meta.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    /// Id of the founding node: 1.
    #[prost(uint32, tag = "3")]
    pub node: u32,
    #[prost(message, optional, tag = "4")]
    pub info: Option<NodeInfo>,
    /// Whether the cluster starts with [`crate::setting::ONE_BUILD`]. Never set below level 15.
    #[prost(bool, tag = "5")]
    pub runs_one_build: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct JoinNode {
    #[prost(message, optional, tag = "1")]
    pub info: Option<NodeInfo>,
    /// The configured number of partitions; 0 accepts the cluster's.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
}

/// A node has started.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AnnounceNode {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// The node's current information. Its data directory must be the one it joined with.
    #[prost(message, optional, tag = "2")]
    pub info: Option<NodeInfo>,
}

/// Drains, reactivates or removes a node.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetNodeState {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(enumeration = "NodeState", tag = "2")]
    pub state: i32,
}

/// Sets the desired placement of a partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PlaceReplicas {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// All desired replicas, as [`crate::id::ReplicaId::to_u64`]. A bare node number keeps the node's replica or
    /// creates one. A full id names either the node's current replica or its next incarnation, which replaces it.
    #[prost(uint64, repeated, tag = "2")]
    pub replicas: Vec<u64>,
    /// The version of the placement that this command is based on.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PinLeader {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// 0 removes the pin.
    #[prost(uint32, tag = "2")]
    pub node: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetSetting {
    /// One of [`crate::setting::SETTINGS`].
    #[prost(string, tag = "1")]
    pub name: String,
    /// `None` restores the default.
    #[prost(string, optional, tag = "2")]
    pub value: Option<String>,
}

/// Raises the feature level to one that all nodes support.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RaiseFeatures {
    #[prost(uint32, tag = "1")]
    pub level: u32,
}

/// Registers a deployment. Its services replace those of the same names.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Deploy {
    /// The id, `dp_1…`. An existing deployment with this id is replaced.
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "2")]
    pub row: Option<DeploymentRow>,
    /// If set, updates the deployment without a new revision, provided that [`DeploymentRow::changes`] still has this
    /// value.
    #[prost(uint64, optional, tag = "3")]
    pub after: Option<u64>,
}

/// Removes a deployment. Invocations that are pinned to it cannot continue.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Undeploy {
    #[prost(string, tag = "1")]
    pub id: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Body, Command};

    /// The persisted form of commands about the cluster; a change of these bytes breaks every existing log.
    #[test]
    fn golden_bytes() {
        let info = NodeInfo {
            store_uuid: "u".into(),
            address: "a".into(),
            ingress: "i".into(),
            admin: "d".into(),
            zone: "z".into(),
            build: "b".into(),
            features: 2,
        };
        let node =
            [0x0a, 1, b'u', 0x12, 1, b'a', 0x1a, 1, b'i', 0x22, 1, b'd', 0x2a, 1, b'z', 0x32, 1, b'b', 56, 2].to_vec();
        let found = FoundCluster {
            cluster_id: "c".into(),
            partitions: 8,
            node: 1,
            info: Some(info.clone()),
            runs_one_build: false,
        };
        let join = JoinNode { info: Some(info.clone()), partitions: 8 };
        let place = PlaceReplicas { partition: 1023, replicas: vec![1, (1 << 32) | 2], version: 3 };
        for (action, expected) in [
            (MetaAction::Found(found), [&[0x0a, 29, 0x0a, 1, b'c', 16, 8, 24, 1, 0x22, 20][..], &node].concat()),
            (MetaAction::Join(join), [&[0x12, 24, 0x0a, 20][..], &node, &[16, 8]].concat()),
            (
                MetaAction::Announce(AnnounceNode { node: 3, info: Some(info) }),
                [&[0x1a, 24, 8, 3, 0x12, 20][..], &node].concat(),
            ),
            (
                MetaAction::SetNodeState(SetNodeState { node: 3, state: NodeState::Removed as i32 }),
                vec![0x22, 4, 8, 3, 16, 2],
            ),
            (MetaAction::Place(place), vec![0x2a, 13, 8, 0xff, 7, 0x12, 6, 1, 0x82, 0x80, 0x80, 0x80, 0x10, 24, 3]),
            (MetaAction::Pin(PinLeader { partition: 2, node: 3 }), vec![0x32, 4, 8, 2, 16, 3]),
            (
                MetaAction::SetSetting(SetSetting { name: "n".into(), value: Some(String::new()) }),
                vec![0x3a, 5, 0x0a, 1, b'n', 0x12, 0],
            ),
            (MetaAction::RaiseFeatures(RaiseFeatures { level: 4 }), vec![0x42, 2, 8, 4]),
            (
                MetaAction::Deploy(Deploy { id: "d".into(), row: Some(DeploymentRow::default()), after: None }),
                vec![0x4a, 5, 0x0a, 1, b'd', 0x12, 0],
            ),
            (
                MetaAction::Deploy(Deploy { id: "d".into(), row: None, after: Some(2) }),
                vec![0x4a, 5, 0x0a, 1, b'd', 24, 2],
            ),
            (MetaAction::Undeploy(Undeploy { id: "d".into() }), vec![0x52, 3, 0x0a, 1, b'd']),
            (MetaAction::ReplaceNode(3), vec![0x60, 3]),
        ] {
            let command = MetaCommand::new(action);
            assert_eq!(command.encode_to_vec(), expected);
            assert_eq!(MetaCommand::decode(expected.as_slice()), Ok(command));
        }
        assert_eq!(Command::new(Body::Meta(MetaCommand::default())).encode_to_vec(), [0x72, 0]);
    }
}
