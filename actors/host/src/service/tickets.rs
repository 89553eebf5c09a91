//! Tracks the attempts of native turns without an activation, while they wait in a queue or run on any thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::id::InvocationId;
use parking_lot::Mutex;

use crate::containment::marker::{self, Marker};

/// The attempts of one shard. Slots bound their number.
#[derive(Clone, Default)]
pub(crate) struct AttemptTickets(Arc<Mutex<TicketBook>>);

#[derive(Default)]
struct TicketBook {
    valid: BTreeMap<InvocationId, TicketEntry>,
    issued: u64,
}

struct TicketEntry {
    number: u64,
    /// `None` while the attempt waits for a side thread.
    thread: Option<Arc<Marker>>,
}

/// The right of one attempt to run.
pub(crate) struct AttemptTicket {
    tickets: AttemptTickets,
    id: InvocationId,
    number: u64,
}

impl AttemptTickets {
    /// Returns a ticket on the current thread, and voids an earlier one of the invocation.
    pub(crate) fn issue(&self, id: InvocationId) -> AttemptTicket {
        let mut book = self.0.lock();
        book.issued += 1;
        let number = book.issued;
        book.valid.insert(id, TicketEntry { number, thread: Some(marker::current()) });
        AttemptTicket { tickets: self.clone(), id, number }
    }

    /// Returns whether the invocation has an attempt that can still end.
    pub(crate) fn contains(&self, id: InvocationId) -> bool {
        self.0
            .lock()
            .valid
            .get(&id)
            .is_some_and(|entry| entry.thread.as_ref().is_none_or(|thread| !thread.is_abandoned()))
    }

    pub(crate) fn abort(&self, id: InvocationId) {
        self.0.lock().valid.remove(&id);
    }

    pub(crate) fn abort_where(&self, is_aborted: impl Fn(InvocationId) -> bool) {
        self.0.lock().valid.retain(|id, _| !is_aborted(*id));
    }
}

impl AttemptTicket {
    /// Records the thread that has the attempt. Returns `false` if the ticket is void.
    pub(super) fn move_to(&self, thread: Option<Arc<Marker>>) -> bool {
        let mut book = self.tickets.0.lock();
        let entry = book.valid.get_mut(&self.id).filter(|entry| entry.number == self.number);
        entry.map(|entry| entry.thread = thread).is_some()
    }
}

impl Drop for AttemptTicket {
    fn drop(&mut self) {
        let mut book = self.tickets.0.lock();
        if book.valid.get(&self.id).is_some_and(|entry| entry.number == self.number) {
            book.valid.remove(&self.id);
        }
    }
}
