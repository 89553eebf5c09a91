//! Resumes an invocation: resets its failure count and starts an attempt, optionally on another version of the code.

use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{InvocationRow, Status, TimerKey, Timers};
use abide_model::view::ReadError;

use super::word;
use crate::rule::{postpone, refusal};
use crate::txn::Txn;

/// Returns the new pinned version. `None` keeps the pin, and an empty string removes it.
pub(super) fn version(pinned: Option<String>, requested: Option<&str>) -> Option<String> {
    match requested {
        None => pinned,
        Some(version) => (!version.is_empty()).then(|| version.to_owned()),
    }
}

pub(super) fn resume(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    requested: Option<&str>,
) -> Result<Answer, ReadError> {
    let wanted = version(row.version.clone(), requested);
    match row.status {
        Some(Status::Paused(_) | Status::Suspended(_)) => {}
        Some(Status::BackingOff(due)) => {
            txn.delete::<Timers>(&TimerKey::retry(Millis(due), id));
        }
        Some(Status::Running(_)) if wanted == row.version => return Ok(Answer::Done),
        Some(Status::Running(_)) => {
            return Ok(refusal::conflict(format!(
                "invocation {id} is running on another version of the code: pause it first"
            )));
        }
        Some(Status::Scheduled(_) | Status::Queued(_)) | None => {
            return Ok(refusal::not_started(format!(
                "invocation {id} is {} and has not started: it starts by itself when its time and its turn come",
                word(&row)
            )));
        }
    }
    row.version = wanted;
    // The retry policy starts again. An exhausted one would pause the invocation at its first failure.
    row.failures = 0;
    row.retries = None;
    postpone::retry(txn, id, &mut row)?;
    Ok(Answer::Done)
}
