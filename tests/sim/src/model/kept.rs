//! The conditions under which a restart may continue after the entries that it has kept.

use std::collections::BTreeMap;

use abide_model::collection::CollectionId;
use abide_model::command::Target;
use abide_model::error::CONFLICT;
use abide_model::protocol::{Code, EagerStateResult, Failure, GetEagerState, Input, SetState, StateKeyCommand};
use abide_model::restart::{DEFAULT_ENTRY, RestartOrigin};
use bytes::Bytes;
use prost::Message as _;

use super::restart::decoded;
use super::{InvocationModel, JournalItem, PartitionModel};

/// Returns entry 0 of a flow that repeats another one and begins with `copied` entries.
pub(super) fn with_origin(input: &Bytes, repeats: Bytes, copied: usize) -> Bytes {
    let begun_by = match decoded::<RestartOrigin>(input).begun_by {
        _ if copied == 1 => Bytes::new(),
        earlier if earlier.is_empty() => repeats.clone(),
        earlier => earlier,
    };
    let origin = RestartOrigin { repeats, copied: u32::try_from(copied).unwrap_or(u32::MAX), begun_by };
    [decoded::<Input>(input).encode_to_vec(), origin.encode_to_vec()].concat().into()
}

impl PartitionModel {
    /// Returns the failure of a restart of `target` if `journal` assumes another state than the object has.
    pub(super) fn outdated(&self, target: &Target, journal: &[JournalItem]) -> Option<Failure> {
        let object = target.exclusive_object()?;
        let uses: Vec<_> = journal.iter().enumerate().filter_map(|(index, item)| FieldUse::of(index, item)).collect();
        let assumed: BTreeMap<_, _> = uses.iter().map(|it| (&it.field, it.value.as_ref())).collect();
        let stored = |field| self.objects.get(&object).and_then(|obj| obj.fields.get(field));
        let collection = |value: Option<&Bytes>| CollectionId::referred_by(value?);
        let (index, cause) = uses.iter().find_map(|FieldUse { index, field, value, is_read }| {
            let found = collection(value.as_ref()).filter(|_| *is_read);
            if found.is_some() && assumed.values().all(|value| collection(*value) != found) {
                Some((
                    index,
                    format!("entry {index} took the collection out of field `{field}`, and it may be deleted"),
                ))
            } else if assumed[field] != stored(field) {
                Some((index, format!("field `{field}` has changed since entry {index} used it")))
            } else {
                None
            }
        })?;
        let text = format!(
            "the restart could overwrite newer state of {object}, because {cause}: keep at most {index} entries"
        );
        Some(Failure::coded(409, CONFLICT, text))
    }
}

impl InvocationModel {
    /// Returns whether this is a restart from an entry that has issued no command of its own.
    pub(super) fn has_only_kept_commands(&self) -> bool {
        let copied = decoded::<RestartOrigin>(&self.journal[0].1).copied as usize;
        copied > 1 && self.journal[copied..].iter().all(|(code, _)| !code.is_command() || *code == Code::READ_ENTRIES)
    }
}

/// Returns the outcome of a restart whose kept entries have caused `mismatch`.
pub(super) fn refused_replay(mismatch: &Failure) -> Failure {
    let text = format!(
        "the restart cannot continue after its kept entries, and has changed nothing; restart from an earlier entry or \
         from the beginning: {}",
        mismatch.message
    );
    Failure::coded(409, CONFLICT, text)
}

/// A journal entry that shows the value of a field. Native flows use no other commands for their state.
struct FieldUse {
    index: usize,
    field: String,
    value: Option<Bytes>,
    is_read: bool,
}

impl FieldUse {
    fn of(index: usize, (code, payload): &JournalItem) -> Option<Self> {
        let (key, value) = match *code {
            Code::SET_STATE if decoded::<SetState>(payload).name != DEFAULT_ENTRY => {
                let set = decoded::<SetState>(payload);
                (set.key, Some(set.value.unwrap_or_default().content))
            }
            Code::CLEAR_STATE => (decoded::<StateKeyCommand>(payload).key, None),
            Code::GET_EAGER_STATE => match decoded::<GetEagerState>(payload) {
                GetEagerState { key, result: Some(EagerStateResult::Value(value)), .. } => (key, Some(value.content)),
                GetEagerState { key, .. } => (key, None),
            },
            _ => return None,
        };
        let field = String::from_utf8_lossy(&key).into_owned();
        Some(Self { index, field, value, is_read: *code == Code::GET_EAGER_STATE })
    }
}
