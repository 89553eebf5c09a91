//! Reads the state of objects and lists the keys that have state.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::str::FromStr;

use abide_api::Collection;
use abide_model::command::StateVersion;
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId};
use abide_model::key_wait::KeyRelease;
use abide_model::protocol::Code;
use abide_model::table::key::KeyWriter;
use abide_model::table::{self, Fields, Journals, ObjectRow, Objects, Table};
use abide_model::view::{RawView, ReadError, View};

use crate::{BadCursor, Budget, collection, key_after, visit};

/// The applied state of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectState {
    /// The state's version; all zero if the object never had state.
    pub version: StateVersion,
    /// Values by field.
    pub fields: Fields,
    /// Maps and logs by field.
    pub collections: BTreeMap<String, Collection>,
    /// Expiry time, unless the state changes first.
    pub expires_at: Option<Millis>,
    /// Exclusive invocations that are queued or running.
    pub queued: u64,
    /// Whether an unfinished flow has waited in `cx.until`, and so has [`JournaledStates`].
    pub has_waiters: bool,
}

/// The fields of an object at the waits of one flow in `cx.until`. Each replay of that flow loads them, and no migration
/// rewrites them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournaledStates {
    pub flow: InvocationId,
    /// Oldest first. None is empty or equals its predecessor.
    pub states: Vec<Fields>,
}

/// The journaled states of one object end with the one that reaches this many bytes. The omitted ones are the newest, so
/// they are the least likely to have an earlier form.
const JOURNALED_BYTES_SOFT_MAX: usize = 16 << 20;

/// Returns the state of `object`; empty when it has none.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn object_state(view: &dyn RawView, object: &ObjectId) -> Result<ObjectState, ReadError> {
    let row = view.get::<Objects>(object)?.unwrap_or_default();
    Ok(ObjectState {
        version: row.version(),
        fields: table::fields(view, object, &row)?,
        collections: row.collections.iter().filter_map(|row| Some((row.field.clone()?, collection(row)))).collect(),
        expires_at: Some(row.expires_at).filter(|at| *at > 0).map(Millis),
        queued: row.queued(),
        has_waiters: !row.waiters.is_empty(),
    })
}

/// Returns the journaled states of the object with `row`, beginning with the flow that has waited longest.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn journaled_states(view: &dyn RawView, row: &ObjectRow) -> Result<Vec<JournaledStates>, ReadError> {
    let mut all = Vec::new();
    let mut bytes = 0;
    for flow in row.waiters.iter().filter_map(|waiter| InvocationId::from_bytes(&waiter.invocation)) {
        let mut fields = Fields::new();
        let mut states = Vec::new();
        for release in releases(view, flow)? {
            if bytes >= JOURNALED_BYTES_SOFT_MAX {
                break;
            }
            release.apply_to(&mut fields);
            if !fields.is_empty() && states.last() != Some(&fields) {
                bytes += fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                states.push(fields.clone());
            }
        }
        if !states.is_empty() {
            all.push(JournaledStates { flow, states });
        }
    }
    Ok(all)
}

fn releases(view: &dyn RawView, flow: InvocationId) -> Result<Vec<KeyRelease>, ReadError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    view.scan::<Journals>(&(flow, 0), &(flow, u32::MAX), &mut |_, entry| {
        if entry.code() == Code::KEY_RELEASE {
            bytes += entry.payload.len();
            found.push(entry.message().decode());
        }
        if bytes < JOURNALED_BYTES_SOFT_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    let releases: Result<_, _> = found.into_iter().collect();
    releases.map_err(|error| ReadError(format!("a wait of {flow}: {error}")))
}

/// A cursor in a list of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyCursor {
    pub partition: PartitionId,
    /// The last key returned; `None` at the start.
    pub key: Option<String>,
}

impl fmt::Display for KeyCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{}.k{key}", self.partition),
            None => write!(f, "{}.s", self.partition),
        }
    }
}

impl FromStr for KeyCursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Self, BadCursor> {
        let parse = || {
            let (partition, place) = text.split_once('.')?;
            let key = if place == "s" { None } else { Some(place.strip_prefix('k')?.to_owned()) };
            Some(Self { partition: partition.parse().ok()?, key })
        };
        parse().ok_or_else(|| BadCursor::of(text))
    }
}

/// Returns up to `limit` keys of `service` that have state, start with `prefix` and follow `after`. Also returns a
/// cursor if more may follow.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn keys(
    view: &dyn RawView,
    service: &str,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<(Vec<String>, Option<String>), ReadError> {
    let mut of_service = KeyWriter::new(Objects::TAG);
    of_service.text(service);
    for byte in prefix.bytes() {
        // Encode the prefix like a text, but without the terminator.
        of_service.u8(byte);
        if byte == 0 {
            of_service.u8(0xFF);
        }
    }
    let (mut from, to) = of_service.prefix_bounds();
    let object = |key: &str| ObjectId { service: service.to_owned(), key: key.to_owned() };
    if let Some(after) = after {
        from = from.max(key_after(&Objects::encode_key(&object(after))));
    }
    let mut keys: Vec<String> = Vec::new();
    let last = visit::<Objects>(view, &from, &to, &mut Budget::default(), |object, row| {
        if table::has_fields(view, &object, &row)? {
            keys.push(object.key);
        }
        Ok(if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let last = last.map(|key| Objects::decode_key(&key)).transpose()?;
    Ok((keys, last.map(|object| object.key)))
}
