//! Collections, and the output of streaming steps (invariants I27 and I31).
//!
//! The model removes trimmed and dropped entries at once. The machine may keep their rows until it sweeps them.

use std::collections::BTreeMap;

use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, index_key};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::{Entries, Expiries, Expiry, Objects};
use abide_model::view::RawView;
use bytes::Bytes;

use super::compare::{all, same};
use super::{ObjectModel, PartitionModel};
use crate::app::feed::FeedEvent;
use crate::violation::{Check, Invariant, check};

#[derive(Clone, Debug, Default)]
pub(super) struct CollectionModel {
    head: CollectionHead,
    entries: BTreeMap<Bytes, Bytes>,
    /// Present while the log ends with words of a streaming step.
    output: Option<StepOutput>,
}

/// The words of one execution of a step.
#[derive(Clone, Copy, Debug)]
struct StepOutput {
    writer: InvocationId,
    words: u64,
}

impl ObjectModel {
    /// Returns the collection, the encoded key and the value of each entry.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (CollectionId, &Bytes, &Bytes)> {
        self.collections.iter().flat_map(|(id, it)| it.entries.iter().map(|(key, value)| (*id, key, value)))
    }
}

impl PartitionModel {
    pub(super) fn change_entries(&mut self, object: &ObjectId, changes: &[CollectionChange]) {
        let collections = &mut self.objects.entry(object.clone()).or_default().collections;
        for change in changes {
            if change.removed {
                collections.remove(&change.id);
                self.counts.count("cleared collections");
                continue;
            }
            let collection = collections.entry(change.id).or_default();
            for entry in &change.entries {
                match &entry.value {
                    Some(value) => collection.entries.insert(entry.key.clone(), value.clone()),
                    None => collection.entries.remove(&entry.key),
                };
            }
            if change.head.first > collection.head.first {
                collection.entries = collection.entries.split_off(&index_key(change.head.first)[..]);
                self.counts.count("trims");
            }
            if change.head.end() != collection.head.end() {
                collection.output = None;
            }
            collection.head = change.head;
        }
    }

    /// Removes the collections that no field refers to.
    pub(super) fn drop_unbound(&mut self, object: &ObjectId) {
        let Some(obj) = self.objects.get_mut(object) else { return };
        let before = obj.collections.len();
        obj.collections.retain(|id, _| obj.fields.values().any(|value| CollectionId::referred_by(value) == Some(*id)));
        if obj.collections.len() < before {
            self.counts.count("dropped collections");
        }
    }

    /// Applies one entry of a running step of `id`. A mark must precede it if it repeats the words at the end of the
    /// log.
    pub(super) fn stream(&mut self, id: InvocationId, object: &ObjectId, change: &CollectionChange) -> Check {
        let log = self.objects.get(object).and_then(|obj| obj.collections.get(&change.id));
        let end = log.map(|log| index_key(log.head.end()));
        let earlier = log.and_then(|log| log.output);
        let repeated = InvocationId::from_bytes(&self.invocations[&id].terms.repeats);
        let replaced = earlier.filter(|output| output.writer == id || Some(output.writer) == repeated);
        let entry = change.entries.first().cloned().unwrap_or_default();
        let event = serde_json::from_slice(&entry.value.unwrap_or_default()).ok();
        let fits = match event {
            Some(FeedEvent::Word(0)) => replaced.is_none(),
            Some(FeedEvent::Word(word)) => earlier.is_some_and(|output| output.writer == id && output.words == word),
            Some(FeedEvent::Discard(words)) => replaced.is_some_and(|output| output.words == words),
            Some(FeedEvent::Note) | None => false,
        };
        check(fits && end.is_some_and(|end| entry.key == end[..]), Invariant::I31Streams, || {
            format!("{id} streamed {event:?} at {:?} of {object} after {earlier:?}; the end is {end:?}", entry.key)
        })?;
        self.change_entries(object, std::slice::from_ref(change));
        self.invocations.entry(id).and_modify(|inv| inv.has_written_entries = true);
        let log = self.objects.get_mut(object).and_then(|obj| obj.collections.get_mut(&change.id));
        if let (Some(FeedEvent::Word(word)), Some(log)) = (event, log) {
            log.output = Some(StepOutput { writer: id, words: word + 1 });
            self.counts.count("streamed entries");
        } else if replaced.is_some_and(|output| output.writer == id) {
            self.counts.count("retry marks");
        } else {
            self.counts.count("marks of restarts and redrives");
        }
        Ok(())
    }
}

/// Checks that the rows of entries are those of the model, apart from ranges that wait for their sweep.
pub(super) fn compare(view: &dyn RawView, part: &PartitionModel) -> Check {
    let mut ranges = Vec::new();
    for (key, _) in all::<Expiries>(view)? {
        let Expiry::Entries(range) = key.what else { continue };
        check((part.swept_at..=part.log_time).contains(&key.due.0), Invariant::I20Expiry, || {
            format!("p{}: {range:?} is due at {}, and the last sweep was at {}", part.number, key.due.0, part.swept_at)
        })?;
        ranges.push(range);
    }
    let mut found: Vec<_> = all::<Entries>(view)?.into_iter().map(|(key, row)| (key, row.value)).collect();
    found.retain(|((object, id, key), _)| {
        !ranges
            .iter()
            .any(|range| range.object == *object && range.id == *id && (&range.from..&range.to).contains(&key))
    });
    let mut entries = Vec::new();
    let mut heads = Vec::new();
    for (object, obj) in &part.objects {
        for (id, collection) in &obj.collections {
            let row = |(key, value): (&Bytes, &Bytes)| ((object.clone(), *id, key.clone()), value.clone());
            entries.extend(collection.entries.iter().map(row));
            // Handlers compute the counters, so the length is checked against the entries.
            heads.push((
                object.clone(),
                *id,
                CollectionHead { len: collection.entries.len() as u64, ..collection.head },
            ));
        }
    }
    same(Invariant::I27Collections, part, "entries", &found, &entries)?;

    let mut found = Vec::new();
    for (object, mut row) in all::<Objects>(view)? {
        row.collections.sort_by_key(|collection| collection.id);
        found.extend(row.collections.iter().map(|collection| (object.clone(), collection.id, collection.head)));
    }
    same(Invariant::I27Collections, part, "collections", &found, &heads)
}
