//! An invocation takes the form that its handler has when it starts.
//!
//! | accepted as | registered as | result |
//! |---|---|---|
//! | exclusive | exclusive | keeps the key and starts |
//! | exclusive | shared | frees the key and starts |
//! | shared | exclusive | takes the last place in the mailbox; fails with 508 if its caller holds the key |
//! | shared | shared | starts |
//!
//! A cancelled flow whose handler is now a turn ends instead, because a turn would ignore the signal.

use abide_model::command::{Access, Form, HandlerForm, Outcome, Target};
use abide_model::effect::Effect;
use abide_model::error::DEADLOCK;
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Failure, Input, Notification, RawMessage};
use abide_model::quota::journal_entry_bytes;
use abide_model::table::{InvocationRow, Journals, Ready};
use abide_model::view::ReadError;
use abide_model::wording::DEADLOCK_INTRODUCTION;
use bytes::Bytes;

use crate::history;
use crate::rule::complete::{self, EndCause, Record};
use crate::rule::{accept, call_cycle, mailbox, signal, start};
use crate::txn::Txn;

/// Returns whether the journal has only the input, and signals that arrived before the start.
pub(super) fn has_no_command(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    for index in 1..row.journal_len {
        let is_signal = txn.get::<Journals>(&(id, index))?.is_some_and(|entry| entry.code() == Code::SIGNAL);
        if !is_signal || !txn.has_level(history::EARLY_SIGNALS) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a journal without commands has the signal that cancels.
fn is_cancelled(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    for index in 1..row.journal_len {
        if let Some(entry) = txn.get::<Journals>(&(id, index))?
            && entry.message().decode::<Notification>()?.id == signal::cancellation().id
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether `new` is another form that is valid for the invocation's target.
pub(super) fn can_change(row: &InvocationRow, new: &HandlerForm) -> bool {
    let Some(old) = &row.target else { return false };
    let forms = [(old.access(), old.form()), (new.access(), new.form())];
    // The id of a workflow's run derives from its access.
    let is_plain = |(access, form)| access != Access::Workflow && form != Form::Edit;
    forms[0] != forms[1] && forms.into_iter().all(is_plain) && !(old.workflow && new.access() == Access::Exclusive)
}

/// Starts the invocation again in the form `new`. If it is exclusive, it must hold its key.
pub(super) fn change(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    new: &HandlerForm,
) -> Result<(), ReadError> {
    if new.form() == Form::Turn && is_cancelled(txn, id, &row)? {
        return complete::complete(txn, id, &row, signal::cancelled(), EndCause::Order, Record::Retained);
    }
    let old = row.target.clone().unwrap_or_default();
    let held = old.exclusive_object().zip(mailbox::place(&row));
    let target = Target { access: new.access().into(), form: new.form().into(), ..old };
    let wanted = target.exclusive_object();
    if let Some(place) = call_cycle::holder_of_key(&row.chain, &target).filter(|_| held.is_none()) {
        if !txn.has_level(history::LATE_CALLS_BACK) || call_cycle::is_unfinished(txn, &row.chain[place])? {
            let text = format!("{DEADLOCK_INTRODUCTION}{target} has become exclusive, and its caller holds the key");
            let outcome = Outcome::failure(Failure::coded(508, DEADLOCK, text));
            return complete::complete(txn, id, &row, outcome, EndCause::Exhaustion, Record::Retained);
        }
        row.chain.drain(..=place);
    }
    row.target = Some(target);
    if new.form() == Form::Flow {
        row.journal_bytes = add_token(txn, id, &new.awakeable_token)?;
        for index in 1..row.journal_len {
            let signal = txn.get::<Journals>(&(id, index))?;
            row.journal_bytes += signal.map_or(0, |entry| journal_entry_bytes(&entry.payload));
        }
    } else {
        // Turns always run on the current version.
        row.version = None;
    }
    // The host reloads the mailbox, of which it has a copy with the old form.
    txn.emit(Effect::Abort { invocation: id, object: held.as_ref().map(|(object, _)| object.clone()) });
    match (held, wanted) {
        (None, Some(object)) => {
            txn.delete::<Ready>(&id);
            let work = start::work(txn, id, &row)?;
            mailbox::enqueue(txn, object, id, &mut row, work)
        }
        (Some((object, place)), None) => {
            row.mailbox_seq = None;
            start::start(txn, id, &mut row);
            mailbox::leave(txn, &object, place, false)
        }
        (Some(_), Some(_)) | (None, None) => {
            start::start(txn, id, &mut row);
            Ok(())
        }
    }
}

/// Stores the token unless the input has one. Without it, the invocation id would be enough to complete the flow's
/// awakeables. Returns the size of the input's entry in bytes.
fn add_token(txn: &mut Txn<'_>, id: InvocationId, token: &Bytes) -> Result<u64, ReadError> {
    let Some(mut entry) = txn.get::<Journals>(&(id, 0))? else { return Ok(0) };
    let input = entry.message().decode::<Input>()?;
    if input.awakeable_token.is_empty() && !token.is_empty() {
        entry.payload = RawMessage::new(Code::INPUT, &Input { awakeable_token: token.clone(), ..input }).payload;
        accept::mark_native_input(txn, &mut entry);
        txn.put::<Journals>(&(id, 0), &entry);
    }
    Ok(journal_entry_bytes(&entry.payload))
}

#[cfg(test)]
mod tests {
    use abide_model::command::{AttemptFailed, Body, Next, Verb};

    use super::*;
    use crate::testing::{LEVEL_8, LEVEL_9, LEVEL_13, LEVEL_14};
    use crate::testing::{World, call, failed, flow_on, id, invoke, invoked, order, reader, run, turn_on, watcher};

    const TOKEN: Bytes = Bytes::from_static(&[7; 16]);

    fn world(level: u8, target: Target) -> World {
        let mut world = World::new();
        world.machine.set_version(level);
        world.apply(invoked(invoke(1, target)));
        world
    }

    fn report(world: &mut World, id: InvocationId, new: &Target) {
        let Body::AttemptFailed(command) = failed(id, 1, world.row(id).attempt, Next::RetryAfter(9)) else {
            unreachable!()
        };
        let registered = Some(Box::new(HandlerForm { access: new.access, form: new.form, awakeable_token: TOKEN }));
        world.apply(Body::AttemptFailed(AttemptFailed { registered, ..command }));
    }

    #[test]
    fn every_change_of_form_keeps_mailbox_and_token_consistent() {
        let forms = [turn_on("k"), flow_on("k"), reader(), watcher()];
        for (old, new) in
            forms.iter().flat_map(|old| forms.iter().map(move |new| (old, new))).filter(|(old, new)| old != new)
        {
            let mut world = world(LEVEL_9, old.clone());
            world.apply(invoked(invoke(2, flow_on("k"))));
            report(&mut world, id(1), new);
            let target = world.row(id(1)).target.unwrap();
            assert_eq!((target.access, target.form), (new.access, new.form));
            let expected = match (old.access(), new.access()) {
                (Access::Exclusive, Access::Exclusive) => [true, false],
                (_, Access::Exclusive) => [false, true],
                _ => [true, true],
            };
            assert_eq!([1, 2].map(|n| world.status(id(n)) == "running"), expected, "{old:?} to {new:?}");
            let token = world.journal(id(1))[0].decode::<Input>().unwrap().awakeable_token;
            assert_eq!(token == TOKEN, new.form() == Form::Flow);
        }
    }

    #[test]
    fn form_stays_with_a_journal_or_before_level_9() {
        let mut journaled = world(LEVEL_9, flow_on("k"));
        journaled.append(id(1), vec![run(1)]);
        for mut world in [journaled, world(LEVEL_8, flow_on("k"))] {
            report(&mut world, id(1), &turn_on("k"));
            assert_eq!((world.status(id(1)), world.row(id(1)).target), ("backing-off", Some(flow_on("k"))));
        }
    }

    #[test]
    fn callee_that_now_needs_its_callers_key_fails() {
        let mut world = world(LEVEL_9, flow_on("k"));
        world.append(id(1), vec![call(invoke(2, reader()), 1)]);
        report(&mut world, id(2), &turn_on("k"));
        assert!(format!("{:?}", world.last_notification(id(1))).contains("would wait for itself"));
    }

    #[test]
    fn callee_that_now_needs_the_key_of_an_ended_caller_runs_from_level_14() {
        use crate::testing::{end, output};

        for (level, status) in [(LEVEL_13, "unknown"), (LEVEL_14, "running")] {
            let mut world = world(level, flow_on("k"));
            world.append(id(1), vec![call(invoke(2, reader()), 1), output("timed out"), end()]);
            report(&mut world, id(2), &flow_on("k"));
            assert_eq!(world.status(id(2)), status);
            assert!(level == LEVEL_13 || world.row(id(2)).chain.is_empty());
        }
    }

    #[test]
    fn cancelled_flow_that_becomes_a_turn_ends_as_cancelled() {
        let mut world = World::new();
        world.start_flow(1, flow_on("k"));
        world.append(id(1), vec![call(invoke(2, flow_on("other")), 1)]);
        world.fail(id(2), Next::Pause(true));
        world.apply(order(id(2), Verb::Cancel));
        report(&mut world, id(2), &turn_on("other"));
        assert!(format!("{:?}", world.last_notification(id(1))).contains("canceled"));
    }
}
