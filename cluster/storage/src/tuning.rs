//! The options of the state store's keyspaces that differ from fjall's defaults. None of them changes the format.
//!
//! New tables span all keys, so each merge of them rewrites the whole first level, up to 256 MiB. The store therefore
//! collects twice as many tables for one merge.
//!
//! The filter and index of every table stay in memory.
//! By default fjall pins them only for the newest tables. On lower levels a filter is one block. Once it outgrows a
//! cache shard, every `get` reads and verifies all of it. With 10 million small rows, pinning takes 15 MB and raises
//! random reads from 1,000 to 55,000 per second. From the third level on, fjall splits filters and indexes into cached
//! 4 KiB pieces, which limits memory use. The main keyspace reaches that level at about 3 GiB of tables, and the
//! results at 0.7 GiB.
//!
//! fjall stores these options when it creates a keyspace and ignores later values. Copying an older store into a new
//! keyspace would take minutes and twice the disk space. This module instead rewrites the stored options atomically
//! before fjall opens the store. It depends on how fjall 3 names and encodes them, so review the tests below and the
//! `lsm-tree` version when upgrading fjall.

use std::{path::Path, sync::Arc};

use fjall::{
    AbstractTree as _, Keyspace, KeyspaceCreateOptions, SeqNo,
    compaction::Leveled,
    config::{BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PinningPolicy},
};
use lsm_tree::{Guard as _, SequenceNumberCounter};

use crate::results;

/// Gives 1 % false positives.
const FILTER_BITS_PER_ROW: f32 = 10.0;

/// Flushed tables that start a merge. Each one costs a lookup one more filter, and a scan one more seek.
const FLUSHED_TABLES: u8 = 8;
/// Target size of a merged table. Its product with [`FLUSHED_TABLES`] sets the sizes of all levels, and must not shrink:
/// fjall may find no merge for an overfull level of larger tables, and then halts all writes.
const TABLE_BYTES: u64 = 32 << 20;
/// The same for the results. A small first level saves most of its rewrites. The results change only at their ends,
/// so the merges below it touch few tables beside those of their index.
pub(crate) const RESULT_TABLE_BYTES: u64 = 8 << 20;

/// The smallest memtable that [`is_flush_due`] selects.
const FLUSH_BYTES_MIN: u64 = 4 << 20;

/// The options that [`tuned`] sets for all keyspaces, by name and in fjall's encoding. A policy is the number of levels, then a value for
/// each.
const STORED: [(&str, &[u8]); 4] = [
    ("filter_block_pinning_policy", &[1, 1]),
    ("filter_policy", &[1, 1, 0, 0, 0, 0x20, 0x41]),
    ("index_block_pinning_policy", &[1, 1]),
    ("leveled_l0_threshold", &[FLUSHED_TABLES]),
];

fn table_bytes_of(keyspace: &[u8]) -> u64 {
    if keyspace == results::NAME.as_bytes() { RESULT_TABLE_BYTES } else { TABLE_BYTES }
}

pub(crate) fn tuned(keyspace: &str, options: KeyspaceCreateOptions) -> KeyspaceCreateOptions {
    let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_ROW));
    let table_bytes = table_bytes_of(keyspace.as_bytes());
    let merges = Leveled::default().with_l0_threshold(FLUSHED_TABLES).with_table_target_size(table_bytes);
    options
        .compaction_strategy(Arc::new(merges))
        .filter_block_pinning_policy(PinningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::all(true))
        .filter_policy(FilterPolicy::all(filter))
}

/// Returns whether the memtable should be flushed before it is full.
///
/// Only merges free the space of deleted rows and blobs. They are cheap while the tables are small, so such a store
/// flushes at a quarter of their size.
pub(crate) fn is_flush_due(keyspace: &Keyspace) -> bool {
    let table_bytes: u64 = keyspace.tree.current_version().iter_tables().map(|table| table.metadata.file_size).sum();
    // Several waiting memtables would halt all writers.
    keyspace.sealed_memtable_count() == 0
        && keyspace.tree.active_memtable().size() > FLUSH_BYTES_MIN.max(table_bytes / 4)
}

/// Rewrites the options of an older store, which must be closed. A failure only slows it down, so it is merely
/// logged.
pub(crate) fn renew(dir: &Path, memtable_bytes: u64) {
    if let Err(error) = rewrite(dir, memtable_bytes) {
        let path = dir.display();
        tracing::warn!(%path, %error, "the store keeps its old options: it gets slower as it grows");
    }
}

/// Atomically replaces the stored options that differ.
fn rewrite(engine: &Path, memtable_bytes: u64) -> lsm_tree::Result<()> {
    let seqno = SequenceNumberCounter::default();
    let tree =
        lsm_tree::Config::new(engine.join("keyspaces/0"), seqno.clone(), SequenceNumberCounter::default()).open()?;
    let memtable_bytes = memtable_bytes.to_le_bytes();
    let mut outdated = Vec::new();
    // Each of these rows maps the id of a keyspace to its name.
    for row in tree.prefix("n", SeqNo::MAX, None) {
        let (listing, keyspace) = row.into_inner()?;
        let table_bytes = table_bytes_of(&keyspace).to_le_bytes();
        let sizes = [("leveled_target_size", &table_bytes[..]), ("max_memtable_size", &memtable_bytes[..])];
        for (name, value) in STORED.into_iter().chain(sizes) {
            let key = [b"c", &listing[1..], name.as_bytes()].concat();
            if tree.get(&key, SeqNo::MAX)?.is_some_and(|stored| *stored != *value) {
                outdated.push((key, value.to_vec()));
            }
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    // The higher sequence number wins for equal keys, and a new counter starts at zero.
    seqno.fetch_max(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
    let mut table = tree.ingestion()?;
    for (key, value) in outdated {
        table.write(key, value)?;
    }
    table.finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fjall::Database;

    use super::*;
    use crate::{FjallState, FjallStateSettings, StateStore as _};

    const ROWS: u32 = 2_000;

    fn open(root: &Path) -> FjallState {
        FjallState::open(root, FjallStateSettings { workers: 1, ..FjallStateSettings::default() }).unwrap()
    }

    /// Opens fjall directly, with its default options.
    fn engine(root: &Path) -> (Database, Keyspace) {
        let db = Database::builder(root.join("engine")).worker_threads(1).open().unwrap();
        let keyspace = db.keyspace("state", KeyspaceCreateOptions::default).unwrap();
        (db, keyspace)
    }

    fn is_tuned(root: &Path) -> bool {
        let (_db, keyspace) = engine(root);
        let found = &keyspace.config;
        let wanted = tuned("state", KeyspaceCreateOptions::default());
        found.filter_block_pinning_policy == wanted.filter_block_pinning_policy
            && found.index_block_pinning_policy == wanted.index_block_pinning_policy
            && found.filter_policy == wanted.filter_policy
            && found.compaction_strategy.get_config() == wanted.compaction_strategy.get_config()
    }

    /// The rows of the tree where the engine keeps options, old ones included.
    fn option_rows(root: &Path) -> usize {
        let (seqno, visible) = Default::default();
        let tree = lsm_tree::Config::new(root.join("engine/keyspaces/0"), seqno, visible).open().unwrap();
        tree.approximate_len()
    }

    #[test]
    fn new_store_is_tuned_without_rewrite() {
        let root = tempfile::tempdir().unwrap();
        drop(open(root.path()));
        assert!(is_tuned(root.path()));
        let rows = option_rows(root.path());
        drop(open(root.path()));
        assert_eq!(option_rows(root.path()), rows);
    }

    #[test]
    fn old_store_is_tuned_once_and_keeps_rows() {
        let root = tempfile::tempdir().unwrap();
        let (db, keyspace) = engine(root.path());
        keyspace.insert([0], "in a table").unwrap();
        keyspace.rotate_memtable_and_wait().unwrap();
        keyspace.insert([1], "in the journal").unwrap();
        drop((keyspace, db));
        assert!(!is_tuned(root.path()));
        let before = option_rows(root.path());

        for round in 2..5 {
            let state = open(root.path());
            for row in 0..round {
                assert!(state.get(&[row]).unwrap().is_some(), "row {row} in round {round}");
            }
            state.write(vec![(vec![round].into(), Some("new".into()))]).unwrap();
            state.sync().unwrap();
            drop(state);
            assert!(is_tuned(root.path()), "round {round}");
            assert_eq!(option_rows(root.path()), before + STORED.len() + 2, "with both sizes");
            engine(root.path()).1.rotate_memtable_and_wait().unwrap();
        }
    }

    #[test]
    fn keyspace_of_results_is_tuned_and_follows_the_settings() {
        use abide_model::table::{Results, Table as _};

        let root = tempfile::tempdir().unwrap();
        open(root.path()).write(vec![([0, 0, Results::TAG].into(), Some("result".into()))]).unwrap();
        let rows = option_rows(root.path());
        drop(open(root.path()));
        assert_eq!(option_rows(root.path()), rows);

        let settings = FjallStateSettings { memtable_bytes: 1 << 20, ..FjallStateSettings::default() };
        drop(FjallState::open(root.path(), settings).unwrap());
        assert_eq!(option_rows(root.path()), rows + 2, "one for each keyspace");
    }

    #[test]
    fn rewrite_interrupted_changes_nothing() {
        let root = tempfile::tempdir().unwrap();
        engine(root.path()).1.insert([0], "a row").unwrap();
        let current = root.path().join("engine/keyspaces/0/current");
        let before = fs::read(&current).unwrap();
        rewrite(&root.path().join("engine"), 1 << 20).unwrap();
        assert_ne!(fs::read(&current).unwrap(), before);
        fs::write(&current, before).unwrap();

        assert!(open(root.path()).get(&[0]).unwrap().is_some());
        assert!(is_tuned(root.path()));
    }

    #[test]
    fn rewritten_options_survive_compaction() {
        let root = tempfile::tempdir().unwrap();
        drop(engine(root.path()));
        assert!(!is_tuned(root.path()));
        drop(open(root.path()));
        let (seqno, visible) = Default::default();
        let tree = lsm_tree::Config::new(root.path().join("engine/keyspaces/0"), seqno, visible).open().unwrap();
        tree.major_compact(u64::MAX, SeqNo::MAX >> 1).unwrap();
        drop(tree);
        assert!(is_tuned(root.path()));
    }

    #[test]
    fn flush_with_larger_tables_is_due_later() {
        let root = tempfile::tempdir().unwrap();
        let (_db, keyspace) = engine(root.path());
        let is_due_after = |key: u8, mib: usize| {
            keyspace.insert([key], vec![key; mib << 20]).unwrap();
            is_flush_due(&keyspace)
        };
        assert_eq!([is_due_after(0, 3), is_due_after(1, 2), is_due_after(2, 19)], [false, true, true]);
        keyspace.rotate_memtable_and_wait().unwrap();
        assert_eq!([is_due_after(3, 5), is_due_after(4, 2)], [false, true]);
    }

    /// Writes many small rows and moves them below the first level.
    fn fill(root: &Path) {
        let (db, keyspace) = engine(root);
        let mut batch = db.batch();
        for row in 0..ROWS {
            batch.insert(&keyspace, row.to_be_bytes(), "");
        }
        batch.commit().unwrap();
        keyspace.rotate_memtable_and_wait().unwrap();
        keyspace.tree.compact(Arc::new(Leveled::default().with_l0_threshold(1)), 0).unwrap();
        assert_eq!(keyspace.l0_table_count(), 0);
    }

    /// Bytes of filters and of indexes in memory after an open.
    fn in_memory(root: &Path) -> (usize, usize) {
        let (_db, keyspace) = engine(root);
        (keyspace.tree.pinned_filter_size(), keyspace.tree.pinned_block_index_size())
    }

    #[test]
    fn filters_and_indexes_of_old_tables_are_in_memory() {
        let root = tempfile::tempdir().unwrap();
        fill(root.path());
        assert_eq!(in_memory(root.path()), (0, 0));
        drop(open(root.path()));
        let (filters, indexes) = in_memory(root.path());
        assert!(filters > 0 && indexes > 0, "{filters} and {indexes} bytes");
    }

    #[test]
    fn filter_takes_configured_bits_per_row() {
        let root = tempfile::tempdir().unwrap();
        drop(open(root.path()));
        fill(root.path());
        let (filters, _) = in_memory(root.path());
        assert_eq!(filters * 8 / ROWS as usize, 10);
    }
}
