//! Passes the refusal of a state to `cx.save()`, so that the flow can handle it.

use abide_model::error::TOO_LARGE;
use abide_model::protocol::Failure;

use super::{StateCode, StateTracker};
use crate::attempt::replay::Replay;
use crate::service::{Fields, StateError};
use crate::state::capture::StateReport;
use crate::state::upgrade::{LoadedStruct, WriterForm};
use crate::wire::Encoded;

/// Most bytes that the field of a collection counts. A larger one holds entries, which the save may move to rows.
const COLLECTION_FIELD_BYTES_MAX: usize = 256;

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
    /// Returns the size of the state after a write of `fields`. The partition checks the exact size again.
    fn size_after(&self, code: &StateCode, fields: &Fields, report: &StateReport) -> u64 {
        let collections: Vec<_> = report.collections.iter().filter_map(|it| it.lock().field.clone()).collect();
        let size = |name: &String, len: usize| {
            (name.len() + if collections.contains(name) { len.min(COLLECTION_FIELD_BYTES_MAX) } else { len }) as u64
        };
        // The first write also stores defaults, and migrates and removes fields.
        let is_first_write = self.writer.is_none() && (*fields != self.seen || self.is_upgrade_due());
        let object = LoadedStruct {
            service: code.service.as_ref(),
            layout: code.layout,
            stored: &self.stored,
            seen: &self.seen,
        };
        let upgrade = is_first_write.then(|| object.upgrade(WriterForm::Flow, self.rules));
        let mut next = upgrade.and_then(Result::ok).map_or_else(|| self.stored.clone(), |upgrade| upgrade.fields);
        next.retain(|name, _| fields.contains_key(name) || !self.seen.contains_key(name));
        let changed = fields.iter().filter(|(name, value)| self.seen.get(*name) != Some(*value));
        next.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
        next.iter().map(|(name, value)| size(name, value.len())).sum()
    }
}

impl Replay {
    #[inline]
    pub(in crate::attempt) fn limit_saves(&mut self, bytes_max: u64) {
        self.state.bytes_max = Some(bytes_max);
    }

    pub(crate) fn begin_save(&mut self) {
        self.state.save = SavePhase::Begun;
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
            Some(failure) => self.state.save = SavePhase::Refused(failure),
            None => self.stage_state(state),
        }
    }

    /// The limit may change before a replay, so the journal records each refusal. The record names the completion id of
    /// the save, which is the same in every build that can replay the flow. It also has the sizes, because the flow may
    /// pass the text to a later operation.
    fn refuse_growth(&mut self, fields: &Fields, report: &StateReport) -> Option<Failure> {
        let gate = |completion: u32| format!("$abide.refused save {completion}: ");
        let completions = self.upcoming_completions();
        let sizes = match completions.clone().find_map(|completion| self.recorded_gate(&gate(completion))) {
            Some(recorded) => recorded.to_owned(),
            None if self.is_replaying() => return None,
            None => {
                let limit = self.state.bytes_max?;
                let before: u64 = self.state.stored.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum();
                let after = self.state.size_after(self.state.code.as_ref()?, fields, report);
                if after <= limit.max(before) {
                    return None;
                }
                let sizes = format!("{after} bytes, and the limit is {limit}");
                self.record_gate(&(gate(*completions.end()) + &sizes));
                sizes
            }
        };
        let text = format!(
            "the state of {}/{} would grow to {sizes}: spread it over more keys, or raise the cluster setting \
             `state_bytes_max`",
            self.state.code.as_ref()?.service.descriptor().name,
            self.facts.key.as_deref().unwrap_or_default(),
        );
        Some(Failure::coded(413, TOO_LARGE, text))
    }

    fn take_refusal(&mut self, fields: &Fields, report: &mut StateReport) -> Option<Failure> {
        self.state.excuse(fields, report);
        let of_entries: Vec<_> = report.collections.iter().filter_map(|it| it.lock().take_refusal()).collect();
        of_entries.into_iter().next().or_else(|| {
            let failure = report.refusal(|field| self.allowed_non_finite(field, fields))?;
            let refused = Encoded { loss: Some(failure.message.clone()), ..Encoded::default() };
            self.admit(refused).is_err().then_some(failure)
        })
    }
}
