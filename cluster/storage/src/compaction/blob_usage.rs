//! Finds the blob files of a keyspace that are worth a rewrite, and the rows that still use them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::{AbstractTree as _, Keyspace};
use lsm_tree::ValueType;
use lsm_tree::blob_tree::FragmentationMap;
use prost::encoding::decode_varint;
use xxhash_rust::xxh3::xxh3_64;

/// Live bytes per stale byte up to which a file is rewritten. fjall has the same limit.
const LIVE_PER_STALE_MAX: u64 = 3;
/// Rows at which the selection of files ends. Each takes 8 bytes of memory during the merge.
const MOVED_ROWS_SOFT_MAX: usize = 2_000_000;

/// A blob file with stale rows.
#[derive(Clone, Copy, Default)]
struct StaleFile {
    stale_bytes: u64,
    live_bytes: u64,
    live_rows: usize,
}

impl StaleFile {
    fn live_permille(&self) -> u64 {
        self.live_bytes * 1_000 / (self.live_bytes + self.stale_bytes).max(1)
    }

    fn is_sparse(&self) -> bool {
        self.live_rows > 0 && self.live_bytes <= LIVE_PER_STALE_MAX * self.stale_bytes
    }
}

/// The blob files that one merge should empty.
#[derive(Default)]
pub(super) struct SparseFiles {
    ids: BTreeSet<u64>,
    live_bytes: u64,
    /// The live bytes in the oldest quarter of all sparse files, if fjall's merge copies those too.
    oldest_live_bytes: u64,
    /// Whether any other file has no live row at all.
    pub(super) has_unused: bool,
}

impl SparseFiles {
    /// Selects the emptiest files, until they have `live_bytes_soft_max`. It skips a file if the merge would then copy
    /// more than `copied_bytes_max`.
    pub(super) fn find(
        keyspace: &Keyspace,
        live_bytes_soft_max: u64,
        copied_bytes_max: u64,
        rewrites_oldest: bool,
    ) -> fjall::Result<Self> {
        let mut files: Vec<(u64, StaleFile)> = stale_files(keyspace)?.into_iter().collect();
        let by_age: Vec<StaleFile> = files.iter().map(|(_, file)| *file).filter(StaleFile::is_sparse).collect();
        let oldest = if rewrites_oldest { &by_age[..by_age.len() / 4] } else { &[] };
        let oldest_live_bytes = oldest.iter().map(|file| file.live_bytes).sum();

        files.sort_by_key(|(_, file)| file.live_permille());
        let mut sparse = Self { oldest_live_bytes, ..Self::default() };
        let mut rows = 0;
        for (id, file) in files {
            let is_full = sparse.live_bytes >= live_bytes_soft_max || rows >= MOVED_ROWS_SOFT_MAX;
            let fits = sparse.copied_bytes() + file.live_bytes <= copied_bytes_max;
            if file.live_rows == 0 {
                sparse.has_unused = true;
            } else if !is_full && fits && file.is_sparse() {
                sparse.ids.insert(id);
                sparse.live_bytes += file.live_bytes;
                rows += file.live_rows;
            }
        }
        Ok(sparse)
    }

    /// Returns an upper bound for the bytes of blobs that the merge copies.
    pub(super) fn copied_bytes(&self) -> u64 {
        self.live_bytes + self.oldest_live_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns the keys of the rows in these files, because a compaction filter cannot see the file of a row.
    pub(super) fn keys(&self, keyspace: &Keyspace, stop: &AtomicBool) -> fjall::Result<KeySet> {
        let mut hashes = Vec::new();
        for table in keyspace.tree.current_version().iter_tables() {
            let links = table.list_blob_file_references()?.unwrap_or_default();
            if stop.load(Ordering::Relaxed) || links.iter().all(|link| !self.ids.contains(&link.blob_file_id)) {
                continue;
            }
            for row in table.scan()? {
                let row = row?;
                if row.key.value_type == ValueType::Indirection && self.ids.contains(&file_of(&row.value)?) {
                    hashes.push(xxh3_64(&row.key.user_key));
                }
            }
        }
        hashes.sort_unstable();
        Ok(KeySet(hashes))
    }
}

/// The sorted hashes of some keys. A collision only moves one more row.
pub(super) struct KeySet(Vec<u64>);

impl KeySet {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.0.binary_search(&xxh3_64(key)).is_ok()
    }
}

fn stale_files(keyspace: &Keyspace) -> fjall::Result<BTreeMap<u64, StaleFile>> {
    let version = keyspace.tree.current_version();
    let mut files = BTreeMap::new();
    for (id, entry) in version.gc_stats().iter() {
        // fjall reveals the stale bytes only as the sum of a map.
        let mut single = FragmentationMap::default();
        single.insert(*id, *entry);
        files.insert(*id, StaleFile { stale_bytes: single.stale_bytes(), ..StaleFile::default() });
    }

    for table in version.iter_tables() {
        for link in table.list_blob_file_references()?.unwrap_or_default() {
            if let Some(file) = files.get_mut(&link.blob_file_id) {
                file.live_bytes += link.on_disk_bytes;
                file.live_rows += link.len;
            }
        }
    }
    Ok(files)
}

/// Returns the file in the address of a blob. An address begins with two varints: the offset and the file.
fn file_of(mut address: &[u8]) -> io::Result<u64> {
    let _offset = decode_varint(&mut address)?;
    Ok(decode_varint(&mut address)?)
}
