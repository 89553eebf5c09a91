//! Tracks a flow's view of its object: the initial state and the changes since.

use std::collections::BTreeSet;

use abide_model::command::Next;
use abide_model::error::STATE_MISMATCH;
use abide_model::protocol::{
    Code, EagerStateResult, Failure, GetEagerState, GetEagerStateKeys, RawMessage, SetState, StateKeyCommand,
    StateKeys, Value, Void,
};
use bytes::Bytes;

use super::Replay;
use crate::collection::handle::CollectionHandle;
use crate::json::{Sets, equivalent};
use crate::service::{Fields, Instance, StateError};
use crate::state::capture::{StateReport, capture};

#[derive(Default)]
pub(super) struct StateTracker {
    /// The state at the start of the first attempt.
    initial: Fields,
    /// The state as of the latest await.
    seen: Fields,
    /// The findings in `seen`.
    seen_report: StateReport,
    /// The position of the code when the state was seen last.
    seen_at: CodePosition,
    /// Whether stored fields are missing from the struct or have another form there.
    outdated: bool,
    /// Fields whose initial value is in the journal. A shared flow records all of them at once and sets `introduced`.
    recorded: BTreeSet<String>,
    introduced: bool,
}

impl StateTracker {
    /// Starts from the state as applied now. [`Replay::restore_state`] undoes the flow's own changes in it.
    pub(super) fn new(fields: Fields) -> Self {
        Self { initial: fields, ..Self::default() }
    }
}

/// The numbers of commands and operations that the code has issued.
#[derive(Default, PartialEq)]
struct CodePosition {
    commands: u64,
    operations: u64,
}

impl Replay {
    fn code_position(&self) -> CodePosition {
        CodePosition { commands: self.outgoing.staged_count(), operations: self.ops.begun() }
    }

    /// Returns the state at the start of the first attempt.
    pub(in crate::attempt) fn initial_state(&self) -> &Fields {
        &self.state.initial
    }

    pub(in crate::attempt) fn is_exclusive(&self) -> bool {
        self.facts.key.is_some() && !self.facts.shared
    }

    /// Records the state before the handler runs. Only differences from it are changes.
    pub(in crate::attempt) fn saw_state(&mut self, instance: &dyn Instance) -> Result<(), StateError> {
        (self.state.seen, self.state.seen_report) = capture(false, || instance.fields())?;
        if self.state.initial.iter().any(|(field, stored)| self.state.seen.get(field) != Some(stored)) {
            // Hash collections have another order each time they are loaded.
            let (fields, report) = capture(true, || instance.fields())?;
            self.journal.add_sets(report.sets);
            self.state.outdated =
                self.state.initial.iter().any(|(field, stored)| !self.same_value(Some(stored), fields.get(field)));
        }
        Ok(())
    }

    fn same_value(&self, before: Option<&Bytes>, after: Option<&Bytes>) -> bool {
        before.zip(after).is_some_and(|(before, after)| equivalent(before, after, self.journal.sets()))
    }

    pub(super) fn restore_state(&mut self) -> Result<(), String> {
        if self.facts.shared && self.journal.code_at(0) == Some(Code::GET_EAGER_STATE_KEYS) {
            self.state.initial.clear();
            self.state.introduced = true;
            self.journal.drop_next(1);
        }
        for message in self.journal.commands() {
            if message.code != Code::GET_EAGER_STATE {
                continue;
            }
            let read: GetEagerState = message.decode().map_err(|error| error.to_string())?;
            let field = String::from_utf8_lossy(&read.key).into_owned();
            match read.result {
                Some(EagerStateResult::Value(value)) => self.state.initial.insert(field, value.content),
                Some(EagerStateResult::Void(_)) | None => self.state.initial.remove(&field),
            };
        }
        if self.state.introduced {
            self.journal.remove_all(Code::GET_EAGER_STATE);
        }
        Ok(())
    }

    /// Stages the changes since the state was last seen, before everything else that is staged.
    pub(in crate::attempt) fn stage_state(&mut self, state: Result<(Fields, StateReport), StateError>) {
        let (mut fields, mut report) = match state {
            Ok(state) => state,
            Err(error) => return self.fail(Failure::new(u32::from(STATE_MISMATCH.0), error.to_string()), None),
        };
        let replaying = self.is_replaying();
        if !replaying && let Some(failure) = report.refusal(|field| self.allowed_non_finite(field, &fields)) {
            // A retry would compute the same state, and hold the key meanwhile.
            return self.fail(failure, Some(Next::Fail(true)));
        }
        if !report.collections.is_empty() {
            self.write_entries(&report.collections, &mut fields);
        }
        if replaying {
            self.journal.add_sets(report.sets.take());
            self.skip_redundant_writes(&fields);
        }
        self.state.seen_report = report;
        let changes = match self.migration(&fields, replaying) {
            Some(migration) => {
                self.state.outdated = false;
                migration
            }
            None => self.changes(&self.state.seen, &fields, replaying),
        };
        self.state.recorded.extend(changes.touched);
        self.state.seen = fields;
        self.outgoing.stage_first(changes.messages);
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
        let is_stored = self.state.initial.contains_key(field) || self.state.recorded.contains(field);
        if is_stored || self.state.seen.get(field) == fields.get(field) {
            self.state.seen_report.non_finite(field)
        } else {
            0
        }
    }

    /// Removes the next writes from the replay if they change no value.
    ///
    /// A live attempt writes a field whenever its bytes change. For a rebuilt hash collection that depends on chance, so replay
    /// ignores such writes both in the journal and in the code.
    fn skip_redundant_writes(&mut self, fields: &Fields) {
        let (mut place, mut changed) = (0, BTreeSet::new());
        loop {
            let is_first = self.journal.code_at(place) == Some(Code::GET_EAGER_STATE);
            let last = place + usize::from(is_first);
            // An entry that cannot be read fails the comparison that follows.
            let next = self.journal.peek(last).and_then(Result::ok);
            let Some((field, value)) = next.and_then(|next| written(&next.message)) else { return };
            if changed.contains(&field) {
                // A second write belongs to a later await.
                return;
            }
            let current = fields.get(&field);
            if self.same_value(self.state.seen.get(&field), current) && self.same_value(value.as_ref(), current) {
                self.journal.remove(place..last + 1);
                self.state.recorded.insert(field);
            } else {
                changed.insert(field);
                place = last + 1;
            }
        }
    }

    /// Reports to the test world the changes of `instance` that an error drops.
    pub(in crate::attempt) fn report_dropped(&self, instance: &dyn Instance) {
        let Some(observer) = self.observation.observer() else { return };
        let Ok((fields, report)) = capture(true, || instance.fields()) else { return };
        let dropped = Vec::from_iter(changed_fields(&self.state.seen, &fields, report.sets.as_ref()));
        if !dropped.is_empty() {
            observer.dropped(self.id, &dropped);
        }
    }

    /// Records that `seen` is the state as of the latest operation.
    pub(in crate::attempt) fn saw_all(&mut self) {
        self.state.seen_at = self.code_position();
    }

    /// Returns whether an operation began since the state was last seen. If so, changes before and after it are indistinguishable.
    pub(in crate::attempt) fn missed_some(&self) -> bool {
        self.state.seen_at != self.code_position()
    }

    /// Returns changes that also migrate outdated fields. Like a turn, a flow migrates them all
    /// with its first change, or a renamed field would be stored under both names. Returns `None`
    /// if nothing is outdated, or if the journal has no migration here.
    fn migration(&self, fields: &Fields, replaying: bool) -> Option<StateChanges> {
        if !self.state.outdated || !self.is_replaying() && *fields == self.state.seen {
            return None;
        }
        let mut stored = self.state.initial.clone();
        for field in &self.state.recorded {
            match self.state.seen.get(field) {
                Some(value) => stored.insert(field.clone(), value.clone()),
                None => stored.remove(field),
            };
        }
        let changes = self.changes(&stored, fields, replaying);
        let is_recorded = |(place, issued): (usize, &RawMessage)| {
            self.journal.code_at(place).is_some() && self.journal.difference(place, issued).is_none()
        };
        (!self.is_replaying() || changes.messages.iter().enumerate().all(is_recorded)).then_some(changes)
    }

    /// Returns the commands that turn `before` into `after`.
    fn changes(&self, before: &Fields, after: &Fields, replaying: bool) -> StateChanges {
        let touched = changed_fields(before, after, replaying.then_some(self.journal.sets()));
        let mut messages = Vec::new();
        for field in &touched {
            let key = Bytes::from(field.clone().into_bytes());
            if !self.state.recorded.contains(field) {
                messages.push(eager_state(&key, &self.state.initial));
            }
            messages.push(match after.get(field).cloned() {
                Some(content) => RawMessage::new(
                    Code::SET_STATE,
                    &SetState { key, value: Some(Value { content }), name: String::new() },
                ),
                None => RawMessage::new(Code::CLEAR_STATE, &StateKeyCommand { key, ..StateKeyCommand::default() }),
            });
        }
        StateChanges { touched, messages }
    }

    /// Journals the whole state before the first command of a shared flow.
    pub(super) fn introduce(&mut self) {
        if self.state.introduced || !self.facts.shared || self.facts.key.is_none() {
            return;
        }
        self.state.introduced = true;
        let keys = self.state.initial.keys().map(|field| Bytes::from(field.clone().into_bytes())).collect::<Vec<_>>();
        let values: Vec<_> = keys.iter().map(|key| eager_state(key, &self.state.initial)).collect();
        let listing = GetEagerStateKeys { name: String::new(), value: Some(StateKeys { keys }) };
        self.outgoing.emit(RawMessage::new(Code::GET_EAGER_STATE_KEYS, &listing));
        for value in values {
            self.outgoing.emit(value);
        }
    }
}

struct StateChanges {
    touched: BTreeSet<String>,
    messages: Vec<RawMessage>,
}

/// Returns the names of the fields that differ: by value with `sets`, otherwise by bytes.
fn changed_fields(before: &Fields, after: &Fields, sets: Option<&Sets>) -> BTreeSet<String> {
    let same = |old: &Bytes, new: &Bytes| sets.map_or_else(|| old == new, |sets| equivalent(old, new, sets));
    let gone = before.keys().filter(|field| !after.contains_key(*field));
    let set = after.iter().filter(|(field, new)| !before.get(*field).is_some_and(|old| same(old, new)));
    gone.chain(set.map(|(field, _)| field)).cloned().collect()
}

/// Returns the field that `message` sets or clears, and its new value.
fn written(message: &RawMessage) -> Option<(String, Option<Bytes>)> {
    let (key, value) = match message.code {
        Code::SET_STATE => message.decode().ok().map(|SetState { key, value, .. }| (key, value))?,
        Code::CLEAR_STATE => (message.decode::<StateKeyCommand>().ok()?.key, None),
        _ => return None,
    };
    Some((String::from_utf8_lossy(&key).into_owned(), value.map(|value| value.content)))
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
