//! The second keyspace of the state store, which holds the rows of [`Results`] and their *index*, [`Completions`].
//!
//! Results are large, never change, and expire in the order of their keys. Their bodies therefore go to blob files, and
//! fjall's merges move only keys and addresses. The first result creates the keyspace, so older builds can open a store
//! that has none.
//!
//! The index has many tiny rows with random keys. In the main keyspace, they would fill the first level, which every
//! merge of changed objects rewrites. Builds below [`INDEX_LEVEL`] look for them only there, though. A row of the index
//! therefore stays in the keyspace in which it was created, and reads cover both. No key is in both at once.
//!
//! Each batch with results writes the same *stamp* to both keyspaces. The stamp has two purposes:
//!
//! * fjall reads a lost keyspace as empty, and flushes each keyspace on its own. Different stamps prove that one of
//!   them has lost batches.
//! * fjall deletes a journal only if the tables have a row that is as new as its last write. A merge that drops the last
//!   tombstones would otherwise keep all later journals.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use abide_model::table::{Completions, Results, Table as _};
use fjall::{AbstractTree as _, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch};
use prost::Message;

use crate::database::{Database, keyspace_options};
use crate::reclaim::Reclaimer;
use crate::{StorageError, files, large_rows, row, tuning};

pub(crate) const NAME: &str = "results";
/// No table has the tag 0xFF, and scans skip this key.
pub(crate) const STAMP_KEY: &[u8] = b"\xff\xff\xffstamp";

/// The format of a data folder from which this keyspace takes the new rows of the index.
pub(crate) const INDEX_LEVEL: u32 = 17;
/// The tables that this keyspace holds.
pub(crate) const TAGS: [u8; 2] = [Completions::TAG, Results::TAG];
/// Tombstones that an open may pass in search of a row of the index. This many take about 0.1 s.
const PASSED_TOMBSTONES_MAX: u64 = 250_000;

/// The partition and generation of a key, and the tag of its table.
pub(crate) type TablePrefix = [u8; 3];

#[inline]
pub(crate) fn is_result(key: &[u8]) -> bool {
    matches!(key, [_, _, Results::TAG, ..])
}

#[inline]
pub(crate) fn is_in_index(key: &[u8]) -> bool {
    matches!(key, [_, _, Completions::TAG, ..])
}

/// Returns the bounds of the table with `tag` in the partition and generation of `key`.
pub(crate) fn bounds_beside(key: &[u8], tag: u8) -> Option<(TablePrefix, TablePrefix)> {
    let &[high, low] = key.first_chunk()?;
    Some(([high, low, tag], [high, low, tag + 1]))
}

/// Returns whether a row of this keyspace can have a key in `from..to`.
#[inline]
pub(crate) fn may_lie_in(from: &[u8], to: &[u8]) -> bool {
    TAGS.into_iter().any(|tag| table_may_lie_in(tag, from, to))
}

#[inline]
fn table_may_lie_in(table: u8, from: &[u8], to: &[u8]) -> bool {
    let prefix = match *from {
        [] => Some(0),
        [high] => Some(u16::from_be_bytes([high, 0])),
        [_, _, tag, ..] if tag == table => return from < to,
        [high, low, tag, ..] if tag > table => u16::from_be_bytes([high, low]).checked_add(1),
        [high, low, ..] => Some(u16::from_be_bytes([high, low])),
    };
    let Some([high, low]) = prefix.map(u16::to_be_bytes) else { return false };
    [high, low, table].as_slice() < to
}

/// Returns `false` only if `main` has no row of the index. It seeks twice in each partition and generation.
pub(crate) fn may_have_index(main: &Keyspace) -> fjall::Result<bool> {
    if main.tree.tombstone_count() > PASSED_TOMBSTONES_MAX {
        return Ok(true);
    }
    let mut unsearched = Some(0_u16);
    while let Some(from) = unsearched
        && let Some(row) = main.range(from.to_be_bytes()..).next()
    {
        let key = row.key()?;
        let [high, low] = [0, 1].map(|at| key.get(at).copied().unwrap_or_default());
        if main.prefix([high, low, Completions::TAG]).next().is_some() {
            return Ok(true);
        }
        unsearched = u16::from_be_bytes([high, low]).checked_add(1);
    }
    Ok(false)
}

/// Returns the folder of the results in a store that may be closed, or `None` if it has only one keyspace.
///
/// fjall numbers the folders in the order of their creation, and skips a number after an interrupted one.
pub(crate) fn folder(engine: &Path) -> io::Result<Option<PathBuf>> {
    let keyspaces = engine.join("keyspaces");
    let entries = match fs::read_dir(&keyspaces) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        listed => listed?,
    };
    let mut ids = Vec::new();
    for entry in entries {
        let id = entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok());
        // Folder 0 holds fjall's own list of keyspaces.
        ids.extend(id.filter(|id| *id > 0));
    }
    let newest = ids.iter().max().filter(|_| ids.len() > 1);
    Ok(newest.map(|id| keyspaces.join(id.to_string())))
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StampRow {
    /// The number of batches that have changed this keyspace.
    #[prost(uint64, tag = "1")]
    batches: u64,
    /// Bytes of the results that were deleted since the last merge of all tables.
    #[prost(uint64, tag = "2")]
    deleted_bytes: u64,
}

pub(crate) struct ResultKeyspace {
    pub(crate) keyspace: Keyspace,
    pub(crate) reclaimer: Reclaimer,
    /// Held during a commit, so that the newest stamp is written last.
    stamp: Mutex<StampRow>,
}

impl ResultKeyspace {
    /// Opens the keyspace if it exists. Fails unless both keyspaces have the same stamp.
    pub(crate) fn open(database: &Database) -> Result<Option<Self>, StorageError> {
        let dir = &database.store_dir.dir;
        let existing =
            database.db.keyspace_exists(NAME).then(|| database.db.keyspace(NAME, KeyspaceCreateOptions::default));
        let keyspace = existing.transpose().map_err(|error| database.read_error(error))?;

        let read_stamp = |keyspace: &Keyspace| match keyspace.get(STAMP_KEY) {
            Ok(Some(value)) => row::open_envelope::<StampRow>("stamp", value.into()),
            Ok(None) => Ok(StampRow::default()),
            Err(error) => Err(database.read_error(error)),
        };
        let expected = read_stamp(&database.keyspace)?;
        let stamp = keyspace.as_ref().map(read_stamp).transpose()?.unwrap_or_default();
        if stamp != expected {
            let reason = format!(
                "the results end at batch {}, but the other tables expect batch {}",
                stamp.batches, expected.batches
            );
            return Err(StorageError::GuardDamaged { path: dir.join("keyspaces"), reason });
        }

        let Some(keyspace) = keyspace else { return Ok(None) };
        // The process that created the keyspace may have ended before this step.
        sync_names(&keyspace).map_err(|error| StorageError::io("sync", keyspace.path(), error))?;
        Ok(Some(Self { keyspace, reclaimer: Reclaimer::default(), stamp: Mutex::new(stamp) }))
    }

    /// Durably creates the keyspace. After a crash in here, the next open finds it empty or removes its files.
    pub(crate) fn create(db: &fjall::Database, memtable_bytes: u64) -> fjall::Result<Self> {
        let options = || tuning::tuned(NAME, large_rows::separation_of_results(keyspace_options(memtable_bytes)));
        let keyspace = db.keyspace(NAME, options)?;
        sync_names(&keyspace)?;
        Ok(Self { keyspace, reclaimer: Reclaimer::default(), stamp: Mutex::default() })
    }

    /// Commits `rows` with the next stamp. They delete `deleted_bytes` of results.
    pub(crate) fn commit(&self, mut rows: OwnedWriteBatch, main: &Keyspace, deleted_bytes: u64) -> fjall::Result<()> {
        let mut stamp = self.lock_stamp();
        stamp.batches += 1;
        stamp.deleted_bytes += deleted_bytes;

        let value = row::envelope(&*stamp);
        rows.insert(main, STAMP_KEY, value.clone());
        rows.insert(&self.keyspace, STAMP_KEY, value);
        rows.commit()
    }

    /// Returns the size of the row with `key`. In the index it counts only the key, because the value is usually tiny
    /// and lies at a random place on the disk.
    pub(crate) fn row_bytes(&self, key: &[u8]) -> fjall::Result<u64> {
        let value_bytes = if is_in_index(key) { Some(0) } else { self.keyspace.size_of(key)? };
        Ok(value_bytes.map_or(0, |bytes| u64::from(bytes) + key.len() as u64))
    }

    /// Returns an upper bound for the bytes of deleted results that no merge has found yet.
    pub(crate) fn deleted_bytes(&self) -> u64 {
        self.lock_stamp().deleted_bytes
    }

    /// Records that a merge of all tables has found `bytes` of [`Self::deleted_bytes`].
    pub(crate) fn forget_deleted(&self, bytes: u64) {
        self.lock_stamp().deleted_bytes -= bytes;
    }

    fn lock_stamp(&self) -> MutexGuard<'_, StampRow> {
        self.stamp.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the names of a keyspace's folder and of its blob folder durable, which fjall omits.
fn sync_names(keyspace: &Keyspace) -> io::Result<()> {
    keyspace.path().ancestors().take(2).try_for_each(files::sync_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_may_hold_a_result_only_if_it_contains_such_a_key() {
        let bytes = [0, 2, Completions::TAG, Completions::TAG + 1, Results::TAG, Results::TAG + 1, 0xFF];
        let mut bounds = vec![Vec::new()];
        for length in 0..4 {
            let shorter: Vec<Vec<u8>> = bounds.iter().filter(|key| key.len() == length).cloned().collect();
            let allowed = if length == 2 { &bytes[..] } else { &[0, 1, 0xFF] };
            bounds.extend(shorter.iter().flat_map(|key| allowed.iter().map(|byte| [key, &[*byte][..]].concat())));
        }
        // The first result from a bound on is the bound itself, or starts a table.
        let starts = (0..=u16::MAX).flat_map(|prefix| TAGS.map(|tag| [&prefix.to_be_bytes()[..], &[tag]].concat()));
        let mut results: std::collections::BTreeSet<Vec<u8>> = starts.collect();
        results.extend(bounds.iter().filter(|key| is_result(key) || is_in_index(key)).cloned());

        for from in &bounds {
            let first = results.range(from.clone()..).next();
            for to in &bounds {
                assert_eq!(may_lie_in(from, to), first.is_some_and(|first| first < to), "{from:?}..{to:?}");
            }
        }
    }

    #[test]
    fn stamp_encoding_is_stable() {
        assert_eq!(row::envelope(&StampRow { batches: 3, deleted_bytes: 300 }), [1, 8, 3, 16, 172, 2][..]);
    }
}
