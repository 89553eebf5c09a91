//! Nodes and partitions as documents.

use std::collections::BTreeSet;

use abide_api::{Members, Node, NodeBuild, NodeState, Partition, PartitionSize, Replica, Time};
use abide_model::id::{Millis, NodeId, PartitionId, ReplicaId};
use abide_model::table::{self, PlacementRow};

use super::view::ClusterView;
use abide_engine::cluster::wire::{ReplicaStatus, SavedStatus};

pub(super) fn nodes(view: &ClusterView) -> Vec<Node> {
    view.nodes().into_iter().map(|node| self::node(view, node)).collect()
}

/// Describes a node. Fields from the meta tables are absent until this node has those tables.
pub(super) fn node(view: &ClusterView, node: NodeId) -> Node {
    let row = view.wanted.nodes.get(&node);
    let info = row.and_then(|row| row.info.as_ref());
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let alive = view.is_alive(node);
    let leads: Vec<_> = view.led_by(node).map(|partition| partition.to_string()).collect();
    let status = view.reports.get(&node).map(|reported| &reported.status);
    let measured = status.filter(|status| status.disk_total > 0);
    let lags = status.into_iter().flat_map(|status| &status.replicas).filter_map(|replica| {
        lag(view.leader_status(PartitionId(replica.partition)).map(|leader| leader.committed), Some(replica))
    });
    let build = info.filter(|info| !info.build.is_empty()).map(|info| NodeBuild::parse(&info.build));
    let expiry = status.and_then(|status| status.certificates.values().min());
    let build_id = view.reports.get(&node).map(|reported| reported.status.handlers_build).filter(|build| *build != 0);
    Node {
        id: node.to_string(),
        address: info.and_then(|info| text(&info.address)),
        ingress: info.and_then(|info| text(&info.ingress)),
        admin: info.and_then(|info| text(&info.admin)),
        zone: info.and_then(|info| text(&info.zone)),
        state: view.state(node).map(|state| match state {
            table::NodeState::Active => NodeState::Active,
            table::NodeState::Draining => NodeState::Draining,
            table::NodeState::Removed => NodeState::Removed,
        }),
        alive,
        silent_ms: if alive { None } else { view.silent(node).map(Millis::of) },
        stopping: view.is_stopping(node),
        just_stopped: view.has_just_stopped(node),
        slow_disk_ms: view.disk_delay_ms(node),
        disk_free_bytes: measured.map(|status| status.disk_free),
        disk_total_bytes: measured.map(|status| status.disk_total),
        lag: lags.max(),
        certificate_expires_at: expiry.map(|at| Time(Millis(*at))),
        clock_off_ms: view.clock_off_ms(node),
        logs_ahead_ms: view.logs_ahead_ms(node),
        build: build.map(|build| build.version.to_owned()),
        release: build.and_then(|build| build.release).map(str::to_owned),
        features: info.and(row).map(|row| view.build_level(node, row)),
        held_level: view.reports.get(&node).map(|reported| reported.status.held_level).filter(|level| *level > 0),
        fingerprint: build_id.map(|build| format!("{build:016x}")),
        boot: view.reports.get(&node).map(|reported| reported.status.boot),
        joined_at: row.map(|row| Time(Millis(row.joined_at))),
        leaders: leads.len(),
        leads,
        replicas: view.on(node).count(),
        empty: view.is_empty(node),
    }
}

pub(super) fn partitions(view: &ClusterView) -> Vec<Partition> {
    view.partitions().into_iter().map(|partition| self::partition(view, partition)).collect()
}

pub(super) fn partition(view: &ClusterView, partition: PartitionId) -> Partition {
    let group = view.group(partition);
    let row = view.wanted.placements.get(&partition);
    let leader = view.leader_status(partition);
    let members = leader.and_then(|leader| leader.members.as_ref());
    let names = |numbers: Option<&Vec<u64>>| -> Vec<String> {
        numbers.into_iter().flatten().map(|number| ReplicaId::from_u64(*number).to_string()).collect()
    };
    let saved = last_snapshot(view, partition);
    Partition {
        id: partition.to_string(),
        leader: group.and_then(|group| group.leader).map(|leader| leader.node.to_string()),
        leads_for_ms: group.map(|group| group.leader_since_ms),
        term: term(view, partition),
        pinned: row.and_then(PlacementRow::pinned_node).map(|node| node.to_string()),
        members: Members {
            voters: names(members.map(|members| &members.voters)),
            learners: names(members.map(|members| &members.learners)),
            outgoing: names(members.map(|members| &members.voters_outgoing)),
        },
        wanted: row.map(|row| row.wanted().map(|replica| replica.to_string()).collect()),
        replicas: replicas(view, partition),
        size: PartitionSize {
            log_entries: leader.map(|leader| (leader.last + 1).saturating_sub(leader.first)),
            snapshot_bytes: saved.map(|saved| saved.bytes),
        },
        last_snapshot: saved.map(|saved| Time(Millis(saved.created_at))),
    }
}

/// Returns the newest stored snapshot that any node reports.
pub(super) fn last_snapshot(view: &ClusterView, partition: PartitionId) -> Option<SavedStatus> {
    let reported = view.reports.values().flat_map(|reported| &reported.status.replicas);
    let reported = reported.filter(|replica| replica.partition == partition.0).filter_map(|replica| replica.saved);
    reported.max_by_key(|saved| saved.created_at)
}

/// Returns the highest term that any replica reports.
fn term(view: &ClusterView, partition: PartitionId) -> Option<u64> {
    let reported = view.reports.values().flat_map(|reported| &reported.status.replicas);
    reported.filter(|replica| replica.partition == partition.0).map(|replica| replica.term).max()
}

fn replicas(view: &ClusterView, partition: PartitionId) -> Vec<Replica> {
    let all: BTreeSet<ReplicaId> = view.replicas(partition);
    let reported = |replica: &ReplicaId| view.status(partition, *replica);
    let leader = view.leader_status(partition);
    // Without a leader, measure the lag against the highest commit index.
    let furthest = all.iter().filter_map(reported).map(|status| status.committed).max();
    let committed = leader.map(|leader| leader.committed).or(furthest);
    let replica = |replica: &ReplicaId| {
        let status = reported(replica);
        let number = |of: fn(&ReplicaStatus) -> u64| status.map(of);
        let sending = leader.and_then(|leader| leader.progress.iter().find(|of| of.replica == replica.to_u64()));
        Replica {
            node: replica.node.to_string(),
            replica: replica.to_string(),
            leads: status.is_some_and(|status| status.leads),
            term: number(|status| status.term),
            first: number(|status| status.first),
            last: number(|status| status.last),
            committed: number(|status| status.committed),
            applied: number(|status| status.applied),
            durable: number(|status| status.durable),
            lag: lag(committed, status),
            alive: view.is_alive(replica.node),
            snapshot_in_progress: sending.is_some_and(|of| of.snapshot),
        }
    };
    all.iter().map(replica).collect()
}

/// Returns the number of committed entries that a replica has not applied.
pub(super) fn lag(committed: Option<u64>, status: Option<&ReplicaStatus>) -> Option<u64> {
    Some(committed?.saturating_sub(status?.applied))
}
