//! Keeps the entries that shared flows read current.
//!
//! The driver sends a flow the newest version of its object before each event that can end a wait. A delegate without
//! a replica cannot receive a version that exceeds one request. Its attempt starts again, but only when it would use the
//! old entries, because a restart aborts its running steps.

use std::collections::BTreeMap;

use abide_host::StartAttempt;
use abide_model::command::{Access, Body, Form, StateVersion};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::Code;
use abide_model::table::{Invocations, Objects};
use abide_model::view::{ReadError, View as _};
use abide_sdk::host::{LatestState, ObjectVersion, StateSender};
use abide_storage::Overlay;

use super::delegations::{DelegatedCollections, UnsentVersion};
use crate::cluster::wire::DelegatedVersion;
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
    DelegatedAttempt {
        journal_len: u32,
        had_collections: bool,
        delegate: DelegateKind,
        unsent: UnsentVersion,
    },
    /// The attempt is delegated, and has received an event since its object changed.
    Outdated,
}

/// Decides how a delegated attempt learns of a change.
#[derive(Clone, Copy)]
pub(super) enum DelegateKind {
    WithReplica,
    WithoutReplica,
}

pub(super) fn shared_object(start: &StartAttempt) -> Option<&ObjectId> {
    let target = &start.work.target;
    start.object.as_ref().filter(|_| target.form() == Form::Flow && target.access() == Access::Shared)
}

impl SharedFlows {
    /// Connects an attempt that runs on this node, if it is one of a shared flow.
    pub(super) fn add_local(&mut self, start: &mut StartAttempt, view: &Overlay) -> Result<(), ReadError> {
        let Some(object) = shared_object(start).cloned() else { return Ok(()) };
        let version = Some(view.get::<Objects>(&object)?.unwrap_or_default().version());
        let place = AttemptPlace::Local(start.latest.insert(LatestState::default()).sender());
        self.0.insert(start.work.id, SharedFlow { object, version, place });
        Ok(())
    }

    /// Like [`SharedFlows::add_local`], for an attempt on another node.
    pub(super) fn add_delegated(
        &mut self,
        start: &StartAttempt,
        view: &Overlay,
        collections: &DelegatedCollections,
        delegate: DelegateKind,
    ) -> Result<(), ReadError> {
        let Some(object) = shared_object(start).cloned() else { return Ok(()) };
        let current = view.get::<Objects>(&object)?.unwrap_or_default().version();
        let has_current = !collections.in_replica || collections.version_min >= current.version;
        let version = has_current.then_some(current);
        let journal_len = u32::try_from(start.journal.len()).unwrap_or(u32::MAX);
        let place = AttemptPlace::DelegatedAttempt {
            journal_len,
            had_collections: start.collections.is_some(),
            delegate,
            unsent: collections.unsent.clone(),
        };
        self.0.insert(start.work.id, SharedFlow { object, version, place });
        Ok(())
    }

    pub(super) fn contains(&self, id: InvocationId) -> bool {
        self.0.contains_key(&id)
    }

    /// Sends the attempt of `id` the applied version of its object, unless it has that version.
    pub(super) fn refresh(&mut self, id: InvocationId, view: &Overlay, applied: u64) -> Result<(), ReadError> {
        let Some(flow) = self.0.get_mut(&id) else { return Ok(()) };
        if matches!(&flow.place, AttemptPlace::Local(sender) if sender.is_closed()) {
            self.0.remove(&id);
            return Ok(());
        }
        let row = view.get::<Objects>(&flow.object)?.unwrap_or_default();
        if flow.version == Some(row.version()) {
            return Ok(());
        }
        match &mut flow.place {
            AttemptPlace::Local(sender) => {
                let (fields, collections) = load::state(view, &flow.object, false)?;
                sender.send(ObjectVersion { fields, collections });
                flow.version = Some(row.version());
            }
            AttemptPlace::DelegatedAttempt { had_collections: false, .. } if row.collections.is_empty() => {}
            AttemptPlace::DelegatedAttempt { journal_len, had_collections, delegate, unsent } => {
                *had_collections = true;
                let current = row.version();
                let version = match delegate {
                    DelegateKind::WithReplica => {
                        Some(DelegatedVersion { applied: Some(applied), ..DelegatedVersion::default() })
                    }
                    DelegateKind::WithoutReplica => DelegatedVersion::read(view, &flow.object, row.collections)?,
                };
                if version.is_some() {
                    *unsent.lock() = version;
                    flow.version = Some(current);
                } else if view.get::<Invocations>(&id)?.is_some_and(|row| row.journal_len > *journal_len) {
                    // Each attempt must advance the journal, or a busy object would stop the flow.
                    flow.place = AttemptPlace::Outdated;
                }
            }
            AttemptPlace::Outdated => {}
        }
        Ok(())
    }

    /// Returns whether the attempt's object has collections, and has changed since the last refresh.
    pub(super) fn lacks_entries(&self, id: InvocationId, view: &Overlay) -> Result<bool, ReadError> {
        let Some(flow) = self.0.get(&id) else { return Ok(false) };
        let row = view.get::<Objects>(&flow.object)?.unwrap_or_default();
        Ok(flow.version != Some(row.version()) && !row.collections.is_empty())
    }

    /// Returns whether `body` comes from an outdated attempt and depends on its entries. A step may read them too.
    pub(super) fn uses_old_entries(&self, id: InvocationId, body: &Body) -> bool {
        let is_outdated = self.0.get(&id).is_some_and(|flow| matches!(flow.place, AttemptPlace::Outdated));
        let Body::Append(append) = body else { return false };
        is_outdated
            && append.messages.iter().any(|message| matches!(message.raw().code, Code::READ_ENTRIES | Code::RUN))
    }

    pub(super) fn end(&mut self, id: InvocationId) {
        self.0.remove(&id);
    }

    pub(super) fn abandon(&mut self, of: impl Fn(InvocationId) -> bool) {
        self.0.retain(|id, _| !of(*id));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use abide_model::collection::CollectionRow;
    use abide_model::command::Append;
    use abide_model::id::PartitionKey;
    use abide_model::protocol::RawMessage;
    use abide_model::table::{InvocationRow, ObjectRow, Table};
    use abide_model::view::{Write, WriteOp};
    use abide_storage::MemState;
    use bytes::Bytes;

    use super::*;

    const ID: InvocationId = InvocationId { partition_key: PartitionKey(0), unique: 1 };

    fn put<T: Table>(key: &T::Key, value: &T::Value) -> Write {
        Write { key: T::encode_key(key), op: WriteOp::Put(T::encode_value(value)) }
    }

    /// Delegates a flow at version 1 of its object, and sends it a result at `version`, which is too large to send.
    fn after_result(version: u64) -> SharedFlows {
        let object = ObjectId { service: "Room".into(), key: "a".into() };
        let collections = vec![CollectionRow { bytes: 1 << 30, ..CollectionRow::default() }];
        let row = ObjectRow { state: Some(StateVersion { version, writer: 0 }), collections, ..ObjectRow::default() };
        let invocation = InvocationRow { journal_len: 4, ..InvocationRow::default() };
        let mut view = Overlay::new(0, Arc::new(MemState::new()));
        view.apply(vec![put::<Objects>(&object, &row), put::<Invocations>(&ID, &invocation)]);
        let place = AttemptPlace::DelegatedAttempt {
            journal_len: 1,
            had_collections: true,
            delegate: DelegateKind::WithoutReplica,
            unsent: Arc::default(),
        };
        let flow = SharedFlow { object, version: Some(StateVersion { version: 1, writer: 0 }), place };
        let mut flows = SharedFlows([(ID, flow)].into());
        flows.refresh(ID, &view, 0).unwrap();
        flows
    }

    fn append(code: Code) -> Body {
        let messages = vec![RawMessage { code, payload: Bytes::new() }.into()];
        Body::Append(Append { messages, ..Append::default() })
    }

    #[test]
    fn attempt_after_an_oversized_change_restarts_only_to_read_or_to_begin_a_step() {
        let changed = after_result(2);
        let unchanged = after_result(1);
        for code in [Code::READ_ENTRIES, Code::RUN] {
            assert!(changed.uses_old_entries(ID, &append(code)));
            assert!(!unchanged.uses_old_entries(ID, &append(code)));
        }
        for code in [Code::PROPOSE_RUN_COMPLETION, Code::SLEEP, Code::OUTPUT] {
            assert!(!changed.uses_old_entries(ID, &append(code)));
        }
    }
}
