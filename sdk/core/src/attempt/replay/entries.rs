//! Journals a flow's reads and writes of collections.
//!
//! A read enters the journal before every command that is not emitted yet, so a journaled command never depends on a read that is
//! missing. Replay takes the first recorded read with the same query, because code that iterates a hash set reads in another order each time.

use std::collections::{BTreeMap, VecDeque};

use abide_model::collection::{
    CollectionChange, CollectionId, EntryAnswer, EntryQuery, QueryKind, ReadEntries, WriteEntries,
};
use abide_model::command::Next;
use abide_model::protocol::{Code, Failure, RawMessage};
use bytes::Bytes;

use super::{RecordedCommand, Replay};
use crate::attempt::compare;
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::collection::source::EntrySource;
use crate::random::Random;
use crate::service::Fields;

#[derive(Default)]
pub(super) struct FlowEntries {
    /// Includes every journaled write, so replayed writes are not applied again.
    source: Option<EntrySource>,
    /// Journaled reads that the code has not repeated yet.
    recorded: VecDeque<RecordedCommand>,
    /// The reads that a search has passed in `recorded`.
    passed: BTreeMap<QueryKey, VecDeque<RecordedCommand>>,
    /// The number of reads so far.
    reads: u64,
}

impl FlowEntries {
    pub(super) fn push_read(&mut self, read: RecordedCommand) {
        self.recorded.push_back(read);
    }
}

/// A query without the size of its page. That size may differ between builds, and the answer states where it ends.
type QueryKey = (i32, CollectionId, Bytes, Bytes);

fn key_of(query: &EntryQuery) -> QueryKey {
    (query.kind, query.id, query.from.clone(), query.to.clone())
}

impl Replay {
    pub(in crate::attempt) fn set_source(&mut self, source: Option<EntrySource>) {
        self.entries.source = source;
    }

    /// Returns the recorded answer, or reads and journals it. After a failure, every answer is empty.
    pub(crate) fn read_entries(&mut self, query: EntryQuery) -> EntryAnswer {
        self.entries.reads += 1;
        if self.failure.is_some() {
            return EntryAnswer::default();
        }
        let answer =
            self.replay_read(&query).and_then(|recorded| recorded.map_or_else(|| self.journal_read(query), Ok));
        answer.map_err(|failure| self.fail(failure, None)).unwrap_or_default()
    }

    /// Returns `None` once all recorded reads are used.
    fn replay_read(&mut self, query: &EntryQuery) -> Result<Option<EntryAnswer>, Failure> {
        let wanted = key_of(query);
        if let Some(recorded) = self.entries.passed.get_mut(&wanted).and_then(VecDeque::pop_front) {
            return Ok(Some(self.decode_read(&recorded)?.answer));
        }
        let mut mismatch = None;
        while let Some(recorded) = self.entries.recorded.pop_front() {
            let read = self.decode_read(&recorded)?;
            let key = key_of(&read.query);
            if key == wanted {
                return Ok(Some(read.answer));
            }
            mismatch.get_or_insert_with(|| compare::reads_instead(recorded.index, &recorded.message));
            self.entries.passed.entry(key).or_default().push_back(recorded);
        }
        mismatch.map_or(Ok(None), Err)
    }

    fn decode_read(&self, recorded: &RecordedCommand) -> Result<ReadEntries, Failure> {
        let whole = self.journal.load(recorded)?.message;
        whole.decode().map_err(|error| compare::unreadable(recorded.index, &error.to_string()))
    }

    fn journal_read(&mut self, query: EntryQuery) -> Result<EntryAnswer, Failure> {
        if let Some(failure) = self.journal.mismatch(compare::reads_instead) {
            return Err(failure);
        }
        let answer = match (query.kind(), &self.entries.source) {
            (QueryKind::Create, _) => {
                let nonce = Random::new(self.id.seed().wrapping_add(self.entries.reads)).u64();
                EntryAnswer { id: Some(CollectionId { created_at: self.now().0, nonce }), ..EntryAnswer::default() }
            }
            (_, Some(source)) => source.answer(&query).map_err(|error| Failure::new(500, error.to_string()))?,
            (_, None) => EntryAnswer::default(),
        };
        self.introduce();
        let read = ReadEntries { query, answer };
        self.outgoing.emit(RawMessage::new(Code::READ_ENTRIES, &read));
        Ok(read.answer)
    }

    /// Emits or replays the changes of `collections`, and updates their values in `fields`. They precede the changes of the fields.
    pub(super) fn write_entries(&mut self, collections: &[CollectionHandle], fields: &mut Fields) {
        if self.is_replaying() && collections.iter().any(|collection| collection.lock().is_due()) {
            self.drop_passed_acquires();
        }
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
        } else if let Err(failure) = self.journal.advance(&RawMessage::new(Code::WRITE_ENTRIES, &write)) {
            self.fail(failure, None);
        }
    }

    /// Emits the output of a running step.
    pub(crate) fn stream(&mut self, change: CollectionChange) {
        self.emit_entries(Code::STEP_OUTPUT, &WriteEntries { changes: vec![change] });
    }

    fn emit_entries(&mut self, code: Code, write: &WriteEntries) {
        self.entries.source.get_or_insert_default().apply(&write.changes);
        self.outgoing.emit(RawMessage::new(code, write));
    }
}
