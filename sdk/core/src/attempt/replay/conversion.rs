//! Makes a plain field become a collection at the same place in every replay.
//!
//! A flow may have begun while the field had a plain type. Its replay then saves plain values, as its journal does, and
//! the field converts with the first change after the journal's end.

use abide_model::collection::CollectionId;
use abide_model::protocol::{Code, SetState};
use bytes::Bytes;

use super::Replay;
use crate::collection::handle::CollectionHandle;
use crate::collection::inline::Conversion;

impl Replay {
    /// Sets the conversion of each changed collection to the one that the journal has at this place.
    pub(super) fn follow_conversions(&self, collections: &[CollectionHandle]) {
        let mut references = None;
        for collection in collections {
            let (field, is_due) = {
                let state = collection.lock();
                (state.field.clone().unwrap_or_default(), state.is_due())
            };
            let conversion = if is_due && self.is_replaying() {
                let writes = references.get_or_insert_with(|| self.writes_with_entries());
                recorded_conversion(writes, &field, collections)
            } else {
                Conversion::Chunk
            };
            collection.lock().conversion = conversion;
        }
    }

    /// Returns the fields that the journal sets together with its next command, if that changes entries.
    fn writes_with_entries(&self) -> Vec<FieldWrite> {
        if self.journal.code_at(0) != Some(Code::WRITE_ENTRIES) {
            return Vec::new();
        }
        let is_of_state = |code| matches!(code, Code::GET_EAGER_STATE | Code::SET_STATE | Code::CLEAR_STATE);
        let places = (1..).take_while(|place| self.journal.code_at(*place).is_some_and(is_of_state));
        let sets = places.filter(|place| self.journal.code_at(*place) == Some(Code::SET_STATE));
        // An entry that cannot be read fails the comparison that follows.
        let sets = sets.filter_map(|place| self.journal.peek(place)?.ok()?.message.decode::<SetState>().ok());
        sets.map(|set| FieldWrite { field: set.key, conversion: conversion_to(&set.value.unwrap_or_default().content) })
            .collect()
    }
}

struct FieldWrite {
    field: Bytes,
    conversion: Conversion,
}

fn conversion_to(value: &[u8]) -> Conversion {
    if CollectionId::referred_without_rest_by(value).is_some() {
        Conversion::Whole
    } else if CollectionId::referred_with_rest_by(value).is_some() {
        Conversion::Chunk
    } else {
        Conversion::Plain
    }
}

fn recorded_conversion(writes: &[FieldWrite], field: &str, collections: &[CollectionHandle]) -> Conversion {
    let is_declared = |name: &Bytes| collections.iter().any(|it| it.lock().field.as_ref().is_some_and(|it| name == it));
    // The journal may know the field under an earlier name.
    let renamed = || writes.iter().find(|write| write.conversion != Conversion::Plain && !is_declared(&write.field));
    let write = writes.iter().find(|write| write.field == field).or_else(renamed);
    write.map_or(Conversion::Plain, |write| write.conversion)
}
