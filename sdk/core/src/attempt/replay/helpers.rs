//! Decides whether an `.await` in a method with `#[abide::helper]` journals the state.
//!
//! A helper opens a gate with its first change, and replays like a handler from there on. Other code may have written
//! the journal before that gate. A plain method recorded no changes, but a handler or a helper of another name did. The
//! helper therefore replays a change there only if the journal continues with it, and otherwise leaves it to a later
//! `.await`.
//!
//! The gate has the name `$abide.helper NAME`.

use abide_model::collection::{CollectionChange, CollectionId, WriteEntries};
use abide_model::protocol::Code;

use super::Replay;
use super::state::writes::{changed_fields, written};
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::entity::Entity;
use crate::fields::Fields;
use crate::json::equivalent;
use crate::state::capture::StateReport;

/// Distinguishes a flow's object from other values that have helpers, such as a copy of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ObjectAddress {
    address: usize,
    /// A field can have the address of its struct.
    service: &'static str,
}

impl ObjectAddress {
    pub(crate) fn of<T: Entity>(entity: &T) -> Self {
        Self { address: std::ptr::from_ref(entity).addr(), service: T::NAME }
    }
}

impl Replay {
    pub(crate) fn set_object(&mut self, object: ObjectAddress) {
        self.object = Some(object);
    }

    pub(in crate::attempt) fn writes_object(&self, object: ObjectAddress) -> bool {
        self.is_exclusive() && self.object == Some(object)
    }

    /// Returns whether this `.await` journals the state. If so, call [`Replay::end_commit`] afterwards.
    pub(in crate::attempt) fn commits_in_helper(
        &mut self,
        helper: &str,
        fields: &Fields,
        report: &StateReport,
    ) -> bool {
        let gate = format!("$abide.helper {helper}");
        let has_changes = fields != self.state.seen() || report.collections.iter().any(|it| it.lock().is_due());
        if has_changes {
            let may_still_acquire = self.outgoing.staged().is_empty() && !self.is_past_gate(&gate);
            if may_still_acquire && let count @ 1.. = self.count_unreached_acquires() {
                return self.commits_before_acquires(count, fields, report);
            }
            self.drop_passed_acquires();
        }
        if !self.is_replaying() {
            // The earlier build can take the flow over until its first write here, and would ignore the gate.
            if has_changes || self.state.is_upgrade_due() {
                self.open_gate_here(&gate);
            }
            return true;
        }
        if self.is_past_gate(&gate) {
            return true;
        }
        if has_changes {
            return self.continues_with(fields, report);
        }
        // After a plain method, a later change can precede the commands that are staged now.
        self.outgoing.staged().is_empty() || !self.journal.code_at(0).is_some_and(is_part_of_write)
    }

    /// Decides an `.await` at which the journal continues with `count` requests for permits.
    ///
    /// The awaited function has not run yet. It may still make those requests, or a deploy may have removed them. They
    /// therefore stay in the journal, and the helper replays its changes if they follow the requests.
    fn commits_before_acquires(&mut self, count: usize, fields: &Fields, report: &StateReport) -> bool {
        self.journal.hide_next(count);
        let is_recorded = self.is_replaying() && self.continues_with(fields, report);
        if !is_recorded {
            self.journal.restore_hidden();
        }
        is_recorded
    }

    /// Restores the requests for permits that the changes of a helper have passed.
    pub(in crate::attempt) fn end_commit(&mut self) {
        self.journal.restore_hidden();
    }

    /// Returns whether the next commands of the journal store all changes since the state was last seen.
    fn continues_with(&self, fields: &Fields, report: &StateReport) -> bool {
        let mut fields = fields.clone();
        let due: Vec<_> = report.collections.iter().filter_map(CollectionHandle::copy_if_due).collect();
        let Ok(changes) = take_changes(&due, &mut fields, &mut None, CollectionId::default) else { return false };
        let commands = (0..usize::MAX).map_while(|place| Some(self.journal.peek(place)?.ok()?.message));
        let mut commands = commands.filter(|command| command.code != Code::GET_EAGER_STATE);
        if !changes.is_empty() {
            let write = commands.next().filter(|command| command.code == Code::WRITE_ENTRIES);
            let Some(recorded) = write.and_then(|write| write.decode::<WriteEntries>().ok()) else { return false };
            // A new collection has no id yet.
            let content = |change: CollectionChange| (change.head, change.entries);
            if !recorded.changes.into_iter().map(content).eq(changes.into_iter().map(content)) {
                return false;
            }
        }

        let sets = report.sets.as_ref().unwrap_or(self.journal.sets());
        let mut missing = changed_fields(self.state.seen(), &fields, Some(sets));
        let writes = commands.take_while(|command| matches!(command.code, Code::SET_STATE | Code::CLEAR_STATE));
        for (field, recorded) in writes.map_while(|write| written(&write)) {
            let is_collection = due.iter().any(|it| it.lock().field.as_ref() == Some(&field));
            let agrees = match fields.get(&field) {
                Some(value) => is_collection || recorded.is_some_and(|recorded| equivalent(&recorded, value, sets)),
                None => recorded.is_none() || !missing.contains(&field),
            };
            if !agrees {
                break;
            }
            missing.remove(&field);
        }
        missing.is_empty()
    }
}

pub(super) fn is_part_of_write(code: Code) -> bool {
    matches!(code, Code::WRITE_ENTRIES | Code::GET_EAGER_STATE | Code::SET_STATE | Code::CLEAR_STATE)
}
