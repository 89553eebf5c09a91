//! Raises the format of a data directory before it receives data that older builds would misread.
//!
//! Tables change only through log entries and installed snapshots, and both pass through the log first. The feature
//! level in the node's own meta replica cannot serve as the trigger, because that replica may lag behind the
//! partitions.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Weak},
};

use abide_model::codec;

use crate::{
    DataDir, EntryKind, FjallState, LogBatch, LogEntry, LogStore, LogWrite, RecoveredLog, StateStore as _,
    StorageError, raise_format,
};

/// A log store that calls [`raise_format`] before the first write of a higher feature level.
pub struct FormatGuard<L> {
    log: L,
    path: PathBuf,
    /// The highest level that the format is known to cover.
    level: u32,
    snapshot_level: Box<dyn Fn() -> u32 + Send>,
    state: Weak<FjallState>,
}

impl<L> FormatGuard<L> {
    /// Wraps the log of `data`. `snapshot_level` returns an upper bound for the feature level of a snapshot that a peer
    /// has just sent.
    pub fn new(log: L, data: &DataDir, snapshot_level: impl Fn() -> u32 + Send + 'static) -> Self {
        let path = data.path().to_path_buf();
        let level = data.identity().format;
        Self { log, path, level, snapshot_level: Box::new(snapshot_level), state: Weak::new() }
    }

    /// Lets `state` use the encodings that the format covers, now and whenever it rises.
    #[must_use]
    pub fn with_state(self, state: &Arc<FjallState>) -> Self {
        state.set_level(self.level);
        Self { state: Arc::downgrade(state), ..self }
    }

    fn level_of(&self, write: &LogWrite) -> u32 {
        if write.reset.is_some_and(|reset| reset.start.index > 0) {
            return (self.snapshot_level)();
        }
        let commands = write.entries.iter().filter(|entry| entry.kind == EntryKind::Normal);
        commands.filter_map(|entry| entry.data.first().copied()).max().map_or(0, u32::from)
    }
}

impl<L: LogStore> LogStore for FormatGuard<L> {
    fn recover(&mut self, partition: u32) -> Result<RecoveredLog, StorageError> {
        self.log.recover(partition)
    }

    fn recover_behind(
        &mut self,
        partition: u32,
        applied: &mut dyn FnMut(u8) -> u64,
    ) -> Result<RecoveredLog, StorageError> {
        self.log.recover_behind(partition, applied)
    }

    fn entries(&self, partition: u32, low: u64, high: u64, max_bytes: u64) -> Result<Vec<LogEntry>, StorageError> {
        self.log.entries(partition, low, high, max_bytes)
    }

    fn commit(&mut self, batch: &LogBatch) -> Result<(), StorageError> {
        if self.level < codec::features()
            && let Some(level) = batch.writes.iter().map(|write| self.level_of(write)).max()
            && level > self.level
        {
            raise_format(&self.path, level)
                .map_err(|error| StorageError::io("raise the format of", &self.path, io::Error::other(error)))?;
            self.level = level;
            if let Some(state) = self.state.upgrade() {
                state.set_level(level);
            }
        }
        self.log.commit(batch)
    }

    fn compaction(&self) -> Option<crate::Compaction> {
        self.log.compaction()
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::{Expected, FjallStateSettings, LogPosition, LogReset, MemLog};

    fn guarded(snapshot_level: u32) -> (TempDir, FormatGuard<MemLog>) {
        let folder = tempfile::tempdir().unwrap();
        let expected = Expected {
            cluster: None,
            node: None,
            partitions: 1,
            cluster_id_if_new: "c".into(),
            node_id_if_new: 1,
            store_uuid_if_new: "u".into(),
        };
        let data = DataDir::open_or_create(folder.path(), &expected).unwrap();
        (folder, FormatGuard::new(MemLog::new(), &data, move || snapshot_level))
    }

    fn format(folder: &TempDir) -> u32 {
        DataDir::peek_identity(folder.path()).unwrap().unwrap().format
    }

    fn append(index: u64, kind: EntryKind, first_byte: u8) -> LogBatch {
        let entries = vec![LogEntry { index, term: 1, kind, data: vec![first_byte].into() }];
        LogBatch { writes: vec![LogWrite { entries, ..LogWrite::default() }], sync: true }
    }

    #[test]
    fn format_first_entry_of_level_9_raises_it() {
        let (folder, mut log) = guarded(9);
        let normal = EntryKind::Normal;
        let members = EntryKind::ConfChangeV2;
        for (index, kind, byte, expected) in
            [(1, normal, 8, 1), (2, members, 18, 1), (3, normal, 9, 9), (4, normal, 1, 9)]
        {
            log.commit(&append(index, kind, byte)).unwrap();
            assert_eq!(format(&folder), expected, "after entry {index}");
        }
    }

    #[test]
    fn format_installed_snapshot_raises_it_to_the_possible_level() {
        for (level, expected) in [(8, 1), (9, 9)] {
            let (folder, mut log) = guarded(level);
            let reset = Some(LogReset { start: LogPosition { index: 7, term: 1 }, generation: 1 });
            log.commit(&LogBatch { writes: vec![LogWrite { reset, ..LogWrite::default() }], sync: true }).unwrap();
            assert_eq!(format(&folder), expected);
        }
    }

    /// An older build may take over the directory until then.
    #[test]
    fn rows_before_the_format_rises_stay_plain() {
        let (folder, mut log) = guarded(9);
        let root = folder.path().join("state");
        let row = vec![1; 2_000];
        for level in [13, 14, 1] {
            let state = Arc::new(FjallState::open(&root, FjallStateSettings::default()).unwrap());
            log = log.with_state(&state);
            let index = log.recover(0).unwrap().last().index + 1;
            log.commit(&append(index, EntryKind::Normal, level)).unwrap();
            state.write(vec![([level].into(), Some(row.clone().into()))]).unwrap();
        }
        let db = fjall::Database::builder(root.join("engine")).open().unwrap();
        let stored = db.keyspace("state", Default::default).unwrap();
        assert_eq!([13, 14, 1].map(|level| *stored.get([level]).unwrap().unwrap() == *row), [true, false, false]);
    }

    #[test]
    fn entry_format_cannot_be_raised_is_not_written() {
        let (folder, mut log) = guarded(9);
        std::fs::create_dir(folder.path().join("IDENTITY.new")).unwrap();
        log.commit(&append(1, EntryKind::Normal, 9)).unwrap_err();
        assert_eq!(log.recover(0).unwrap().entries, []);
    }
}
