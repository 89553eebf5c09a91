//! Helpers of the storage tests.
#![allow(dead_code, reason = "each test binary uses some of them")]

use std::time::{Duration, Instant};
use std::{fs, path::Path};

use abide_model::table::{Completions, Results, Table as _};
use abide_storage::{
    EntryKind, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, HardState, LogBatch, LogEntry, LogWrite,
    StorageError,
};
use bytes::Bytes;

/// The second keyspace of a state store.
pub(crate) const RESULTS_FOLDER: &str = "engine/keyspaces/2";

/// The level from which new rows of the index of results go to the second keyspace.
pub(crate) const INDEX_LEVEL: u32 = 17;

pub(crate) fn open_log(dir: &Path) -> Result<FjallLog, StorageError> {
    FjallLog::open(dir, FjallLogSettings { workers: 1, ..FjallLogSettings::default() })
}

pub(crate) fn open_state(dir: &Path) -> Result<FjallState, StorageError> {
    FjallState::open(dir, FjallStateSettings { workers: 1, cache_bytes: 1 << 20, ..FjallStateSettings::default() })
}

pub(crate) fn result_key(partition: u8, number: u32) -> Box<[u8]> {
    [&[0, partition, Results::TAG][..], &number.to_be_bytes()].concat().into()
}

pub(crate) fn index_key(partition: u8, number: u32) -> Box<[u8]> {
    [&[0, partition, Completions::TAG][..], &number.to_be_bytes()].concat().into()
}

/// Polls `is_done`, and fails if fjall's threads never get there.
pub(crate) fn wait_until(goal: &str, mut is_done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < Duration::from_secs(120), "timed out before {goal}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the size of all files below `folder`, which may disappear meanwhile.
pub(crate) fn folder_bytes(folder: &Path) -> u64 {
    let bytes_of = |file: fs::DirEntry| match file.metadata() {
        Ok(found) if found.is_dir() => folder_bytes(&file.path()),
        found => found.map_or(0, |found| found.len()),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(bytes_of).sum()
}

pub(crate) fn entry(index: u64, term: u64, bytes: usize) -> LogEntry {
    let data = Bytes::from(index.to_be_bytes().repeat(bytes.div_ceil(8)));
    LogEntry { index, term, kind: EntryKind::Normal, data: data.slice(..bytes) }
}

/// One synced entry of partition 0, with the hard state that goes with it.
pub(crate) fn batch(index: u64, bytes: usize) -> LogBatch {
    let hard_state = Some(HardState { term: 1, vote: 1, commit: index - 1 });
    let write = LogWrite { entries: vec![entry(index, 1, bytes)], hard_state, ..LogWrite::default() };
    LogBatch { writes: vec![write], sync: true }
}

/// Returns the JSON of an order, with about 100 bytes per line.
pub(crate) fn order(number: u64, lines: u64) -> String {
    let line = |at: u64| {
        let sku = at.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let price = sku % 9_000;
        format!(
            r#"{{"sku":"sku-{sku}","title":"Article {sku}","quantity":1,"price_cents":{price},"warehouse":"north"}}"#
        )
    };
    format!("[{}]", (number..number + lines).map(line).collect::<Vec<_>>().join(","))
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        let target = to.join(file.file_name());
        if file.file_type().unwrap().is_dir() {
            copy_dir(&file.path(), &target);
        } else {
            fs::copy(file.path(), target).unwrap();
        }
    }
}

/// Returns the byte ranges of a journal's batches, independently of the parser under test.
pub(crate) fn batches(journal: &[u8]) -> Vec<std::ops::Range<usize>> {
    let number = |at: usize, len: usize| {
        journal[at..at + len].iter().rev().fold(0_usize, |number, byte| number << 8 | usize::from(*byte))
    };
    let mut found = Vec::new();
    let mut at = 0;
    while at < journal.len() && journal[at] == 1 {
        let start = at;
        let items = number(at + 1, 4);
        at += 13;
        for _ in 0..items {
            assert_eq!(journal[at], 2);
            at += 21 + number(at + 11, 2) + number(at + 17, 4);
        }
        assert_eq!(journal[at], 3);
        at += 13;
        found.push(start..at);
    }
    found
}
