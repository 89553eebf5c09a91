//! Tests of the cluster routes against a fake node.

mod backups;
mod changes;
mod rollouts;
mod views;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use abide_engine::cluster::Cluster;
use abide_engine::cluster::wire::GroupChange;
use abide_engine::request::EngineError;
use abide_host::Refusal;
use abide_model::command::{MetaAction, NodeInfo};
use abide_model::effect::Answer;
use abide_model::error::{self, ErrorCode};
use abide_model::id::{NodeId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::{ClusterRow, NodeRow, NodeState, PlacementRow};
use abide_partition::Members;
use abide_placement::Wanted;
use axum::body::Body;
use axum::http::{Method, Request};
use http_body_util::BodyExt;
use serde_json::Value;
use tower::ServiceExt;

use super::*;
use abide_engine::cluster::wire::{FollowerStatus, HashPoint, NodeStatus, ReplicaStatus};

/// A fake node. Orders change its tables as the machine would, as far as these tests need.
#[derive(Clone)]
struct FakeNode {
    cluster: Cluster,
    orders: Arc<Mutex<Vec<MetaAction>>>,
    group_changes: Arc<Mutex<Vec<(NodeId, GroupChange)>>>,
    /// The failure to return for the next order.
    refusal: Arc<Mutex<Option<Failure>>>,
    /// Errors for the next orders, which then do not reach the tables.
    errors: Arc<Mutex<VecDeque<Refusal>>>,
}

impl ClusterControl for FakeNode {
    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    async fn request_leave(&self, _node: NodeId) {}

    async fn propose(&self, action: MetaAction) -> Result<Answer, EngineError> {
        if let Some(error) = self.errors.lock().unwrap().pop_front() {
            return Err(error.into());
        }
        if let Some(failure) = self.refusal.lock().unwrap().take() {
            return Ok(Answer::Refused(failure));
        }
        let mut wanted = Wanted::clone(&self.cluster.wanted());
        match &action {
            MetaAction::SetNodeState(order) => {
                let Some(row) = wanted.nodes.get_mut(&NodeId(order.node)) else {
                    return Ok(Answer::Refused(Failure::coded(404, error::NOT_FOUND, "there is no such node")));
                };
                row.state = order.state;
            }
            MetaAction::ReplaceNode(node) => {
                let row = wanted.nodes.get_mut(&NodeId(*node)).unwrap();
                (row.state, row.replaced) = (NodeState::Draining.into(), true);
            }
            MetaAction::Place(order) => {
                let row = wanted.placements.get_mut(&PartitionId(order.partition)).unwrap();
                assert_eq!(row.version, order.version);
                row.replicas.clone_from(&order.replicas);
                row.version += 1;
            }
            MetaAction::Pin(order) => {
                wanted.placements.get_mut(&PartitionId(order.partition)).unwrap().pinned = order.node;
            }
            MetaAction::SetSetting(order) => {
                match order.value.clone() {
                    Some(value) => wanted.settings.insert(order.name.clone(), value),
                    None => wanted.settings.remove(&order.name),
                };
            }
            other => panic!("{other:?}"),
        }
        self.cluster.set_wanted(wanted);
        self.orders.lock().unwrap().push(action);
        Ok(Answer::Done)
    }

    /// Applies the change immediately and reports it.
    fn change_group(&self, leader: NodeId, change: GroupChange) {
        let partition = PartitionId(change.partition);
        let to = change.transfer_to;
        self.group_changes.lock().unwrap().push((leader, change));
        let statuses = self.cluster.statuses();
        let term = statuses[&leader].status.replicas.iter().find(|of| of.partition == partition.0).unwrap().term + 1;
        for (node, reported) in statuses {
            let mut status = NodeStatus::clone(&reported.status);
            for replica in status.replicas.iter_mut().filter(|of| of.partition == partition.0) {
                *replica = replica_status(partition.0, replica.replica, to, term);
            }
            self.cluster.record_status(node, status);
        }
    }
}

fn replica_status(partition: u32, replica: u64, leader: u64, term: u64) -> ReplicaStatus {
    let leads = replica == leader;
    let follower = |of: u64| FollowerStatus { replica: of, matched: 100, active: true, snapshot: false };
    ReplicaStatus {
        partition,
        replica,
        term,
        leads,
        first: 1,
        last: 100,
        committed: 100,
        applied: if leads { 100 } else { 98 },
        durable: 90,
        members: leads.then(|| Members::of([1, 2, 3])),
        progress: if leads { [1, 2, 3].into_iter().map(follower).collect() } else { Vec::new() },
        hashes: vec![HashPoint { index: 64, hash: 7 }],
        leads_for_ms: 60_000,
        ..ReplicaStatus::default()
    }
}

fn node_row(node: u32) -> NodeRow {
    let info = NodeInfo {
        address: format!("10.0.0.{node}:5122"),
        ingress: format!("10.0.0.{node}:8080"),
        admin: format!("10.0.0.{node}:9070"),
        zone: format!("z{node}"),
        build: "0.1.0".into(),
        features: 1,
        ..NodeInfo::default()
    };
    NodeRow { info: Some(info), joined_at: 1_795_416_432_191, ..NodeRow::default() }
}

/// Returns three nodes that each lead one partition. The first also leads meta.
fn three() -> FakeNode {
    let cluster = Cluster::new(NodeId(1));
    let partitions = || (0..3).map(PartitionId).chain([PartitionId::META]);
    let placement = PlacementRow { replicas: vec![1, 2, 3], version: 1, ..PlacementRow::default() };
    cluster.set_wanted(Wanted {
        cluster: ClusterRow { cluster_id: "cl_1".into(), partitions: 3, features: 1, ..ClusterRow::default() },
        nodes: (1..=3).map(|node| (NodeId(node), node_row(node))).collect(),
        placements: partitions().map(|partition| (partition, placement.clone())).collect(),
        settings: BTreeMap::new(),
        ..Wanted::default()
    });
    for node in 1..=3_u32 {
        let leader = |partition: u32| u64::from(partition % 3) + 1;
        let replicas = partitions().map(|of| replica_status(of.0, u64::from(node), leader(of.0), 5)).collect();
        cluster.record_status(NodeId(node), NodeStatus { boot: 9, replicas, ..NodeStatus::default() });
    }
    FakeNode {
        cluster,
        orders: Arc::default(),
        group_changes: Arc::default(),
        refusal: Arc::default(),
        errors: Arc::default(),
    }
}

impl FakeNode {
    async fn send(&self, method: Method, path: &str, body: &str) -> (u16, Value) {
        let request = Request::builder().method(method).uri(path).body(Body::from(body.to_owned())).unwrap();
        let response = router(self.clone()).oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    async fn get(&self, path: &str) -> Value {
        let (status, body) = self.send(Method::GET, path, "").await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    async fn post(&self, path: &str) -> (u16, Value) {
        self.send(Method::POST, path, "").await
    }

    /// Changes a node's report.
    fn report(&self, node: u32, change: impl Fn(&mut NodeStatus)) {
        let mut status = NodeStatus::clone(&self.cluster.statuses()[&NodeId(node)].status);
        change(&mut status);
        self.cluster.record_status(NodeId(node), status);
    }

    /// Changes the desired state.
    fn want(&self, change: impl Fn(&mut Wanted)) {
        let mut wanted = Wanted::clone(&self.cluster.wanted());
        change(&mut wanted);
        self.cluster.set_wanted(wanted);
    }

    /// Kills a node and elects new leaders for its partitions.
    fn die(&self, node: u32) {
        self.cluster.silent(NodeId(node));
        for other in (1..=3).filter(|other| *other != node) {
            let successor = u64::from(if node == 1 { 2_u32 } else { 1 });
            self.report(other, |status| {
                for replica in status.replicas.iter_mut().filter(|of| of.partition % 3 + 1 == node) {
                    *replica = replica_status(replica.partition, replica.replica, successor, 6);
                }
            });
        }
    }
}

fn code(answer: &Value) -> &str {
    answer["abide_code"].as_str().unwrap_or_default()
}
