//! Checks that the stores stay within their share of the process's file descriptors.
#![cfg(target_os = "linux")]

use std::{fs, path::Path};

use abide_storage::{LogBatch, LogStore, LogWrite, OPEN_FILES_MAX, StateStore};
use bytes::Bytes;
use fjall::KeyspaceCreateOptions;
use lsm_tree::AbstractTree;

use crate::common::{batch, open_log, open_state};

const ROWS: u64 = 1_100;
const ROW_BYTES: usize = 3_000;

/// Rewrites a closed store into tiny tables, so that it has as many files as one of many gigabytes.
fn split_tables(root: &Path, name: &str) {
    let db = fjall::Database::builder(root.join("engine")).worker_threads(1).open().unwrap();
    let keyspace = db.keyspace(name, KeyspaceCreateOptions::default).unwrap();
    keyspace.rotate_memtable_and_wait().unwrap();
    keyspace.tree.major_compact(1, 0).unwrap();
    assert!(keyspace.tree.table_count() > OPEN_FILES_MAX, "{} tables", keyspace.tree.table_count());
}

#[test]
fn stores_with_many_tables_stay_within_open_files_max() {
    let _alone = crate::run_alone();
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().canonicalize().unwrap();
    let log_dir = root.join("log");
    let state_dir = root.join("state");
    let entries = (1..=ROWS).flat_map(|index| batch(index, ROW_BYTES).writes.remove(0).entries).collect();
    let writes = vec![LogWrite { entries, ..LogWrite::default() }];
    open_log(&log_dir).unwrap().commit(&LogBatch { writes, sync: true }).unwrap();
    let value = Bytes::from(vec![7; ROW_BYTES]);
    let rows = (1..=ROWS).map(|row| (row.to_be_bytes().into(), Some(value.clone()))).collect();
    open_state(&state_dir).unwrap().write(rows).unwrap();
    split_tables(&log_dir, "log");
    split_tables(&state_dir, "state");

    let mut log = open_log(&log_dir).unwrap();
    let state = open_state(&state_dir).unwrap();
    assert_eq!(log.recover(0).unwrap().last().index, ROWS);
    for row in 1..=ROWS {
        assert_eq!(state.get(&row.to_be_bytes()).unwrap().as_ref(), Some(&value));
    }

    let targets = fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
    let open = targets.filter(|target| target.starts_with(&root)).count();
    assert!(open <= OPEN_FILES_MAX, "{open} open files");
}
