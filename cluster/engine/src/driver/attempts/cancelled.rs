//! Ends the wait of a cancelled flow that queues for a slot before its first command.
//!
//! A first step runs before the journal shows anything, so only the leader knows that an attempt has not begun. It ends
//! such a flow with one command. If an earlier attempt may have begun, the flow needs a slot to compensate, and gets the
//! next one.

use abide_model::command::{Append, Body, Command, Form};
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Notification, NotificationId, SIGNAL_CANCEL};
use abide_model::table::{InvocationRow, Invocations, JournalRow, Journals, Status};
use abide_model::view::{RawView, ReadError, View as _};

use super::Attempts;
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::replicas::Replicas;

impl Attempts {
    /// Schedules a review if `entry` cancels an attempt that waits for a slot.
    #[inline]
    pub(crate) fn note_cancellation(&mut self, invocation: InvocationId, entry: &JournalRow) {
        if is_cancellation(entry) && self.awaited_limit(invocation).is_some() {
            self.cancelled.push(invocation);
        }
    }

    /// Ends or expedites an attempt that waits for a slot, if it is cancelled.
    pub(super) fn review_waiter(&mut self, id: InvocationId, replicas: &mut Replicas) -> Result<(), Fatal> {
        let partition = replicas.partition_of(id.partition_key);
        let Some(term) = replicas.leadership(partition) else { return Ok(()) };
        let Some(row) = check_read(partition, cancelled_without_commands(replicas.view(partition), id))? else {
            return Ok(());
        };

        let may_end = row.has_no_earlier_run()
            // The next leader reviews the attempt again.
            && !self.finishing.is_closed(partition);
        if !may_end {
            self.budgets.lock().limits.expedite(id);
            return Ok(());
        }

        // Another driver may have passed a slot to the attempt, which then runs.
        let is_withdrawn = self.budgets.lock().change_limits(&mut self.admitted, |limits| limits.withdraw(id));
        if !is_withdrawn {
            return Ok(());
        }
        let append = Append {
            id: id.to_bytes().to_vec().into(),
            term,
            attempt: row.attempt,
            incarnation: row.incarnation,
            ends_unstarted: true,
            ..Append::default()
        };
        replicas.propose(partition, Command::new(Body::Append(append)))
    }
}

/// Returns the row of a due flow whose journal has only its input and signals, one of which cancels it.
fn cancelled_without_commands(view: &dyn RawView, id: InvocationId) -> Result<Option<InvocationRow>, ReadError> {
    let Some(row) = view.get::<Invocations>(&id)? else { return Ok(None) };
    let is_flow = row.target.as_ref().is_some_and(|target| target.form() == Form::Flow);
    if !is_flow || !matches!(row.status, Some(Status::Running(_))) {
        return Ok(None);
    }

    let mut is_cancelled = false;
    for index in 1..row.journal_len {
        let Some(entry) = view.get::<Journals>(&(id, index))?.filter(|entry| entry.code() == Code::SIGNAL) else {
            return Ok(None);
        };
        is_cancelled |= is_cancellation(&entry);
    }
    Ok(is_cancelled.then_some(row))
}

fn is_cancellation(entry: &JournalRow) -> bool {
    let cancel = Some(NotificationId::SignalIndex(SIGNAL_CANCEL));
    entry.code() == Code::SIGNAL && entry.message().decode::<Notification>().is_ok_and(|signal| signal.id == cancel)
}
