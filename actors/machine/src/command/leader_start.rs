//! Starts a leadership. All due and running work starts again, because the previous host is gone or its results are now ignored.

use std::collections::BTreeMap;

use abide_model::command::Form;
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::{
    Expiries, Invocations, Lanes, MailboxPosition, Mailboxes, Objects, Outbox, Ready, Schedules, Status, Table, Timers,
};
use abide_model::view::{ReadError, View};

use crate::rule::{mailbox, permit, start, waiters};
use crate::txn::Txn;

pub(super) fn apply<V: View>(txn: &mut Txn<'_, V>) -> Result<(), ReadError> {
    wake_mailboxes(txn)?;
    let (from, to) = Ready::whole();
    for (id, _) in txn.scan_before::<Ready>(&from, &to, usize::MAX)? {
        let mut row = txn
            .get::<Invocations>(&id)?
            .ok_or_else(|| ReadError(format!("invocation {id} is ready but has no row")))?;
        permit::release_holding_steps(txn, id, &mut row);
        start::start(txn, id, &mut row);
    }
    waiters::wake_all(txn)?;
    let (from, to) = Outbox::whole();
    for ((to, seq), message) in txn.scan_before::<Outbox>(&from, &to, usize::MAX)? {
        txn.emit(Effect::Ship { to, seq, message });
    }
    let (from, to) = Schedules::whole();
    for (schedule, row) in txn.scan_before::<Schedules>(&from, &to, usize::MAX)? {
        if row.firing {
            txn.emit(Effect::ScheduleDue { schedule, row: Box::new(row) });
        }
    }
    let (from, to) = Timers::whole();
    for (key, _) in txn.scan_before::<Timers>(&from, &to, 1)? {
        txn.emit(Effect::TimerSet { due: key.due });
    }
    let (from, to) = Expiries::whole();
    for (key, _) in txn.scan_before::<Expiries>(&from, &to, 1)? {
        txn.emit(Effect::TimerSet { due: key.due });
    }
    Ok(())
}

/// Offers each mailbox's first turn to the host, which loads the rest. Flows restart through their ready rows.
fn wake_mailboxes<V: View>(txn: &mut Txn<'_, V>) -> Result<(), ReadError> {
    // The key holders of objects that use a lane other than the normal one.
    let mut holders: BTreeMap<ObjectId, Option<MailboxPosition>> = BTreeMap::new();
    // Mailboxes can be very long, so each scan reads one slot and skips to the next object.
    let (mut from, to) = Lanes::whole();
    while let Some(((object, class, _), _)) = txn.scan_before::<Lanes>(&from, &to, 1)?.pop() {
        holders.insert(object.clone(), txn.get::<Objects>(&object)?.and_then(|row| row.holder()));
        from = Lanes::encode_key(&(object, class, u64::MAX));
    }
    let (mut from, to) = Mailboxes::whole();
    while let Some(((object, _), slot)) = txn.scan_before::<Mailboxes>(&from, &to, 1)?.pop() {
        if !holders.contains_key(&object) {
            let id = mailbox::read(&object, &slot)?;
            offer(txn, &object, id)?;
        }
        from = Mailboxes::encode_key(&(object, u64::MAX));
    }
    for (object, holder) in holders {
        let id = holder.map(|place| mailbox::at(txn, &object, place)).transpose()?.flatten();
        let id =
            id.ok_or_else(|| ReadError(format!("nobody is where the mailbox of {object} says who holds the key")))?;
        offer(txn, &object, id)?;
    }
    Ok(())
}

/// Offers the key holder of `object` to the host, if it is a turn.
fn offer<V: View>(txn: &mut Txn<'_, V>, object: &ObjectId, id: InvocationId) -> Result<(), ReadError> {
    let row = txn
        .get::<Invocations>(&id)?
        .ok_or_else(|| ReadError(format!("invocation {id} is in the mailbox of {object} but has no row")))?;
    let is_turn = row.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
    if is_turn && matches!(row.status, Some(Status::Queued(_))) {
        let work = start::work(txn, id, &row)?;
        txn.emit(Effect::Enqueued { object: object.clone(), work });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
