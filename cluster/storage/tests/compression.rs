//! The state store compresses large rows, and its readers see no difference.

use std::fs;
use std::ops::ControlFlow;

use abide_model::codec;
use abide_storage::{FjallState, StateStore as _};
use bytes::Bytes;

use crate::common::{batches, open_state, order};

const ORDERS: u8 = 100;

/// Writes a batch of plain orders and a batch of compressed ones, and returns all of them in key order.
fn write_orders(state: &FjallState) -> Vec<Bytes> {
    let orders: Vec<Bytes> = (0..2 * ORDERS).map(|number| order(number.into(), 20).into()).collect();
    let row = |number: u8| ([number].into(), Some(orders[usize::from(number)].clone()));
    state.write((0..ORDERS).map(row).collect()).unwrap();
    state.set_level(codec::features());
    state.write((ORDERS..2 * ORDERS).map(row).collect()).unwrap();
    orders
}

#[test]
fn order_of_2_kb_compressed_writes_under_450_bytes() {
    let dir = tempfile::tempdir().unwrap();
    write_orders(&open_state(dir.path()).unwrap());
    let batches = batches(&fs::read(dir.path().join("engine/0.jnl")).unwrap());
    let [plain, compressed] = [0, 1].map(|batch| batches[batch].len() / usize::from(ORDERS));
    assert!(plain > 2_000 && compressed < 450, "{plain} and {compressed} bytes per order");
}

#[test]
fn rows_of_both_forms_reopened_are_plain_in_every_read() {
    let dir = tempfile::tempdir().unwrap();
    let orders = write_orders(&open_state(dir.path()).unwrap());
    let state = open_state(dir.path()).unwrap();
    let snapshot = state.snapshot().unwrap();
    for (number, order) in (0..).zip(&orders) {
        assert_eq!(state.get(&[number]).unwrap().as_ref(), Some(order));
        assert_eq!(snapshot.get(&[number]).unwrap().as_ref(), Some(order));
    }
    let mut visited = 0;
    let mut visit = |key: &[u8], value: &Bytes| {
        assert_eq!(*value, orders[usize::from(key[0])]);
        visited += 1;
        ControlFlow::Continue(())
    };
    state.scan(&[0], &[0xff], &mut visit).unwrap();
    snapshot.scan(&[0], &[0xff], &mut visit).unwrap();
    snapshot.scan_backward(&[0], &[0xff], &mut visit).unwrap();
    assert_eq!(visited, 3 * orders.len());
}
