//! The cluster: its nodes, partitions, settings and hashes, and what is wrong.
//!
//! Nodes are named `n1`, partitions `p0` and `meta`, replicas `n1` or, when they are not the first of their partition on that
//! node, `n1.2`. What the asked node does not know is null.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Time;

/// All of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// Its id.
    pub cluster_id: Option<String>,
    /// The node that answers.
    pub asked: String,
    /// Features that all nodes have.
    pub features: u32,
    /// Values of the settings that hold, by name.
    pub settings: BTreeMap<String, Option<String>>,
    /// Its nodes, those that are gone included.
    pub nodes: Vec<Node>,
    /// Its partitions, that of meta last.
    pub partitions: Vec<Partition>,
    /// What is wrong, the worst first.
    pub problems: Vec<Problem>,
    /// The state of the backups. Older nodes leave it out.
    pub backups: Option<Backups>,
}

/// The state of the backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Backups {
    /// The live nodes that have `snapshot.to` set.
    pub saving_nodes: Vec<String>,
    /// The time of the newest cut that the store has for every partition. A restore returns to this time.
    pub consistent_at: Option<Time>,
}

impl Backups {
    /// Creates the document.
    #[must_use]
    pub fn new(saving_nodes: Vec<String>, consistent_at: Option<Time>) -> Self {
        Self { saving_nodes, consistent_at }
    }
}

/// Something to know.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// How bad it is.
    pub severity: Severity,
    /// Nodes and partitions that it is about.
    pub about: Vec<String>,
    /// In words.
    pub text: String,
}

/// How bad something is, the worst first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Requests fail, or data is in danger.
    Bad,
    /// Less can fail than should be able to.
    Warning,
    /// Passes by itself, or was asked for.
    #[default]
    #[serde(other)]
    Note,
}

/// What is wanted of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It takes replicas and leaders.
    Active,
    /// Leaders and replicas leave it.
    Draining,
    /// It is gone for ever.
    Removed,
    /// A state of a later build.
    #[serde(other)]
    Unknown,
}

impl NodeState {
    /// The word for it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Removed => "removed",
            Self::Unknown => "unknown",
        }
    }
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    /// Its name.
    pub id: String,
    /// Where other nodes reach it.
    pub address: Option<String>,
    /// Where requests go.
    pub ingress: Option<String>,
    /// Where its admin API is.
    pub admin: Option<String>,
    /// Its zone.
    pub zone: Option<String>,
    /// What is wanted of it.
    pub state: Option<NodeState>,
    /// Whether it was heard of within 2 s, and is reached.
    pub alive: bool,
    /// For how long nothing was heard of it, when it is not alive.
    pub silent_ms: Option<u64>,
    /// Whether it is stopping.
    pub stopping: bool,
    /// How long a sync of its disk takes, where that is too slow to lead with.
    pub slow_disk_ms: Option<u64>,
    /// How far its clock is ahead of those of most nodes.
    pub clock_off_ms: Option<i64>,
    /// How far the logs that it leads are ahead of the time of day.
    pub logs_ahead_ms: Option<u64>,
    /// The build that it runs.
    pub build: Option<String>,
    /// Features of that build.
    pub features: Option<u32>,
    /// Which start of the node this is.
    pub boot: Option<u64>,
    /// When it joined.
    pub joined_at: Option<Time>,
    /// Partitions that it leads, that of meta not counted.
    pub leaders: usize,
    /// Their names.
    pub leads: Vec<String>,
    /// Partitions of which it has a replica, that of meta not counted.
    pub replicas: usize,
    /// Whether it has nothing that others would miss.
    pub empty: bool,
}

/// All nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Nodes {
    /// They.
    pub nodes: Vec<Node>,
}

/// A node with what keeps it from being emptied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDetails {
    /// What lists show.
    #[serde(flatten)]
    pub node: Node,
    /// While it is drained: partitions that are still on it.
    pub left: Option<Vec<String>>,
    /// Why that does not end by itself.
    pub note: Option<String>,
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Partition {
    /// Its name.
    pub id: String,
    /// The node that leads it.
    pub leader: Option<String>,
    /// For how long.
    pub leads_for_ms: Option<u64>,
    /// The latest term that anybody tells.
    pub term: Option<u64>,
    /// The node that leads it whenever it can.
    pub pinned: Option<String>,
    /// Members of its group, as the leader tells.
    pub members: Members,
    /// Replicas that are wanted.
    pub wanted: Option<Vec<String>>,
    /// Its replicas.
    pub replicas: Vec<Replica>,
    /// How large it is.
    pub size: PartitionSize,
    /// When it was last saved outside of the nodes.
    pub last_snapshot: Option<Time>,
}

/// All partitions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Partitions {
    /// They.
    pub partitions: Vec<Partition>,
}

/// A partition whose leader was moved.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionMoved {
    /// It.
    #[serde(flatten)]
    pub partition: Partition,
    /// The node that led it before.
    pub from: String,
}

/// Members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Members {
    /// Those that vote.
    pub voters: Vec<String>,
    /// Those that follow.
    pub learners: Vec<String>,
    /// While members change: those that voted before.
    pub outgoing: Vec<String>,
}

/// How large a partition is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionSize {
    /// Entries in the leader's log.
    pub log_entries: Option<u64>,
    /// Its newest snapshot outside of the nodes, as it is stored there.
    pub snapshot_bytes: Option<u64>,
}

/// A replica. Of a silent node what it told last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Replica {
    /// Its node.
    pub node: String,
    /// Its name.
    pub replica: String,
    /// Whether it leads, by its own word.
    pub leads: bool,
    /// Its term.
    pub term: Option<u64>,
    /// First index of its log.
    pub first: Option<u64>,
    /// Last index of its log.
    pub last: Option<u64>,
    /// How far it knows the log to be committed.
    pub committed: Option<u64>,
    /// How far it has applied it.
    pub applied: Option<u64>,
    /// How far its tables are on disk.
    pub durable: Option<u64>,
    /// Committed entries that it has not applied.
    pub lag: Option<u64>,
    /// Whether its node is alive.
    pub alive: bool,
    /// Whether it is being sent a whole state.
    pub snapshot_in_progress: bool,
}

/// A node that a partition is to go to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeBody {
    /// Its name.
    pub node: String,
}

/// Leaders that were asked to move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Transfers {
    /// They.
    pub transfers: Vec<Transfer>,
}

/// A leader that was asked to move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Transfer {
    /// Of which partition.
    pub partition: String,
    /// The node that leads.
    pub from: String,
    /// The node that is to lead.
    pub to: String,
}

/// A setting of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Setting {
    /// Its name.
    pub name: String,
    /// The value that holds; null where each node does as its own configuration says.
    pub value: Option<String>,
    /// The value when nothing is set.
    pub default: Option<String>,
    /// Whether it is set.
    pub set: bool,
    /// What its values look like.
    pub expected: String,
    /// What it does.
    pub what: String,
}

/// All settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Settings {
    /// They.
    pub settings: Vec<Setting>,
}

/// A value for a setting: a text or a number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingBody {
    /// It.
    pub value: Value,
}

/// What a comparison of replicas says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// All members are the same.
    Equal,
    /// Somebody differs.
    Different,
    /// Some members, or all, have no point in common with the others yet.
    #[default]
    Waiting,
    /// There is one member only.
    Alone,
    /// A verdict of a later build.
    #[serde(other)]
    Unknown,
}

impl Verdict {
    /// The word for it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Different => "different",
            Self::Waiting => "waiting",
            Self::Alone => "alone",
            Self::Unknown => "unknown",
        }
    }
}

/// Whether replicas have the same state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hashes {
    /// The worst of all.
    pub verdict: Verdict,
    /// One comparison for each partition.
    pub partitions: Vec<PartitionHashes>,
}

/// A comparison of the replicas of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionHashes {
    /// Which.
    pub partition: String,
    /// What it says.
    pub verdict: Verdict,
    /// The last index at which several were compared.
    pub index: Option<u64>,
    /// Replicas that were compared.
    pub compared: Vec<String>,
    /// Those that are not as most are; all of them when there is no majority.
    pub different: Vec<String>,
    /// Those that could not be compared.
    pub waiting: Vec<String>,
    /// What each replica tells.
    pub replicas: Vec<ReplicaHashes>,
}

/// Hashes that a replica tells.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaHashes {
    /// Its node.
    pub node: String,
    /// Its name.
    pub replica: String,
    /// Its last points.
    pub points: Vec<HashPoint>,
}

/// The hash of a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HashPoint {
    /// At this log index.
    pub index: u64,
    /// In sixteen hexadecimal digits: a number of 64 bits is not safe in every reader of JSON.
    pub hash: String,
}
