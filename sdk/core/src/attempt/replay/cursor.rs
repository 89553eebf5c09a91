//! The commands of the journal that the code has not issued yet.

use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use abide_model::protocol::{Code, Failure, RawMessage};

use crate::attempt::compare::{self, mismatch};
use crate::attempt::stored::{StoredJournal, UnloadedEntries};
use crate::json::{Sets, ValueType, ValueTypes};

/// A command and its index in the journal.
#[derive(Clone)]
pub(super) struct RecordedCommand {
    pub(super) index: u32,
    pub(super) message: RawMessage,
}

/// The position of a replay. A `place` counts the remaining commands from 0.
#[derive(Default)]
pub(super) struct JournalCursor {
    /// Large commands of a stored journal have no payload here.
    remaining: VecDeque<RecordedCommand>,
    /// See [`JournalCursor::hide_next`].
    hidden: Vec<RecordedCommand>,
    unloaded: UnloadedEntries,
    /// The completion ids of the commands with their journal indices, sorted. The first search that goes past the next
    /// command builds it, and commands that the code has issued since then stay in it.
    completions: OnceCell<Vec<(u32, u32)>>,
    types: ValueTypes,
    /// The index of the latest entry whose command the code has issued, or whose result it has seen.
    reached: u32,
}

impl JournalCursor {
    /// Leaves the large payloads of the commands that are queued from now on in `stored`.
    pub(super) fn attach_store(&mut self, stored: StoredJournal) {
        self.unloaded = UnloadedEntries::new(stored);
    }

    pub(super) fn store(&mut self) -> &mut UnloadedEntries {
        &mut self.unloaded
    }

    pub(super) fn push(&mut self, command: RecordedCommand) {
        debug_assert!(self.completions.get().is_none(), "the journal is complete before the first search");
        self.remaining.push_back(command);
    }

    /// Returns whether any command remains.
    pub(super) fn is_replaying(&self) -> bool {
        !self.remaining.is_empty()
    }

    /// Returns the index of the next command, or `u32::MAX` if none remains.
    pub(super) fn next_index(&self) -> u32 {
        self.remaining.front().map_or(u32::MAX, |command| command.index)
    }

    /// Records that the code has passed entry `index`.
    pub(super) fn reach(&mut self, index: u32) {
        self.reached = self.reached.max(index);
    }

    /// Returns the index of the latest entry that the code has passed, or `u32::MAX` once it has extended the journal.
    pub(super) fn reached(&self) -> u32 {
        self.reached
    }

    /// Returns the indices at which an earlier attempt has journaled the reads that the code makes now.
    pub(super) fn current_span(&self) -> Range<u32> {
        self.reached..self.next_index()
    }

    pub(super) fn sets(&self) -> &Sets {
        &self.types.sets
    }

    pub(super) fn types(&self) -> &ValueTypes {
        &self.types
    }

    pub(super) fn add_type(&mut self, json: &str, value_type: ValueType) {
        self.types.insert(json, value_type);
    }

    pub(super) fn add_sets(&mut self, sets: Option<Sets>) {
        self.types.sets.extend(sets);
    }

    /// Iterates over the remaining commands without loading them. Small commands and reads of state have their payload.
    pub(super) fn commands(&self) -> impl Iterator<Item = &RawMessage> {
        self.remaining.iter().map(|command| &command.message)
    }

    pub(super) fn code_at(&self, place: usize) -> Option<Code> {
        self.remaining.get(place).map(|command| command.message.code)
    }

    /// Returns the command at `place` with its payload, or `None` past the end. Fails if the store does.
    pub(super) fn peek(&self, place: usize) -> Option<Result<RecordedCommand, Failure>> {
        self.remaining.get(place).map(|command| self.load(command))
    }

    pub(super) fn load(&self, command: &RecordedCommand) -> Result<RecordedCommand, Failure> {
        let index = command.index;
        match self.unloaded.whole(index, &command.message) {
            Ok(message) => Ok(RecordedCommand { index, message }),
            Err(reason) => Err(mismatch::unreadable(index, &reason)),
        }
    }

    /// Drops the next `count` commands, or all if fewer remain.
    pub(super) fn drop_next(&mut self, count: usize) {
        self.remove(0..count.min(self.remaining.len()));
    }

    /// Hides the next `count` commands, which must exist, so that the code can pass later ones first.
    pub(super) fn hide_next(&mut self, count: usize) {
        self.hidden.extend(self.remaining.drain(..count));
    }

    /// Makes the hidden commands the next ones again.
    pub(super) fn restore_hidden(&mut self) {
        while let Some(command) = self.hidden.pop() {
            self.remaining.push_front(command);
        }
    }

    /// Drops the commands at `places`, which must exist.
    pub(super) fn remove(&mut self, places: Range<usize>) {
        self.remaining.drain(places);
    }

    /// Drops every command with `code`.
    pub(super) fn remove_all(&mut self, code: Code) {
        self.remaining.retain(|command| command.message.code != code);
    }

    /// Drops the commands at the journal indices `indices`.
    pub(super) fn remove_indices(&mut self, indices: &BTreeSet<u32>) {
        self.remaining.retain(|command| !indices.contains(&command.index));
    }

    /// Returns the place of the command that uses `completion`.
    pub(super) fn find_completion(&self, completion: u32) -> Option<usize> {
        let next = self.remaining.front()?;
        if self.unloaded.completion_ids(next.index, &next.message).contains(&completion) {
            return Some(0);
        }
        let completions = self.completions.get_or_init(|| self.index_completions());
        let first = completions.partition_point(|(id, _)| *id < completion);
        // A wait that frees its key several times has one command for each time.
        let mut uses = completions[first..].iter().take_while(|(id, _)| *id == completion);
        uses.find_map(|(_, index)| self.remaining.binary_search_by_key(index, |command| command.index).ok())
    }

    fn index_completions(&self) -> Vec<(u32, u32)> {
        let mut completions = Vec::new();
        for RecordedCommand { index, message } in self.hidden.iter().chain(&self.remaining) {
            completions.extend(self.unloaded.completion_ids(*index, message).into_iter().map(|id| (id, *index)));
        }
        completions.sort_unstable();
        completions
    }

    /// Describes how `issued` differs from the command at `place`. Returns `None` if they match, and past the end.
    pub(super) fn difference(&self, place: usize, issued: &RawMessage) -> Option<Failure> {
        match self.peek(place)? {
            Ok(recorded) => compare::typed_difference(recorded.index, &recorded.message, issued, &self.types),
            Err(failure) => Some(failure),
        }
    }

    /// Drops the next command, and fails if `issued` differs from it.
    pub(super) fn advance(&mut self, issued: &RawMessage) -> Result<(), Failure> {
        let difference = self.difference(0, issued);
        self.reach(self.next_index());
        self.drop_next(1);
        difference.map_or(Ok(()), Err)
    }

    /// Returns the failure that `describe` makes of the next command, if one remains.
    pub(super) fn mismatch(&self, describe: fn(u32, &RawMessage) -> Failure) -> Option<Failure> {
        Some(self.peek(0)?.map_or_else(|failure| failure, |next| describe(next.index, &next.message)))
    }
}
