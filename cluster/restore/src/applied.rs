//! The applied position and members with which a restored partition starts.

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::limits::NUMBERS_SKIPPED_MIN;
use abide_model::table::{Applied, AppliedRow, Table};
use abide_model::view::View as _;
use abide_snapshot::{Manifest, SnapshotError};
use abide_storage::{HardState, LogPosition, LogReset, LogWrite, Overlay, Owner, StateStore, load_rows};

use crate::{RestoreError, error};

/// Terms that a restore skips at least. The number is small, because an activation's id holds only 24 bits of the term.
pub(crate) const TERMS_SKIPPED_MIN: u64 = 1 << 10;

/// The one replica of a restored partition: the first one of the founding node.
pub(crate) fn founder() -> u64 {
    ReplicaId::first(NodeId(1)).to_u64()
}

/// Reads the loaded applied row and checks it against the manifest.
pub(crate) fn read(view: &Overlay, manifest: &Manifest) -> Result<AppliedRow, RestoreError> {
    let partition = manifest.meta.partition;
    let row = view.get::<Applied>(&()).map_err(error::rows(partition))?.unwrap_or_default();
    check(row, manifest)
}

/// Returns `row` if it matches the manifest.
pub(crate) fn check(row: AppliedRow, manifest: &Manifest) -> Result<AppliedRow, RestoreError> {
    let meta = &manifest.meta;
    if (row.index, row.term, row.log_time, row.state_hash) == (meta.index, meta.term, meta.log_time.0, meta.state_hash)
    {
        return Ok(row);
    }
    let reason = format!("its rows have index {}, but its manifest has {}", row.index, meta.index);
    Err(SnapshotError::Damaged { object: manifest.id().to_string(), reason }.into())
}

/// Returns whether a snapshot is the copy of a folder whose replica had peers. They may have continued without it, so
/// only its log time counts.
pub(crate) fn may_lag(row: &AppliedRow, manifest: &Manifest) -> bool {
    manifest.meta.cut == 0 && row.voters.len() + row.learners.len() > 1
}

/// Returns how many state versions and numbers of dead letters the restore with this `nonce` skips.
pub(crate) fn numbers_skipped(nonce: u64) -> u64 {
    NUMBERS_SKIPPED_MIN + nonce % NUMBERS_SKIPPED_MIN
}

/// Skips the state versions that the lost period may have used, so that a conditional edit cannot mistake a new state
/// for a lost one.
///
/// The version that a flow or an operator writes exceeds `forgotten_version`, and that of a turn names its term. The
/// random `nonce` separates two restores of one snapshot.
pub(crate) fn skip_lost_versions(row: AppliedRow, nonce: u64) -> AppliedRow {
    AppliedRow {
        forgotten_version: row.forgotten_version + numbers_skipped(nonce),
        term: row.term + TERMS_SKIPPED_MIN + nonce % TERMS_SKIPPED_MIN,
        ..row
    }
}

/// Makes the founding node the only member.
pub(crate) fn alone(row: AppliedRow, position: LogPosition) -> AppliedRow {
    AppliedRow {
        index: position.index,
        term: position.term,
        voters: vec![founder()],
        learners: Vec::new(),
        voters_outgoing: Vec::new(),
        learners_next: Vec::new(),
        auto_leave: false,
        // The new cluster's own feature level decides.
        entry_version: 0,
        last_purge: 0,
        ..row
    }
}

pub(crate) fn write(store: &dyn StateStore, partition: PartitionId, row: &AppliedRow) -> Result<(), RestoreError> {
    let row = (Applied::encode_key(&()).to_vec().into(), Applied::encode_value(row));
    Ok(load_rows(store, partition.0, 0, [row])?)
}

/// Returns the write that starts the founder's log after `start`.
pub(crate) fn log(partition: PartitionId, start: LogPosition) -> LogWrite {
    LogWrite {
        partition: partition.0,
        reset: Some(LogReset { start, generation: 0 }),
        owner: Some(Owner { replica: founder(), removed: false }),
        hard_state: Some(HardState { term: start.term, vote: 0, commit: start.index }),
        ..LogWrite::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_row_has_only_the_founder() {
        let row = AppliedRow {
            index: 70,
            term: 4,
            log_time: 9,
            leader_term: 4,
            state_hash: 5,
            voters: vec![1, 2, 3],
            learners: vec![4],
            last_incarnation: 6,
            forgotten_version: 7,
            voters_outgoing: vec![2, 3, 5],
            learners_next: vec![5],
            auto_leave: true,
            cut: 0,
            listed: true,
            entry_version: 12,
            last_purge: 60,
        };
        let alone = alone(row.clone(), LogPosition { index: 90, term: 5 });
        assert_eq!((alone.index, alone.term, alone.voters.as_slice()), (90, 5, [1].as_slice()));
        assert!(alone.learners.is_empty() && alone.voters_outgoing.is_empty() && alone.learners_next.is_empty());
        assert!(!alone.auto_leave);
        let kept = |row: &AppliedRow| {
            (row.log_time, row.leader_term, row.state_hash, row.last_incarnation, row.forgotten_version, row.listed)
        };
        assert_eq!(kept(&alone), kept(&row));
    }
}
