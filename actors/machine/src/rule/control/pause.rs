//! Pauses an invocation: no attempt starts until an operator resumes it.
//!
//! A running attempt is stopped. Its late messages are dropped, because a paused invocation accepts none and resuming
//! changes the attempt number.

use abide_model::effect::{Answer, Effect};
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{Empty, InvocationRow, Invocations, Status, TimerKey, Timers};
use abide_model::view::ReadError;

use super::word;
use crate::rule::{lease, permit, refusal, retries, start};
use crate::txn::Txn;

pub(super) fn pause(txn: &mut Txn<'_>, id: InvocationId, mut row: InvocationRow) -> Result<Answer, ReadError> {
    let could_wake = retries::take_wake(&mut row).is_some();
    if could_wake {
        permit::release_steps(txn, id, &mut row, |_| true);
    }
    match row.status {
        Some(Status::Running(_)) => {
            lease::note_loss(txn, id, &mut row)?;
            start::rest(txn, id, &mut row, Status::Paused(Empty {}));
            txn.emit(Effect::Abort { invocation: id, object: None });
            // Its code may still be running somewhere.
            return Ok(Answer::Appended);
        }
        Some(Status::BackingOff(due)) => {
            txn.delete::<Timers>(&TimerKey::retry(Millis(due), id));
        }
        Some(Status::Suspended(_)) => permit::release_steps(txn, id, &mut row, |_| true),
        Some(Status::Paused(_)) if could_wake => {}
        Some(Status::Paused(_)) => return Ok(Answer::Done),
        Some(Status::Scheduled(_) | Status::Queued(_)) | None => {
            return Ok(refusal::conflict(format!(
                "invocation {id} is {} and has no attempt that could be paused: cancel or kill it, or pause it when it runs",
                word(&row)
            )));
        }
    }
    permit::leave_queues(txn, id, &mut row);
    row.status = Some(Status::Paused(Empty {}));
    row.modified_at = txn.now().0;
    txn.put::<Invocations>(&id, &row);
    Ok(Answer::Done)
}
