//! The state store frees the space of deleted and overwritten rows without further writes.

use std::path::Path;

use abide_storage::{FjallState, FjallStateSettings, StateStore as _};
use bytes::Bytes;
use fjall::KeyspaceCreateOptions;

use crate::common::{RESULTS_FOLDER, folder_bytes, result_key, wait_until};

const MEMTABLE_BYTES: u64 = 256 << 10;
/// The garbage that a keyspace may always keep.
const TOLERATED_BYTES: u64 = 4 * MEMTABLE_BYTES;
const RESULTS: u32 = 4_000;
const RESULT_BYTES: usize = 2_000;

fn open(dir: &Path) -> FjallState {
    let settings = FjallStateSettings { memtable_bytes: MEMTABLE_BYTES, ..FjallStateSettings::default() };
    FjallState::open(dir, settings).unwrap()
}

fn body(number: u32, bytes: usize) -> Bytes {
    number.to_be_bytes().repeat(bytes / 4).into()
}

fn add_results(state: &FjallState, bytes_of: impl Fn(u32) -> usize) {
    for first in (0..RESULTS).step_by(100) {
        let rows = (first..first + 100).map(|number| (result_key(0, number), Some(body(number, bytes_of(number)))));
        state.write(rows.collect()).unwrap();
    }
}

fn delete_results(state: &FjallState, is_expired: impl Fn(u32) -> bool) {
    let expired = (0..RESULTS).filter(|number| is_expired(*number));
    state.write(expired.map(|number| (result_key(0, number), None)).collect()).unwrap();
}

fn wait_until_freed(dir: &Path) {
    wait_until("the results are freed", || folder_bytes(&dir.join(RESULTS_FOLDER)) < TOLERATED_BYTES);
}

#[test]
fn expired_results_leave_a_quiet_store_after_its_last_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    add_results(&state, |_| RESULT_BYTES);
    let snapshot = state.snapshot().unwrap();
    delete_results(&state, |_| true);

    // Only the collector flushes these few tombstones.
    let current = dir.path().join(RESULTS_FOLDER).join("current");
    for _ in 0..2 {
        let version = std::fs::read(&current).unwrap();
        wait_until("the collector waits", || std::fs::read(&current).unwrap() != version);
    }
    for number in 0..RESULTS {
        assert_eq!(snapshot.get(&result_key(0, number)).unwrap(), Some(body(number, RESULT_BYTES)));
    }
    drop(snapshot);
    wait_until_freed(dir.path());
}

#[test]
fn few_lasting_results_keep_no_files_of_expired_ones() {
    let dir = tempfile::tempdir().unwrap();
    let is_lasting = |number: u32| number.is_multiple_of(50);
    let state = open(dir.path());
    add_results(&state, |_| RESULT_BYTES);
    delete_results(&state, |number| !is_lasting(number));
    wait_until_freed(dir.path());
    drop(state);

    let state = open(dir.path());
    for number in 0..RESULTS {
        let expected = is_lasting(number).then(|| body(number, RESULT_BYTES));
        assert_eq!(state.get(&result_key(0, number)).unwrap(), expected);
    }
}

#[test]
fn few_large_results_expired_before_a_restart_are_freed() {
    let dir = tempfile::tempdir().unwrap();
    let is_large = |number: u32| number.is_multiple_of(100);
    let state = open(dir.path());
    add_results(&state, |number| if is_large(number) { 200_000 } else { 20 });
    delete_results(&state, is_large);
    drop(state);

    let _state = open(dir.path());
    wait_until_freed(dir.path());
}

#[test]
fn objects_at_rest_keep_no_files_of_overwritten_ones() {
    const OBJECTS: u32 = 1_000;
    const OBJECT_BYTES: usize = 6_000;
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));

    // Every tenth object rests in a file whose other rows are stale. No further merge is due.
    let db = fjall::Database::builder(dir.path().join("engine")).worker_threads(2).open().unwrap();
    let objects = db.keyspace("state", KeyspaceCreateOptions::default).unwrap();
    let is_resting = |number: u32| number.is_multiple_of(10);
    let expected = |number: u32| body(number, if is_resting(number) { OBJECT_BYTES } else { 4 });
    for bytes_of in [&(|number| body(number, OBJECT_BYTES)) as &dyn Fn(u32) -> Bytes, &expected] {
        let mut batch = db.batch();
        for number in 0..OBJECTS {
            let value = bytes_of(number);
            if objects.get(number.to_be_bytes()).unwrap().is_none_or(|stored| *stored != *value) {
                batch.insert(&objects, number.to_be_bytes(), value);
            }
        }
        batch.commit().unwrap();
        // The large batch starts its own flush. If that included the next batch, no stale row would reach a file.
        objects.rotate_memtable_and_wait().unwrap();
        wait_until("the batch is flushed", || objects.sealed_memtable_count() == 0);
    }
    wait_until("the stale rows are known", || {
        objects.major_compact().unwrap();
        objects.fragmented_blob_bytes() > 0
    });
    drop((objects, db));

    let state = open(dir.path());
    let blobs = dir.path().join("engine/keyspaces/1/blobs");
    wait_until("the file is rewritten", || folder_bytes(&blobs) < TOLERATED_BYTES);
    for number in 0..OBJECTS {
        assert_eq!(state.get(&number.to_be_bytes()).unwrap(), Some(expected(number)));
    }
}
