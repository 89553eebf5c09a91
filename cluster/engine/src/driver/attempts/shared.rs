//! Keeps the entries that shared flows read current.
//!
//! The driver sends a flow the newest version of its object before each event that can end a wait. It cannot send one to another node, so
//! it starts a lent attempt again instead.

use std::collections::BTreeMap;

use abide_host::StartAttempt;
use abide_model::command::{Access, Form, StateVersion};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::{Invocations, Objects};
use abide_model::view::{ReadError, View as _};
use abide_sdk::attempt::{LatestState, ObjectVersion, StateSender};
use abide_storage::{Overlay, StateStore};

use crate::driver::load;

/// The running attempts of shared flows.
#[derive(Default)]
pub(super) struct SharedFlows(BTreeMap<InvocationId, SharedFlow>);

struct SharedFlow {
    object: ObjectId,
    /// The version that the attempt has. `None` if it reads a replica, which may lag.
    version: Option<StateVersion>,
    place: AttemptPlace,
}

enum AttemptPlace {
    Local(StateSender),
    Lent { journal_len: u32, had_collections: bool },
}

/// The state of an attempt before its next event.
#[derive(PartialEq, Eq)]
pub(super) enum Freshness {
    Current,
    /// The attempt is lent, and would read old entries.
    Outdated,
}

fn shared_object(start: &StartAttempt) -> Option<&ObjectId> {
    let target = &start.work.target;
    start.object.as_ref().filter(|_| target.form() == Form::Flow && target.access() == Access::Shared)
}

impl SharedFlows {
    /// Connects an attempt that runs on this node, if it is one of a shared flow.
    pub(super) fn add_local<S: StateStore>(
        &mut self,
        start: &mut StartAttempt,
        view: &Overlay<S>,
    ) -> Result<(), ReadError> {
        let Some(object) = shared_object(start).cloned() else { return Ok(()) };
        let version = Some(view.get::<Objects>(&object)?.unwrap_or_default().version());
        let place = AttemptPlace::Local(start.latest.insert(LatestState::default()).sender());
        self.0.insert(start.work.id, SharedFlow { object, version, place });
        Ok(())
    }

    /// Like [`SharedFlows::add_local`], for an attempt on another node.
    pub(super) fn add_lent<S: StateStore>(
        &mut self,
        start: &StartAttempt,
        view: &Overlay<S>,
        reads_replica: bool,
    ) -> Result<(), ReadError> {
        let Some(object) = shared_object(start).cloned() else { return Ok(()) };
        let version = Some(view.get::<Objects>(&object)?.unwrap_or_default().version()).filter(|_| !reads_replica);
        let journal_len = u32::try_from(start.journal.len()).unwrap_or(u32::MAX);
        let place = AttemptPlace::Lent { journal_len, had_collections: start.collections.is_some() };
        self.0.insert(start.work.id, SharedFlow { object, version, place });
        Ok(())
    }

    pub(super) fn contains(&self, id: InvocationId) -> bool {
        self.0.contains_key(&id)
    }

    /// Sends the attempt of `id` the applied version of its object, unless it has that version.
    pub(super) fn refresh<S: StateStore>(
        &mut self,
        id: InvocationId,
        view: &Overlay<S>,
    ) -> Result<Freshness, ReadError> {
        let Some(flow) = self.0.get_mut(&id) else { return Ok(Freshness::Current) };
        if matches!(&flow.place, AttemptPlace::Local(sender) if sender.is_closed()) {
            self.0.remove(&id);
            return Ok(Freshness::Current);
        }
        let row = view.get::<Objects>(&flow.object)?.unwrap_or_default();
        if flow.version == Some(row.version()) {
            return Ok(Freshness::Current);
        }
        match &flow.place {
            AttemptPlace::Local(sender) => {
                let (fields, collections) = load::state(view, &flow.object, false)?;
                sender.send(ObjectVersion { fields, collections });
                flow.version = Some(row.version());
                Ok(Freshness::Current)
            }
            AttemptPlace::Lent { journal_len, had_collections } => {
                // Each attempt must advance the journal, or a busy object would stop the flow.
                let has_advanced = view.get::<Invocations>(&id)?.is_some_and(|row| row.journal_len > *journal_len);
                let has_collections = *had_collections || !row.collections.is_empty();
                Ok(if has_advanced && has_collections { Freshness::Outdated } else { Freshness::Current })
            }
        }
    }

    pub(super) fn end(&mut self, id: InvocationId) {
        self.0.remove(&id);
    }

    pub(super) fn abandon(&mut self, of: impl Fn(InvocationId) -> bool) {
        self.0.retain(|id, _| !of(*id));
    }
}
