use abide_model::codec;
use abide_model::command::{Body, Invoke, Next, Turn, Verb};
use abide_model::table::{Counts, Listings, StatusKind};

use crate::testing::*;

/// Returns the rows of `Counts` as (status, handler, code, detail, count).
fn counts(world: &World) -> Vec<(StatusKind, String, u32, String, u64)> {
    let rows = world.rows.all::<Counts>().into_iter();
    rows.map(|(group, row)| (group.status, group.handler, group.code, group.detail, row.count)).collect()
}

#[test]
fn invocations_are_counted_by_status_and_cause() {
    let mut world = World::new();
    let holder = world.start_flow(1, flow_on("k"));
    for n in 2..5 {
        world.apply(invoked(invoke(n, flow_on("k"))));
    }
    let failing = [world.start_flow(5, plain_flow()), world.start_flow(6, plain_flow())];
    for id in failing {
        world.fail(id, Next::RetryAfter(100));
    }
    let handler = world.row(holder).target.unwrap().handler;
    let plain = world.row(failing[0]).target.unwrap().handler;
    assert_eq!(
        counts(&world),
        [
            (StatusKind::Queued, handler.clone(), 0, "k".to_owned(), 3),
            (StatusKind::Running, handler.clone(), 0, String::new(), 1),
            (StatusKind::BackingOff, plain.clone(), 500, "boom".to_owned(), 2),
        ]
    );
    world.apply(order(failing[0], Verb::Pause));
    world.apply(order(failing[1], Verb::Kill));
    world.apply(order(holder, Verb::Kill));
    assert_eq!(
        counts(&world),
        [
            (StatusKind::Queued, handler.clone(), 0, "k".to_owned(), 2),
            (StatusKind::Running, handler, 0, String::new(), 1),
            (StatusKind::Paused, plain, 500, "boom".to_owned(), 1),
        ]
    );
}

#[test]
fn flow_that_sends_to_its_own_id_and_ends_is_listed_anew() {
    let mut world = World::new();
    let own = || Invoke { retention_ms: 0, ..invoke(1, plain_flow()) };
    world.at(1_000).apply(invoked(own()));
    world.at(2_000).append(id(1), vec![one_way(own(), 1), output("done"), end()]);
    let listed: Vec<_> = world.rows.all::<Listings>().into_iter().map(|(listing, _)| listing.at.0).collect();
    assert_eq!(listed, [2_000]);
}

#[test]
fn failures_are_listed_as_long_as_they_are_kept() {
    let mut world = World::new();
    let kept = |n: u128| Invoke { retention_ms: 1_000, ..invoke(n, turn_on("k")) };
    for (n, outcome) in [(1, failure(422, "order 17 is gone")), (2, ok("fine")), (3, failure(422, "order 18 is gone"))]
    {
        world.apply(Body::Turn(Turn { outcome: Some(outcome), ..record(id(n), Some(kept(n)), version(0, 0), vec![]) }));
    }
    let handler = turn_on("k").handler;
    assert_eq!(counts(&world), [(StatusKind::Failed, handler, 422, "is gone".to_owned(), 2)]);
    world.at(3_000).apply(fire());
    assert_eq!(counts(&world), []);
}

/// A new leader may still write older entries after the index exists. They must maintain it too.
#[test]
fn first_level_8_entry_indexes_existing_rows() {
    let mut world = World::new();
    world.machine.set_version(codec::VERSION);
    let old = world.start_flow(1, plain_flow());
    world.start_flow(2, flow_on("k"));
    let kept = Invoke { retention_ms: 60_000, ..invoke(9, turn_on("q")) };
    let failed = Some(failure(422, "no"));
    world.apply(Body::Turn(Turn { outcome: failed, ..record(id(9), Some(kept), version(0, 0), vec![]) }));
    assert!(!world.machine.listed() && counts(&world).is_empty());
    world.machine.set_version(LEVEL_8);
    world.apply(order(old, Verb::Pause));
    assert!(world.machine.listed());
    let total = |world: &World| counts(world).iter().map(|(.., count)| count).sum::<u64>();
    assert_eq!(total(&world), 3);
    world.machine.set_version(codec::VERSION);
    world.start_flow(3, plain_flow());
    assert_eq!(total(&world), 4);
}
