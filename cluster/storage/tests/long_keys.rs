//! The model and fjall agree on keys and bounds around the longest key of fjall.

use std::ops::ControlFlow;
use std::sync::{Arc, atomic::AtomicBool};

use abide_storage::{CompactionProgress, FjallState, MemState, StateStore, StateWrite};
use bytes::Bytes;

use crate::common::open_state;

/// The length of the longest key that fjall accepts, in bytes.
const FJALL_KEY_BYTES_MAX: usize = 65_535;

/// Returns keys with two different heads, whose lengths surround the limit.
fn keys() -> Vec<Vec<u8>> {
    let mut keys = vec![vec![1], vec![2]];
    for last in [1, 2] {
        let mut head = vec![1; FJALL_KEY_BYTES_MAX - 1];
        head.push(last);
        for tail in [&[][..], &[0], &[0, 0], &[255; 5_000]] {
            keys.push([&head, tail].concat());
        }
    }
    keys.push(vec![1; FJALL_KEY_BYTES_MAX - 1]);
    keys
}

/// Returns the length of each visited key with its value, which keeps the output of a failure short.
fn visited(scan: impl FnOnce(&mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>), limit: usize) -> Vec<(usize, Bytes)> {
    let mut rows = Vec::new();
    scan(&mut |key, value| {
        rows.push((key.len(), value.clone()));
        if rows.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    rows
}

/// Returns the results of all lookups and scans with these keys.
fn read_all(store: &dyn StateStore) -> Vec<Vec<(usize, Bytes)>> {
    let snapshot = store.snapshot().unwrap();
    let keys = keys();
    let mut results = Vec::new();
    for from in &keys {
        let value = store.get(from).unwrap();
        assert_eq!(snapshot.get(from).unwrap(), value);
        results.push(Vec::from_iter(value.map(|value| (from.len(), value))));

        for to in &keys {
            results.push(visited(|visit| store.scan(from, to, visit).unwrap(), usize::MAX));
            results.push(visited(|visit| snapshot.scan(from, to, visit).unwrap(), 2));
            results.push(visited(|visit| snapshot.scan_backward(from, to, visit).unwrap(), 3));
        }
    }
    results
}

fn move_rows_into_tables(store: &FjallState) {
    let mut compaction = store.compaction().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    while compaction.step(&stop).unwrap() != CompactionProgress::Done {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

#[test]
fn long_keys_and_bounds_match_the_model() {
    let dir = tempfile::tempdir().unwrap();
    let model = MemState::new();
    let real = open_state(dir.path()).unwrap();
    real.set_level(u32::MAX);

    // Each round sets a third of the keys, deletes another third, and keeps the rest.
    for round in 0..4_u8 {
        assert_eq!(read_all(&real), read_all(&model), "before round {round}");
        let mut batch = Vec::<StateWrite>::new();
        for (number, key) in (0_u8..).zip(keys()) {
            match (number + round) % 3 {
                0 => batch.push((key.into(), Some(vec![1, round, number].into()))),
                1 => batch.extend([(key.clone().into(), Some(vec![1].into())), (key.into(), None)]),
                _ => {}
            }
        }
        model.write(batch.clone()).unwrap();
        real.write(batch).unwrap();
    }

    move_rows_into_tables(&real);
    drop(real);
    let reopened = open_state(dir.path()).unwrap();
    assert_eq!(read_all(&reopened), read_all(&model));
}
