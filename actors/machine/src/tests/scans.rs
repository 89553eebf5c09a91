//! The work of a command does not grow with the history of a table.

use std::cell::Cell;
use std::ops::ControlFlow;

use abide_model::command::{Body, Command, Invoke, OutboxAck, Turn};
use abide_model::limits::LETTERS_MAX;
use abide_model::table::{Mailboxes, Objects, Table as _};
use abide_model::testing::{CountingView, MemoryView};
use abide_model::view::{RawView, ReadError};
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

/// Counts the reads and scans that begin in the tables of mailboxes and objects. Each costs a store a seek.
struct SeekCounter<'a> {
    rows: &'a MemoryView,
    seeks: Cell<usize>,
}

impl SeekCounter<'_> {
    fn count(&self, key: &[u8]) {
        self.seeks.set(self.seeks.get() + usize::from([Mailboxes::TAG, Objects::TAG].contains(&key[0])));
    }
}

impl RawView for SeekCounter<'_> {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.count(key);
        self.rows.get_raw(key)
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.count(from);
        self.rows.scan_raw(from, to, visit)
    }
}

#[test]
fn new_leader_passes_the_keys_of_sleeping_flows_with_one_seek() {
    let mut world = World::new();
    for n in 0..20 {
        let flow = world.start_flow(n, flow_on(&n.to_string()));
        world.append(flow, vec![sleep(60_000, 1), suspend(&[1], &[])]);
        assert_eq!(world.status(flow), "suspended");
    }

    let view = SeekCounter { rows: &world.rows, seeks: Cell::new(0) };
    world.machine.apply(&view, Command::new(lead(2))).unwrap();
    assert_eq!(view.seeks.get(), 1);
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
