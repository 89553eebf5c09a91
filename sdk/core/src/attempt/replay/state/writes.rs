//! Matches the changes of a replayed flow with the writes in its journal.
//!
//! Another build may have recorded the writes. They match if today's struct reads the same values from them, whatever
//! their names and members.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use abide_model::protocol::{Code, GetEagerState, RawMessage, SetState, StateKeyCommand};
use abide_model::restart::DEFAULT_ENTRY;
use bytes::Bytes;

use crate::attempt::replay::cursor::JournalCursor;
use crate::fields::Fields;
use crate::json::{Sets, equivalent};

/// A recorded change of one field.
pub(super) struct RecordedWrite {
    pub(super) field: String,
    pub(super) value: Option<Bytes>,
    /// See [`DEFAULT_ENTRY`].
    pub(super) is_default: bool,
    /// The index of its entry.
    pub(super) index: u32,
    /// The number of remaining commands before it and the read of its initial value.
    pub(super) start: usize,
    /// The number of remaining commands up to and including it.
    pub(super) end: usize,
}

impl RecordedWrite {
    pub(super) fn apply(&self, fields: &mut Fields) {
        match &self.value {
            Some(value) => fields.insert(self.field.clone(), value.clone()),
            None => fields.remove(&self.field),
        };
    }
}

/// Returns the next writes of the journal that may belong to one await.
///
/// The journal does not mark where they end, because a wait for a signal has no command. A second write of a field
/// always belongs to a later await.
pub(super) fn upcoming(journal: &JournalCursor) -> Vec<RecordedWrite> {
    let mut writes = Vec::<RecordedWrite>::new();
    loop {
        let start = writes.last().map_or(0, |write| write.end);
        let place = skip_reads(journal, start);
        if !matches!(journal.code_at(place), Some(Code::SET_STATE | Code::CLEAR_STATE)) {
            return writes;
        }
        // An entry that cannot be read fails the comparison that follows.
        let Some(Ok(command)) = journal.peek(place) else { return writes };
        match written(&command.message) {
            Some((field, value)) if writes.iter().all(|write| write.field != field) => {
                let is_default = command.message.decode().is_ok_and(|set: SetState| set.name == DEFAULT_ENTRY);
                writes.push(RecordedWrite { field, value, is_default, index: command.index, start, end: place + 1 });
            }
            _ => return writes,
        }
    }
}

/// Returns the place of the first command from `start` on that does not read an initial value. A restart can keep a read
/// without its write, so there may be several.
pub(super) fn skip_reads(journal: &JournalCursor, start: usize) -> usize {
    (start..usize::MAX).find(|place| journal.code_at(*place) != Some(Code::GET_EAGER_STATE)).unwrap_or(start)
}

/// Returns the field whose initial value the command at `place` reads.
pub(super) fn read_field(journal: &JournalCursor, place: usize) -> Option<String> {
    let read: GetEagerState = journal.peek(place)?.ok()?.message.decode().ok()?;
    Some(String::from_utf8_lossy(&read.key).into_owned())
}

/// The state of a replayed flow at one await.
pub(super) struct ReplayedState<'a> {
    /// The stored fields at the previous await.
    pub(super) stored: &'a Fields,
    /// The encoding of the struct now.
    pub(super) fields: &'a Fields,
    /// The fields that the code has changed since the previous await.
    pub(super) changed: &'a BTreeSet<String>,
    /// The fields that `skip_serializing_if` omits. Earlier releases cleared them.
    pub(super) omitted: &'a [&'static str],
    pub(super) sets: &'a Sets,
    /// Returns stored fields as the struct encodes them, or `None` if it cannot read them.
    pub(super) load: &'a dyn Fn(&Fields) -> Option<Fields>,
}

impl ReplayedState<'_> {
    /// Returns the largest number of `writes` that lead to this state, or `None` if no number does.
    pub(super) fn matching(&self, writes: &[RecordedWrite]) -> Option<usize> {
        let literal = self.literal(writes).count();
        // A value that loads as another one needs no write when a flow assigns it again.
        let is_stored = |field: &String| self.stored.get(field).is_some_and(|json| self.has(field, Some(json)));
        let is_written = |field: &String| writes[..literal].iter().any(|write| write.field == *field);
        let covers = self.changed.iter().all(|field| is_written(field) || is_stored(field));
        if covers && literal == writes.len() {
            return Some(literal);
        }
        let unstable = self.unstable_fields();
        let copy = LazyCell::new(|| (self.load)(self.fields).unwrap_or_else(|| self.fields.clone()));
        let is_match = |count: &usize| {
            let Some(read) = self.read_after(&writes[..*count]) else { return false };
            let is_copy = |field: &String| self.changed.contains(field) && self.reads_as_copy(field, &read, &copy);
            self.differences(&read).iter().all(|field| unstable.contains(field) || is_copy(field))
        };
        // The stored JSON differs from the assigned one if it has unknown members, or is the normal form of an indexed value.
        let is_merged = |field: &str| self.read_after(&[]).is_some_and(|read| self.reads_as_copy(field, &read, &copy));
        // Such a value looks unstable at later awaits, but only a further change replaces it.
        let is_later = |RecordedWrite { field, value, .. }: &RecordedWrite| {
            let is_written_already = match unstable.contains(field) {
                true => is_stored(field) || is_merged(field),
                false => self.changed.contains(field) && is_stored(field),
            };
            is_written_already && !self.has(field, value.as_ref())
        };
        let longest = writes.iter().position(is_later).unwrap_or(writes.len());
        let shortest = if covers { literal + 1 } else { 1 };
        let is_covered = |field: &String| is_written(field) || is_stored(field) || is_merged(field);
        (shortest..=longest).rev().find(is_match).or_else(|| self.changed.iter().all(is_covered).then_some(literal))
    }

    /// Returns whether `field` loads as another value, and `read` has that value. A flow keeps the one that it assigned.
    fn reads_as_copy(&self, field: &str, read: &Fields, copy: &Fields) -> bool {
        let differs = |fields: &Fields| changed_fields(fields, copy, Some(&Sets::ALL)).contains(field);
        differs(self.fields) && !differs(read)
    }

    /// Returns the leading `writes` that store a field as the struct encodes it now.
    pub(super) fn literal<'w>(&self, writes: &'w [RecordedWrite]) -> impl Iterator<Item = &'w RecordedWrite> {
        writes.iter().take_while(|write| self.has(&write.field, write.value.as_ref()))
    }

    /// Returns the state after `writes`, as the struct encodes it.
    pub(super) fn read_after(&self, writes: &[RecordedWrite]) -> Option<Fields> {
        let mut stored = self.stored.clone();
        for write in writes {
            write.apply(&mut stored);
        }
        (self.load)(&stored)
    }

    pub(super) fn differences(&self, read: &Fields) -> BTreeSet<String> {
        changed_fields(read, self.fields, Some(self.sets))
    }

    /// Returns the unchanged fields that have another value after each load, such as a random default.
    fn unstable_fields(&self) -> BTreeSet<String> {
        self.read_after(&[]).map(|read| &self.differences(&read) - self.changed).unwrap_or_default()
    }

    fn has(&self, field: &str, value: Option<&Bytes>) -> bool {
        match (value, self.fields.get(field)) {
            (Some(recorded), Some(current)) => equivalent(recorded, current, self.sets),
            // Otherwise it may be the old name of a field that the next write sets.
            (None, None) => self.changed.contains(field),
            (None, Some(_)) => self.changed.contains(field) && self.omitted.contains(&field),
            (Some(_), None) => false,
        }
    }
}

/// Returns the names of the fields that differ: by value with `sets`, otherwise by bytes.
pub(in crate::attempt::replay) fn changed_fields(
    before: &Fields,
    after: &Fields,
    sets: Option<&Sets>,
) -> BTreeSet<String> {
    let same = |old: &Bytes, new: &Bytes| sets.map_or_else(|| old == new, |sets| equivalent(old, new, sets));
    let gone = before.keys().filter(|field| !after.contains_key(*field));
    let set = after.iter().filter(|(field, new)| !before.get(*field).is_some_and(|old| same(old, new)));
    gone.chain(set.map(|(field, _)| field)).cloned().collect()
}

/// Returns the field that `message` sets or clears, and its new value.
pub(in crate::attempt::replay) fn written(message: &RawMessage) -> Option<(String, Option<Bytes>)> {
    let (key, value) = match message.code {
        Code::SET_STATE => message.decode().ok().map(|SetState { key, value, .. }| (key, value))?,
        _ => (message.decode::<StateKeyCommand>().ok()?.key, None),
    };
    Some((String::from_utf8_lossy(&key).into_owned(), value.map(|value| value.content)))
}
