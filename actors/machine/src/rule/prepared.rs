//! A prepared turn has run and keeps its key, but its record waits for a decision.
//!
//! The turn first reserves its unique values, and then invokes the next part of its transaction. The commit of the last
//! part decides the transaction. This is linear two-phase commit, with the mailbox as the lock.
//!
//! | event | it awaits a reservation | it awaits its successor |
//! |---|---|---|
//! | a success | requests the next one, invokes its successor, or commits | commits without further checks |
//! | a failure | aborts | aborts |
//! | an obstacle | drops its record, see [`postpone`] | drops its record, see [`postpone`] |
//! | cancel, kill, erasure | aborts | forwards the order, and may still commit |
//! | an operator's commit or abort | counts as the response | counts as the response |
//! | pause, resume | 409 | 409 |
//!
//! Nothing else may end a part that awaits its successor, because the successor may have committed.
//!
//! The restore of an object reserves its values like a turn. It has no successor, and fails at a rival's reservation.
//!
//! All transactions take their keys in the same order, so they cannot wait for each other in a cycle (decision 0036).

use abide_model::authorization::ResultOwner;
use abide_model::command::{Control, Form, OutboxBody, Outcome, OutcomeKind, Sink, Target, Turn, Verb};
use abide_model::effect::Answer;
use abide_model::erasure::erased;
use abide_model::error::CONFLICT;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::index::claim::Reservation;
use abide_model::protocol::{Code, Failure};
use abide_model::table::{Awaiting, InvocationRow, Objects, Prepared, Status};
use abide_model::transaction::{Obstacle, PreparedRow};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::edit::restore::StateRestore;
use super::index::unique;
use super::{postpone, refusal, removal, route, signal, start, transaction_part, turn_record, unique_claim};
use crate::txn::Txn;

/// Stores the checked record of a successful turn that holds its key, and sends its first request.
pub(crate) fn begin(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    record: Turn,
    reservations: Vec<Reservation>,
) -> Result<(), ReadError> {
    let changes_state = !record.changes.is_empty() || !record.collections.is_empty() || record.removal.is_some();
    if changes_state && transaction_part::of(&row).is_some_and(|part| !part.later.is_empty()) {
        let object = object_of(id, &row)?;
        let mut state = txn.get::<Objects>(&object)?.unwrap_or_default();
        state.holds_reads = true;
        txn.put::<Objects>(&object, &state);
    }
    start::rest(txn, id, &mut row, Status::Suspended(Awaiting::default()));
    let stored = PreparedRow { record, reservations, ..PreparedRow::default() };
    txn.insert::<Prepared>(&id, &stored);
    PreparedTurn { id, row: &row, stored }.proceed(txn)
}

/// Handles the response to the request with the number `completion`.
pub(crate) fn on_response(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    completion: u32,
    mut response: Outcome,
) -> Result<(), ReadError> {
    // An operator's order may have replaced this response.
    let turn = PreparedTurn::load(txn, id, row)?.filter(|turn| turn.stored.granted == completion);
    let Some(turn) = turn else { return Ok(()) };
    if let Some(reservation) = turn.stored.awaited_reservation()
        && let Some(OutcomeKind::Failure(failure)) = &mut response.kind
    {
        *failure = match Obstacle::take(failure) {
            Some(obstacle) => obstacle.mark(reservation.refusal()),
            None => reservation.refusal(),
        };
    }
    turn.decide(txn, response)
}

/// Applies an operator's decision in place of a response that a restore has lost.
pub(crate) fn resolve(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    verb: Verb,
) -> Result<Answer, ReadError> {
    let Some(turn) = PreparedTurn::load(txn, id, row)? else {
        return Ok(refusal::conflict(format!("invocation {id} is not prepared, so there is nothing to resolve")));
    };
    let response = match verb {
        Verb::Commit => Outcome::success(Bytes::new()),
        _ => Outcome::failure(Failure::coded(409, CONFLICT, "an operator aborted the prepared turn")),
    };
    turn.decide(txn, response).map(|()| Answer::Done)
}

/// Passes a cancellation or a kill on to the successor. Returns `false` if the invocation awaits none, and may end.
pub(crate) fn forward(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow, verb: Verb) -> Result<bool, ReadError> {
    let turn = PreparedTurn::load(txn, id, row)?.filter(|turn| turn.stored.awaited_reservation().is_none());
    let successor = transaction_part::of(row).and_then(|part| part.later.first()?.id());
    let (Some(mut turn), Some(successor)) = (turn, successor) else { return Ok(false) };
    if !std::mem::replace(&mut turn.stored.is_cancelled, true) {
        txn.put::<Prepared>(&id, &turn.stored);
        route::send(txn, OutboxBody::Control(Control::new(successor, verb)))?;
    }
    Ok(true)
}

/// Returns the refusal of an order that would run a prepared turn again.
pub(crate) fn refuse_order(id: InvocationId) -> Answer {
    refusal::conflict(format!(
        "invocation {id} has run and waits for its commit, so it cannot be paused or resumed: wait, or cancel it"
    ))
}

/// Removes the rows of a prepared turn that ends, and lets its object serve reads again.
pub(crate) fn forget(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let Some(turn) = PreparedTurn::load(txn, id, row)? else { return Ok(()) };
    txn.delete::<Prepared>(&id);
    let object = object_of(id, row)?;
    if let Some(mut state) = txn.get::<Objects>(&object)?.filter(|state| state.holds_reads) {
        state.holds_reads = false;
        txn.put::<Objects>(&object, &state);
    }
    unique::end_reservations(txn, &object, turn.stored.reservations);
    Ok(())
}

fn object_of(id: InvocationId, row: &InvocationRow) -> Result<ObjectId, ReadError> {
    let object = row.target.as_ref().and_then(Target::exclusive_object);
    object.ok_or_else(|| ReadError(format!("invocation {id} is prepared without a key")))
}

struct PreparedTurn<'a> {
    id: InvocationId,
    row: &'a InvocationRow,
    stored: PreparedRow,
}

impl<'a> PreparedTurn<'a> {
    fn load(txn: &Txn<'_>, id: InvocationId, row: &'a InvocationRow) -> Result<Option<Self>, ReadError> {
        if !row.is_prepared() {
            return Ok(None);
        }
        Ok(txn.get::<Prepared>(&id)?.map(|stored| Self { id, row, stored }))
    }

    /// Sends the next request, or commits if none is left.
    fn proceed(self, txn: &mut Txn<'_>) -> Result<(), ReadError> {
        let sink = Sink::new(self.id, self.row.incarnation, self.stored.granted, Code::PREPARED_DONE);
        if let Some(reservation) = self.stored.awaited_reservation() {
            let transaction = transaction_part::of(self.row).map_or(self.id, |part| part.transaction_id(self.id));
            return unique_claim::reserve(txn, reservation.value, &object_of(self.id, self.row)?, transaction, sink);
        }
        if transaction_part::invoke_successor(txn, self.id, self.row, sink)? {
            Ok(())
        } else {
            self.commit(txn, &Bytes::new())
        }
    }

    fn decide(mut self, txn: &mut Txn<'_>, response: Outcome) -> Result<(), ReadError> {
        self.add_owner(response.owner);
        match response.kind {
            Some(OutcomeKind::Failure(failure)) => self.abort(txn, failure),
            _ if self.stored.awaited_reservation().is_some() => {
                self.stored.granted += 1;
                txn.put::<Prepared>(&self.id, &self.stored);
                self.proceed(txn)
            }
            Some(OutcomeKind::Success(results)) => self.commit(txn, &results),
            None => self.commit(txn, &Bytes::new()),
        }
    }

    /// The result includes those of the later parts, so it is as private as any of them.
    fn add_owner(&mut self, of_successor: Option<Box<ResultOwner>>) {
        if let Some(mut later) = of_successor {
            let ResultOwner { is_private, allows_tokens, .. } = *later;
            let lives = std::mem::take(&mut later.lives);
            let owner = self.stored.record.outcome.get_or_insert_default().owner.get_or_insert(later);
            if is_private {
                owner.make_private(allows_tokens);
            }
            owner.lives.extend(lives);
        }
    }

    fn commit(self, txn: &mut Txn<'_>, of_successor: &Bytes) -> Result<(), ReadError> {
        if self.is_restore() {
            return self.commit_restore(txn);
        }
        let Self { id, row, stored: PreparedRow { record, .. } } = self;
        let object = object_of(id, row)?;
        let mut state = txn.get::<Objects>(&object)?.unwrap_or_default();
        state.holds_reads = false;
        // Only an erasure changes an object whose key is held. It follows this turn, so it covers these changes too.
        let is_erased = state.deleted && record.base != Some(state.version());
        turn_record::commit(txn, id, (!is_erased).then_some((&object, state)), &record, row.state_ttl_ms, &row.caller)?;
        if let (Some(removed), Some(target)) = (record.removal, &row.target) {
            removal::carry_out(txn, id, target, *removed)?;
        }
        let outcome = transaction_part::with_results(txn, row, record.outcome.unwrap_or_default(), of_successor);
        complete::complete(txn, id, row, outcome, EndCause::Flow, Record::Retained)
    }

    fn is_restore(&self) -> bool {
        self.row.target.as_ref().is_some_and(|target| target.form() == Form::Edit)
    }

    fn commit_restore(self, txn: &mut Txn<'_>) -> Result<(), ReadError> {
        let Self { id, row, stored } = self;
        let object = object_of(id, row)?;
        let restore = StateRestore::read(&object, &start::work(txn, id, row)?.input)
            .ok_or_else(|| ReadError(format!("the prepared edit {id} is no restore")))?;
        let outcome = restore.carry_out(txn, row, &stored.reservations)?;
        complete::complete(txn, id, row, outcome, EndCause::Edit, Record::Retained)
    }

    fn abort(self, txn: &mut Txn<'_>, mut failure: Failure) -> Result<(), ReadError> {
        let obstacle = Obstacle::take(&mut failure);
        if self.is_restore() {
            // An edit has no attempts that could back off, so it requests a released value again at once.
            if obstacle == Some(Obstacle::Release) {
                return self.proceed(txn);
            }
            let outcome = Outcome::failure(failure);
            return complete::complete(txn, self.id, self.row, outcome, EndCause::Edit, Record::Retained);
        }
        if self.stored.is_erased && obstacle.is_some() {
            // The next try would write its old argument to the erased key.
            failure = erased();
        }
        // A dead letter would keep the argument of the erased part.
        let is_erased = self.stored.is_erased || failure.metadata.starts_with(&erased().metadata);
        let mut owner = self.stored.record.outcome.and_then(|outcome| outcome.owner);
        if let Some(owner) = &mut owner {
            owner.has_no_effects = true;
        }
        // If the order has crossed an obstacle, only the order ends the transaction.
        let is_crossed = self.stored.is_cancelled && obstacle.is_some() && !is_erased;
        let outcome = if is_crossed { signal::cancelled() } else { Outcome::failure(failure) };
        let outcome = Outcome { owner, ..outcome };
        if self.stored.is_cancelled || is_erased {
            return complete::complete(txn, self.id, self.row, outcome, EndCause::Order, Record::Retained);
        }
        postpone::or_complete(txn, self.id, self.row, outcome, obstacle)
    }
}

#[cfg(test)]
mod tests;
