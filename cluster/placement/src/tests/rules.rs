//! Rules, one by one.

use abide_model::command::{MetaAction, PlaceReplicas};
use abide_model::effect::Answer;
use abide_model::table::NodeState;

use super::*;
use crate::{Action, Wanted, is_empty};

const P0: PartitionId = PartitionId(0);

fn numbers(replicas: impl IntoIterator<Item = ReplicaId>) -> Vec<u64> {
    replicas.into_iter().map(ReplicaId::to_u64).collect()
}

/// Sets a group's members, all caught up.
fn set_members(
    world: &mut ModelCluster,
    partition: PartitionId,
    voters: BTreeSet<ReplicaId>,
    learners: BTreeSet<ReplicaId>,
) {
    let group = world.groups.get_mut(&partition).unwrap();
    group.matched = voters.iter().chain(&learners).map(|replica| (*replica, group.last)).collect();
    group.voters = voters;
    group.learners = learners;
}

#[test]
fn wanted_before_founding_is_none() {
    assert_eq!(Wanted::read(&abide_model::testing::MemoryView::default(), &Wanted::default()).unwrap(), None);
}

#[test]
fn deployments_are_read_again_only_after_a_change_or_without_a_count() {
    use abide_model::command::{Deploy, MetaAction, Undeploy};
    use abide_model::table::{Cluster, ClusterRow, DeploymentRow};

    for features in [13, 14] {
        let mut world = ModelCluster::new(1);
        let cluster = ClusterRow { features, ..world.wanted().cluster };
        world.rows.put::<Cluster>(&(), &cluster);
        let row = DeploymentRow { uri: "http://a".into(), manifest: "{}".into(), ..DeploymentRow::default() };
        let deploy = MetaAction::Deploy(Deploy { id: "dp_a".into(), row: Some(row), after: None });
        for command in [deploy, MetaAction::Undeploy(Undeploy { id: "dp_a".into() })] {
            let mut previous = world.wanted();
            previous.deployments.insert("only in memory".into(), DeploymentRow::default());
            assert_eq!(Wanted::read(&world.rows, &previous).unwrap().as_ref() == Some(&previous), features == 14);
            world.submit(command);
            assert_eq!(Wanted::read(&world.rows, &previous).unwrap(), Some(world.wanted()));
        }
    }
}

#[test]
fn members_change_when_all_have_caught_up() {
    let mut world = ModelCluster::settled(1, 3);
    world.join(4, "");
    world.set("replication_factor", 1);
    world.settle();
    world.set("replication_factor", 3);
    let before = world.group(0).clone();
    // The placement, then learners, then one change.
    assert!(matches!(world.round()[..], [Action::Meta(_)]));
    let leader = before.leader.unwrap();
    let joined = numbers(world.row(P0).wanted().filter(|replica| *replica != leader));
    let join = |voters: Vec<u64>, learners: Vec<u64>| Action::ChangeMembers {
        partition: P0,
        leader: leader.node,
        voters,
        learners,
    };
    assert_eq!(world.plan(), [join(vec![leader.to_u64()], joined.clone())]);
    world.round();
    assert_eq!(world.plan(), [], "they have half of the log");
    world.round();
    assert_eq!(world.plan(), [join(numbers(world.row(P0).wanted()), vec![])]);
    // One of them stops answering before: the change waits.
    let silent = ReplicaId::from_u64(joined[0]).node.0;
    world.kill(silent);
    assert_eq!(world.plan(), []);
    world.revive(silent);
    world.settle();
    assert_eq!(world.group(0).voters.len(), 3);
}

#[test]
fn leaderless_or_joint_group_is_skipped() {
    let mut world = ModelCluster::settled(1, 3);
    world.join(4, "");
    world.settle();
    world.set_state(world.group(0).leader.unwrap().node.0, NodeState::Draining);
    assert!(!world.plan().is_empty());
    let settled = world.groups.clone();
    for spoil in [
        (|group: &mut crate::testing::ModelGroup| group.leader = None) as fn(&mut crate::testing::ModelGroup),
        |group| group.outgoing = group.voters.clone(),
    ] {
        world.groups = settled.clone();
        world.groups.values_mut().for_each(spoil);
        assert_eq!(world.plan(), []);
        assert!(!is_empty(&world.wanted(), &world.seen(), NodeId(4)));
    }
    world.groups.clear();
    assert_eq!(world.plan(), []);
    assert!(!is_empty(&world.wanted(), &world.seen(), NodeId(4)));
}

/// The leader has not noticed the loss of its quorum yet.
#[test]
fn group_without_quorum_is_skipped() {
    let mut world = ModelCluster::settled(1, 4);
    world.set("replication_factor", 1);
    world.round();
    assert_eq!(world.row(P0).replicas.len(), 1);
    let leader = world.group(0).leader.unwrap();
    for replica in world.group(0).voters.clone() {
        if replica != leader {
            world.kill(replica.node.0);
        }
    }
    world.groups.retain(|partition, _| *partition == P0);
    assert_eq!(world.plan(), []);
    (1..=4).for_each(|node| world.revive(node));
    assert!(matches!(world.plan()[..], [Action::ChangeMembers { partition: P0, .. }]));
}

#[test]
fn departing_leader_transfers_first() {
    let mut world = ModelCluster::settled(1, 4);
    let leader = world.group(0).leader.unwrap();
    let others: Vec<u32> = (1..=4).filter(|node| *node != leader.node.0).collect();
    let goal = replicas(&others);
    let learners: BTreeSet<_> = goal.difference(&world.group(0).voters).copied().collect();
    assert_eq!(world.place(P0, goal.iter().map(|replica| u64::from(replica.node.0)).collect()), Answer::Done);
    let voters = world.group(0).voters.clone();
    set_members(&mut world, P0, voters, learners);
    let plan = world.plan();
    let [Action::Transfer { partition: P0, leader: from, to }] = plan[..] else { panic!("{plan:?}") };
    assert_eq!(from, leader.node);
    assert!(world.group(0).voters.contains(&to) && others.contains(&to.node.0));
}

#[test]
fn old_replica_leaves_node_before_new_one_joins() {
    let mut world = ModelCluster::settled(1, 3);
    let again = vec![1, 2, second(3).to_u64()];
    assert_eq!(world.place(P0, again), Answer::Done);
    // With one of the others away it has to wait: its vote is needed.
    let leader = world.group(0).leader.unwrap().node.0;
    let other = if leader == 1 { 2 } else { 1 };
    world.kill(other);
    assert!(world.plan().iter().all(|action| !matches!(action, Action::ChangeMembers { .. })), "{:?}", world.plan());
    world.revive(other);
    world.settle();
    let [first, other] = [1, 2].map(|node| ReplicaId::first(NodeId(node)));
    assert_eq!(world.group(0).voters, BTreeSet::from([first, other, second(3)]));
    assert_eq!(world.joined.last(), Some(&(P0, second(3))));
}

#[test]
fn replica_count_follows_factor() {
    let mut world = ModelCluster::settled(4, 5);
    for (factor, voters, all) in [(5, 5, 5), (1, 1, 1), (4, 3, 4), (2, 1, 2), (7, 5, 5), (3, 3, 3)] {
        world.set("replication_factor", factor);
        world.settle();
        for (partition, group) in &world.groups {
            if *partition != PartitionId::META {
                let votes = group.voters.len();
                let nodes = group.nodes().len();
                assert_eq!((votes, nodes), (voters, all), "{partition} with {factor}");
            }
        }
    }
    assert_eq!(world.groups[&PartitionId::META].voters.len(), 5);
}

#[test]
fn pinned_leaders_move_and_stay() {
    let mut world = ModelCluster::settled(3, 3);
    for partition in 0..3 {
        world.pin(PartitionId(partition), 2);
    }
    world.pin(PartitionId::META, 3);
    world.settle();
    assert_eq!(leads(&world), BTreeMap::from([(2, 3)]));
    assert_eq!(world.groups[&PartitionId::META].leader, Some(ReplicaId::first(NodeId(3))));
    // Leaders avoid an unreachable node and return when it recovers.
    world.kill(2);
    world.settle();
    assert_eq!(leads(&world).get(&2), None);
    world.revive(2);
    world.settle();
    assert_eq!(leads(&world), BTreeMap::from([(2, 3)]));
    for partition in 0..3 {
        world.pin(PartitionId(partition), 0);
    }
    world.settle();
    assert_eq!(leads(&world), BTreeMap::from([(1, 1), (2, 1), (3, 1)]));
}

#[test]
fn leaders_are_balanced_gradually() {
    let mut world = ModelCluster::settled(9, 3);
    for group in world.groups.values_mut() {
        group.leader = Some(ReplicaId::first(NodeId(1)));
        group.leads_ms = 9_999;
    }
    assert_eq!(world.plan(), [], "they have just begun");
    for group in world.groups.values_mut() {
        group.leads_ms = 10_000;
    }
    assert_eq!(world.plan().len(), 2);
    let before = world.transfers;
    world.settle();
    assert_eq!(leads(&world), BTreeMap::from([(1, 3), (2, 3), (3, 3)]));
    assert_eq!(world.transfers - before, 6);
}

#[test]
fn slow_disk_receives_no_leaders() {
    let mut world = ModelCluster::settled(6, 3);
    world.pin(PartitionId(0), 2);
    world.settle();
    assert_eq!(leads(&world)[&2], 2);
    world.slow.insert(NodeId(2));
    assert_eq!(world.plan(), [], "it hands over by itself");
    let other = ReplicaId::first(NodeId(1));
    for group in world.groups.values_mut().filter(|group| group.leader.is_some_and(|leader| leader.node == NodeId(2))) {
        group.leader = Some(other);
    }
    world.settle();
    assert_eq!(leads(&world), BTreeMap::from([(1, 3), (3, 3)]), "the other nodes share its leaderships");
    // A draining node transfers even to a slow disk.
    world.slow.extend([NodeId(1), NodeId(3)]);
    world.set_state(1, NodeState::Draining);
    world.settle();
    assert!(!leads(&world).contains_key(&1));
    world.set_state(1, NodeState::Active);
    world.slow.clear();
    world.settle();
    assert_eq!(leads(&world), BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert_eq!(world.group(0).leader.unwrap().node, NodeId(2), "it is pinned there");
}

#[test]
fn leaders_are_balanced_through_intermediate_node() {
    let mut world = ModelCluster::settled(3, 3);
    for (partition, (nodes, leader)) in [(0, ([1, 2], 1)), (1, ([1, 2], 1)), (2, ([2, 3], 2))] {
        world.place(PartitionId(partition), nodes.map(u64::from).to_vec());
        set_members(&mut world, PartitionId(partition), replicas(&nodes), replicas(&[]));
        let group = world.groups.get_mut(&PartitionId(partition)).unwrap();
        group.leader = Some(ReplicaId::first(NodeId(leader)));
    }
    let wanted = world.wanted();
    let limits = world.limits;
    let seen = world.seen();
    let cx = crate::context::PlanContext::new(&wanted, &seen, &limits);
    let mut counted = crate::leaders::LeaderCounts::of(&cx);
    let moves = crate::leaders::transfers(&cx, &BTreeSet::new(), &mut counted);
    let to = |node| ReplicaId::first(NodeId(node));
    assert_eq!(
        moves,
        [
            Action::Transfer { partition: P0, leader: NodeId(1), to: to(2) },
            Action::Transfer { partition: PartitionId(2), leader: NodeId(2), to: to(3) },
        ]
    );
}

#[test]
fn placement_order_distinguishes_new_replicas() {
    let mut world = ModelCluster::settled(1, 3);
    assert_eq!(world.place(P0, vec![1, 2]), Answer::Done);
    assert_eq!(world.place(P0, vec![1, 2, 3]), Answer::Done);
    assert_eq!(world.place(P0, vec![1, 3]), Answer::Done);
    let row = world.row(P0);
    let nodes = [1, 2, 3].map(NodeId).into();
    let command = crate::target::place(P0, &row, &nodes);
    assert_eq!(command, PlaceReplicas { partition: 0, replicas: vec![1, 2, second(3).to_u64()], version: row.version });
    assert_eq!(world.submit(MetaAction::Place(command)), Answer::Done);
    assert_eq!(world.row(P0).on(NodeId(2)), Some(second(2)));
}

/// Returns three nodes on which n1 leads all six partitions.
fn lopsided() -> (ModelCluster, crate::Seen) {
    let world = ModelCluster::settled(6, 3);
    let mut seen = world.seen();
    for group in seen.groups.values_mut() {
        let first = ReplicaId::first(NodeId(1));
        if let Some(progress) = group.progress.remove(&first) {
            group.progress.insert(group.leader.unwrap(), progress);
        }
        group.leader = Some(first);
        group.leader_since_ms = world.limits.settle_ms;
    }
    (world, seen)
}

fn successors(world: &ModelCluster, seen: &crate::Seen) -> BTreeSet<NodeId> {
    let target = |action| match action {
        Action::Transfer { to, .. } => Some(to.node),
        _ => None,
    };
    crate::plan(&world.wanted(), seen, &world.limits).into_iter().filter_map(target).collect()
}

#[test]
fn balance_during_a_rollout_moves_no_leader() {
    let (world, mut seen) = lopsided();
    assert_eq!(successors(&world, &seen), [NodeId(2), NodeId(3)].into());
    seen.alive.get_mut(&NodeId(2)).unwrap().in_rollout = true;
    assert_eq!(successors(&world, &seen), [].into());
}

#[test]
fn balance_skips_poorly_linked_nodes() {
    let (world, mut seen) = lopsided();
    seen.poorly_linked.insert(NodeId(2));
    assert_eq!(successors(&world, &seen), [NodeId(3)].into());
}

#[test]
fn balance_skips_nodes_without_the_active_build() {
    let (world, mut seen) = lopsided();
    seen.groups.values_mut().for_each(|group| group.active_build = 1);
    for (node, liveness) in &mut seen.alive {
        liveness.build = if *node == NodeId(2) { 2 } else { 1 };
    }
    assert_eq!(successors(&world, &seen), [NodeId(3)].into());
}
