//! Stores large rows in separate files (key-value separation), so that compaction moves only their addresses.
//!
//! With 100 KiB entries, this cuts the log's write amplification from 5 to 2 and doubles its throughput. Custom log
//! segments would write less, but need another format and a separate sync. In return, a large row costs a second read,
//! and stale rows stay until their file is rewritten. In the state store, the collector bounds that waste.
//!
//! fjall fixes this option when it creates a keyspace, so older stores keep their layout until the node is replaced.

use fjall::{CompressionType, KeyspaceCreateOptions, KvSeparationOptions};

/// Rows of at least this size go to blob files. Smaller ones are cheap to compact.
const LARGE_ROW_BYTES: u32 = 4 << 10;
/// Results of at least this size go to blob files. For other rows, it would mix too many lifetimes in each file.
const LARGE_RESULT_BYTES: u32 = 512;
/// A share of stale bytes that no file reaches.
const NEVER_STALE: f32 = 2.0;
/// Target size of a blob file. fjall deletes an unused file, and may rewrite one that is a quarter stale.
const FILE_BYTES: u64 = 16 << 20;

pub(crate) fn separation(options: KeyspaceCreateOptions) -> KeyspaceCreateOptions {
    options.with_kv_separation(Some(blobs_from(LARGE_ROW_BYTES)))
}

/// fjall never rewrites the files of results, because the rest of a partly expired file usually expires next.
pub(crate) fn separation_of_results(options: KeyspaceCreateOptions) -> KeyspaceCreateOptions {
    options.with_kv_separation(Some(blobs_from(LARGE_RESULT_BYTES).staleness_threshold(NEVER_STALE)))
}

fn blobs_from(row_bytes: u32) -> KvSeparationOptions {
    KvSeparationOptions::default()
        .compression(CompressionType::None)
        .separation_threshold(row_bytes)
        .file_target_size(FILE_BYTES)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use fjall::Database;

    use super::*;
    use crate::{
        EntryKind, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, LogBatch, LogEntry, LogStore as _,
        LogWrite, StateStore as _, StorageError,
    };

    const ENTRIES: u64 = 20;

    fn open(root: &Path) -> FjallLog {
        FjallLog::open(root, FjallLogSettings { workers: 1, ..FjallLogSettings::default() }).unwrap()
    }

    fn entry(index: u64) -> LogEntry {
        let data = index.to_be_bytes().repeat(if index.is_multiple_of(2) { 10_000 } else { 10 });
        LogEntry { index, term: 1, kind: EntryKind::Normal, data: data.into() }
    }

    fn append(log: &mut FjallLog, index: u64) {
        let write = LogWrite { entries: vec![entry(index)], ..LogWrite::default() };
        log.commit(&LogBatch { writes: vec![write], sync: true }).unwrap();
    }

    fn bytes(root: &Path, kind: &str) -> u64 {
        let folder = root.join("engine/keyspaces/1").join(kind);
        let files = fs::read_dir(folder).into_iter().flatten();
        files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
    }

    fn flush(root: &Path, name: &str) {
        let db = Database::builder(root.join("engine")).worker_threads(1).open().unwrap();
        db.keyspace(name, KeyspaceCreateOptions::default).unwrap().rotate_memtable_and_wait().unwrap();
    }

    #[test]
    fn large_entries_flushed_go_to_blob_files() {
        let root = tempfile::tempdir().unwrap();
        let mut log = open(root.path());
        (1..=ENTRIES).for_each(|index| append(&mut log, index));
        drop(log);
        flush(root.path(), "log");
        assert!(bytes(root.path(), "blobs") > ENTRIES / 2 * 80_000);
        assert!(bytes(root.path(), "tables") < 80_000, "only the small ones and addresses");
        let mut log = open(root.path());
        assert_eq!(log.recover(0).unwrap().entries, (1..=ENTRIES).map(entry).collect::<Vec<_>>());
        assert_eq!(log.entries(0, 2, 3, u64::MAX).unwrap(), [entry(2)]);
    }

    #[test]
    fn older_store_reopened_keeps_its_layout() {
        let root = tempfile::tempdir().unwrap();
        let db = Database::builder(root.path().join("engine")).worker_threads(1).open().unwrap();
        let state = db.keyspace("state", KeyspaceCreateOptions::default).unwrap();
        state.insert([0], vec![7; 100_000]).unwrap();
        state.rotate_memtable_and_wait().unwrap();
        drop((state, db));
        for round in 1..4 {
            let settings = FjallStateSettings { workers: 1, ..FjallStateSettings::default() };
            let state = FjallState::open(root.path(), settings).unwrap();
            for row in 0..round {
                assert_eq!(state.get(&[row]).unwrap().unwrap(), vec![7; 100_000]);
            }
            state.write(vec![(vec![round].into(), Some(vec![7; 100_000].into()))]).unwrap();
            state.sync().unwrap();
            drop(state);
            flush(root.path(), "state");
            assert_eq!(bytes(root.path(), "blobs"), 0);
        }
    }

    /// Corruption on disk causes an error, never a wrong value.
    #[test]
    fn large_row_damaged_fails_to_read() {
        let root = tempfile::tempdir().unwrap();
        let mut log = open(root.path());
        (1..=2).for_each(|index| append(&mut log, index));
        drop(log);
        flush(root.path(), "log");
        let folder = root.path().join("engine/keyspaces/1/blobs");
        let file = fs::read_dir(folder).unwrap().next().unwrap().unwrap().path();
        let whole = fs::read(&file).unwrap();
        for at in [200, whole.len() / 2] {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            fs::write(&file, damaged).unwrap();
            let error = open(root.path()).recover(0).unwrap_err();
            assert!(matches!(error, StorageError::Engine { action: "read", .. }), "{at}: {error}");
        }
        fs::write(&file, whole).unwrap();
        assert_eq!(open(root.path()).recover(0).unwrap().entries.len(), 2);
    }
}
