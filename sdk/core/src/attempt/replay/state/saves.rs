//! Passes the refusal of a state to `cx.save()`, so that the flow can handle it.

use abide_model::collection::{CollectionId, WriteEntries};
use abide_model::error::TOO_LARGE;
use abide_model::limits::{APPEND_HEAD_BYTES_MAX, COMMAND_BYTES_MAX, STATE_VALUE_BYTES_MAX};
use abide_model::protocol::{Code, Failure, RawMessage};

use super::{RefusedState, StateTracker};
use crate::attempt::replay::Replay;
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::fields::{Fields, StateError};
use crate::state::capture::{StateReport, refused_write};
use crate::wire::Encoded;

/// Most bytes that a command needs for a message beside its payload.
const MESSAGE_OVERHEAD_BYTES: usize = 9;

/// The progress of the latest `cx.save()`.
#[derive(Default)]
pub(super) enum SavePhase {
    #[default]
    Idle,
    /// The code has created the operation, and has not reached an await since.
    Begun,
    Refused(Failure),
}

impl StateTracker {
    /// Writes `fields` to a copy of the state, and describes the limit that the host or the partition would find exceeded.
    fn excess(&self, key: &str, fields: &Fields, report: &StateReport) -> Option<String> {
        let limit = self.bytes_max?;
        let mut fields = fields.clone();
        let collections: Vec<_> = report.collections.iter().filter_map(CollectionHandle::copy_if_due).collect();
        let entries = match take_changes(&collections, &mut fields, &mut None, CollectionId::default) {
            Ok(changes) => WriteEntries { changes },
            Err(failure) => return (failure.code == 413).then_some(failure.message),
        };
        let mut trial = self.copy_for_write();
        let mut messages = vec![RawMessage::new(Code::WRITE_ENTRIES, &entries)];
        if fields != self.seen || self.is_upgrade_due() {
            messages.extend(trial.write(&fields).ok()?);
        }

        if let Some((field, value)) = trial.stored.iter().find(|(_, value)| value.len() > STATE_VALUE_BYTES_MAX) {
            let bytes = value.len();
            return Some(format!(
                "state field `{field}` has {bytes} bytes, more than the limit of {STATE_VALUE_BYTES_MAX}"
            ));
        }
        let bytes: usize = messages.iter().map(|message| message.payload.len() + MESSAGE_OVERHEAD_BYTES).sum();
        if bytes > COMMAND_BYTES_MAX - APPEND_HEAD_BYTES_MAX {
            return Some(format!(
                "a flow may record less than {COMMAND_BYTES_MAX} bytes of state at once, not {bytes}"
            ));
        }

        let after = state_bytes(&trial.stored);
        // The partition accepts an excess that only new references cause.
        if !entries.changes.is_empty() {
            let references = trial.stored.extract_if(.., |_, it| CollectionId::referred_without_rest_by(it).is_some());
            let earlier: Fields =
                references.filter_map(|(name, _)| self.stored.get(&name).map(|it| (name, it.clone()))).collect();
            trial.stored.extend(earlier);
        }
        let service = &self.code.as_ref()?.service.descriptor().name;
        (after.min(state_bytes(&trial.stored)) > limit.max(state_bytes(&self.stored))).then(|| {
            format!(
                "the state of {service}/{key} would grow to {after} bytes, and the limit is {limit}: spread it over more \
                 keys, or raise the cluster setting `state_bytes_max`"
            )
        })
    }

    pub(super) fn copy_for_write(&self) -> Self {
        Self {
            stored: self.stored.clone(),
            seen: self.seen.clone(),
            code: self.code.clone(),
            writer: self.writer.clone(),
            recorded: self.recorded.clone(),
            non_finite: self.non_finite.clone(),
            ..Self::default()
        }
    }
}

fn state_bytes(fields: &Fields) -> u64 {
    fields.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum()
}

impl Replay {
    pub(crate) fn begin_save(&mut self) {
        self.state.save = SavePhase::Begun;
        self.state.saves = self.state.saves.saturating_add(1);
        self.note_unseen_save();
    }

    pub(in crate::attempt) fn is_saving(&self) -> bool {
        matches!(self.state.save, SavePhase::Begun)
    }

    /// Returns the refusal of the state, if there was one.
    pub(crate) fn end_save(&mut self) -> Option<Failure> {
        match std::mem::take(&mut self.state.save) {
            SavePhase::Refused(failure) => Some(failure),
            SavePhase::Idle | SavePhase::Begun => None,
        }
    }

    /// Like [`Replay::stage_state`], but a refusal does not end the flow.
    pub(in crate::attempt) fn stage_save(&mut self, mut state: Result<(Fields, StateReport), StateError>) {
        let refusal = state.as_mut().ok().and_then(|(fields, report)| {
            self.take_refusal(fields, report).or_else(|| self.refuse_growth(fields, report))
        });
        match refusal {
            Some(failure) => {
                self.state.save = SavePhase::Refused(failure);
                self.state.refused = state.ok().map(|(fields, report)| Box::new(RefusedState::new(&fields, &report)));
                self.state.saves = self.state.saves.saturating_sub(1);
            }
            None => self.stage_state(state),
        }
    }

    /// The limit may change before a replay, so the journal records each refusal. The record names the completion id of
    /// the save, which is the same in every build that can replay the flow. It also has the text, because the flow may
    /// pass it to a later operation.
    fn refuse_growth(&mut self, fields: &Fields, report: &StateReport) -> Option<Failure> {
        let gate = |completion: u32| format!("$abide.refused save {completion}: ");
        let completions = self.upcoming_completions();
        let text = match completions.clone().find_map(|completion| self.recorded_gate(&gate(completion))) {
            Some(recorded) => recorded.to_owned(),
            None if self.is_replaying() => return None,
            None => {
                let text = self.state.excess(self.facts.key.as_deref()?, fields, report)?;
                self.record_gate(&(gate(*completions.end()) + &text));
                text
            }
        };
        Some(Failure::coded(413, TOO_LARGE, text))
    }

    fn take_refusal(&mut self, fields: &Fields, report: &mut StateReport) -> Option<Failure> {
        self.state.judge_write(fields, report);
        let of_entries: Vec<_> = report.collections.iter().filter_map(|it| it.lock().take_refusal()).collect();
        of_entries.into_iter().next().or_else(|| {
            let loss = report.refusal(|field| self.allowed_non_finite(field, fields)).map(|failure| failure.message);
            // The save takes the next completion id, so a recorded refusal with that id is its own. A replay must
            // look for one at each save, and the numbers of later refusals count these saves in every attempt.
            let state = Encoded { loss, is_changed: true, ..Encoded::default() };
            self.admit_stored(state).err().map(|message| Failure { message, ..refused_write("") })
        })
    }
}
