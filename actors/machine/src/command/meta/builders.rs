//! Builders of cluster commands, for tests.

use abide_model::command::{
    Body, Command, FoundCluster, JoinNode, MetaAction, MetaCommand, NodeInfo, PinLeader, PlaceReplicas, SetNodeState,
    SetSetting,
};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{NodeRow, NodeState, Nodes, PlacementRow, Placements};

use crate::testing::World;

/// Returns an empty meta partition.
pub(super) fn meta() -> World {
    World::of(PartitionId::META.0, 2)
}

/// A cluster of one node.
pub(super) fn cluster(partitions: u32) -> World {
    let mut world = meta();
    assert_eq!(submit(&mut world, found(partitions)), Answer::Done);
    world
}

/// Returns the information that node `n` reports.
pub(crate) fn info(n: u32) -> NodeInfo {
    NodeInfo {
        store_uuid: format!("store-{n}"),
        address: format!("host{n}:9000"),
        ingress: format!("host{n}:8080"),
        admin: format!("host{n}:9070"),
        zone: format!("z{}", n % 2),
        build: "1".into(),
        features: 3,
    }
}

pub(super) fn founding(partitions: u32) -> FoundCluster {
    FoundCluster { cluster_id: "c".into(), partitions, node: 1, info: Some(info(1)), runs_one_build: false }
}

pub(super) fn found(partitions: u32) -> MetaAction {
    MetaAction::Found(founding(partitions))
}

pub(super) fn join(n: u32) -> MetaAction {
    MetaAction::Join(JoinNode { info: Some(info(n)), partitions: 0 })
}

pub(super) fn state(node: u32, state: NodeState) -> MetaAction {
    MetaAction::SetNodeState(SetNodeState { node, state: state as i32 })
}

pub(super) fn place(partition: u32, replicas: &[u64], version: u64) -> MetaAction {
    MetaAction::Place(PlaceReplicas { partition, replicas: replicas.to_vec(), version })
}

pub(super) fn pin(partition: u32, node: u32) -> MetaAction {
    MetaAction::Pin(PinLeader { partition, node })
}

pub(super) fn set(name: &str, value: Option<&str>) -> MetaAction {
    MetaAction::SetSetting(SetSetting { name: name.into(), value: value.map(Into::into) })
}

pub(super) fn command(action: MetaAction) -> Command {
    Command { request: 5, body: Some(Body::Meta(MetaCommand::new(action))) }
}

/// Applies a command and returns its answer, which must be the only effect.
pub(super) fn submit(world: &mut World, action: MetaAction) -> Answer {
    let effects = world.apply_request(5, Body::Meta(MetaCommand::new(action)));
    match effects.as_slice() {
        [Effect::Answered { request: 5, answer }] => answer.clone(),
        other => panic!("one answer, not {other:?}"),
    }
}

/// Returns the answer to a command that changes nothing.
pub(super) fn unchanged(world: &mut World, action: MetaAction) -> Answer {
    let before = world.rows.clone();
    let answer = submit(world, action);
    assert_eq!(world.rows, before);
    answer
}

/// Returns the stable code of a refusal.
pub(super) fn code(answer: Answer) -> u16 {
    let Answer::Refused(failure) = answer else { panic!("a refusal, not {answer:?}") };
    failure.stable_code().expect("a refusal has a code").0
}

pub(super) fn node(world: &World, node: u32) -> NodeRow {
    world.rows.row::<Nodes>(&NodeId(node)).unwrap()
}

pub(super) fn placement(world: &World, partition: PartitionId) -> PlacementRow {
    world.rows.row::<Placements>(&partition).unwrap()
}
