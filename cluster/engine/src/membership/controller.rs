//! The controller runs on the meta leader. Every 500 ms it compares the wanted and actual placement and takes the next
//! steps ([`abide_placement`]). It persists no state, so any node can take over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::codec;
use abide_model::command::{Body, MetaAction, MetaCommand, PlaceReplicas, RaiseFeatures, SetNodeState, SetSetting};
use abide_model::effect::Answer;
use abide_model::id::{Millis, NodeId, PartitionId, ReplicaId};
use abide_model::setting::{NODES_PLAIN, NODES_WINDOW};
use abide_model::table::{NodeRow, NodeState};
use abide_placement::{Action, GroupSeen, Liveness, PlanLimits, ReplicaProgress, Seen, Wanted, plan};
use tokio::time::Instant;

use super::replace;
use crate::cluster::wire::{Frame, GroupChange, ReplicaStatus};
use crate::cluster::{Cluster, FrameSender, LastStatus, Route};
use crate::driver::PeerInput;
use crate::engine::Engine;
use crate::shutdown::Stop;

const INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a node that has stopped is expected back as part of a rollout.
const ROLLOUT_SILENCE_MAX: Duration = Duration::from_secs(30);

/// Runs the controller until the node stops.
#[boxed]
pub async fn run(engine: Engine, sender: Arc<dyn FrameSender>, stop: Stop) {
    let mut tracker = LivenessTracker::default();
    let mut returns = replace::ReturnTracker::default();
    loop {
        tokio::select! {
            biased;
            () = tokio::time::sleep(INTERVAL) => {}
            () = stop.requested() => return,
        }
        renew(&engine).await;
        let cluster = engine.cluster();
        // A node may get its first probe long after its start, during an unrelated change of members.
        let _ = cluster.check_caught_up(engine.partitions(), &[]);
        let seen = tracker.observe(cluster, Instant::now());
        let returned = returns.observe(cluster, Instant::now());
        if cluster.route(PartitionId::META) != Route::Here {
            continue;
        }
        let wanted = cluster.wanted();
        for action in plan(&wanted, &seen, &PlanLimits::default()) {
            tracing::debug!(?action, "placement step");
            execute(&engine, &*sender, action, &seen).await;
        }
        activate_returned(&engine, returned).await;
        remove_replaced(&engine, &wanted, &seen).await;
        raise_features(&engine, &wanted, &seen).await;
        // A stored window is useless to a node that has lost `snapshot.key` too, so that choice comes first.
        store_setting(&engine, NODES_PLAIN.name, engine.cluster().plain_to_store()).await;
        store_setting(&engine, NODES_WINDOW.name, engine.cluster().window_to_store()).await;
    }
}

async fn store_setting(engine: &Engine, name: &str, value: Option<u64>) {
    let Some(value) = value else { return };
    let setting = SetSetting { name: name.to_owned(), value: Some(value.to_string()) };
    let command = MetaCommand::new(MetaAction::SetSetting(setting));
    if let Err(error) = engine.propose_in(PartitionId::META, Body::Meta(command)).await {
        tracing::debug!(%error, name, value, "a setting of the backup is not stored yet");
    }
}

/// Ends the replacement of live nodes, because the mark would otherwise remove them at their next restart.
async fn activate_returned(engine: &Engine, returned: Vec<NodeId>) {
    for node in returned {
        let command = SetNodeState { node: node.0, state: NodeState::Active as i32 };
        match engine
            .propose_in(PartitionId::META, Body::Meta(MetaCommand::new(MetaAction::SetNodeState(command))))
            .await
        {
            Ok(Answer::Done) => tracing::warn!(%node, "a replaced node is active again; drain it if it must leave"),
            result => tracing::debug!(%node, ?result, "the returned node is not active yet"),
        }
    }
}

async fn remove_replaced(engine: &Engine, wanted: &Wanted, seen: &Seen) {
    for node in replace::removable(wanted, seen) {
        let command = SetNodeState { node: node.0, state: NodeState::Removed as i32 };
        match engine
            .propose_in(PartitionId::META, Body::Meta(MetaCommand::new(MetaAction::SetNodeState(command))))
            .await
        {
            Ok(Answer::Done) => tracing::info!(%node, "removed a replaced node"),
            result => tracing::debug!(%node, ?result, "the replaced node is not removed yet"),
        }
    }
}

/// Requests a new incarnation for each replica that was permanently removed from this node.
async fn renew(engine: &Engine) {
    let wanted = engine.cluster().wanted();
    for (partition, gone) in engine.cluster().missing() {
        let Some(row) = wanted.placements.get(&partition) else { continue };
        let Some(next) = row.next_on(gone.node) else { continue };
        let replicas = row.wanted().map(|replica| if replica == gone { next } else { replica });
        let replicas = replicas.map(ReplicaId::to_u64).collect();
        let command = PlaceReplicas { partition: partition.0, replicas, version: row.version };
        tracing::info!(%partition, %gone, %next, "rebuilding replica");
        let command = Body::Meta(MetaCommand::new(MetaAction::Place(command)));
        if let Err(error) = engine.propose_in(PartitionId::META, command).await {
            tracing::debug!(%error, "the new replica is not placed yet");
        }
    }
}

async fn execute(engine: &Engine, sender: &dyn FrameSender, action: Action, seen: &Seen) {
    match action {
        Action::Meta(command) => {
            // A refused or lost step is planned again.
            if let Err(error) = engine.propose_in(PartitionId::META, Body::Meta(command)).await {
                tracing::debug!(%error, "placement step failed");
            }
        }
        Action::ChangeMembers { partition, leader, voters, learners } => {
            let planned_at = seen.groups.get(&partition).map(|group| group.applied_index);
            let change = GroupChange { partition: partition.0, voters, learners, transfer_to: 0, planned_at };
            send_group_change(engine, sender, leader, change);
        }
        Action::Transfer { partition, leader, to } => {
            let change = GroupChange { partition: partition.0, transfer_to: to.to_u64(), ..GroupChange::default() };
            send_group_change(engine, sender, leader, change);
        }
    }
}

/// Sends a change to the group's leader. The message may be lost.
pub fn send_group_change(engine: &Engine, sender: &dyn FrameSender, leader: NodeId, change: GroupChange) {
    if leader == engine.cluster().node() {
        engine.driver().mail(PeerInput::GroupChange(change));
    } else {
        sender.send(leader, codec::encode(&Frame { group_changes: vec![change], ..Frame::default() }));
    }
}

/// Raises the cluster's feature level to the highest that all nodes offer, provided that all of them are alive.
async fn raise_features(engine: &Engine, wanted: &Wanted, seen: &Seen) {
    let nodes = || wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed);
    let reports = engine.cluster().statuses();
    // The report may still be that of the node's previous process, so its row must offer the level too.
    let offered = |(node, row): (&NodeId, &NodeRow)| {
        row.features().min(reports.get(node).map_or(0, |report| report.status.offered_level()))
    };
    let Some(level) = nodes().map(offered).min() else { return };
    let all_alive = nodes().all(|(node, _)| seen.alive.get(node).is_some_and(|of| of.alive));
    if level > wanted.cluster.features && all_alive {
        let command = MetaCommand::new(MetaAction::RaiseFeatures(RaiseFeatures { level }));
        if let Err(error) = engine.propose_in(PartitionId::META, Body::Meta(command)).await {
            tracing::debug!(%error, level, "features are not raised yet");
        }
    }
}

/// Tracks how long each node has been silent since this node started.
#[derive(Default)]
pub(crate) struct LivenessTracker {
    last_seen: BTreeMap<NodeId, Instant>,
}

impl LivenessTracker {
    /// Returns the observed state of the cluster at `now`.
    pub(crate) fn observe(&mut self, cluster: &Cluster, now: Instant) -> Seen {
        let report = cluster.statuses();
        let mut seen = Seen { poorly_linked: crate::cluster::poorly_linked(&report, now).collect(), ..Seen::default() };
        for node in cluster.wanted().nodes.keys() {
            let last_seen = self.last_seen.entry(*node).or_insert(now);
            if let Some(report) = report.get(node) {
                *last_seen = (*last_seen).max(report.at);
            }
            let silent = now.duration_since(*last_seen);
            let alive = report.get(node).is_some_and(|report| report.is_alive(now));
            let slow = report.get(node).is_some_and(|report| report.status.avoids_leading());
            let drivers = report.get(node).map_or(0, |report| report.status.drivers());
            let silent_ms = if alive { 0 } else { Millis::of(silent) };
            let build = report.get(node).map_or(0, |report| report.status.handlers_build);
            let is_deploying = |report: &LastStatus| report.status.stopping || report.status.has_just_restarted;
            let in_rollout = report.get(node).is_some_and(is_deploying) && silent < ROLLOUT_SILENCE_MAX;
            let awaits_admission = report.get(node).is_some_and(|report| report.status.awaits_admission);
            seen.alive.insert(*node, Liveness { alive, silent_ms, slow, drivers, build, in_rollout, awaits_admission });
        }
        for (node, report) in &report {
            if seen.alive.get(node).is_some_and(|of| of.alive) {
                groups(report, &mut seen);
            }
        }
        seen
    }
}

/// Adds the groups that a node leads to `seen`. The highest term wins.
pub fn groups(report: &LastStatus, seen: &mut Seen) {
    let with_draining_attempts = report.status.replicas.iter().filter(|replica| replica.has_draining_attempts);
    seen.with_draining_attempts.extend(
        with_draining_attempts.map(|replica| (PartitionId(replica.partition), ReplicaId::from_u64(replica.replica))),
    );
    for replica in report.status.replicas.iter().filter(|replica| replica.leads) {
        let known = seen.groups.entry(PartitionId(replica.partition)).or_default();
        if replica.term >= known.term {
            *known = group(replica);
        }
    }
}

fn group(report: &ReplicaStatus) -> GroupSeen {
    let members = report.members.clone().unwrap_or_default();
    let ids = |numbers: &[u64]| numbers.iter().map(|number| ReplicaId::from_u64(*number)).collect();
    let progress = report.progress.iter().map(|of| {
        let progress = ReplicaProgress { matched: of.matched, active: of.active, snapshot: of.snapshot };
        (ReplicaId::from_u64(of.replica), progress)
    });
    GroupSeen {
        leader: Some(ReplicaId::from_u64(report.replica)),
        leader_since_ms: report.leads_for_ms,
        term: report.term,
        voters: ids(&members.voters),
        learners: ids(&members.learners),
        joint: members.is_joint(),
        first_index: report.first,
        last_index: report.last,
        applied_index: report.applied,
        active_build: report.active_build,
        progress: progress.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SILENCE_MAX;
    use crate::cluster::wire::NodeStatus;
    use abide_model::hold::{CRASH_PAUSE_ENDING, Hold, HoldCause};

    fn status(partition: u32, term: u64, node: u32) -> NodeStatus {
        let members = Some(abide_partition::Members::of([1, 2, 3]));
        let replica = ReplicaStatus {
            partition,
            replica: u64::from(node),
            term,
            leads: true,
            members,
            ..ReplicaStatus::default()
        };
        NodeStatus { replicas: vec![replica], ..NodeStatus::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn observed_leader_is_live_node_with_highest_term() {
        let cluster = Cluster::new(NodeId(1));
        let nodes = [1, 2, 3].map(|node| (NodeId(node), NodeRow::default())).into();
        cluster.set_wanted(Wanted { nodes, ..Wanted::default() });
        let mut tracker = LivenessTracker::default();
        cluster.record_status(NodeId(1), status(0, 3, 1));
        cluster.record_status(NodeId(2), status(0, 4, 2));
        let seen = tracker.observe(&cluster, Instant::now());
        assert_eq!(seen.groups[&PartitionId(0)].leader, Some(ReplicaId::first(NodeId(2))));
        assert!(seen.alive[&NodeId(1)].alive && !seen.alive[&NodeId(3)].alive);
        tokio::time::advance(SILENCE_MAX).await;
        cluster.record_status(NodeId(1), status(0, 3, 1));
        let seen = tracker.observe(&cluster, Instant::now());
        assert_eq!(seen.groups[&PartitionId(0)].leader, Some(ReplicaId::first(NodeId(1))));
        assert_eq!(seen.alive[&NodeId(2)], Liveness { silent_ms: 2_000, ..Liveness::default() });
    }

    #[tokio::test]
    async fn node_in_pause_after_crashes_should_not_lead() {
        let cluster = Cluster::new(NodeId(1));
        cluster.set_wanted(Wanted { nodes: [(NodeId(2), NodeRow::default())].into(), ..Wanted::default() });
        let is_avoided = |reason: &str| {
            let pause = Hold { cause: HoldCause::Startup.into(), reason: reason.to_owned(), ..Hold::default() };
            cluster.record_status(NodeId(2), NodeStatus { holds: vec![pause], ..NodeStatus::default() });
            LivenessTracker::default().observe(&cluster, Instant::now()).alive[&NodeId(2)].slow
        };
        assert!(is_avoided(CRASH_PAUSE_ENDING));
        assert!(!is_avoided("started with `handlers.paused`"));
    }
}
