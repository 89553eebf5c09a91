//! Gives a shared flow the current entries of its collections after each wait.
//!
//! The struct of a shared flow keeps the fields of its start, but a field may since refer to another collection. The
//! first read after a wait therefore journals the field's id, counters and inline entries. All reads until the next
//! wait use one version of the object.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::collection::{CollectionId, EntryAnswer, EntryQuery, QueryKind};
use abide_model::command::Next;
use abide_model::error::{CONFLICT, STATE_MISMATCH};
use abide_model::protocol::Failure;
use bytes::Bytes;

use super::Replay;
use crate::attempt::latest::LatestState;
use crate::collection::handle::CollectionHandle;
use crate::collection::source::EntrySource;
use crate::executable::{Executable, Instance};
use crate::fields::{Fields, StateLayout};
use crate::polling;
use crate::state::capture::capture;

/// The collections of a shared flow whose struct has any.
pub(super) struct SharedEntries {
    service: Arc<dyn Executable>,
    layout: StateLayout,
    /// `None` on a node that does not lead. The leader then starts a new attempt after a change.
    latest: Option<LatestState>,
    source: EntrySource,
    /// The fields that belong to the rows of `source`.
    fields: Fields,
    /// The collections in `fields`, once a read has needed them.
    loaded: Option<Vec<CollectionHandle>>,
    /// The collections as the flow has last journaled them, by field.
    journaled: BTreeMap<String, JournaledCollection>,
    /// The number of results that the code has received.
    waits: u64,
}

struct JournaledCollection {
    handle: CollectionHandle,
    /// The value of [`SharedEntries::waits`] for which it is current.
    waits: u64,
}

impl SharedEntries {
    /// Returns the collections of the newest version. Runs user code.
    fn load(&mut self) -> Result<&[CollectionHandle], Failure> {
        if self.loaded.is_none() {
            let load = || self.layout.load_and_report(self.service.as_ref(), &self.fields);
            let (_, report) = polling::outside(|| EntrySource::attach(Some(&self.source), load))
                .map_err(|error| Failure::new(u32::from(STATE_MISMATCH.0), error.to_string()))?;
            self.loaded = Some(report.collections);
        }
        Ok(self.loaded.as_deref().unwrap_or_default())
    }

    fn newest(&mut self, field: &str) -> Result<Option<CollectionHandle>, Failure> {
        Ok(self.load()?.iter().find(|handle| handle.lock().field.as_deref() == Some(field)).cloned())
    }
}

/// Returns the failure of a read whose entries are gone.
pub(crate) fn entries_gone(field: Option<&str>) -> Failure {
    let name = field.map_or("a collection".to_owned(), |field| format!("`{field}`"));
    let text = format!(
        "{name} was cleared, replaced or trimmed while a shared flow read it; read it again, or use an exclusive flow"
    );
    Failure::coded(409, CONFLICT, text)
}

impl Replay {
    /// Makes the collections of a shared flow follow its object. `fields` belong to the rows of `source`.
    pub(in crate::attempt) fn follow_collections(
        &mut self,
        service: &Arc<dyn Executable>,
        instance: &dyn Instance,
        fields: Fields,
        source: EntrySource,
    ) {
        // A shared flow never saves, so state that does not encode is no reason to fail it.
        let collections =
            capture(false, || instance.fields()).map(|(_, report)| report.collections).unwrap_or_default();
        if collections.is_empty() {
            return;
        }
        for collection in collections {
            collection.lock().is_followed = true;
        }
        self.entries.set_shared(SharedEntries {
            service: Arc::clone(service),
            layout: instance.layout(),
            latest: None,
            source,
            fields,
            loaded: None,
            journaled: BTreeMap::new(),
            waits: 0,
        });
    }

    pub(in crate::attempt) fn set_latest_state(&mut self, latest: Option<LatestState>) {
        if let Some(shared) = self.entries.shared_mut() {
            shared.latest = latest;
        }
    }

    /// Moves to the newest version of the object, because the code receives a result.
    pub(super) fn end_wait(&mut self) {
        let Some(shared) = self.entries.shared_mut() else { return };
        shared.waits += 1;
        if let Some(version) = shared.latest.as_ref().and_then(LatestState::take) {
            shared.source.replace(version.collections);
            shared.fields = version.fields;
            shared.loaded = None;
        }
    }

    /// Returns the current form of `initial`, which is a collection of the flow's struct.
    pub(crate) fn current_collection(&mut self, initial: &CollectionHandle) -> CollectionHandle {
        let field = initial.lock().field.clone().unwrap_or_default();
        let Some(shared) = self.entries.shared_mut() else { return initial.clone() };
        if polling::is_in_step() {
            return shared.newest(&field).ok().flatten().unwrap_or_else(|| initial.clone());
        }
        let waits = shared.waits;
        let source = shared.source.clone();
        let start = || JournaledCollection { handle: initial.clone(), waits: 0 };
        let known = shared.journaled.entry(field.clone()).or_insert_with(start);
        let mut handle = known.handle.clone();
        if known.waits == waits || self.failure.is_some() {
            return handle;
        }
        match self.read_field(&field, initial) {
            Ok(Some(answer)) => handle = initial.at_version(answer, source),
            Ok(None) => {}
            Err(failure) => self.fail(failure, None),
        }
        if let Some(shared) = self.entries.shared_mut() {
            shared.journaled.insert(field, JournaledCollection { handle: handle.clone(), waits });
        }
        handle
    }

    /// Replays or journals the content of `field`. Returns `None` if the flow continues with the content that it has.
    fn read_field(&mut self, field: &str, initial: &CollectionHandle) -> Result<Option<EntryAnswer>, Failure> {
        let from = Bytes::copy_from_slice(field.as_bytes());
        let query = EntryQuery { kind: QueryKind::Field.into(), from, ..EntryQuery::default() };
        if let Some(answer) = self.take_shared_read(&query)? {
            return Ok(Some(answer));
        }
        let may_journal = !self.is_replaying();
        let Some(shared) = self.entries.shared_mut().filter(|_| may_journal) else { return Ok(None) };
        let Some(newest) = shared.newest(field)? else { return Ok(None) };
        let answer = newest.describe_version(initial);
        Ok(Some(self.emit_read(query, answer)))
    }

    /// Fails the invocation if collection `id` no longer exists, because a read would find it empty.
    pub(super) fn require_collection(&mut self, id: CollectionId) -> Result<(), Failure> {
        let Some(shared) = self.entries.shared_mut().filter(|shared| shared.source.head(id).is_none()) else {
            return Ok(());
        };
        if shared.load()?.iter().any(|handle| handle.lock().id == Some(id)) {
            return Ok(());
        }
        let failure = entries_gone(None);
        self.fail(failure.clone(), Some(Next::Fail(true)));
        Err(failure)
    }
}
