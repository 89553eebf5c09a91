use abide_model::command::{Body, Invoke, OutboxAck, Turn};
use abide_model::id::PartitionId;
use abide_model::table::{Direction, Outbox, Sequences};

use crate::testing::*;

fn ack(by: u32, up_to: u64) -> Body {
    Body::OutboxAck(OutboxAck { by, up_to, cut: 0 })
}

fn send(world: &mut World, n: u128) {
    let sends = vec![Invoke { id: bytes(far(n)), ..invoke(n, plain_turn()) }];
    world.apply(Body::Turn(Turn {
        sends,
        base: None,
        ..record(id(n), Some(invoke(n, plain_turn())), version(0, 0), vec![])
    }));
}

fn numbers(world: &World) -> Vec<u64> {
    world.rows.all::<Outbox>().into_iter().map(|((_, seq), _)| seq).collect()
}

#[test]
fn acknowledged_messages_are_removed() {
    let mut world = World::of(0, 2);
    for n in 1..=4 {
        send(&mut world, n);
    }
    assert_eq!(world.apply(ack(1, 2)), []);
    assert_eq!(numbers(&world), [3, 4]);
    // Stale acknowledgements and those of other partitions are ignored.
    world.ignores(ack(1, 1));
    world.ignores(ack(0, 4));
    world.ignores(ack(1, 0));
    world.apply(ack(1, u64::MAX));
    assert_eq!(numbers(&world), [0_u64; 0]);
    // Numbers are never reused.
    send(&mut world, 5);
    assert_eq!(numbers(&world), [5]);
    assert_eq!(world.rows.row::<Sequences>(&(Direction::Sent, PartitionId(1))).unwrap().last, 5);
    world.apply(ack(1, 5));
    assert_eq!(numbers(&world), [0_u64; 0]);
}

#[test]
fn acknowledgement_around_the_lookup_limit_removes_exactly_its_messages() {
    for count in super::LOOKUPS_MAX - 1..=super::LOOKUPS_MAX + 1 {
        let mut world = World::of(0, 2);
        for n in 1..=count + 2 {
            send(&mut world, n.into());
        }
        world.apply(ack(1, 1));
        world.apply(ack(1, 1 + count));
        assert_eq!(numbers(&world), [count + 2]);
    }
}
