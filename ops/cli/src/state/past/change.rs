//! Derives the changes of objects from the writes of one command.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

use abide_api::Time;
use abide_model::collection::scan_layered;
use abide_model::id::{Millis, ObjectId};
use abide_model::table::{Entries, Objects, States, Table as _};
use abide_model::view::{RawView, ReadError, WriteOp};
use abide_restore::replay::AppliedCommand;
use bytes::Bytes;
use serde::Serialize;

use super::ObjectSelection;
use super::cause::{ChangeCause, causes, steps};
use super::difference::{StateComparison, StateDifferences, WrittenEntries};

/// The change of one object in one commit.
#[derive(Debug, Serialize)]
pub(crate) struct StateChangeRecord {
    pub(crate) time: Time,
    pub(crate) key: String,
    /// Several if edits were queued behind the first cause.
    pub(crate) causes: Vec<ChangeCause>,
    #[serde(flatten)]
    pub(crate) differences: StateDifferences,
}

/// Returns the changes of selected objects, each with at most `differences_max` differences.
pub(crate) fn changes(
    time: Millis,
    applied: &AppliedCommand<'_>,
    selection: &ObjectSelection,
    differences_max: usize,
) -> Result<Vec<StateChangeRecord>, ReadError> {
    let written = written_objects(applied, selection)?;
    if written.is_empty() {
        return Ok(Vec::new());
    }
    let after = WrittenTables::new(applied);
    let steps = steps(applied, selection)?;
    let mut changes = Vec::new();
    for (object, entries) in &written {
        let comparison = StateComparison { object, old: applied.before, new: &after, written: Some(entries) };
        let differences = comparison.run(differences_max)?;
        if !differences.differences.is_empty() {
            let causes = causes(applied, &steps, object);
            changes.push(StateChangeRecord { time: Time(time), key: object.key.clone(), causes, differences });
        }
    }
    Ok(changes)
}

fn written_objects(
    applied: &AppliedCommand<'_>,
    selection: &ObjectSelection,
) -> Result<BTreeMap<ObjectId, WrittenEntries>, ReadError> {
    let mut written = BTreeMap::<_, BTreeSet<_>>::new();
    for write in &applied.transition.writes {
        let (object, entry) = match write.key.first().copied() {
            Some(Objects::TAG) => (Objects::decode_key(&write.key)?, None),
            Some(States::TAG) => (States::decode_key(&write.key)?.0, None),
            Some(Entries::TAG) => Entries::decode_key(&write.key).map(|(object, id, key)| (object, Some((id, key))))?,
            _ => continue,
        };
        if selection.contains(&object) {
            written.entry(object).or_default().extend(entry);
        }
    }
    Ok(written)
}

/// The tables with the writes of a command.
pub(super) struct WrittenTables<'a> {
    before: &'a dyn RawView,
    writes: BTreeMap<&'a [u8], Option<Bytes>>,
}

impl<'a> WrittenTables<'a> {
    pub(super) fn new(applied: &AppliedCommand<'a>) -> Self {
        let writes = applied.transition.writes.iter().map(|write| match &write.op {
            WriteOp::Put(value) | WriteOp::Insert(value) => (&write.key[..], Some(value.clone())),
            WriteOp::Delete => (&write.key[..], None),
        });
        Self { before: applied.before, writes: writes.collect() }
    }
}

impl RawView for WrittenTables<'_> {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.writes.get(key).map_or_else(|| self.before.get_raw(key), |value| Ok(value.clone()))
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let upper = self.writes.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        scan_layered(upper, false, visit, |visit| self.before.scan_raw(from, to, visit))
    }
}
