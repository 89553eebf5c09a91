//! The commands of the journal that the code has not issued yet.

use std::collections::VecDeque;
use std::ops::Range;

use abide_model::protocol::{Code, Failure, RawMessage};

use crate::attempt::compare;
use crate::attempt::stored::{StoredJournal, UnloadedEntries};
use crate::json::Sets;

/// A command and its index in the journal.
pub(super) struct RecordedCommand {
    pub(super) index: u32,
    pub(super) message: RawMessage,
}

/// The position of a replay. A `place` counts the remaining commands from 0.
#[derive(Default)]
pub(super) struct JournalCursor {
    /// Large commands of a stored journal have no payload here.
    remaining: VecDeque<RecordedCommand>,
    unloaded: UnloadedEntries,
    /// The hash sets in the values that were encoded during replay.
    sets: Sets,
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
        self.remaining.push_back(command);
    }

    /// Returns whether any command remains.
    pub(super) fn is_replaying(&self) -> bool {
        !self.remaining.is_empty()
    }

    pub(super) fn sets(&self) -> &Sets {
        &self.sets
    }

    pub(super) fn add_sets(&mut self, sets: Option<Sets>) {
        self.sets.extend(sets);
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
            Err(reason) => Err(compare::unreadable(index, &reason)),
        }
    }

    /// Drops the next `count` commands, or all if fewer remain.
    pub(super) fn drop_next(&mut self, count: usize) {
        self.remove(0..count.min(self.remaining.len()));
    }

    /// Drops the commands at `places`, which must exist.
    pub(super) fn remove(&mut self, places: Range<usize>) {
        self.remaining.drain(places);
    }

    /// Drops every command with `code`.
    pub(super) fn remove_all(&mut self, code: Code) {
        self.remaining.retain(|command| command.message.code != code);
    }

    /// Returns the place of the command that uses `completion`.
    pub(super) fn find_completion(&self, completion: u32) -> Option<usize> {
        self.remaining.iter().position(|command| self.unloaded.uses(command.index, &command.message, completion))
    }

    /// Describes how `issued` differs from the command at `place`. Returns `None` if they match, and past the end.
    pub(super) fn difference(&self, place: usize, issued: &RawMessage) -> Option<Failure> {
        match self.peek(place)? {
            Ok(recorded) => compare::difference(recorded.index, &recorded.message, issued, &self.sets),
            Err(failure) => Some(failure),
        }
    }

    /// Drops the next command, and fails if `issued` differs from it.
    pub(super) fn advance(&mut self, issued: &RawMessage) -> Result<(), Failure> {
        let difference = self.difference(0, issued);
        self.drop_next(1);
        difference.map_or(Ok(()), Err)
    }

    /// Returns the failure that `describe` makes of the next command, if one remains.
    pub(super) fn mismatch(&self, describe: fn(u32, &RawMessage) -> Failure) -> Option<Failure> {
        Some(self.peek(0)?.map_or_else(|failure| failure, |next| describe(next.index, &next.message)))
    }
}
