//! The work of a command does not grow with the history of a table.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use abide_model::command::{Body, Command, Invoke, OutboxAck, Turn};
use abide_model::limits::LETTERS_MAX;
use abide_model::view::{RawView, ReadError, RowKey, WriteOp};
use bytes::Bytes;

use super::quotas::{delivery, invalid};
use crate::Machine;
use crate::testing::*;

/// Tables that keep tombstones, as the real store does until it compacts, and count the rows that reads visit.
#[derive(Default)]
struct CountingRows {
    rows: BTreeMap<RowKey, Option<Bytes>>,
    visited: Cell<usize>,
}

impl RawView for CountingRows {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.visited.set(self.visited.get() + 1);
        Ok(self.rows.get(key).cloned().flatten())
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        for (key, value) in self.rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))) {
            self.visited.set(self.visited.get() + 1);
            if value.as_ref().is_some_and(|value| visit(key, value).is_break()) {
                break;
            }
        }
        Ok(())
    }
}

impl CountingRows {
    /// Applies a command and returns the number of rows that it visited.
    fn apply(&mut self, machine: &mut Machine, body: Body) -> usize {
        for write in machine.apply(self, Command::new(body)).unwrap().writes {
            let value = match write.op {
                WriteOp::Put(value) | WriteOp::Insert(value) => Some(value),
                WriteOp::Delete => None,
            };
            self.rows.insert(write.key, value);
        }
        self.visited.take()
    }
}

#[test]
fn dead_letter_does_not_visit_dropped_ones() {
    let (mut rows, mut machine) = (CountingRows::default(), World::of(0, 2).machine);
    for n in 1..LETTERS_MAX + 100 {
        let visited = rows.apply(&mut machine, delivery(n, [invalid(n, Bytes::new())]));
        assert!(visited < 10, "letter {n} visited {visited} rows");
    }
}

#[test]
fn acknowledgement_does_not_visit_earlier_messages() {
    let (mut rows, mut machine) = (CountingRows::default(), World::of(0, 2).machine);
    for up_to in 1..100_u64 {
        let sends = vec![Invoke { id: bytes(far(up_to.into())), ..invoke(0, plain_turn()) }];
        rows.apply(&mut machine, Body::Turn(Turn { sends, ..direct(up_to.into(), version(0, 0), vec![]) }));
        let visited = rows.apply(&mut machine, Body::OutboxAck(OutboxAck { by: 1, up_to, cut: 0 }));
        assert!(visited < 10, "acknowledgement {up_to} visited {visited} rows");
    }
}

#[test]
fn new_leader_does_not_visit_whole_mailboxes() {
    let (mut rows, mut machine) = (CountingRows::default(), World::of(0, 2).machine);
    let target = |n| if n < 100 { turn_on("k") } else { low(turn_on("other")) };
    rows.apply(&mut machine, delivery(1, (0..200).map(|n| invoke(n, target(n)))));
    let visited = rows.apply(&mut machine, lead(2));
    assert!(visited < 20, "{visited} rows");
}
