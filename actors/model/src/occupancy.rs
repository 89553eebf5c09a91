//! The replicated part of presence: whether a presence handler of an object has members.
//!
//! Only the leader's memory has the members. The log records when the first has come and when the last has gone, so
//! that the handler's `occupied` turn runs once for each of these changes.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use crate::command::Target;
use crate::id::{InvocationId, ObjectId};
use crate::raw::RowKey;
use crate::table::key::KeyWriter;
use crate::table::{Invocations, Objects, Occupancies, OccupiedTurns, Table as _};
use crate::view::{RawView, ReadError, View as _};

/// The unfinished runs of one `occupied` turn on one object. A further change cancels out with the newest run.
pub const WAITING_TURNS_MAX: usize = 16;

/// The leader's report that a presence handler has gained its first member, or has lost its last. Never proposed below
/// [`crate::level::PRESENCE`].
///
/// The answer is [`Done`](crate::effect::Answer::Done) even if the command has no effect, as for a key without state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Occupy {
    /// The service, the key and the presence handler, by their stored names. The other fields are ignored.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    #[prost(bool, tag = "2")]
    pub is_occupied: bool,
    /// The handler to run with `is_occupied` as its argument. If it is empty, only the row changes.
    #[prost(string, tag = "3")]
    pub turn: String,
    /// A fresh binary id for the turn, with the [partition key](crate::id::PartitionKey::of) of the object's key.
    #[prost(bytes = "bytes", tag = "4")]
    pub id: Bytes,
    /// The turn's [`crate::command::Invoke::state_ttl_ms`]. If it is absent, the object keeps its present TTL.
    #[prost(uint64, optional, tag = "5")]
    pub state_ttl_ms: Option<u64>,
    /// The turn's [`crate::command::Invoke::journal_retention_ms`].
    #[prost(uint64, tag = "6")]
    pub journal_retention_ms: u64,
    /// The turn's [`crate::command::Invoke::random_secret`].
    #[prost(fixed64, tag = "7")]
    pub random_secret: u64,
}

/// One presence handler of one object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OccupancyKey {
    pub object: ObjectId,
    pub handler: String,
}

impl OccupancyKey {
    /// Returns the range of the row keys of `object`.
    #[must_use]
    pub fn bounds_of(object: &ObjectId) -> (RowKey, RowKey) {
        let mut prefix = KeyWriter::new(Occupancies::TAG);
        Objects::write_key(object, &mut prefix);
        prefix.prefix_bounds()
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct OccupancyRow {
    /// The [`Occupy::turn`] that has received `true`. A later build may no longer declare the presence handler.
    #[prost(string, tag = "1")]
    pub turn: String,
}

/// The latest `occupied` turns of an object, so that its deletion can withdraw them.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OccupiedTurnsRow {
    /// Binary ids, oldest first. Each change drops those that have ended.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub turns: Vec<Bytes>,
}

/// Returns the turns of `object` whose latest finished run had the argument `true`. The rows alone would not do, because
/// they change as soon as a run is queued.
pub(crate) fn occupied_turns(view: &dyn RawView, object: &ObjectId) -> Result<Vec<String>, ReadError> {
    let Some(listed) = view.get::<OccupiedTurns>(object)? else { return Ok(Vec::new()) };
    let (from, to) = OccupancyKey::bounds_of(object);
    let mut turns = BTreeSet::new();
    view.scan_bytes::<Occupancies>(&from, &to, &mut |_, row| {
        turns.insert(row.turn);
        ControlFlow::Continue(())
    })?;

    // The arguments alternate, so each unfinished run undoes one change.
    for id in listed.turns.iter().filter_map(|id| InvocationId::from_bytes(id)) {
        let Some(run) = view.get::<Invocations>(&id)?.and_then(|row| row.target) else { continue };
        if !turns.remove(&run.handler) {
            turns.insert(run.handler);
        }
    }
    Ok(turns.into_iter().filter(|turn| !turn.is_empty()).collect())
}
