//! Keeps the rows of indexes equal to the state of their objects.
//!
//! After each command, [`settle`] compares the indexed fields of every written object with their earlier values. One
//! rule therefore covers turns, flows, edits, expiry, erasures and deployments.
//!
//! | phase | command to add | command to drop | maintained objects |
//! |---|---|---|---|
//! | no index | starts the backfill | nothing | none |
//! | building | updates the origin and `declared_at` | starts the removal | those before the cursor |
//! | ready | updates the origin and `declared_at` | starts the removal | all |
//! | dropping | refused | nothing | none; a changed object loses its row |
//!
//! An index that is building, dropping or walking its claims has exactly one entry in `Expiries`, which drives its next
//! chunk.

mod chunk;
mod rows;
pub(crate) mod unique;

use abide_model::effect::Answer;
use abide_model::index::{IndexCommand, IndexDefinitionRow, IndexId, IndexOrigin, IndexPhase};
use abide_model::limits::{INDEX_VERSIONS_MAX, INDEX_VERSIONS_PER_SERVICE_MAX};
use abide_model::table::key::KeyWriter;
use abide_model::table::{IndexDefinitions, Objects, Table as _};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use bytes::Bytes;

pub(crate) use self::chunk::pass_erased;
use super::{refusal, route};
use crate::history;
use crate::txn::Txn;

/// A copy of the table [`IndexDefinitions`], so that commands need no scan of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndexCatalog {
    is_loaded: bool,
    indexes: Vec<ActiveIndex>,
    /// Empty between commands.
    ended_reservations: Vec<unique::EndedReservation>,
}

#[derive(Clone, Debug)]
struct ActiveIndex {
    id: IndexId,
    row: IndexDefinitionRow,
    /// The rows of the service in [`Objects`] are `first_object..objects_end`.
    first_object: RowKey,
    objects_end: RowKey,
    /// Whether the current command runs a chunk.
    is_due: bool,
}

impl ActiveIndex {
    fn new(id: IndexId, row: IndexDefinitionRow) -> Self {
        let mut service = KeyWriter::new(Objects::TAG);
        service.text(&row.definition.service);
        let (first_object, objects_end) = service.prefix_bounds();
        Self { id, row, first_object, objects_end, is_due: false }
    }

    /// Returns whether a change of the row `object` concerns the rows or the claims of this index.
    fn follows(&self, object: &[u8]) -> bool {
        let follows_all = self.row.definition.is_unique || self.row.phase() == IndexPhase::Dropping;
        if follows_all { object.starts_with(&self.first_object) } else { self.covers(object) }
    }

    /// Returns whether a change of the row `object` must update this index.
    fn covers(&self, object: &[u8]) -> bool {
        object.starts_with(&self.first_object)
            && match self.row.phase() {
                IndexPhase::Building => *object < *self.row.cursor,
                IndexPhase::Ready => true,
                IndexPhase::Dropping => false,
            }
    }
}

impl IndexCatalog {
    pub(crate) fn ensure_loaded(&mut self, view: &dyn RawView) -> Result<(), ReadError> {
        if !self.is_loaded {
            self.indexes.extend(view.all::<IndexDefinitions>()?.into_iter().map(|(id, row)| ActiveIndex::new(id, row)));
            self.is_loaded = true;
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// Makes [`settle`] run the next chunk of an index. Returns the number of rows that a chunk visits.
    pub(crate) fn mark_due(&mut self, id: IndexId) -> usize {
        if let Ok(position) = self.position(id) {
            self.indexes[position].is_due = true;
        }
        chunk::CHUNK_ROWS
    }

    /// The list is sorted like the table, so a restarted replica handles the indexes in the same order.
    fn position(&self, id: IndexId) -> Result<usize, usize> {
        self.indexes.binary_search_by_key(&id, |index| index.id)
    }
}

pub(crate) fn carry_out(txn: &mut Txn<'_>, command: IndexCommand) -> Answer {
    let id = command.definition.id();
    let now = txn.now().0;
    let index = match txn.indexes.position(id) {
        Ok(_) if command.upgrades => return Answer::Done,
        Err(position) if command.upgrades => return upgrade(txn, position, command),
        Ok(position) => &mut txn.indexes.indexes[position],
        Err(_) if command.drops || command.confirms_claims => return Answer::Done,
        Err(position) => return add(txn, position, command),
    };
    match index.row.phase() {
        _ if command.confirms_claims => index.row.lacks_claims &= index.row.claim_cursor.is_some(),
        IndexPhase::Dropping if command.drops => return Answer::Done,
        IndexPhase::Dropping => {
            let name = command.definition.name;
            return refusal::conflict(format!("the index `{name}` is being dropped: add it again afterwards"));
        }
        phase if command.drops => {
            // A backfill already has an entry in `Expiries`, which now drives the removal.
            index.is_due = phase == IndexPhase::Ready && index.row.claim_cursor.is_none();
            index.row.claim_cursor = command.definition.is_unique.then(Bytes::new);
            index.row.set_phase(IndexPhase::Dropping);
            index.row.cursor = Bytes::new();
        }
        IndexPhase::Building | IndexPhase::Ready => {
            index.row.origin = command.origin;
            index.row.declared_at = now;
        }
    }
    let row = index.row.clone();
    txn.put::<IndexDefinitions>(&id, &row);
    Answer::Done
}

fn upgrade(txn: &mut Txn<'_>, position: usize, command: IndexCommand) -> Answer {
    let mut stored = txn.indexes.indexes.iter().map(|index| &index.row);
    let earlier =
        stored.find(|row| command.definition.is_upgrade_of(&row.definition) && row.phase() != IndexPhase::Dropping);
    match earlier.map(|row| row.origin) {
        Some(origin) => add(txn, position, IndexCommand { origin, ..command }),
        None => Answer::Done,
    }
}

fn add(txn: &mut Txn<'_>, position: usize, command: IndexCommand) -> Answer {
    if let Err(error) = command.definition.check() {
        return refusal::invalid(error.to_string());
    }
    let service = &command.definition.service;
    let stored = || txn.indexes.indexes.iter().map(|index| &index.row);
    let of_service = stored().filter(|row| row.definition.service == *service).count();
    if of_service >= INDEX_VERSIONS_PER_SERVICE_MAX || stored().count() >= INDEX_VERSIONS_MAX {
        return refusal::conflict(format!(
            "a service stores up to {INDEX_VERSIONS_PER_SERVICE_MAX} indexes and a cluster {INDEX_VERSIONS_MAX}, \
             including earlier versions: drop unused ones to make room for `{service}`"
        ));
    }
    // No code selects among the versions of an operator's index, so its name must be unambiguous.
    let is_taken = stored()
        .filter(|row| !command.definition.is_upgrade_of(&row.definition))
        .any(|row| row.definition.is_version_of(&command.definition) && row.phase() != IndexPhase::Dropping);
    if is_taken && command.origin() != IndexOrigin::Code {
        let name = &command.definition.name;
        return refusal::conflict(format!("`{service}` has a different index named `{name}`: drop it first"));
    }
    let mut row = IndexDefinitionRow {
        claim_cursor: command.definition.is_unique.then(Bytes::new),
        lacks_claims: command.definition.is_unique && txn.has_level(history::POSTPONED_TURNS),
        definition: command.definition,
        origin: command.origin,
        created_at: txn.now().0,
        declared_at: txn.now().0,
        ..IndexDefinitionRow::default()
    };
    exchange_renames(txn, &mut row);
    let index = ActiveIndex { is_due: true, ..ActiveIndex::new(row.definition.id(), row) };
    txn.indexes.indexes.insert(position, index);
    Answer::Done
}

/// Lets a new index and the stored ones record the variants that the other's build has renamed.
fn exchange_renames(txn: &mut Txn<'_>, added: &mut IndexDefinitionRow) {
    let mut changed = Vec::new();
    for index in &mut txn.indexes.indexes {
        added.record_renames(&index.row.definition);
        if index.row.record_renames(&added.definition) {
            changed.push(index.clone());
        }
    }
    for index in changed {
        txn.put::<IndexDefinitions>(&index.id, &index.row);
    }
}

/// Runs the due chunks, and updates the indexes from the command's writes.
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    if txn.indexes.is_empty() && txn.indexes.ended_reservations.is_empty() {
        return Ok(());
    }
    unique::release_unused(txn)?;
    let mut indexes = std::mem::take(&mut txn.indexes.indexes);
    // A chunk indexes the state from before this command, so the command's changes must follow it.
    chunk::run_due(txn, &mut indexes)?;
    rows::follow_changes(txn, &indexes)?;
    txn.indexes.indexes = indexes;
    // Recorded and released claims change no object, so the indexes need no second pass.
    route::settle(txn)
}

#[cfg(test)]
mod tests;
