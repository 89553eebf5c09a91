//! The work of a command does not grow with the history of a table.

use abide_model::command::{Body, Command, Invoke, OutboxAck, Turn};
use abide_model::limits::LETTERS_MAX;
use abide_model::testing::CountingView;
use bytes::Bytes;

use super::quotas::{delivery, invalid};
use crate::Machine;
use crate::testing::*;

/// Applies a command and returns the number of rows that it visited.
fn apply(rows: &mut CountingView, machine: &mut Machine, body: Body) -> usize {
    let writes = machine.apply(rows, Command::new(body)).unwrap().writes;
    rows.write(writes);
    rows.take_visited()
}

#[test]
fn dead_letter_does_not_visit_dropped_ones() {
    let mut rows = CountingView::default();
    let mut machine = World::of(0, 2).machine;
    // This level drops letters of any age.
    machine.set_version(LEVEL_13);
    for n in 1..LETTERS_MAX + 100 {
        let visited = apply(&mut rows, &mut machine, delivery(n, [invalid(n, Bytes::new())]));
        assert!(visited < 10, "letter {n} visited {visited} rows");
    }
}

#[test]
fn acknowledgement_does_not_visit_earlier_messages() {
    let mut rows = CountingView::default();
    let mut machine = World::of(0, 2).machine;
    for up_to in 1..100_u64 {
        let sends = vec![Invoke { id: bytes(far(up_to.into())), ..invoke(0, plain_turn()) }];
        apply(&mut rows, &mut machine, Body::Turn(Turn { sends, ..direct(up_to.into(), version(0, 0), vec![]) }));
        let visited = apply(&mut rows, &mut machine, Body::OutboxAck(OutboxAck { by: 1, up_to, cut: 0 }));
        assert!(visited < 10, "acknowledgement {up_to} visited {visited} rows");
    }
}

#[test]
fn new_leader_does_not_visit_whole_mailboxes() {
    let mut rows = CountingView::default();
    let mut machine = World::of(0, 2).machine;
    let target = |n| if n < 100 { turn_on("k") } else { low(turn_on("other")) };
    apply(&mut rows, &mut machine, delivery(1, (0..200).map(|n| invoke(n, target(n)))));
    let visited = apply(&mut rows, &mut machine, lead(2));
    assert!(visited < 20, "{visited} rows");
}
