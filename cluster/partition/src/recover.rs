//! Reconciles the log with the state after a restart (rules P4, P5).
//!
//! The state may have been made durable before the log's newest commit index, so `applied > commit` is legal when the
//! log holds the applied entry. A log that does not hold it has lost data: the replica must not guess.

use abide_model::codec;
use abide_model::id::PartitionId;
use abide_model::table::AppliedRow;
use abide_storage::{EntryKind, HardState, RecoveredLog};

use crate::PartitionError;

/// Returns the level of new entries: the highest among the applied and the loaded ones, and at least [`codec::FLOOR`].
/// An entry proves that its level is in force, while the meta replica may not know the level again until it has a leader.
pub(crate) fn entry_version(log: &RecoveredLog, applied: &AppliedRow) -> u8 {
    let versions =
        log.entries.iter().filter(|entry| entry.kind == EntryKind::Normal).filter_map(|entry| entry.data.first());
    codec::entry_version(versions.map(|version| u32::from(*version)).fold(applied.entry_version, u32::max))
}

/// Returns the initial hard state, whose commit index covers every applied entry.
pub(crate) fn clamp(
    partition: PartitionId,
    log: &RecoveredLog,
    applied: &AppliedRow,
) -> Result<HardState, PartitionError> {
    if applied.index < log.start.index {
        return Err(PartitionError::StateBehindLog { partition, start: log.start.index, applied: applied.index });
    }
    let found = log.term(applied.index);
    if found != Some(applied.term) {
        return Err(PartitionError::LogBehindState {
            partition,
            applied: applied.index,
            applied_term: applied.term,
            last: log.last().index,
            found,
        });
    }
    let last = log.last();
    let mut hard_state = log.hard_state;
    // Entries are written before or with the commit index that covers them.
    if hard_state.commit > last.index {
        return Err(PartitionError::LogBehindState {
            partition,
            applied: hard_state.commit,
            applied_term: hard_state.term,
            last: last.index,
            found: None,
        });
    }
    hard_state.commit = hard_state.commit.max(applied.index);
    hard_state.term = hard_state.term.max(last.term);
    Ok(hard_state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_storage::{EntryKind, LogEntry, LogPosition};
    use bytes::Bytes;

    fn log(start: u64, terms: &[u64], commit: u64) -> RecoveredLog {
        let entries = (start + 1..)
            .zip(terms)
            .map(|(index, term)| LogEntry { index, term: *term, kind: EntryKind::Normal, data: Bytes::new() })
            .collect();
        RecoveredLog {
            start: LogPosition { index: start, term: u64::from(start > 0) },
            hard_state: HardState { term: 2, vote: 1, commit },
            entries,
            ..RecoveredLog::default()
        }
    }

    fn applied(index: u64, term: u64) -> AppliedRow {
        AppliedRow { index, term, ..AppliedRow::default() }
    }

    /// Applied entries are committed, even if the stored commit index is lower.
    #[test]
    fn commit_below_applied_is_raised() {
        let found = clamp(PartitionId(0), &log(0, &[1, 1, 2], 1), &applied(3, 2)).unwrap();
        assert_eq!(found, HardState { term: 2, vote: 1, commit: 3 });
        assert_eq!(clamp(PartitionId(0), &log(5, &[], 5), &applied(5, 1)).unwrap().commit, 5);
    }

    #[test]
    fn log_without_applied_entry_is_refused() {
        let lost = clamp(PartitionId(0), &log(0, &[1, 1], 1), &applied(3, 2));
        assert!(matches!(lost, Err(PartitionError::LogBehindState { applied: 3, last: 2, found: None, .. })));
        let other = clamp(PartitionId(0), &log(0, &[1, 1, 1], 1), &applied(3, 2));
        assert!(matches!(other, Err(PartitionError::LogBehindState { found: Some(1), .. })));
        let commit = clamp(PartitionId(0), &log(0, &[1], 4), &applied(1, 1));
        assert!(matches!(commit, Err(PartitionError::LogBehindState { .. })));
    }

    #[test]
    fn state_before_log_start_is_refused() {
        let lost = clamp(PartitionId(0), &log(5, &[1], 6), &applied(3, 1));
        assert!(matches!(lost, Err(PartitionError::StateBehindLog { start: 5, applied: 3, .. })));
    }
}
