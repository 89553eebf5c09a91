//! The balance of leaders between the drivers of each node.

use super::*;
use crate::driver_of;

fn set_drivers(world: &mut ModelCluster, drivers: &[usize]) {
    world.drivers = (1..).map(NodeId).zip(drivers.iter().copied()).collect();
}

/// Returns three nodes with eight drivers, on which each driver leads all of its four partitions or few of them.
fn crowded() -> ModelCluster {
    let mut world = ModelCluster::settled(32, 3);
    for rank in 0..32 {
        let partition = PartitionId(rank / 4 + rank % 4 * 8);
        world.groups.get_mut(&partition).unwrap().leader = Some(ReplicaId::first(NodeId(1 + rank / 11)));
    }
    set_drivers(&mut world, &[8, 8, 8]);
    world.transfers = 0;
    world
}

fn difference(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

/// Returns the largest difference between two drivers of one node, and checks the balance between nodes.
fn driver_difference(world: &ModelCluster) -> usize {
    assert!(difference(&leads(world).into_values().collect::<Vec<_>>()) <= 1);
    let on_node = |(node, drivers): (&NodeId, &usize)| {
        let mut counts = vec![0; (*drivers).max(1)];
        for (partition, group) in &world.groups {
            if *partition != PartitionId::META && group.leader.unwrap().node == *node {
                let driver = driver_of(*partition, counts.len());
                counts[driver] += 1;
            }
        }
        difference(&counts)
    };
    world.drivers.iter().map(on_node).max().unwrap()
}

#[test]
fn crowded_drivers_swap_until_each_leads_one_or_two() {
    let mut world = crowded();
    assert_eq!(driver_difference(&world), 4);
    world.settle();
    assert_eq!(driver_difference(&world), 1);
    assert!(world.transfers <= 24, "{}", world.transfers);
}

#[test]
fn nodes_with_different_or_unknown_drivers_settle_evenly() {
    for drivers in [[8, 4, 2], [8, 3, 5], [16, 1, 8], [8, 0, 0], [64, 7, 2]] {
        let mut world = crowded();
        set_drivers(&mut world, &drivers);
        world.settle();
        assert!(driver_difference(&world) <= 1, "{drivers:?}");
    }
}

#[test]
fn restarted_node_regains_leaders_on_all_drivers() {
    let mut world = crowded();
    world.settle();
    world.kill(2);
    world.settle();
    world.revive(2);
    world.transfers = 0;
    world.settle();
    assert_eq!(driver_difference(&world), 1);
    assert!(world.transfers <= 12, "{}", world.transfers);
}

#[test]
fn swaps_whose_second_transfer_is_lost_still_settle() {
    let mut world = crowded();
    for _ in 0..100 {
        let mut actions = world.plan();
        actions.truncate(1);
        world.carry_out(&actions);
        world.pass();
    }
    assert_eq!(world.plan(), []);
    assert_eq!(driver_difference(&world), 1);
}

#[test]
fn pinned_leaders_and_slow_nodes_are_not_swapped() {
    let mut world = crowded();
    for partition in 0..32 {
        if world.group(partition).leader.unwrap().node == NodeId(1) {
            world.pin(PartitionId(partition), 1);
        }
    }
    world.slow.insert(NodeId(2));
    assert_eq!(world.plan(), []);
}
