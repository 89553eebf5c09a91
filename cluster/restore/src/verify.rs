//! Replays a restorable range from each cut to the next, as a restore would.

use std::path::Path;

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{CutIndex, LATEST, LogRange, Repository, SnapshotError};

use crate::RestoreError;
use crate::replay::{LogReplayOptions, Replay};

/// A part of a range that is sound throughout, or has one fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedPeriod {
    pub from: Millis,
    pub until: Millis,
    pub fault: Option<String>,
}

/// A fault that lasts until the next cut.
struct ReplayFault {
    after: Millis,
    reason: String,
}

/// Returns the sound and the damaged periods of `range`, oldest first. `folder` holds the temporary files of one cut
/// and its log at a time.
///
/// # Errors
/// Any error of the store or the folder. Damage is no error.
pub async fn verify(
    repository: &Repository,
    cuts: &CutIndex,
    range: LogRange,
    folder: &Path,
) -> Result<Vec<CheckedPeriod>, RestoreError> {
    let partitions = Vec::from_iter((0..repository.cluster().partitions).map(PartitionId).chain([PartitionId::META]));
    // These times include the cut's snapshot of meta, so the first may be slightly after the start of the range.
    let mut times = cuts.times_from(range.first_cut).filter(|time| *time >= range.from).peekable();
    let record_fault = match repository.visit_erasures::<SnapshotError>(range.from, |_| Ok(())).await {
        Err(error) if error.is_about_snapshot() => Some(format!("a record of erasures is unusable: {error}")),
        result => result.map(|()| None)?,
    };
    let mut periods = Vec::new();
    let mut from = range.from;
    let mut cut_at = times.next();
    while let Some(start) = cut_at {
        cut_at = times.next_if(|next| *next < range.until);
        let until = cut_at.unwrap_or(range.until).max(from);
        // The listed end ignores the damaged segments after it.
        let read_until = if cut_at.is_none() && range.is_open { LATEST } else { until };
        let options = LogReplayOptions { partitions: &partitions, from: start, until: read_until, folder };
        let fault = match first_fault(repository, options, until).await {
            Err(error @ (RestoreError::Diverged { .. } | RestoreError::NoCut { .. })) => {
                Some(ReplayFault { after: from, reason: error.to_string() })
            }
            result => result?,
        };
        let sound_until = fault.as_ref().map_or(until, |fault| fault.after.clamp(from, until));
        if fault.is_none() || sound_until > from {
            push(&mut periods, CheckedPeriod { from, until: sound_until, fault: record_fault.clone() });
        }
        if let Some(fault) = fault {
            push(&mut periods, CheckedPeriod { from: sound_until, until, fault: Some(fault.reason) });
        }
        from = until;
    }
    Ok(periods)
}

fn push(periods: &mut Vec<CheckedPeriod>, next: CheckedPeriod) {
    match periods.last_mut().filter(|last| last.fault == next.fault) {
        Some(last) => last.until = next.until,
        None => periods.push(next),
    }
}

/// The log must reach `end`.
async fn first_fault(
    repository: &Repository,
    options: LogReplayOptions<'_>,
    end: Millis,
) -> Result<Option<ReplayFault>, RestoreError> {
    let mut replay = Replay::open(repository, options, &mut ()).await?;
    replay.advance(LATEST, &mut ())?;
    let damaged = replay.passed().first().map(|passed| format!("{}: {}", passed.id, passed.reason));
    let absent = replay.tables(PartitionId::META).is_none().then(|| "meta has no snapshot".to_owned());
    if let Some(reason) = damaged.or(absent) {
        return Ok(Some(ReplayFault { after: Millis(0), reason }));
    }
    let hole =
        options.partitions.iter().filter_map(|partition| replay.hole_of(*partition)).min_by_key(|hole| hole.after);
    let hole = hole.map(|hole| ReplayFault { after: hole.after, reason: hole.to_string() });
    let reach = replay.reach().max(options.from);
    Ok(hole.or_else(|| (reach < end).then(|| ReplayFault { after: reach, reason: format!("the log ends at {reach}") })))
}
