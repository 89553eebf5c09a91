use std::collections::BTreeMap;
use std::path::Path;

use abide_model::table::{Results, Table as _};

use super::*;
use crate::database::{DatabaseOptions, StoreDir};

const FILES: u8 = 20;
const ROWS_PER_FILE: u8 = 10;
const ROW_BYTES: usize = 10_000;
const FILE_BYTES: u64 = ROWS_PER_FILE as u64 * ROW_BYTES as u64;

fn key(file: u8, row: u8) -> [u8; 5] {
    [0, 0, Results::TAG, file, row]
}

/// Returns a store without a collector. The first `expired` results of each of its blob files are deleted.
fn partly_expired(dir: &Path, expired: u8) -> Database {
    let options = DatabaseOptions {
        memtable_bytes: 16 << 20,
        journal_bytes_max: 0,
        cache_bytes: 0,
        cached_files: 64,
        workers: 2,
        tuned: true,
    };
    let database = Database::open(StoreDir::lock("state", dir, "").unwrap(), options).unwrap();
    let results = ResultKeyspace::create(&database.db, options.memtable_bytes).unwrap();
    let mut deletions = database.db.batch();
    for file in 0..FILES {
        let mut rows = database.db.batch();
        (0..ROWS_PER_FILE).for_each(|row| rows.insert(&results.keyspace, key(file, row), vec![row; ROW_BYTES]));
        results.commit(rows, &database.keyspace, 0).unwrap();
        results.keyspace.rotate_memtable_and_wait().unwrap();
        (0..expired).for_each(|row| deletions.remove(&results.keyspace, key(file, row)));
    }
    let deleted_bytes = u64::from(FILES) * u64::from(expired) * ROW_BYTES as u64;
    results.commit(deletions, &database.keyspace, deleted_bytes).unwrap();
    database.results.get_or_init(|| results);
    database
}

/// Returns the bytes of garbage after some rounds with `free_bytes` of disk space.
fn collect(database: &Database, free_bytes: u64) -> u64 {
    let worker =
        CollectorWorker { store: Compaction::new(database), garbage_bytes_min: FILE_BYTES, stop: Arc::default() };
    let results = database.results.get().unwrap();
    let target = Target { keyspace: &results.keyspace, results: Some(results) };
    let blob_files = || {
        let version = results.keyspace.tree.current_version();
        let size = |id: u64| std::fs::metadata(results.keyspace.path().join(format!("blobs/{id}"))).unwrap().len();
        BTreeMap::from_iter(version.blob_files.iter().map(|file| (file.id(), size(file.id()))))
    };
    for _ in 0..FILES {
        let before = blob_files();
        worker.collect(target, || Ok(free_bytes)).unwrap();
        let copied: u64 = blob_files().iter().filter(|(id, _)| !before.contains_key(id)).map(|(_, size)| size).sum();
        assert!(copied <= free_bytes / 2, "{copied} bytes");
    }
    SpaceUsage::of(target).garbage()
}

#[test]
fn disk_with_room_for_few_files_is_freed_in_small_rounds() {
    let dir = tempfile::tempdir().unwrap();
    let database = partly_expired(dir.path(), ROWS_PER_FILE / 2);
    let garbage = collect(&database, 5 * FILE_BYTES);
    assert!(garbage < 5 * FILE_BYTES, "{garbage} bytes");

    let results = &database.results.get().unwrap().keyspace;
    for (file, row) in (0..FILES).flat_map(|file| (0..ROWS_PER_FILE).map(move |row| (file, row))) {
        let expected = (row >= ROWS_PER_FILE / 2).then(|| vec![row; ROW_BYTES]);
        assert_eq!(results.get(key(file, row)).unwrap().map(|value| value.to_vec()), expected);
    }
}

#[test]
fn garbage_below_a_third_is_freed_only_if_it_exceeds_the_free_space() {
    let dir = tempfile::tempdir().unwrap();
    let database = partly_expired(dir.path(), 3);
    let garbage = collect(&database, 7 * FILE_BYTES);
    assert_eq!(garbage, 6 * FILE_BYTES);
    let garbage = collect(&database, 4 * FILE_BYTES);
    assert!(garbage < 4 * FILE_BYTES, "{garbage} bytes");
}
