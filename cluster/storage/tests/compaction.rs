//! A compaction removes deleted rows from every file of a store, and keeps the others.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_model::codec;
use abide_storage::{
    Compaction, CompactionProgress, FjallState, LogBatch, LogStore as _, LogWrite, StateStore as _, StateWrite,
    decompress_embedded,
};
use bytes::Bytes;

use crate::common::{batch, entry, open_log, open_state, order, result_key};

const MARKER: &str = "d41f-marker-77c0";
const LARGE_BYTES: usize = 8 << 10;
/// Enough large rows that the deleted one is far below fjall's threshold for rewriting their blob file.
const KEPT_ROWS: u8 = 40;

/// Returns the files below `folder` that contain the marker.
fn files_with_marker(folder: &Path) -> Vec<PathBuf> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut found = Vec::new();
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        if path.is_dir() {
            found.extend(files_with_marker(&path));
            continue;
        }
        // fjall may delete a file after the listing.
        let content = fs::read(&path).unwrap_or_default();
        let unused = content.rchunks(ZEROS.len()).take_while(|block| **block == ZEROS).count() * ZEROS.len();
        let used = &content[..content.len() - unused];
        if String::from_utf8_lossy(&[used, &decompress_embedded(used)].concat()).contains(MARKER) {
            found.push(path);
        }
    }
    found
}

fn has_marker_in(folder: &Path, kind: &str) -> bool {
    files_with_marker(folder).iter().any(|path| path.to_string_lossy().contains(kind))
}

/// Steps until the compaction reports `goal`.
fn run_until(compaction: &mut Compaction, goal: CompactionProgress) {
    for _ in 0..10_000 {
        match compaction.step(&Arc::default()).unwrap() {
            progress if progress == goal => return,
            CompactionProgress::Advanced => {}
            _ => std::thread::sleep(Duration::from_millis(10)),
        }
    }
    panic!("the compaction never reported {goal:?}");
}

fn compact(compaction: Option<Compaction>) {
    run_until(&mut compaction.unwrap(), CompactionProgress::Done);
}

fn put(key: &[u8], value: impl Into<Bytes>) -> StateWrite {
    (key.into(), Some(value.into()))
}

fn assert_keeps_rows(state: &FjallState) {
    for row in 0..KEPT_ROWS {
        assert_eq!(state.get(&[0, row]).unwrap().unwrap(), vec![row; LARGE_BYTES]);
    }
    assert_eq!(state.get(b"small").unwrap().unwrap(), "new");
    assert_eq!(state.get(b"large").unwrap(), None);
}

#[test]
fn state_compacted_under_writes_loses_only_deleted_rows() {
    let dir = tempfile::tempdir().unwrap();
    let state = open_state(dir.path()).unwrap();
    let mut rows: Vec<_> = (0..KEPT_ROWS).map(|row| put(&[0, row], vec![row; LARGE_BYTES])).collect();
    rows.push(put(MARKER.as_bytes(), "a key"));
    rows.push(put(b"small", MARKER));
    rows.push(put(b"large", MARKER.repeat(LARGE_BYTES / MARKER.len())));
    state.write(rows).unwrap();
    compact(state.compaction());
    state.write(vec![(MARKER.as_bytes().into(), None), put(b"small", "new"), (b"large"[..].into(), None)]).unwrap();
    for kind in [".jnl", "tables", "blobs"] {
        assert!(has_marker_in(dir.path(), kind), "{kind}");
    }

    let snapshot = state.snapshot().unwrap();
    state.write(vec![put(b"count", "0")]).unwrap();
    let mut compaction = state.compaction().unwrap();
    for _ in 0..5 {
        run_until(&mut compaction, CompactionProgress::AwaitsReaders);
    }
    assert_eq!(snapshot.get(&[0, 1]).unwrap().unwrap(), vec![1; LARGE_BYTES]);
    drop(snapshot);

    let is_done = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut count = 0;
            while !is_done.load(Ordering::Relaxed) && count < 100_000 {
                count += 1;
                state.write(vec![put(b"count", count.to_string())]).unwrap();
                std::thread::sleep(Duration::from_millis(1));
            }
            count
        });
        run_until(&mut compaction, CompactionProgress::Done);
        is_done.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    assert_eq!(files_with_marker(dir.path()), Vec::<PathBuf>::new());
    assert_keeps_rows(&state);

    drop((compaction, state));
    let state = open_state(dir.path()).unwrap();
    assert_keeps_rows(&state);
    assert_eq!(state.get(b"count").unwrap().unwrap(), written.to_string());
}

#[test]
fn results_compacted_lose_only_deleted_rows() {
    let dir = tempfile::tempdir().unwrap();
    let state = open_state(dir.path()).unwrap();
    let kept = |row: u8| put(&result_key(0, row.into()), vec![row; LARGE_BYTES]);
    let erased = [
        put(&[&result_key(1, 0), MARKER.as_bytes()].concat(), "a key"),
        put(&result_key(1, 1), MARKER),
        put(&result_key(1, 2), MARKER.repeat(50)),
    ];
    state.write((0..KEPT_ROWS).map(kept).chain(erased.clone()).collect()).unwrap();
    compact(state.compaction());
    assert!(state.compaction().unwrap().space_needed() > (96 << 20) + 2 * u64::from(KEPT_ROWS) * LARGE_BYTES as u64);
    state.write(erased.map(|(key, _)| (key, None)).into()).unwrap();
    for kind in [".jnl", "keyspaces/2/tables", "keyspaces/2/blobs"] {
        assert!(has_marker_in(dir.path(), kind), "{kind}");
    }

    compact(state.compaction());
    assert_eq!(files_with_marker(dir.path()), Vec::<PathBuf>::new());
    drop(state);
    let state = open_state(dir.path()).unwrap();
    for (key, value) in (0..KEPT_ROWS).map(kept) {
        assert_eq!(state.get(&key).unwrap(), value);
    }
}

#[test]
fn plain_rows_compacted_are_compressed_and_can_be_erased() {
    let dir = tempfile::tempdir().unwrap();
    let state = open_state(dir.path()).unwrap();
    // These rows stay in a table, move from a blob file to a table, and stay in a blob file.
    let row = |lines: u16| order(0, lines.into()) + MARKER;
    let sizes = [20_u16, 100, 1_000];
    state.write(sizes.map(|lines| put(&lines.to_be_bytes(), row(lines))).into()).unwrap();
    state.set_level(codec::features());
    compact(state.compaction());
    assert!(has_marker_in(dir.path(), "tables") && has_marker_in(dir.path(), "blobs"));
    for path in files_with_marker(dir.path()) {
        assert!(!String::from_utf8_lossy(&fs::read(&path).unwrap()).contains(MARKER), "{path:?} has a plain row");
    }
    for lines in sizes {
        assert_eq!(state.get(&lines.to_be_bytes()).unwrap().unwrap(), row(lines));
        state.write(vec![(lines.to_be_bytes().into(), None)]).unwrap();
    }
    compact(state.compaction());
    assert_eq!(files_with_marker(dir.path()), Vec::<PathBuf>::new());
}

#[test]
fn log_compacted_loses_trimmed_entries_and_reopens() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_log(dir.path()).unwrap();
    let mut first = batch(1, 0);
    first.writes[0].entries[0].data = MARKER.into();
    log.commit(&first).unwrap();
    log.commit(&batch(2, LARGE_BYTES)).unwrap();
    let trim = LogWrite { trim_below: Some(2), ..LogWrite::default() };
    log.commit(&LogBatch { writes: vec![trim], sync: true }).unwrap();
    assert!(has_marker_in(dir.path(), ".jnl"));

    compact(log.compaction());
    assert_eq!(files_with_marker(dir.path()), Vec::<PathBuf>::new());
    log.commit(&batch(3, 10)).unwrap();
    drop(log);
    let recovered = open_log(dir.path()).unwrap().recover(0).unwrap();
    assert_eq!(recovered.entries, [entry(2, 1, LARGE_BYTES), entry(3, 1, 10)]);
}

#[test]
fn compaction_stopped_in_its_merge_leaves_a_working_store() {
    let dir = tempfile::tempdir().unwrap();
    let state = open_state(dir.path()).unwrap();
    state.write(vec![put(b"a", vec![1; LARGE_BYTES])]).unwrap();
    let mut compaction = state.compaction().unwrap();
    let stop = Arc::new(AtomicBool::new(true));
    while let Ok(progress) = compaction.step(&stop) {
        assert_ne!(progress, CompactionProgress::Done);
        std::thread::sleep(Duration::from_millis(1));
    }
    state.write(vec![put(b"b", "later")]).unwrap();
    drop((compaction, state));
    let state = open_state(dir.path()).unwrap();
    assert_eq!(state.get(b"a").unwrap().unwrap(), vec![1; LARGE_BYTES]);
    assert_eq!(state.get(b"b").unwrap().unwrap(), "later");
}
