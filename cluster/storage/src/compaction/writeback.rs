//! Syncs the output of a merge in small chunks.
//!
//! fjall syncs a table only when it is complete, and a sync of the log then waits for the disk to write all of it.
//! fjall also blocks all reads of the store while it syncs the last table of a merge.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

/// Merged bytes between two syncs. A disk of 125 MB/s writes them in 17 ms.
const CHUNK_BYTES: usize = 2 << 20;
/// Number of tables to check. fjall does not name the table of a merge, and other workers may have begun newer ones.
const NEWEST_TABLES: usize = 6;

pub(super) struct Writeback {
    tables: PathBuf,
    unsynced_bytes: usize,
    /// The length of each table at its last sync, by id.
    synced: BTreeMap<u64, u64>,
}

impl Writeback {
    pub(super) fn new(tables: PathBuf) -> Self {
        Self { tables, unsynced_bytes: 0, synced: BTreeMap::new() }
    }

    /// Counts a merged row, and syncs the growing tables after each chunk.
    pub(super) fn advance(&mut self, bytes: usize) -> io::Result<()> {
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes < CHUNK_BYTES {
            return Ok(());
        }
        self.unsynced_bytes = 0;
        // Durability rests on fjall's own sync, so a file that cannot be listed or opened is skipped.
        let files = fs::read_dir(&self.tables).into_iter().flatten().flatten();
        let mut ids: Vec<u64> = files.filter_map(|file| file.file_name().to_str()?.parse().ok()).collect();
        ids.sort_unstable();
        for &id in ids.iter().rev().take(NEWEST_TABLES) {
            let Ok(table) = File::open(self.tables.join(id.to_string())) else { continue };
            let length = table.metadata()?.len();
            if self.synced.insert(id, length) != Some(length) {
                // The system may report a failed write only once, so the error must end the merge.
                table.sync_data()?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writeback_after_a_chunk_syncs_the_newest_tables() {
        let folder = tempfile::tempdir().unwrap();
        for id in 1..=12 {
            fs::write(folder.path().join(id.to_string()), "rows").unwrap();
        }
        let mut writeback = Writeback::new(folder.path().into());
        writeback.advance(CHUNK_BYTES - 1).unwrap();
        assert!(writeback.synced.is_empty());
        writeback.advance(1).unwrap();
        assert_eq!(writeback.synced, (7..=12).map(|id| (id, 4)).collect());
    }
}
