//! Flows that free their key until a condition holds.
//!
//! The workload never edits, deletes or expires their objects, and stays below the limit of waiters.

use abide_model::command::StateVersion;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::key_wait::WaitId;
use abide_model::table::ObjectRow;

use super::compare::same;
use super::{JournalItem, ModelStatus, ObjectModel, PartitionModel, binary};
use crate::violation::{Check, Invariant};

#[derive(Clone, Debug)]
pub(super) struct WaiterModel {
    id: InvocationId,
    wait: WaitId,
    /// The latest version on which its condition was false. `None` if it needs the key anyway.
    false_at: Option<(u64, u64)>,
}

/// The message with which a flow frees its key at its next suspension.
pub(super) enum ReleaseMessage {
    NewWait(JournalItem),
    SameWait,
}

impl ObjectModel {
    /// Records that the conditions of `waits` are false on the current state.
    pub(super) fn note_false(&mut self, waits: &[WaitId]) {
        for waiter in &mut self.waiters {
            if waiter.false_at.is_some() && waits.contains(&waiter.wait) {
                waiter.false_at = Some(self.version);
            }
        }
    }
}

impl PartitionModel {
    /// Passes the key of `id` on, if that flow has just suspended.
    pub(super) fn free_key(&mut self, id: InvocationId, release: ReleaseMessage) {
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        if !matches!(inv.status, ModelStatus::Suspended(_)) {
            return;
        }
        let Some(obj) = inv.target.exclusive_object().and_then(|object| self.objects.get_mut(&object)) else { return };

        let earlier = obj.waiters.iter().position(|waiter| waiter.id == id);
        obj.waiters.retain(|waiter| waiter.id != id);
        let place = match release {
            ReleaseMessage::NewWait(entry) => {
                self.counts.count("freed keys");
                inv.journal.push(entry);
                obj.waiters.len()
            }
            ReleaseMessage::SameWait => {
                self.counts.count("returned keys");
                earlier.unwrap_or(obj.waiters.len())
            }
        };
        let wait = WaitId { incarnation: inv.incarnation, attempt: inv.attempt };
        obj.waiters.insert(place, WaiterModel { id, wait, false_at: Some(obj.version) });

        let holder = inv.clone();
        inv.is_key_waiter = true;
        inv.waiting_build = self.started_build.mark();
        inv.has_written_entries = false;
        inv.seq = None;
        self.leave(id, &holder);
    }

    /// Makes a flow without its key due. Returns `false` if `id` is no such flow, so that it can start at once.
    pub(super) fn request_key(&mut self, id: InvocationId) -> bool {
        let Some(inv) = self.invocations.get_mut(&id).filter(|inv| inv.is_key_waiter && inv.seq.is_none()) else {
            return false;
        };
        if !matches!(inv.status, ModelStatus::Suspended(_)) {
            inv.status = ModelStatus::Suspended(Vec::new());
        }
        self.counts.count("woken waiters");
        self.key_reviews.extend(inv.target.exclusive_object().map(|object| (object, Some(id))));
        true
    }

    /// Gives the keys of the objects that this command has concerned to their due waiters.
    pub(super) fn review_keys(&mut self) {
        for (object, woken) in std::mem::take(&mut self.key_reviews) {
            let Some(obj) = self.objects.get_mut(&object) else { continue };
            if let Some(waiter) = obj.waiters.iter_mut().find(|waiter| Some(waiter.id) == woken) {
                waiter.false_at = None;
            }
            self.offer_free_key(&object);
        }
    }

    pub(super) fn offer_free_key(&mut self, object: &ObjectId) {
        if self.objects.get(object).is_some_and(|obj| obj.queue.is_empty()) {
            self.offer_key(object, None);
        }
    }

    /// Puts the first due waiter before all messages, at the number that the last holder has `left`. Returns whether
    /// there is one.
    pub(super) fn offer_key(&mut self, object: &ObjectId, left: Option<u64>) -> bool {
        let Some(obj) = self.objects.get_mut(object) else { return false };
        let due = obj.waiters.iter().find(|waiter| waiter.false_at != Some(obj.version));
        let Some(id) = due.map(|waiter| waiter.id) else { return false };
        let Some(inv) = self.invocations.get_mut(&id) else { return false };

        inv.seq = Some(left.unwrap_or(obj.next_seq));
        obj.next_seq += u64::from(left.is_none());
        obj.queue.push_front(id);
        if inv.status != ModelStatus::Paused {
            self.start(id);
        }
        true
    }

    /// Removes a flow that ends from the waiters of `object`.
    pub(super) fn forget_waiter(&mut self, id: InvocationId, object: &ObjectId) {
        let Some(obj) = self.objects.get_mut(object) else { return };
        obj.waiters.retain(|waiter| waiter.id != id);
        if obj.queue.is_empty() && obj.waiters.is_empty() && obj.version == (0, 0) {
            self.forget_object(object);
        }
    }
}

pub(super) fn compare(part: &PartitionModel, obj: &ObjectModel, row: &ObjectRow) -> Check {
    let numbers = |state: StateVersion| (state.version, state.writer);
    let found = row.waiters.iter().map(|waiter| (waiter.invocation.clone(), waiter.wait, waiter.false_at.map(numbers)));
    let expected = obj.waiters.iter().map(|waiter| (binary(waiter.id), waiter.wait, waiter.false_at));
    same(Invariant::I7Fifo, part, "waiters", &found.collect(), &expected.collect())
}
