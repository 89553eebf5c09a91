//! [Occupied objects](abide_model::occupancy).
//!
//! An `occupied` turn receives `true` and `false` alternately, and each new object begins with `true`. All its runs
//! therefore queue with normal priority, even in a full mailbox. They name no caller, so `authorize` lets them pass.
//!
//! | event | result |
//! |---|---|
//! | the row already agrees with the command | nothing |
//! | the key has no state, or is being erased | `true` is ignored, and `false` only removes the row |
//! | another occupied handler of the object has the same turn, as after a rename | only the row changes |
//! | [`WAITING_TURNS_MAX`] runs wait for the key | the row changes, and the newest run is withdrawn |
//! | otherwise | the row changes, and the turn enters the mailbox |
//! | the object is deleted, cleared, erased or expires | its rows and its waiting turns end |
//! | an operator restores the object | its waiting turns end, and new ones receive the difference to the restored state |

use abide_model::command::{Access, Form, Invoke, Occupy, Target};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, ObjectId, PartitionKey};
use abide_model::occupancy::{OccupiedTurnsRow, WAITING_TURNS_MAX};
use abide_model::table::{InvocationRow, Invocations, Objects, Occupancies, OccupancyKey, OccupancyRow, OccupiedTurns};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::{accept, control, erasure, mailbox, new_id, refusal, route, signal, start, state};
use crate::txn::Txn;

pub(crate) fn carry_out(txn: &mut Txn<'_>, command: &Occupy) -> Result<Answer, ReadError> {
    let Some((target, object)) = command.target.as_ref().and_then(|target| Some((target, target.object()?))) else {
        return Ok(refusal::invalid("the presence handler has no key"));
    };
    let key = OccupancyKey { object, handler: target.handler.clone() };
    let stored = txn.get::<Occupancies>(&key)?;
    if stored.is_some() == command.is_occupied {
        return Ok(Answer::Done);
    }

    // A turn would create the object again.
    if erasure::is_active(txn, target) || state::names(txn, &key.object)?.is_empty() {
        if stored.is_some() {
            txn.delete::<Occupancies>(&key);
        }
        return Ok(Answer::Done);
    }

    // Only a turn that has received `true` receives `false`.
    let recorded_turn = stored.as_ref().map_or(&command.turn, |row| &row.turn);
    let has_turn = !command.turn.is_empty() && !recorded_turn.is_empty();
    let mut listed = unfinished_turns(txn, &key.object)?;
    if has_turn && !is_shared(txn, &key, recorded_turn)? {
        let invoke = match request(txn, &key.object, command)? {
            Ok(invoke) => invoke,
            Err(refused) => return Ok(refused),
        };
        queue(txn, &key.object, &mut listed, &command.turn, invoke)?;
    }

    txn.put::<OccupiedTurns>(&key.object, &listed);
    if command.is_occupied {
        txn.put::<Occupancies>(&key, &OccupancyRow { turn: command.turn.clone() });
    } else {
        txn.delete::<Occupancies>(&key);
    }
    Ok(Answer::Done)
}

/// Tells the objects that this command has restored how their rooms have changed since their earlier state.
#[inline]
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    while let Some((object, departures)) = txn.restored_objects.pop() {
        compare_with_earlier(txn, &object, &departures)?;
        route::settle(txn)?;
    }
    Ok(())
}

/// `departures` has a command for each turn that had received `true` in the restored state.
#[cold]
fn compare_with_earlier(txn: &mut Txn<'_>, object: &ObjectId, departures: &[Occupy]) -> Result<(), ReadError> {
    // The restore has overtaken these runs, and their arguments continue the replaced state.
    let listed = txn.get::<OccupiedTurns>(object)?.unwrap_or_default();
    withdraw_all(txn, &listed)?;

    // The leader follows a room with members, so it reports a deleted row again.
    let mut agreeing_turns = Vec::new();
    for key in keys_of(txn, object)? {
        let turn = txn.get::<Occupancies>(&key)?.unwrap_or_default().turn;
        if departures.iter().any(|departure| departure.turn == turn) {
            agreeing_turns.push(turn);
        } else {
            txn.delete::<Occupancies>(&key);
        }
    }

    // It does not follow an empty room.
    for departure in departures {
        if agreeing_turns.contains(&departure.turn) {
            continue;
        }
        let handler = departure.target.clone().unwrap_or_default().handler;
        let key = OccupancyKey { object: object.clone(), handler };
        txn.put::<Occupancies>(&key, &OccupancyRow { turn: departure.turn.clone() });
        if carry_out(txn, departure)? != Answer::Done {
            txn.delete::<Occupancies>(&key);
        }
        agreeing_turns.push(departure.turn.clone());
    }
    Ok(())
}

/// Returns the occupied handlers of `object`.
fn keys_of(txn: &Txn<'_>, object: &ObjectId) -> Result<Vec<OccupancyKey>, ReadError> {
    let (from, to) = OccupancyKey::bounds_of(object);
    txn.keys::<Occupancies>(&from, &to)
}

/// Returns whether another occupied handler of the object has `turn`.
fn is_shared(txn: &Txn<'_>, own: &OccupancyKey, turn: &str) -> Result<bool, ReadError> {
    for key in keys_of(txn, &own.object)? {
        if key != *own && txn.get::<Occupancies>(&key)?.is_some_and(|row| row.turn == turn) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn listed_turn(txn: &Txn<'_>, id: &[u8]) -> Result<Option<(InvocationId, InvocationRow)>, ReadError> {
    let Some(id) = InvocationId::from_bytes(id) else { return Ok(None) };
    Ok(txn.get::<Invocations>(&id)?.map(|row| (id, row)))
}

fn unfinished_turns(txn: &Txn<'_>, object: &ObjectId) -> Result<OccupiedTurnsRow, ReadError> {
    let mut turns = Vec::new();
    for id in txn.get::<OccupiedTurns>(object)?.unwrap_or_default().turns {
        if listed_turn(txn, &id)?.is_some() {
            turns.push(id);
        }
    }
    Ok(OccupiedTurnsRow { turns })
}

/// Builds the turn's request. Returns a refusal if it would not be accepted, because the row must not change then.
fn request(txn: &Txn<'_>, object: &ObjectId, command: &Occupy) -> Result<Result<Invoke, Answer>, ReadError> {
    match new_id::parse(txn, &command.id)? {
        Ok(id) if id.partition_key == PartitionKey::of(&object.key) => {}
        // An erasure would not find the turn, and a restore could separate it from its object.
        Ok(id) => return Ok(Err(refusal::invalid(format!("the new id {id} does not belong to the object's key")))),
        Err(refused) => return Ok(Err(refused)),
    }

    let target = Target {
        service: object.service.clone(),
        handler: command.turn.clone(),
        key: Some(object.key.clone()),
        access: Access::Exclusive.into(),
        form: Form::Turn.into(),
        waits_for_code: true,
        ..Target::default()
    };
    let present_ttl_ms = txn.get::<Objects>(object)?.unwrap_or_default().state_ttl_ms;
    let invoke = Invoke {
        id: command.id.clone(),
        target: Some(target),
        input: Bytes::from(command.is_occupied.to_string()),
        one_way: true,
        state_ttl_ms: command.state_ttl_ms.unwrap_or(present_ttl_ms),
        journal_retention_ms: command.journal_retention_ms,
        random_secret: command.random_secret,
        ..Invoke::default()
    };
    if let Err(failure) = accept::validate(&invoke, txn.sizes()) {
        return Ok(Err(Answer::Refused(failure)));
    }
    Ok(Ok(invoke))
}

/// Queues a run of `turn`, unless too many wait. A flow may hold the key for days, and visitors must not fill the
/// mailbox meanwhile.
fn queue(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    listed: &mut OccupiedTurnsRow,
    turn: &str,
    invoke: Invoke,
) -> Result<(), ReadError> {
    let mut waiting = Vec::new();
    for id in &listed.turns {
        let run = listed_turn(txn, id)?;
        waiting.extend(run.filter(|(_, row)| row.target.as_ref().is_some_and(|target| target.handler == turn)));
    }
    let Some((newest, row)) = waiting.last().filter(|_| waiting.len() >= WAITING_TURNS_MAX) else {
        listed.turns.push(invoke.id.clone());
        return accept::accept_committed(txn, invoke);
    };

    // The arguments are equal if an operator has cancelled the run between them.
    if start::work(txn, *newest, row)?.input == invoke.input {
        return Ok(());
    }
    withdraw(txn, *newest, row)?;
    mailbox::place(row).map_or(Ok(()), |place| mailbox::reclaim_last(txn, object, place))
}

/// Ends a run without a record, unless it may have had effects. A failed attempt of a turn has none.
fn withdraw(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let is_started_flow = accept::can_listen(row) && control::has_started(row);
    if is_started_flow || row.is_prepared() {
        return Ok(());
    }
    complete::complete(txn, id, row, signal::cancelled(), EndCause::Order, Record::Withdrawn)
}

/// Removes the rows of `object`. Returns its latest turns, or `None` if it has never been occupied.
///
/// An erasure needs only this function, because it ends all invocations of the key.
pub(super) fn forget(txn: &mut Txn<'_>, object: &ObjectId) -> Result<Option<OccupiedTurnsRow>, ReadError> {
    // This lookup spares all other objects the scan.
    let Some(listed) = txn.get::<OccupiedTurns>(object)? else { return Ok(None) };
    txn.delete::<OccupiedTurns>(object);
    for key in keys_of(txn, object)? {
        txn.delete::<Occupancies>(&key);
    }
    Ok(Some(listed))
}

/// Removes the rows of a deleted object, and withdraws the turns that would create it again. Returns whether it has
/// ever been occupied.
pub(super) fn end(txn: &mut Txn<'_>, object: &ObjectId) -> Result<bool, ReadError> {
    let Some(listed) = forget(txn, object)? else { return Ok(false) };
    withdraw_all(txn, &listed)?;
    Ok(true)
}

fn withdraw_all(txn: &mut Txn<'_>, listed: &OccupiedTurnsRow) -> Result<(), ReadError> {
    // The oldest comes last, so that it passes the key to none of the others.
    for id in listed.turns.iter().rev() {
        if let Some((id, row)) = listed_turn(txn, id)? {
            withdraw(txn, id, &row)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
