//! Journals a flow's reads and writes of collections.
//!
//! A read enters the journal before every command that is not emitted yet, so a journaled command never depends on a
//! read that is missing. A recorded read is valid only at its place: between the same two writes in an exclusive flow,
//! and between the same commands and results in a shared one. Replay ignores the reads that the code no longer makes.
//!
//! A read that the code has gained is answered from the [`EntryHistory`] in an exclusive flow, and with newer entries
//! in a shared one. The answers that it needs from the store are journaled *late*, before the flow can change them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use abide_model::collection::{
    CollectionChange, CollectionId, EntryAnswer, EntryQuery, QueryKind, ReadEntries, WriteEntries,
};
use abide_model::command::Next;
use abide_model::protocol::{Code, Failure, RawMessage};

use super::history::{EntryHistory, Unanswered};
use super::reads::{LATE_READ_LIMIT, QueryKey, RecordedReads, key_of};
use super::shared::SharedEntries;
use super::{RecordedCommand, Replay};
use crate::attempt::compare::{self, mismatch};
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::collection::source::EntrySource;
use crate::fields::Fields;
use crate::random::Random;

#[derive(Default)]
pub(super) struct FlowEntries {
    /// Includes every journaled write, so replayed writes are not applied again.
    source: Option<EntrySource>,
    reads: RecordedReads,
    /// The journaled writes, in order.
    writes: Vec<RecordedCommand>,
    /// Built for the first read that the journal lacks.
    history: Option<EntryHistory>,
    /// The answers that this attempt has taken from the store during replay.
    late: BTreeMap<QueryKey, EntryAnswer>,
    /// Whether this attempt has emitted a write, which outdates all recorded reads.
    has_written: bool,
    /// The number of collections that this attempt has created, and of the reads in earlier segments.
    created: u64,
    /// Whether new reads wait for another message, because the flow may drop their outcome.
    defers_reads: bool,
    /// The journaled collections whose fields the code no longer has.
    removed: BTreeSet<CollectionId>,
    /// Present only in a shared flow whose struct has collections.
    shared: Option<Box<SharedEntries>>,
}

impl FlowEntries {
    pub(super) fn set_shared(&mut self, shared: SharedEntries) {
        self.shared = Some(Box::new(shared));
    }

    pub(super) fn has_shared(&self) -> bool {
        self.shared.is_some()
    }

    pub(super) fn shared_mut(&mut self) -> Option<&mut SharedEntries> {
        self.shared.as_deref_mut()
    }

    pub(super) fn source(&self) -> Option<&EntrySource> {
        self.source.as_ref()
    }

    /// Adds a journaled read or write.
    pub(super) fn push(&mut self, command: RecordedCommand) {
        if command.message.code == Code::READ_ENTRIES { self.reads.push(command) } else { self.writes.push(command) }
    }

    /// Replaces the journaled reads and writes, because other handlers have changed the collections in between.
    pub(super) fn begin_segment(&mut self, commands: Vec<RecordedCommand>) {
        let created = self.created + self.reads.all().len() as u64;
        *self = Self { source: self.source.take(), created, ..Self::default() };
        commands.into_iter().for_each(|command| self.push(command));
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns the journal indices between the two writes around entry `now`.
    fn between_writes(&self, now: u32) -> Range<u32> {
        let (earlier, later) = self.writes.split_at(self.writes.partition_point(|write| write.index < now));
        earlier.last().map_or(0, |write| write.index)..later.first().map_or(u32::MAX, |write| write.index)
    }
}

fn read_source(source: Option<&EntrySource>, query: &EntryQuery) -> Result<EntryAnswer, Failure> {
    let Some(source) = source else { return Ok(EntryAnswer::default()) };
    source.answer(query).map_err(|error| Failure::new(500, error.to_string()))
}

impl Replay {
    pub(in crate::attempt) fn set_source(&mut self, source: Option<EntrySource>) {
        self.entries.source = source;
    }

    pub(crate) fn defer_reads(&mut self, defers: bool) {
        self.entries.defers_reads = defers;
    }

    /// Drops the journaled writes that change only `removed` collections.
    pub(super) fn ignore_collections(&mut self, removed: BTreeSet<CollectionId>) {
        if removed.is_empty() {
            return;
        }
        let is_ignored = |command: &mut RecordedCommand| {
            let write = self.journal.load(command).ok().and_then(|whole| whole.message.decode::<WriteEntries>().ok());
            write.is_some_and(|write| write.changes.iter().all(|change| removed.contains(&change.id)))
        };
        let ignored = self.entries.writes.extract_if(.., is_ignored).map(|command| command.index).collect();
        self.journal.remove_indices(&ignored);
        self.entries.removed = removed;
    }

    /// Returns whether the journal has read a range of collection `id` up to the code's position.
    pub(super) fn has_read_range(&mut self, id: CollectionId) -> bool {
        let found = self.entries.reads.has_range(&self.journal, id, self.journal.next_index());
        found.map_err(|failure| self.fail(failure, None)).unwrap_or_default()
    }

    /// Takes the answer that a shared flow has recorded since its latest wait.
    pub(super) fn take_shared_read(&mut self, query: &EntryQuery) -> Result<Option<EntryAnswer>, Failure> {
        self.entries.reads.take(&self.journal, query, &self.journal.current_span(), false)
    }

    /// Returns the recorded answer, or reads and journals it. After a failure, every answer is empty.
    pub(crate) fn read_entries(&mut self, query: EntryQuery) -> EntryAnswer {
        if self.failure.is_some() {
            return EntryAnswer::default();
        }
        self.answer(query).map_err(|failure| self.fail(failure, None)).unwrap_or_default()
    }

    fn answer(&mut self, query: EntryQuery) -> Result<EntryAnswer, Failure> {
        if self.entries.has_written {
            return self.journal_read(query);
        }
        let is_head = query.kind() == QueryKind::Head;
        let window = if is_head {
            // A collection reads its head before its first write and after each streaming step, wherever the code first
            // uses it.
            0..u32::MAX
        } else if self.facts.shared {
            self.journal.current_span()
        } else {
            self.entries.between_writes(self.journal.next_index())
        };
        let with_late = is_head || !self.facts.shared;
        while let Some(answer) = self.entries.reads.take(&self.journal, &query, &window, with_late)? {
            if !answer.id.is_some_and(|created| self.entries.removed.contains(&created)) {
                return Ok(answer);
            }
        }
        if !self.is_replaying() {
            return self.journal_read(query);
        }
        let is_creation = query.kind() == QueryKind::Create;
        let describe = if is_creation { mismatch::creates_instead } else { mismatch::reads_lost_entries };
        self.answer_new_read(&query, &window).map_err(|unanswered| match unanswered {
            Unanswered::Failed(failure) => failure,
            Unanswered::Lost => self.journal.mismatch(describe).expect("a command remains during replay"),
        })
    }

    /// Answers a read that the journal does not have in `window`.
    fn answer_new_read(&mut self, query: &EntryQuery, window: &Range<u32>) -> Result<EntryAnswer, Unanswered> {
        // Other handlers have written since an ended segment, so only its own entries can answer.
        let is_store_current = !self.is_in_ended_segment();
        let FlowEntries { source, reads, writes, history, late, .. } = &mut self.entries;
        let stored_head = source.as_ref().filter(|_| is_store_current).and_then(|source| source.head(query.id));
        let mut read_store = |query: &EntryQuery| -> Result<EntryAnswer, Failure> {
            if let Some(answer) = late.get(&key_of(query)) {
                return Ok(answer.clone());
            }
            let answer = read_source(source.as_ref(), query)?;
            let read = ReadEntries { query: EntryQuery { limit: LATE_READ_LIMIT, ..query.clone() }, answer };
            self.outgoing.defer(RawMessage::new(Code::READ_ENTRIES, &read));
            late.insert(key_of(query), read.answer.clone());
            Ok(read.answer)
        };
        if self.facts.shared {
            return match reads.nearest(&self.journal, query, window)? {
                Some(answer) => Ok(answer),
                None if stored_head.is_some() => Ok(read_store(query)?),
                None => Err(Unanswered::Lost),
            };
        }
        let history = match history {
            Some(history) => history,
            None => history.insert(EntryHistory::new(&self.journal, [reads.all(), writes].concat())?),
        };
        history.answer(&self.journal, query, self.journal.next_index(), stored_head, &mut read_store)
    }

    fn journal_read(&mut self, query: EntryQuery) -> Result<EntryAnswer, Failure> {
        let answer = if query.kind() == QueryKind::Create {
            // Each creation adds a read to the journal, so no two of them get the same number.
            self.entries.created += 1;
            let number = self.entries.reads.all().len() as u64 + self.entries.created;
            let nonce = Random::new(self.facts.id.seed().wrapping_add(number)).u64();
            EntryAnswer { id: Some(CollectionId { created_at: self.now().0, nonce }), ..EntryAnswer::default() }
        } else {
            self.require_collection(query.id)?;
            read_source(self.entries.source.as_ref(), &query)?
        };
        Ok(self.emit_read(query, answer))
    }

    pub(super) fn emit_read(&mut self, query: EntryQuery, answer: EntryAnswer) -> EntryAnswer {
        self.introduce();
        let read = ReadEntries { query, answer };
        let message = RawMessage::new(Code::READ_ENTRIES, &read);
        if self.entries.defers_reads {
            self.outgoing.defer(message);
        } else {
            self.outgoing.emit(message);
        }
        read.answer
    }

    /// Emits or replays the changes of `collections`, and updates their values in `fields`. They precede the changes of
    /// the fields.
    pub(super) fn write_entries(&mut self, collections: &[CollectionHandle], fields: &mut Fields) {
        self.follow_conversions(collections);
        let mut source = self.entries.source.clone();
        let create = || self.read_entries(EntryQuery::default()).id.unwrap_or_default();
        let taken = take_changes(collections, fields, &mut source, create);
        self.entries.source = source;
        let write = match taken {
            Ok(changes) if changes.is_empty() || self.failure.is_some() => return,
            Ok(changes) => WriteEntries { changes },
            // A retry would make the same changes.
            Err(failure) => return self.fail(failure, Some(Next::Fail(true))),
        };
        if !self.is_replaying() {
            self.emit_entries(Code::WRITE_ENTRIES, &write);
        } else if let Some(failure) = self.replay_write(&write, collections) {
            self.fail(failure, None);
        }
    }

    /// Drops the next command of the journal, and returns the failure if it differs from `write`.
    fn replay_write(&mut self, write: &WriteEntries, collections: &[CollectionHandle]) -> Option<Failure> {
        let mut recorded = match self.journal.peek(0)? {
            Ok(recorded) => recorded,
            Err(failure) => return Some(failure),
        };
        self.journal.drop_next(1);
        if !self.entries.removed.is_empty()
            && recorded.message.code == Code::WRITE_ENTRIES
            && let Ok(mut known) = recorded.message.decode::<WriteEntries>()
        {
            known.changes.retain(|change| !self.entries.removed.contains(&change.id));
            recorded.message = RawMessage::new(Code::WRITE_ENTRIES, &known);
        }
        let field_of = |id| {
            let mut states = collections.iter().map(CollectionHandle::lock);
            states.find(|state| state.id == Some(id))?.field.clone()
        };
        let issued = RawMessage::new(Code::WRITE_ENTRIES, write);
        compare::entries_difference(recorded.index, &recorded.message, &issued, self.journal.types(), &field_of)
    }

    /// Emits the output of a running step.
    pub(crate) fn stream(&mut self, change: CollectionChange) {
        self.emit_entries(Code::STEP_OUTPUT, &WriteEntries { changes: vec![change] });
    }

    fn emit_entries(&mut self, code: Code, write: &WriteEntries) {
        self.entries.has_written = true;
        self.entries.source.get_or_insert_default().apply(&write.changes);
        self.outgoing.emit(RawMessage::new(code, write));
    }
}
