use std::fs;
use std::time::Duration;

use abide_model::table::{Completions, Results, Table as _};
use abide_model::view::{RawView as _, Write, WriteOp};
use fjall::AbstractTree as _;

use super::*;
use crate::{CompactionProgress, Overlay};

/// Large enough for a blob file.
const ROW_BYTES: usize = 8 << 10;
const ROWS: u8 = 4;
/// The bytes of one round in one keyspace.
const ROUND_BYTES: u64 = ROWS as u64 * ROW_BYTES as u64;
const TAGS: [u8; 2] = [1, Results::TAG];

fn open(dir: &Path) -> FjallState {
    // Without a cache, each read needs its file.
    FjallState::open(dir, FjallStateSettings { cache_bytes: 0, ..FjallStateSettings::default() }).unwrap()
}

fn keys() -> impl Iterator<Item = Box<[u8]>> {
    TAGS.into_iter().flat_map(|tag| (0..ROWS).map(move |row| [0, 0, tag, row].into()))
}

fn value(key: &[u8], round: u8) -> Bytes {
    [1, round, key[2], key[3]].repeat(ROW_BYTES / 4).into()
}

fn write(state: &FjallState, round: u8) {
    state.write(keys().map(|key| (key.clone(), Some(value(&key, round)))).collect()).unwrap();
}

fn keyspaces(state: &FjallState) -> [&Keyspace; 2] {
    [&state.database.keyspace, &state.database.results.get().unwrap().keyspace]
}

fn write_and_flush(state: &FjallState, rounds: std::ops::Range<u8>) {
    for round in rounds {
        write(state, round);
        keyspaces(state).into_iter().for_each(|keyspace| keyspace.rotate_memtable_and_wait().unwrap());
    }
}

fn assert_memory_is_bounded(state: &FjallState) {
    for keyspace in keyspaces(state) {
        let history = keyspace.tree.get_version_history_lock();
        assert!(history.memtable_size_sum() < 8 * ROUND_BYTES, "{} bytes", history.memtable_size_sum());
    }
}

fn assert_reads_round(snapshot: &dyn StateSnapshot, round: u8) {
    let expected = Vec::from_iter(keys().map(|key| (key.clone(), value(&key, round))));
    for (key, value) in &expected {
        assert_eq!(snapshot.get(key).unwrap().as_ref(), Some(value));
    }
    let mut rows = Vec::new();
    let mut collect = |key: &[u8], value: &Bytes| {
        rows.push((Box::from(key), value.clone()));
        ControlFlow::Continue(())
    };
    snapshot.scan(&[0], &[1], &mut collect).unwrap();
    snapshot.scan_backward(&[0], &[1], &mut collect).unwrap();
    assert!(rows.iter().eq(expected.iter().chain(expected.iter().rev())));
}

fn blob_files(state: &FjallState) -> Vec<PathBuf> {
    let folders = keyspaces(state).map(|keyspace| fs::read_dir(keyspace.path().join("blobs")).unwrap());
    folders.into_iter().flatten().map(|file| file.unwrap().path()).collect()
}

#[test]
fn old_snapshots_keep_their_rows_and_no_later_memtables() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    let empty = state.snapshot().unwrap();
    write_and_flush(&state, 0..1);
    let flushed = state.snapshot().unwrap();
    write(&state, 1);
    let unflushed = state.snapshot().unwrap();
    write_and_flush(&state, 2..10);
    let later = state.snapshot().unwrap();
    write_and_flush(&state, 10..30);
    assert_memory_is_bounded(&state);

    // The second merge drops the blob files that the first one has emptied.
    for keyspace in keyspaces(&state).repeat(2) {
        keyspace.major_compact().unwrap();
    }
    write_and_flush(&state, 30..33);
    assert!(keys().all(|key| empty.get(&key).unwrap().is_none()));
    assert_reads_round(&*flushed, 0);
    assert_reads_round(&*unflushed, 1);
    assert_reads_round(&*later, 9);
    assert_reads_round(&*state.snapshot().unwrap(), 32);
}

#[test]
fn stalled_scans_keep_their_rows_and_no_later_memtables() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    write_and_flush(&state, 0..1);
    let mut values = Vec::new();
    let scanned = state.snapshot().unwrap().scan(&[0], &[1], &mut |_, found| {
        if values.is_empty() {
            let mut stall = |_: &[u8], _: &Bytes| {
                write_and_flush(&state, 1..20);
                assert_memory_is_bounded(&state);
                ControlFlow::Break(())
            };
            state.scan(&[0], &[1], &mut stall).unwrap();
        }
        values.push(found.clone());
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    assert!(values.into_iter().eq(keys().map(|key| value(&key, 0))));
}

#[test]
fn compaction_awaits_a_detached_snapshot_and_then_removes_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    write_and_flush(&state, 0..1);
    let first_files = blob_files(&state);
    let snapshot = state.snapshot().unwrap();
    write_and_flush(&state, 1..5);

    let mut compaction = state.compaction().unwrap();
    let mut run_until = |goal| {
        while compaction.step(&Arc::default()).unwrap() != goal {
            std::thread::sleep(Duration::from_millis(2));
        }
    };
    (0..5).for_each(|_| run_until(CompactionProgress::AwaitsReaders));
    assert!(first_files.iter().all(|file| file.exists()));
    assert_reads_round(&*snapshot, 0);

    drop(snapshot);
    run_until(CompactionProgress::Done);
    assert!(first_files.iter().all(|file| !file.exists()));
}

#[test]
fn scratch_folder_left_by_a_crash_does_not_prevent_a_detachment() {
    let dir = tempfile::tempdir().unwrap();
    let scratch = dir.path().join("scratch");
    fs::create_dir(&scratch).unwrap();
    fs::write(scratch.join("current"), "torn").unwrap();
    let state = open(dir.path());
    write(&state, 0);
    let snapshot = state.snapshot().unwrap();
    write_and_flush(&state, 1..20);
    assert_memory_is_bounded(&state);
    assert_reads_round(&*snapshot, 0);
    assert!(!scratch.exists());
}

#[test]
fn scan_of_keys_merges_all_places_and_reads_no_blob() {
    let dir = tempfile::tempdir().unwrap();
    let state = Arc::new(open(dir.path()));
    write_and_flush(&state, 0..1);
    for file in blob_files(&state) {
        let bytes = fs::read(&file).unwrap().len();
        fs::write(file, vec![0; bytes]).unwrap();
    }
    let long_key = [&[2][..], &[7; 70_000]].concat();
    state.write(vec![([&[0, 0], &long_key[..]].concat().into(), Some("long".into()))]).unwrap();
    let mut overlay = Overlay::new(0, state);
    let change = |key: [u8; 2], op| Write { key: key[..].into(), op };
    overlay.apply([change([1, 0], WriteOp::Delete), change([1, 9], WriteOp::Put("new".into()))]);

    let mut found = Vec::new();
    let scanned = overlay.scan_keys(&[1], &[0xFE], &mut |key| {
        found.push(key.to_vec());
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    let mut expected = Vec::from_iter(keys().skip(1).map(|key| key[2..].to_vec()));
    expected.extend([vec![1, 9], long_key]);
    expected.sort();
    assert!(found == expected);
    assert!(overlay.scan_raw(&[1], &[0xFE], &mut |_, _| ControlFlow::Continue(())).is_err());
}

#[test]
fn open_without_older_index_rows_skips_the_main_keyspace() {
    let dir = tempfile::tempdir().unwrap();
    let has_index_after = |level, key: &[u8], value: Option<&'static str>| {
        let state = open(dir.path());
        state.set_level(level);
        state.write(vec![(key.into(), value.map(Bytes::from))]).unwrap();
        drop(state);
        open(dir.path()).rows().main_has_index
    };
    assert!(!has_index_after(0, &[1], Some("a short key")));
    assert!(!has_index_after(results::INDEX_LEVEL, &[0, 0, Completions::TAG], Some("new")));
    for older in [[1, 0, Completions::TAG], [0xFF, 0xFF, Completions::TAG]] {
        assert!(has_index_after(results::INDEX_LEVEL - 1, &older, Some("old")));
        assert!(!has_index_after(results::INDEX_LEVEL, &older, None));
    }
}
