//! The commands that the code of a step has issued. A replay skips that code, so they carry a [`StepMark`].
//!
//! A replay drops them with their finished step, if they cannot affect the rest of the flow. Otherwise they stay, and
//! the mark explains the journal mismatch.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::error::JOURNAL_MISMATCH;
use abide_model::protocol::step_mark::StepMark;
use abide_model::protocol::{Code, Failure, RawMessage};

use super::Replay;
use crate::attempt::compare::completion_ids;

/// The marked entries of one step.
#[derive(Default)]
struct MarkedEntries {
    indices: BTreeSet<u32>,
    completions: Vec<u32>,
    mistake: String,
    must_stay: bool,
}

#[derive(Default)]
pub(super) struct InnerCommands {
    /// By the step's completion id.
    recorded: BTreeMap<u32, MarkedEntries>,
    /// The completion ids of dropped commands. They stay taken, so later commands get the ids that they had.
    dropped: BTreeSet<u32>,
    /// The mistakes of running steps that a replay cannot skip. Some have no command, so they mark the Run entry.
    lasting: BTreeMap<u32, String>,
}

/// Returns whether such a command leaves nothing in an attempt but its completion ids.
pub(super) fn is_skippable(code: Code) -> bool {
    matches!(code, Code::CALL | Code::ONE_WAY_CALL | Code::SLEEP | Code::SEND_SIGNAL | Code::COMPLETE_AWAKEABLE)
}

impl Replay {
    /// Marks `command`, unless the flow began before journals had marks.
    pub(super) fn mark_command(&self, command: &mut RawMessage, step: u32, mistake: String) {
        // Both came with feature level 14.
        if self.facts.has_step_random && command.code.is_command() {
            StepMark::add(command, step, mistake);
        }
    }

    pub(super) fn note_lasting_mistake(&mut self, step: u32, mistake: String) {
        self.inner.get_or_insert_default().lasting.entry(step).or_insert(mistake);
    }

    #[inline]
    pub(super) fn mark_run(&mut self, run: &mut RawMessage, step: u32) {
        if let Some(mistake) = self.inner.as_mut().and_then(|inner| inner.lasting.remove(&step)) {
            self.mark_command(run, step, mistake);
        }
    }

    #[inline]
    pub(super) fn read_mark(&mut self, index: u32, command: &RawMessage) {
        let Some(mark) = StepMark::of(command) else { return };
        let entries = self.inner.get_or_insert_default().recorded.entry(mark.step).or_default();
        entries.indices.insert(index);
        entries.completions.extend(completion_ids(command));
        entries.mistake = mark.mistake;
        entries.must_stay |= !is_skippable(command.code);
    }

    /// Drops the commands of a step whose result is in the journal.
    #[inline]
    pub(super) fn skip_inner_commands(&mut self, step: u32) {
        let Some(inner) = &mut self.inner else { return };
        if inner.recorded.get(&step).is_some_and(|entries| !entries.must_stay)
            && let Some(entries) = inner.recorded.remove(&step)
        {
            self.journal.remove_indices(&entries.indices);
            inner.dropped.extend(entries.completions);
        }
    }

    pub(super) fn is_inner_completion(&self, completion: u32) -> bool {
        self.inner.as_ref().is_some_and(|inner| inner.dropped.contains(&completion))
    }

    #[inline]
    pub(super) fn skip_inner_completion(&mut self, completion: u32) -> bool {
        self.inner.as_mut().is_some_and(|inner| inner.dropped.remove(&completion))
    }

    /// Passes the next completion ids while they belong to dropped commands.
    pub(super) fn skip_inner_completions(&mut self) {
        while self.skip_inner_completion(self.ops.next_completion()) {
            self.ops.allocate_completion();
        }
    }

    /// Adds to a journal mismatch the mistake of a step that the replay has reached and could not skip.
    pub(super) fn explain(&self, mut failure: Failure) -> Failure {
        let reached = ..self.ops.next_completion();
        if failure.code == u32::from(JOURNAL_MISMATCH.0)
            && let Some((_, entries)) = self.inner.as_ref().and_then(|inner| inner.recorded.range(reached).next_back())
        {
            failure.message = format!("{} The likely cause: {}.", failure.message, entries.mistake);
        }
        failure
    }
}
