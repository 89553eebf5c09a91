//! Guards a restart against the journal entries that it has kept. Since [`history::RESTART_ORIGINS`].
//!
//! A replay trusts the state in its journal, and later writes derive from it. A restart therefore may continue only
//! while that state is current.
//!
//! | case | result |
//! |---|---|
//! | a field that kept entries read or wrote has another value | refused with 409; fails if it had to wait for its key |
//! | kept entries took a collection out of its field | refused or failed in the same way |
//! | the code does not repeat the kept entries | fails with 409 before its first own command |
//! | a deployment waits only for awakeables before its first own command | fails with 409 |
//!
//! Such a failure has changed nothing, so it leaves no dead letter.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::collection::CollectionId;
use abide_model::command::Target;
use abide_model::error::{CONFLICT, JOURNAL_MISMATCH};
use abide_model::id::{AwakeableId, InvocationId, ObjectId};
use abide_model::protocol::{
    Code, EagerStateResult, Failure, GetEagerState, GetEagerStateKeys, Input, Notification, NotificationResult,
    RawMessage, SetState, StateKeyCommand,
};
use abide_model::restart::{DEFAULT_ENTRY, RestartOrigin};
use abide_model::table::{Awaiting, InvocationRow, JournalRow, Journals};
use abide_model::view::ReadError;
use bytes::Bytes;
use prost::Message as _;

use crate::history;
use crate::rule::{accept, state};
use crate::txn::Txn;

/// Records in `input` that the flow of `row` repeats another one, and that its journal begins with `copied` entries.
pub(super) fn note_origin(
    txn: &Txn<'_>,
    row: &InvocationRow,
    input: &mut JournalRow,
    copied: u32,
) -> Result<(), ReadError> {
    if txn.has_level(history::RESTART_ORIGINS) && accept::can_listen(row) {
        let mut origin = RestartOrigin { repeats: row.restarted_from.clone(), copied, begun_by: Bytes::new() };
        if copied > 1 {
            let earlier = RestartOrigin::of_input(&input.payload).begun_by;
            origin.begun_by = if earlier.is_empty() { row.restarted_from.clone() } else { earlier };
        }
        // Decoding drops the origin of the repeated invocation.
        let mut payload = input.message().decode::<Input>()?.encode_to_vec();
        payload.extend(origin.encode_to_vec());
        input.payload = payload.into();
    }
    Ok(())
}

/// Returns the refusal of a restart of `target` whose journal would begin with `entries`, if their state is outdated.
pub(super) fn refusal(txn: &Txn<'_>, target: &Target, entries: &[JournalRow]) -> Result<Option<Failure>, ReadError> {
    let Some(object) = target.exclusive_object().filter(|_| txn.has_level(history::RESTART_ORIGINS)) else {
        return Ok(None);
    };
    let mut known = KnownState::default();
    for (index, entry) in (0..).zip(entries) {
        known.read(txn, index, &entry.message());
    }
    known.conflict(txn, &object)
}

/// Returns the failure of a queued flow that gets the key of `object`, if it is a restart whose state is outdated.
pub(crate) fn failure_at_key(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    object: &ObjectId,
) -> Result<Option<Failure>, ReadError> {
    if row.restarted_from.is_empty() || !txn.has_level(history::RESTART_ORIGINS) {
        return Ok(None);
    }
    let mut known = KnownState::default();
    for index in 1..row.journal_len {
        if let Some(entry) = txn.get::<Journals>(&(id, index))? {
            known.read(txn, index, &entry.message());
        }
    }
    known.conflict(txn, object)
}

/// Returns the failure of a restart whose attempt has failed with `cause`, if that is a mismatch with the kept entries.
///
/// Retries would hold the key for an invocation that the operator can simply restart from another entry.
pub(crate) fn failure_of_replay(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    cause: &Failure,
) -> Result<Option<Failure>, ReadError> {
    if cause.code != u32::from(JOURNAL_MISMATCH.0) || !has_only_kept_commands(txn, id, row)? {
        return Ok(None);
    }
    let text = format!(
        "the restart cannot continue after its kept entries, and has changed nothing; restart from an earlier entry or \
         from the beginning: {}",
        cause.message
    );
    Ok(Some(Failure::coded(409, CONFLICT, text)))
}

/// Returns the failure of a deployment's restart that waits only for awakeables which its kept entries handed out.
///
/// An awakeable's id names its invocation, so the outside has only the ids of the repeated one. The native SDK makes
/// this check itself.
pub(crate) fn failure_of_wait(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    awaiting: &Awaiting,
) -> Result<Option<Failure>, ReadError> {
    let is_deployment = accept::runs_on_deployment(row);
    let awaits_awakeable = awaiting.signals.iter().any(|signal| *signal >= AwakeableId::FIRST_SIGNAL);
    let awaits_more = !awaiting.completions.is_empty() || !awaiting.names.is_empty();
    if !is_deployment || !awaits_awakeable || awaits_more || !has_only_kept_commands(txn, id, row)? {
        return Ok(None);
    }
    let text = "the restart waits for an awakeable whose new id nobody has, and has changed nothing; restart from an \
                entry before the step that hands out the id";
    Ok(Some(Failure::coded(409, CONFLICT, text)))
}

/// Returns whether the invocation is a restart that has kept entries, and has issued no command of its own.
fn has_only_kept_commands(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    if row.restarted_from.is_empty() {
        return Ok(false);
    }
    let Some(input) = txn.get::<Journals>(&(id, 0))? else { return Ok(false) };
    let copied = RestartOrigin::of_input(&input.payload).copied;
    if copied <= 1 {
        return Ok(false);
    }
    for index in copied..row.journal_len {
        let code = txn.get::<Journals>(&(id, index))?.map(|entry| entry.code());
        // A replay may journal reads of collections.
        if code.is_some_and(|code| code.is_command() && code != Code::READ_ENTRIES) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The state that a flow assumes after some entries of its journal.
#[derive(Default)]
struct KnownState {
    fields: BTreeMap<String, KnownField>,
    /// Present if the flow has listed or cleared all fields.
    names: Option<KnownNames>,
    /// The collections that the flow has found in a field, with the index of that entry and the field's name.
    found: BTreeMap<CollectionId, (u32, String)>,
    /// The index of the latest lazy read, and its field. The answer follows before the next command.
    lazy_read: (u32, String),
}

struct KnownField {
    /// The index of the first entry that used the field.
    since: u32,
    value: Option<Bytes>,
}

struct KnownNames {
    /// The index of the first entry that used all fields.
    since: u32,
    names: BTreeSet<String>,
}

impl KnownState {
    /// Adds entry `index`. An entry that does not decode is skipped, because it fails the replay.
    fn read(&mut self, txn: &Txn<'_>, index: u32, message: &RawMessage) {
        match message.code {
            Code::SET_STATE => {
                let Ok(SetState { key, value, name: entry_name }) = message.decode() else { return };
                if entry_name != DEFAULT_ENTRY || !txn.has_level(history::STATE_READERS) {
                    self.set(index, name(&key), Some(value.unwrap_or_default().content));
                }
            }
            Code::CLEAR_STATE => {
                let Ok(StateKeyCommand { key, .. }) = message.decode() else { return };
                self.set(index, name(&key), None);
            }
            Code::CLEAR_ALL_STATE => {
                self.fields.values_mut().for_each(|field| field.value = None);
                self.list(index, &[]);
            }
            Code::GET_EAGER_STATE => {
                let Ok(GetEagerState { key, result, .. }) = message.decode() else { return };
                let value = match result {
                    Some(EagerStateResult::Value(value)) => Some(value.content),
                    Some(EagerStateResult::Void(_)) | None => None,
                };
                if let Some(collection) = value.as_deref().and_then(CollectionId::referred_by) {
                    self.found.entry(collection).or_insert((index, name(&key)));
                }
                self.set(index, name(&key), value);
            }
            Code::GET_EAGER_STATE_KEYS => {
                let Ok(GetEagerStateKeys { value, .. }) = message.decode() else { return };
                self.list(index, &value.unwrap_or_default().keys);
            }
            Code::GET_LAZY_STATE => {
                let Ok(StateKeyCommand { key, .. }) = message.decode() else { return };
                self.lazy_read = (index, name(&key));
            }
            Code::GET_LAZY_STATE_KEYS => self.lazy_read = (index, String::new()),
            Code::GET_LAZY_STATE_DONE | Code::GET_LAZY_STATE_KEYS_DONE => {
                let Ok(Notification { result, .. }) = message.decode() else { return };
                let (index, field) = std::mem::take(&mut self.lazy_read);
                match result {
                    Some(NotificationResult::StateKeys(listed)) => self.list(index, &listed.keys),
                    Some(NotificationResult::Value(value)) => self.set(index, field, Some(value.content)),
                    _ => self.set(index, field, None),
                }
            }
            _ => {}
        }
    }

    fn set(&mut self, index: u32, field: String, value: Option<Bytes>) {
        if let Some(KnownNames { names, .. }) = &mut self.names {
            if value.is_some() {
                names.insert(field.clone());
            } else {
                names.remove(&field);
            }
        }
        self.fields.entry(field).or_insert(KnownField { since: index, value: None }).value = value;
    }

    fn list(&mut self, index: u32, keys: &[Bytes]) {
        let since = self.names.as_ref().map_or(index, |known| known.since);
        self.names = Some(KnownNames { since, names: keys.iter().map(|key| name(key)).collect() });
    }

    /// Describes the earliest entry that does not hold for the stored state of `object`.
    fn conflict(&self, txn: &Txn<'_>, object: &ObjectId) -> Result<Option<Failure>, ReadError> {
        let changed =
            |field: &str, index: u32| (index, format!("field `{field}` has changed since entry {index} used it"));
        let mut conflicts = Vec::new();
        for (field, known) in &self.fields {
            if state::field(txn, object, field.clone())? != known.value {
                conflicts.push(changed(field, known.since));
            }
        }
        if let Some(known) = &self.names {
            let stored: BTreeSet<_> = state::names(txn, object)?.into_iter().collect();
            conflicts.extend(stored.symmetric_difference(&known.names).next().map(|field| changed(field, known.since)));
        }
        // The flow may hold such a collection in a variable, and would store it over a newer one.
        let values = self.fields.values().filter_map(|field| field.value.as_deref());
        let placed: BTreeSet<_> = values.filter_map(CollectionId::referred_by).collect();
        for (_, (index, field)) in self.found.iter().filter(|(collection, _)| !placed.contains(collection)) {
            let cause = format!("entry {index} took the collection out of field `{field}`, and it may be deleted");
            conflicts.push((*index, cause));
        }
        Ok(conflicts.into_iter().min().map(|(index, cause)| {
            let text = format!(
                "the restart could overwrite newer state of {object}, because {cause}: keep at most {index} entries"
            );
            Failure::coded(409, CONFLICT, text)
        }))
    }
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
