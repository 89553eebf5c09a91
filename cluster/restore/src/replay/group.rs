//! One partition of a replay, and its place in the log.

use abide_model::codec;
use abide_model::command::Entry;
use abide_model::id::{Millis, PartitionId};
use abide_partition::{AppliedCommand, Replayer, decode_entry};
use abide_snapshot::{LogRun, Manifest, SavedEntry, SnapshotError};

use super::{LogSpool, ReplayObserver};
use crate::rewrite::checkpoint;
use crate::{RestoreError, error};

pub(crate) struct ReplayedGroup {
    /// The snapshot on which the replay began.
    pub(crate) base: Manifest,
    pub(crate) replayer: Replayer,
    /// The run that has `next` and `rest`.
    run: LogRun,
    pub(super) next: Option<NextEntry>,
    rest: std::vec::IntoIter<SavedEntry>,
}

pub(super) struct NextEntry {
    /// The time of day of its proposal.
    pub(super) time: Millis,
    pub(super) entry: Entry,
    term: u64,
    level: u8,
}

impl ReplayedGroup {
    pub(super) fn new(base: Manifest, replayer: Replayer) -> Self {
        Self { base, replayer, run: LogRun::default(), next: None, rest: Vec::new().into_iter() }
    }

    fn partition(&self) -> PartitionId {
        self.base.meta.partition
    }

    /// Fills `next`, unless the download has no further entry.
    pub(super) fn read_next(&mut self, spool: &mut LogSpool) -> Result<(), RestoreError> {
        if self.next.is_some() {
            return Ok(());
        }
        let index = self.replayer.applied().index;
        if self.rest.len() == 0
            && let Some(run) = spool.take(self.partition())?
        {
            let mut entries = run.entries()?;
            // The run overlaps the snapshot, or the upload of an earlier leader.
            entries.drain(..(index - run.after) as usize);
            self.rest = entries.into_iter();
            self.run = run;
        }
        let Some(SavedEntry { term, data }) = self.rest.next() else { return Ok(()) };
        let level = data.first().copied().unwrap_or(codec::VERSION);
        if u32::from(level) > codec::features() {
            return Err(RestoreError::NewerFeatures { found: level.into(), known: codec::features() });
        }
        let entry = if data.is_empty() { Ok(Entry::default()) } else { decode_entry(&data) };
        let entry = entry.map_err(|error| SnapshotError::Damaged {
            object: format!("entry {} of {}", index + 1, self.partition()),
            reason: error.to_string(),
        })?;
        self.next = Some(NextEntry { time: self.run.time_of(&entry), entry, term, level });
        Ok(())
    }

    /// Applies `next`, and writes the tables to the store once they exceed `overlay_bytes`.
    pub(super) fn apply_next(
        &mut self,
        overlay_bytes: usize,
        observer: &mut dyn ReplayObserver,
    ) -> Result<(), RestoreError> {
        let partition = self.partition();
        let Some(NextEntry { time, entry, term, level }) = self.next.take() else { return Ok(()) };
        let wants_commands = observer.wants_commands();
        let mut observe = |applied: AppliedCommand<'_>| observer.command(partition, time, applied);
        let observe: Option<&mut dyn FnMut(AppliedCommand<'_>)> =
            if wants_commands { Some(&mut observe) } else { None };
        self.replayer.apply(term, level, entry, observe).map_err(error::rows(partition))?;
        let applied = self.replayer.applied();
        if applied.index == self.run.last && self.run.state_hash.is_some_and(|hash| hash != applied.state_hash) {
            return Err(RestoreError::Diverged { partition, index: applied.index, time });
        }
        if self.replayer.tables().bytes() > overlay_bytes {
            checkpoint(self.replayer.tables_mut())?;
        }
        Ok(())
    }
}
