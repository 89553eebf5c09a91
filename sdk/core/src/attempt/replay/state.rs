//! Tracks a flow's view of its object: the initial state and the changes since.

mod errors;
mod saves;
mod unsaved;
pub(super) mod writes;

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_model::command::Next;
use abide_model::error::STATE_MISMATCH;
use abide_model::protocol::{
    Code, EagerStateResult, Failure, GetEagerState, GetEagerStateKeys, RawMessage, SetState, StateKeyCommand,
    StateKeys, Value, Void,
};
use abide_model::restart::DEFAULT_ENTRY;
use bytes::Bytes;

use super::Replay;
use super::removed::removed_collections;
use crate::attempt::compare;
use crate::attempt::compare::mismatch;
use crate::collection::handle::{CollectionHandle, WeakHandle};
use crate::descriptor::Kind;
use crate::executable::{Executable, Instance};
use crate::fields::{Fields, StateError, StateLayout};
use crate::state::capture::{StateReport, capture};
use crate::state::non_finite::{LOSS_REASON, NonFiniteFields};
use crate::state::read_back::is_same_state;
use crate::state::reuse::{JsonOffer, warn_of_size};
use crate::state::upgrade::{LoadedStruct, StateUpgrade, WriterForm};
use crate::state::writer::StateWriter;
use errors::RefusedState;
use saves::SavePhase;
pub(crate) use unsaved::ObjectHolder;
use writes::{RecordedWrite, ReplayedState, changed_fields};

/// The name of a journal entry that stores a value from `migrate` or an alias.
pub const MIGRATION_ENTRY: &str = "migration";

#[derive(Default)]
pub(super) struct StateTracker {
    /// The stored fields as of the latest await. They begin as those at the start of the first attempt.
    stored: Fields,
    /// The encoding of the struct as of the latest await.
    seen: Fields,
    /// The findings in `seen`.
    seen_report: StateReport,
    /// The collections that have left their fields.
    moved: Vec<WeakHandle>,
    /// Whether the code has reached an `.await`. Every replay finds the same value.
    has_awaited: bool,
    /// The state that `cx.save()` has refused, until another one is staged.
    refused: Option<Box<RefusedState>>,
    /// The struct of an exclusive flow.
    code: Option<StateCode>,
    /// Created for the first change that the journal does not have.
    writer: Option<StateWriter>,
    /// Fields whose initial value is in the journal. A shared flow records all of them at once and sets `introduced`.
    recorded: BTreeSet<String>,
    introduced: bool,
    /// A workflow stores its defaults without a change, so its indexes list it while it waits. An object without state
    /// needs a save for that, because it may have been deleted.
    is_workflow: bool,
    /// The number of calls of `cx.save()`, without the refused ones.
    saves: u32,
    /// The NaN and infinities in the struct as it was loaded.
    non_finite: NonFiniteFields,
    save: SavePhase,
    holder: Option<ObjectHolder>,
    /// Whether a save in a borrow pauses this flow. The first such save decides.
    checks_saves: Option<bool>,
    bytes_max: Option<u64>,
}

#[derive(Clone)]
struct StateCode {
    service: Arc<dyn Executable>,
    layout: StateLayout,
}

impl StateTracker {
    /// Starts from the state as applied now. [`Replay::restore_state`] undoes the flow's own changes in it.
    pub(super) fn new(fields: Fields, bytes_max: Option<u64>) -> Self {
        Self { stored: fields, bytes_max, ..Self::default() }
    }

    pub(super) fn stored(&self) -> &Fields {
        &self.stored
    }

    pub(super) fn seen(&self) -> &Fields {
        &self.seen
    }

    pub(super) fn collections(&self) -> &[CollectionHandle] {
        &self.seen_report.collections
    }

    /// Returns whether the code still has a stored collection that no field refers to.
    pub(super) fn has_moved_collection(&self) -> bool {
        let mut alive = self.moved.iter().filter_map(WeakHandle::upgrade);
        alive.any(|moved| moved.lock().id.is_some() && !self.collections().iter().any(|it| it.is(&moved)))
    }

    /// Remembers the collections of the `previous` await that the struct no longer has.
    fn note_moved(&mut self, previous: &[CollectionHandle]) {
        for handle in previous.iter().filter(|handle| !self.seen_report.collections.iter().any(|it| it.is(handle))) {
            self.moved.retain(|known| known.upgrade().is_some_and(|known| !known.is(handle)));
            self.moved.push(handle.downgrade());
        }
    }

    /// Returns the commands that store `fields`.
    fn write(&mut self, fields: &Fields) -> Result<Vec<RawMessage>, StateError> {
        let Some(StateCode { service, layout }) = &self.code else { return Ok(Vec::new()) };
        let service = service.as_ref();
        let mut initial = None;
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => {
                let object = LoadedStruct { service, layout: *layout, stored: &self.stored, seen: &self.seen };
                let upgrade = object.upgrade(WriterForm::Flow, &self.non_finite)?;
                initial = self.initial_after(object, &upgrade);
                StateWriter::new(*layout, self.seen.clone(), upgrade)
            }
        };
        let mut next = writer.write(service, &self.stored, fields.clone());
        for (field, json) in &self.seen_report.normal_forms {
            if self.seen.get(field) != fields.get(field) {
                next.insert(writer.stored_name(field).to_owned(), json.clone());
            }
        }
        let mut written = changed_fields(&self.stored, &next, None);
        written.extend(initial.iter().flat_map(|initial| changed_fields(initial, &next, None)));
        let is_default = |field: &String| {
            let is_new = !self.stored.contains_key(field) && !self.recorded.contains(field);
            let is_unchanged = initial.as_ref().is_some_and(|initial| initial.get(field) == next.get(field));
            is_new && is_unchanged && !writer.is_converted(field)
        };
        let defaults = written.extract_if(.., is_default);
        let mut messages: Vec<_> = defaults.map(|field| set_state(&field, &next, DEFAULT_ENTRY)).collect();
        for field in written {
            if self.recorded.insert(field.clone()) {
                let key = Bytes::from(field.clone().into_bytes());
                messages.push(eager_state(&key, initial.as_ref().unwrap_or(&self.stored)));
            }
            let is_migration = writer.is_converted(&field);
            messages.push(set_state(&field, &next, if is_migration { MIGRATION_ENTRY } else { "" }));
        }
        self.writer = Some(writer);
        self.stored = next;
        Ok(messages)
    }

    /// Returns the upgraded fields if the journal can name them as the flow's initial state. Every replay then starts
    /// with the same values, even if a default is random or a later build changes it.
    fn initial_after(&self, object: LoadedStruct<'_>, upgrade: &StateUpgrade) -> Option<Fields> {
        if upgrade.fields == self.stored {
            return None;
        }
        // The journal already has the initial values of these fields, in their old form.
        if !self.recorded.is_empty() && upgrade.has_conversions {
            return None;
        }
        let mut initial = upgrade.fields.clone();
        initial.extend(upgrade.unwritten.clone());
        let loads_alike =
            || object.layout.load_and_save(object.service, &initial).is_ok_and(|read| is_same_state(&read, &self.seen));
        (initial == self.seen || loads_alike()).then_some(initial)
    }

    /// See [`ReplayedState::load`].
    fn reencode(&self, stored: &Fields) -> Option<Fields> {
        let code = self.code.as_ref()?;
        code.layout.load_and_save(code.service.as_ref(), stored).ok()
    }

    /// Leaves exactly those refusals in `report` that this write causes.
    fn judge_write(&self, fields: &Fields, report: &mut StateReport) {
        report.tolerate_unwritten(|field| {
            let has_other_form = self.stored.get(field).is_some_and(|stored| Some(stored) != fields.get(field));
            has_other_form && self.seen.get(field) == fields.get(field)
        });
        report.tolerate_stored(&self.seen_report, |field| self.seen.get(field) == fields.get(field));
        if let Some(field) = self.lost_non_finite(fields, report) {
            report.refuse(&field, LOSS_REASON);
        }
    }

    fn lost_non_finite(&self, fields: &Fields, report: &StateReport) -> Option<String> {
        if self.non_finite.is_empty() || *fields == self.seen && !self.is_upgrade_due() {
            return None;
        }
        let StateCode { service, layout } = self.code.as_ref()?;
        let mut trial = self.copy_for_write();
        trial.write(fields).ok()?;
        layout.lost_non_finite(service.as_ref(), &self.stored, &trial.stored, &report.non_finite_fields())
    }

    /// Returns whether the stored fields may lack a default, a migration or a record.
    pub(super) fn is_upgrade_due(&self) -> bool {
        let has_migration = self.code.as_ref().is_some_and(|code| code.layout.migrate.is_some());
        self.writer.is_none()
            && (self.is_workflow || self.saves > 0 || !self.stored.is_empty())
            && (has_migration || self.seen != self.stored)
    }
}

impl Replay {
    /// Returns the state at the start of the first attempt.
    pub(in crate::attempt) fn initial_state(&self) -> &Fields {
        &self.state.stored
    }

    pub(in crate::attempt) fn is_exclusive(&self) -> bool {
        self.facts.key.is_some() && !self.facts.shared
    }

    /// Records the state before the handler runs. Only differences from it are changes.
    pub(in crate::attempt) fn saw_state(
        &mut self,
        service: &Arc<dyn Executable>,
        instance: &dyn Instance,
    ) -> Result<(), StateError> {
        let _offer = JsonOffer::new(&self.state.stored);
        (self.state.seen, self.state.seen_report) = capture(false, || instance.fields())?;
        let layout = instance.layout();
        self.state.code = Some(StateCode { service: Arc::clone(service), layout });
        self.state.is_workflow = service.descriptor().kind == Kind::Workflow;
        self.state.non_finite = self.state.seen_report.non_finite_fields();
        if self.entries.has_writes() {
            let read_ids = |stored: &Fields| {
                let (_, report) = layout.load_and_report(service.as_ref(), stored).ok()?;
                Some(report.collections.iter().filter_map(|collection| collection.lock().id).collect())
            };
            let removed = removed_collections(&self.journal, &self.state.stored, &self.state.seen, read_ids);
            self.ignore_collections(removed);
        }
        Ok(())
    }

    /// Forgets the state of the previous segment, and restores the initial state of the next one.
    pub(super) fn restore_segment_state(&mut self) -> Result<(), Failure> {
        let StateTracker { has_awaited, holder, checks_saves, bytes_max, .. } = std::mem::take(&mut self.state);
        self.state = StateTracker { has_awaited, holder, checks_saves, bytes_max, ..StateTracker::default() };
        self.restore_state().map_err(|reason| mismatch::unreadable(self.journal.next_index(), &reason))
    }

    pub(super) fn restore_state(&mut self) -> Result<(), String> {
        if self.key_waits.is_some() {
            self.state.stored = self.segment_state().map_err(|failure| failure.message)?;
        }
        if self.facts.shared && self.journal.code_at(0) == Some(Code::GET_EAGER_STATE_KEYS) {
            self.state.stored.clear();
            self.state.introduced = true;
            self.journal.drop_next(1);
        }
        for message in self.journal.commands().take_while(|message| message.code != Code::KEY_RELEASE) {
            if message.code != Code::GET_EAGER_STATE {
                continue;
            }
            let read: GetEagerState = message.decode().map_err(|error| error.to_string())?;
            let field = String::from_utf8_lossy(&read.key).into_owned();
            match read.result {
                Some(EagerStateResult::Value(value)) => self.state.stored.insert(field, value.content),
                Some(EagerStateResult::Void(_)) | None => self.state.stored.remove(&field),
            };
        }
        if self.state.introduced {
            self.journal.remove_all(Code::GET_EAGER_STATE);
        }
        Ok(())
    }

    /// Stages the changes since the state was last seen, before everything else that is staged.
    pub(in crate::attempt) fn stage_state(&mut self, state: Result<(Fields, StateReport), StateError>) {
        self.state.save = SavePhase::Idle;
        self.state.refused = None;
        let (mut fields, mut report) = match state {
            Ok(state) => state,
            Err(error) => return self.fail(Failure::new(u32::from(STATE_MISMATCH.0), error.to_string()), None),
        };
        self.state.judge_write(&fields, &mut report);
        if self.is_replaying() && report.collections.iter().any(|collection| collection.lock().is_due()) {
            self.drop_passed_acquires();
        }
        let replaying = self.is_replaying();
        let mut refusal = report.refusal(|field| self.allowed_non_finite(field, &fields));
        if !replaying && let Some(failure) = refusal.take() {
            // A retry would compute the same state, and hold the key meanwhile.
            return self.fail(failure, Some(Next::Fail(true)));
        }
        if let Some(reason) = report.unencoded(&fields) {
            // Other code has stored this field, so a new build can repair it.
            return self.fail(Failure::new(u32::from(STATE_MISMATCH.0), reason.to_owned()), None);
        }
        if !report.collections.is_empty() {
            self.write_entries(&report.collections, &mut fields);
        }
        if let Some(code) = self.state.code.as_ref().filter(|_| report.has_large_field) {
            warn_of_size(code.service.as_ref(), &fields, &report);
        }
        self.journal.add_sets(report.sets.take());
        let previous = std::mem::replace(&mut self.state.seen_report, report);
        self.state.note_moved(&previous.collections);
        let mut is_stored = match replaying {
            true => self.replay_writes(&mut fields, &previous),
            false => fields == self.state.seen && !self.state.is_upgrade_due(),
        };
        // The journal has ended before this change.
        if let Some(failure) = refusal.filter(|_| !is_stored && !self.is_replaying()) {
            return self.fail(failure, Some(Next::Fail(true)));
        }
        let is_writing = !is_stored || !self.is_replaying();
        if is_writing && !self.state.seen_report.unrecorded.is_empty() {
            if is_stored {
                self.state.seen = fields.clone();
            }
            fields.append(&mut self.state.seen_report.unrecorded);
            is_stored = false;
        }
        if !is_stored {
            // During a replay these commands differ from the journal, unless it ends among them.
            match self.state.write(&fields) {
                Ok(messages) => self.outgoing.stage_first(messages),
                Err(error) => self.fail(Failure::new(u32::from(STATE_MISMATCH.0), error.to_string()), None),
            }
        }
        self.state.seen = fields;
    }

    /// Passes the recorded writes that lead to `fields`. Returns `false` if the journal lacks a change of the code.
    fn replay_writes(&mut self, fields: &mut Fields, previous: &StateReport) -> bool {
        let mut changed = changed_fields(&self.state.seen, fields, Some(self.journal.sets()));
        if !changed.is_empty() {
            self.drop_passed_acquires();
        }
        // Further rounds pass the writes that change nothing in this struct, such as those of a removed field.
        loop {
            let mut writes = writes::upcoming(&self.journal);
            if writes.iter().any(|write| write.is_default) {
                for default in writes.iter().rev().filter(|write| write.is_default) {
                    self.journal.remove(default.start..default.end);
                }
                continue;
            }
            if self.drop_final_upgrades(&writes, &changed) {
                writes = writes::upcoming(&self.journal);
            }
            let kept = &writes[..self.partial_writes(&writes, fields, &changed)];
            if !kept.is_empty() {
                for RecordedWrite { field, .. } in kept {
                    changed.remove(field);
                    match fields.get(field) {
                        Some(value) => self.state.seen.insert(field.clone(), value.clone()),
                        None => self.state.seen.remove(field),
                    };
                }
                self.pass_writes(kept);
                continue;
            }
            for field in self.unrecorded_changes(&writes, fields, &changed, previous) {
                // Each later await sees this change again, until the journal ends.
                changed.remove(field);
                self.state.seen_report.unrecorded.extend(fields.remove_entry(field));
                if let Some(value) = self.state.seen.get(field) {
                    fields.insert(field.to_owned(), value.clone());
                }
            }
            match self.match_writes(&writes, fields, &changed) {
                Some(0) => return true,
                Some(count) => self.pass_writes(&writes[..count]),
                None => return self.has_failed(),
            }
            changed.clear();
        }
    }

    fn pass_writes(&mut self, writes: &[RecordedWrite]) {
        for write in writes {
            write.apply(&mut self.state.stored);
            self.state.recorded.insert(write.field.clone());
        }
        self.journal.drop_next(writes.last().map_or(0, |write| write.end));
    }

    /// Returns the number of leading `writes` that store only some of the changes, or 0 if an operation follows.
    ///
    /// A restart can keep such a part. Another build may have written it, in its own order and form.
    fn partial_writes(&self, writes: &[RecordedWrite], fields: &Fields, changed: &BTreeSet<String>) -> usize {
        let Some(last) = writes.last() else { return 0 };
        let next = self.journal.code_at(writes::skip_reads(&self.journal, last.end));
        let load = |stored: &Fields| self.state.reencode(stored);
        let sets = self.journal.sets();
        let omitted = &self.state.seen_report.omitted;
        let state = ReplayedState { stored: &self.state.stored, fields, changed, omitted, sets, load: &load };
        let count = match next {
            // The restart has written a kept field again.
            Some(Code::SET_STATE | Code::CLEAR_STATE) => state.literal(writes).count(),
            None if state.literal(writes).count() == writes.len() => writes.len(),
            _ => 0,
        };
        if count > 0 && state.matching(writes).is_none() { count } else { 0 }
    }

    /// Returns the fields that changed between two values that `skip_serializing_if` omits, unless `writes` match with
    /// those changes. Earlier releases recorded none of them.
    fn unrecorded_changes(
        &self,
        writes: &[RecordedWrite],
        fields: &Fields,
        changed: &BTreeSet<String>,
        previous: &StateReport,
    ) -> Vec<&'static str> {
        let omitted = &self.state.seen_report.omitted;
        let was_omitted =
            |field: &'static str| previous.omitted.contains(&field) || !self.state.seen.contains_key(field);
        let unrecorded: Vec<_> =
            omitted.iter().copied().filter(|field| changed.contains(*field) && was_omitted(field)).collect();
        let load = |stored: &Fields| self.state.reencode(stored);
        let sets = self.journal.sets();
        let state = ReplayedState { stored: &self.state.stored, fields, changed, omitted, sets, load: &load };
        if unrecorded.is_empty() || state.matching(writes).is_some() { Vec::new() } else { unrecorded }
    }

    /// Drops the commands that change nothing, if the journal ends among `writes`. Returns whether it does.
    ///
    /// A restart can keep a part of the writes of one await. The code then issues its own changes again, but not the
    /// migrated values between them, which are stored by now.
    fn drop_final_upgrades(&mut self, writes: &[RecordedWrite], changed: &BTreeSet<String>) -> bool {
        let end = writes.last().map_or(0, |write| write.end);
        let reads = end..writes::skip_reads(&self.journal, end);
        if self.journal.code_at(reads.end).is_some() {
            return false;
        }
        self.state.recorded.extend(reads.clone().filter_map(|place| writes::read_field(&self.journal, place)));
        self.journal.remove(reads);
        for write in writes.iter().rev() {
            if !changed.contains(&write.field) && self.state.stored.get(&write.field) == write.value.as_ref() {
                self.state.recorded.insert(write.field.clone());
                self.journal.remove(write.start..write.end);
            }
        }
        true
    }

    /// Returns the number of `writes` that match. Fails the attempt if they give a changed field another value.
    fn match_writes(&mut self, writes: &[RecordedWrite], fields: &Fields, changed: &BTreeSet<String>) -> Option<usize> {
        let load = |stored: &Fields| self.state.reencode(stored);
        let sets = self.journal.sets();
        let omitted = &self.state.seen_report.omitted;
        let state = ReplayedState { stored: &self.state.stored, fields, changed, omitted, sets, load: &load };
        if let Some(count) = state.matching(writes) {
            return Some(count);
        }
        let index = writes.first()?.index;
        let read = state.read_after(writes)?;
        let is_written = changed_fields(&read, &self.state.seen, Some(sets));
        let journal_continues = self.journal.code_at(writes.last()?.end).is_some();
        let differences = state.differences(&read);
        let field = differences.intersection(changed).find(|it| journal_continues || is_written.contains(*it))?;
        let failure = compare::difference(index, &set_state(field, &read, ""), &set_state(field, fields, ""), sets)?;
        self.fail(failure, None);
        None
    }

    /// Saves one collection without the other fields.
    pub(crate) fn save_collection(&mut self, collection: &CollectionHandle) {
        let mut report = StateReport::default();
        report.collections.push(collection.clone());
        let seen_report = std::mem::take(&mut self.state.seen_report);
        self.stage_state(Ok((self.state.seen.clone(), report)));
        self.state.seen_report = seen_report;
        self.settle();
    }

    /// Returns how many NaNs `field` may keep: those that are stored already, or are part of an unchanged default.
    fn allowed_non_finite(&self, field: &str, fields: &Fields) -> usize {
        let is_stored = self.state.stored.contains_key(field);
        if is_stored || self.state.seen.get(field) == fields.get(field) {
            self.state.seen_report.non_finite(field)
        } else {
            0
        }
    }

    /// Lets the next save reuse the JSON of unchanged fields.
    #[inline]
    pub(in crate::attempt) fn offer_seen(&self) -> Option<JsonOffer> {
        if self.state.seen_report.has_large_field { JsonOffer::new(&self.state.seen) } else { None }
    }

    /// Journals the whole state before the first command of a shared flow.
    pub(super) fn introduce(&mut self) {
        if self.state.introduced || !self.facts.shared || self.facts.key.is_none() {
            return;
        }
        self.state.introduced = true;
        let keys = self.state.stored.keys().map(|field| Bytes::from(field.clone().into_bytes())).collect::<Vec<_>>();
        let values: Vec<_> = keys.iter().map(|key| eager_state(key, &self.state.stored)).collect();
        let listing = GetEagerStateKeys { name: String::new(), value: Some(StateKeys { keys }) };
        self.outgoing.emit(RawMessage::new(Code::GET_EAGER_STATE_KEYS, &listing));
        for value in values {
            self.outgoing.emit(value);
        }
    }
}

/// Returns the command that gives `field` its value in `fields`.
fn set_state(field: &str, fields: &Fields, entry_name: &str) -> RawMessage {
    let key = Bytes::copy_from_slice(field.as_bytes());
    match fields.get(field).cloned() {
        Some(content) => RawMessage::new(
            Code::SET_STATE,
            &SetState { key, value: Some(Value { content }), name: entry_name.to_owned() },
        ),
        None => RawMessage::new(Code::CLEAR_STATE, &StateKeyCommand { key, ..StateKeyCommand::default() }),
    }
}

fn eager_state(key: &Bytes, fields: &Fields) -> RawMessage {
    let stored = std::str::from_utf8(key).ok().and_then(|field| fields.get(field));
    let result = match stored {
        Some(content) => EagerStateResult::Value(Value { content: content.clone() }),
        None => EagerStateResult::Void(Void {}),
    };
    let read = GetEagerState { key: key.clone(), name: String::new(), result: Some(result) };
    RawMessage::new(Code::GET_EAGER_STATE, &read)
}
