//! Changes the start time of a delayed invocation. A time in the past starts it now.

use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{InvocationRow, Invocations, Status, TimerKey, Timers};
use abide_model::timer::TimerRule;
use abide_model::view::ReadError;

use super::word;
use crate::rule::{accept, refusal, repeating_timer, start};
use crate::txn::Txn;

pub(super) fn reschedule(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    execute_at: u64,
) -> Result<Answer, ReadError> {
    let Some(Status::Scheduled(before)) = row.status else {
        let text = format!("invocation {id} is {}, and only scheduled ones can be rescheduled", word(&row));
        return Ok(refusal::conflict(text));
    };
    let timer = |due| TimerKey::start(due, id);
    let due = Millis(execute_at);
    if due == Millis(before) {
        return Ok(Answer::Done);
    }
    if let Some(rule) = row.repeating_rule().cloned() {
        let moved = TimerRule { due: due.max(txn.now()).0, zone_offset: None, ..rule };
        repeating_timer::move_to(txn, id, &mut row, moved);
        return Ok(Answer::Done);
    }
    txn.delete::<Timers>(&timer(Millis(before)));
    row.modified_at = txn.now().0;
    if due > txn.now() {
        row.status = Some(Status::Scheduled(execute_at));
        txn.put::<Invocations>(&id, &row);
        start::set_timer(txn, timer(due));
    } else {
        let work = start::work(txn, id, &row)?;
        accept::admit(txn, id, &mut row, work)?;
    }
    Ok(Answer::Done)
}
