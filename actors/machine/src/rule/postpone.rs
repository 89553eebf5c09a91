//! Postpones a turn or a transaction that meets an [`Obstacle`], so that "not now" does not become its outcome.
//!
//! | obstacle | sent or scheduled | called |
//! |---|---|---|
//! | a busy key, missing code, a rival's reservation | tries again | fails |
//! | a held key | tries again | tries again for [`PART_WAIT_MS`], and then fails |
//! | held code, the build of a unique index, the release of a value | tries again | tries again |
//!
//! A later part ends, and passes the obstacle to its predecessor. The first part backs off outside of its mailbox, so
//! a postponed transaction holds no key. Any other turn keeps its key, so the requests of its object keep their order.
//! [`transaction_order`] keeps the order of sent transactions.

use std::ops::RangeInclusive;

use abide_model::command::{Next, Outcome, OutcomeKind, Priority, Target};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis};
use abide_model::limits::PART_WAIT_MS;
use abide_model::protocol::Failure;
use abide_model::table::{Failures, InvocationRow, Invocations, MailboxPosition, Objects, Status, TimerKey};
use abide_model::trace::SpanOutcome;
use abide_model::transaction::{DEADLOCK_NOTE, Obstacle, PartAddress};
use abide_model::view::ReadError;

use super::complete::{self, EndCause, Record};
use super::{call_cycle, erasure, id_reuse, mailbox, prepared, start, trace, transaction_order, transaction_part};
use crate::history;
use crate::txn::Txn;

/// The pauses of a sent or held transaction, in ms. They double with each try, and are long because thousands can wait.
const SENT_PAUSES_MS: RangeInclusive<u64> = 4_000..=30_000;
/// The pauses of a sent transaction after a [brief](is_brief) obstacle, in ms. Its whole line waits as long, so they
/// start short. They reach those of [`SENT_PAUSES_MS`] after seven tries.
const BRIEF_PAUSES_MS: RangeInclusive<u64> = 50..=30_000;
/// The pauses while a caller or the rest of a mailbox waits, in ms.
const AWAITED_PAUSES_MS: RangeInclusive<u64> = 50..=1_000;
/// The longest time that a later part waits for its key, in ms. The earlier keys are blocked meanwhile.
const PATIENCE_MS_MAX: u64 = 32 * PART_WAIT_MS;
/// The places of each lane that are searched for a cycle.
const SEARCHED_PLACES_MAX: usize = 256;

/// Ends a turn that holds its key with `failure`, unless it can try again after `obstacle`.
pub(crate) fn or_fail(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    failure: Failure,
    obstacle: Option<Obstacle>,
) -> Result<(), ReadError> {
    let obstacle = obstacle.filter(|_| txn.has_level(history::POSTPONED_TURNS));
    or_complete(txn, id, row, Outcome::failure(failure), obstacle)
}

/// As [`or_fail`], for an obstacle that only a cluster at [`history::POSTPONED_TURNS`] can report.
pub(crate) fn or_complete(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    mut outcome: Outcome,
    obstacle: Option<Obstacle>,
) -> Result<(), ReadError> {
    if let (Some(obstacle), Some(OutcomeKind::Failure(failure))) = (obstacle, &mut outcome.kind) {
        if transaction_part::of(row).is_some_and(|part| !part.is_first()) {
            *failure = obstacle.mark(std::mem::take(failure));
        } else if let Some(due) = next_try(txn, id, row, failure, obstacle)? {
            let mut row = row.clone();
            if is_sent(&row) && matches!(obstacle, Obstacle::BusyKey | Obstacle::HeldKey) {
                explain_deadlock(&row, failure);
                adjust_patience(txn, &mut row, failure, obstacle)?;
            } else if is_first_overtaken(&row, failure, obstacle) {
                row.target.get_or_insert_default().part.get_or_insert_default().patience_ms = PART_WAIT_MS;
            }
            row.awaits_code = obstacle == Obstacle::MissingCode && txn.has_level(history::CODE_WAKES);
            return back_off(txn, id, row, failure, due);
        } else {
            return id_reuse::end_obstructed(txn, id, row, outcome);
        }
    }
    complete::complete(txn, id, row, outcome, EndCause::Flow, Record::Retained)
}

/// Extends a failure that names the key's holder, if that holder awaits the transaction.
///
/// The transaction still tries again, because the holder's wait may have a timeout.
fn explain_deadlock(row: &InvocationRow, failure: &mut Failure) {
    let mut waiters = row.sinks.iter().filter_map(|sink| InvocationId::from_bytes(&sink.caller));
    if waiters.any(|waiter| failure.message.contains(&waiter.to_string())) {
        failure.message.push_str(DEADLOCK_NOTE);
    }
}

pub(crate) fn is_sent(row: &InvocationRow) -> bool {
    row.one_way || !row.schedule.is_empty()
}

/// Returns whether a transaction that has yielded to one holder now meets another. Its next try queues for the key.
fn is_first_overtaken(row: &InvocationRow, failure: &Failure, obstacle: Obstacle) -> bool {
    obstacle == Obstacle::HeldKey
        && transaction_part::of(row).is_some_and(|link| link.patience_ms == 0)
        // The stored failure may end with the explanation of a deadlock.
        && row.last_failure.as_ref().is_some_and(|last| !last.message.starts_with(&failure.message))
}

/// Returns whether `obstacle` often passes within a second. A busy key has already outlasted a wait of seconds, and
/// each further try would block the earlier keys for as long again.
fn is_brief(obstacle: Obstacle) -> bool {
    matches!(obstacle, Obstacle::HeldKey | Obstacle::Reservation | Obstacle::Release)
}

/// Returns `None` if the caller receives the failure instead.
fn next_try(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    failure: &Failure,
    obstacle: Obstacle,
) -> Result<Option<Millis>, ReadError> {
    let now = txn.now();
    if is_first_overtaken(row, failure, obstacle) {
        return Ok(Some(now.plus(*AWAITED_PAUSES_MS.start())));
    }
    let history = txn.get::<Failures>(&id)?;
    let tries = history.as_ref().map_or(0, |history| history.total);
    let is_patient = is_sent(row) || obstacle == Obstacle::HeldCode;
    let pauses = if !is_patient || transaction_part::of(row).is_none() {
        AWAITED_PAUSES_MS
    } else if is_brief(obstacle) && txn.has_level(history::BRIEF_OBSTACLES) {
        BRIEF_PAUSES_MS
    } else {
        SENT_PAUSES_MS
    };
    let pause = pauses.start().saturating_mul(2_u64.saturating_pow(tries)).min(*pauses.end());
    // Rivals would otherwise meet again at every try.
    let jitter = u64::try_from(id.unique % u128::from(pause / 2)).unwrap_or_default();
    let due = now.plus(pause - jitter);
    if is_patient || matches!(obstacle, Obstacle::IndexBuild | Obstacle::Release) {
        return Ok(Some(due));
    }
    let deadline = history.map_or(now, |history| Millis(history.since())).plus(PART_WAIT_MS);
    Ok((obstacle == Obstacle::HeldKey && now < deadline).then(|| due.min(deadline)))
}

/// Doubles the patience of a transaction that others have overtaken, so that a key which is never idle cannot starve
/// it. The failure names the key's holder, so one long flow causes no growth.
///
/// A cycle resets the patience, because a longer wait would only prolong the deadlock.
fn adjust_patience(
    txn: &Txn<'_>,
    row: &mut InvocationRow,
    failure: &Failure,
    obstacle: Obstacle,
) -> Result<(), ReadError> {
    let Some(target) = &mut row.target else { return Ok(()) };
    let is_cycle = obstacle == Obstacle::BusyKey && blocks_later_holder(txn, target)?;
    let Some(link) = &mut target.part else { return Ok(()) };
    if is_cycle {
        link.patience_ms = PART_WAIT_MS;
    } else if row.last_failure.as_ref().is_some_and(|last| last != failure) {
        let age = txn.now().0.saturating_sub(row.created_at.max(row.execute_at));
        link.patience_ms =
            link.patience_ms.max(PART_WAIT_MS).saturating_mul(2).min(age).clamp(PART_WAIT_MS, PATIENCE_MS_MAX);
    }
    Ok(())
}

/// Returns whether a flow holds the key of a later part, and has a call in the mailbox of the `first` part.
fn blocks_later_holder(txn: &Txn<'_>, first: &Target) -> Result<bool, ReadError> {
    let Some(object) = first.exclusive_object() else { return Ok(false) };
    let state = txn.get::<Objects>(&object)?.unwrap_or_default();
    let later: Vec<_> = first.later_parts().iter().map(PartAddress::target).collect();
    for class in Priority::ORDER {
        let lane = state.lane(class);
        for seq in (lane.head..lane.tail).take(SEARCHED_PLACES_MAX) {
            if let Some(id) = mailbox::at(txn, &object, MailboxPosition { class, seq })?
                && let Some(call) = txn.get::<Invocations>(&id)?
                && later.iter().any(|part| call_cycle::holder_of_key(&call.chain, part).is_some())
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn back_off(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    failure: &Failure,
    due: Millis,
) -> Result<(), ReadError> {
    prepared::forget(txn, id, &row)?;
    transaction_part::forget_deadline(txn, id, &row)?;
    if let Some(target) = row.target.as_ref().filter(|target| target.part.is_some() && !row.has_failures) {
        // An older build may have accepted the transaction without listing it.
        erasure::results::list(txn, id, target);
    }
    // A queued turn runs without a start, so its first try has no number yet.
    if row.attempt == 0 {
        start::count_attempt(txn, &mut row);
    }
    let next = Next::RetryAfter(due.0 - txn.now().0);
    start::remember_failure(txn, id, &mut row, Some(failure.clone()), Some(next))?;
    row.last_failure = Some(failure.clone());
    trace::end_attempt(txn, id, &mut row, SpanOutcome::Failure(failure.code));
    transaction_order::on_postponed(txn, id, &row)?;
    step_aside(txn, id, row, Status::BackingOff(due.0))
}

/// Makes a turn wait in `status`. A part also frees its key.
pub(super) fn step_aside(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    status: Status,
) -> Result<(), ReadError> {
    let freed = transaction_part::of(&row).and(mailbox::place(&row));
    if freed.is_some() {
        row.mailbox_seq = None;
    }
    start::rest(txn, id, &mut row, status);
    if let Some(Status::BackingOff(due)) = row.status {
        start::set_timer(txn, TimerKey::retry(Millis(due), id));
    }
    let object = row.target.as_ref().and_then(Target::exclusive_object);
    txn.emit(Effect::Abort { invocation: id, object: object.clone() });
    match object.zip(freed) {
        Some((object, place)) => mailbox::leave(txn, &object, place, false),
        None => Ok(()),
    }
}

/// Continues an invocation that is backing off, paused or parked. A transaction queues for its first key again.
pub(crate) fn retry(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) -> Result<(), ReadError> {
    if transaction_part::of(row).is_none() || row.mailbox_seq.is_some() {
        start::start(txn, id, row);
        return Ok(());
    }
    start::count_attempt(txn, row);
    row.awaits_code = false;
    // Its own deadline and the patience of its rivals count from this try.
    row.started_at = txn.now().0;
    row.modified_at = txn.now().0;
    let work = start::work(txn, id, row)?;
    transaction_part::admit(txn, id, row, work)
}
