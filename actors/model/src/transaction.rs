//! A transaction runs turns of several objects, and commits all of them or none. Since level 13.
//!
//! Each turn is a *part*. The parts run in *key order*, which is the same for all transactions. The first part
//! represents the transaction: it has the id, the result and the requests of the later parts. A *position* is a part's
//! place in the caller's list, from 0.

mod line;
mod obstacle;
mod request;
pub mod results;

use bytes::Bytes;
use prost::Message;

pub use self::line::{LineRow, line_anchor};
pub use self::obstacle::{DEADLOCK_NOTE, Obstacle};
pub use self::request::{PartRequest, encode, parse};
use crate::command::{Access, Invoke, Target, Turn};
use crate::id::{InvocationId, PartitionKey};
use crate::index::claim::Reservation;
use crate::protocol::{Failure, Metadata};

/// The built-in target that runs transactions. Its argument is the output of [`encode`].
pub const SERVICE: &str = "abide.transaction";
pub const HANDLER: &str = "run";
/// The metadata of a failure that holds the position of the failed part.
pub const PART_METADATA: &str = "abide.part";

/// Returns whether a request addresses the built-in target.
#[inline]
#[must_use]
pub fn is_target(service: &str, handler: &str) -> bool {
    service == SERVICE && handler == HANDLER
}

/// Returns the sort key of a part. Builds differ in the current name of a service, so pass the stored one.
#[must_use]
pub fn key_order<'a>(service: &'a str, key: &'a str) -> impl Ord + 'a {
    (PartitionKey::of(key), service, key)
}

/// Returns the id of a transaction with an idempotency key. The parts must have their stored names.
///
/// The id covers all targets, so a caller cannot obtain the stored results of objects that it has not named.
#[must_use]
pub fn idempotent_id(mut parts: Vec<PartRequest>, idempotency_key: &str) -> InvocationId {
    parts.sort_by(|a, b| key_order(&a.service, &a.key).cmp(&key_order(&b.service, &b.key)));
    let names = parts.iter().flat_map(|part| [&part.service, &part.key, &part.handler]);
    let targets = names.map(|name| format!("{}:{name}", name.len())).collect::<Vec<_>>().join(",");
    InvocationId::idempotent(SERVICE, parts.first().map(|first| first.key.as_str()), &targets, idempotency_key)
}

/// The place of an invocation in its transaction.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartLink {
    #[prost(uint32, tag = "1")]
    pub position: u32,
    /// Binary id of the first part; empty in that part itself.
    #[prost(bytes = "bytes", tag = "2")]
    pub transaction: Bytes,
    /// The parts after this one, in key order.
    #[prost(message, repeated, tag = "3")]
    pub later: Vec<PartAddress>,
    /// Set if a flow has requested an invalid transaction. The machine refuses it, so the flow receives an error.
    #[prost(message, optional, tag = "4")]
    pub refusal: Option<Failure>,
    /// Time that later parts wait for their keys, in ms. It is 0 in a first part until it grows, and in all parts
    /// before level 14. Less than [`crate::limits::PART_WAIT_MS`] applies only behind a flow.
    #[prost(uint64, tag = "5")]
    pub patience_ms: u64,
}

impl PartLink {
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.transaction.is_empty()
    }

    /// Returns the id of the first part, given the id of this one.
    #[must_use]
    pub fn transaction_id(&self, own: InvocationId) -> InvocationId {
        InvocationId::from_bytes(&self.transaction).unwrap_or(own)
    }
}

/// A later part, without its argument.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartAddress {
    /// Binary id. The invocation exists only from its predecessor's preparation to its own end.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(uint32, tag = "2")]
    pub position: u32,
    #[prost(string, tag = "3")]
    pub service: String,
    #[prost(string, tag = "4")]
    pub key: String,
    #[prost(string, tag = "5")]
    pub handler: String,
}

impl PartAddress {
    #[must_use]
    pub fn id(&self) -> Option<InvocationId> {
        InvocationId::from_bytes(&self.id)
    }

    /// Returns the target of the part, with its position but without its successors.
    #[must_use]
    pub fn target(&self) -> Target {
        Target {
            service: self.service.clone(),
            handler: self.handler.clone(),
            key: Some(self.key.clone()),
            access: Access::Exclusive.into(),
            part: Some(Box::new(PartLink { position: self.position, ..PartLink::default() })),
            ..Target::default()
        }
    }
}

/// The requests of the parts after an unfinished one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LaterPartsRow {
    #[prost(message, repeated, tag = "1")]
    pub parts: Vec<Invoke>,
}

/// A turn that has run and holds its key, but is not applied yet.
#[derive(Clone, PartialEq, Message)]
pub struct PreparedRow {
    #[prost(message, required, tag = "1")]
    pub record: Turn,
    /// The unique values that the turn sets. It requests them one after the other, and then invokes its successor.
    #[prost(message, repeated, tag = "2")]
    pub reservations: Vec<Reservation>,
    /// The number of granted reservations. It is also the completion of the awaited response.
    #[prost(uint32, tag = "3")]
    pub granted: u32,
    /// Whether a cancellation or a kill was forwarded. A failure then leaves no dead letter.
    #[prost(bool, tag = "4")]
    pub is_cancelled: bool,
    /// Whether an erasure of a later part's key has begun, so that the transaction must not try again. Since level 14.
    #[prost(bool, tag = "5")]
    pub is_erased: bool,
}

impl PreparedRow {
    /// Returns the awaited reservation, or `None` if the turn awaits its successor.
    #[must_use]
    pub fn awaited_reservation(&self) -> Option<&Reservation> {
        self.reservations.get(self.granted as usize)
    }
}

impl Target {
    /// Returns the positions of this part and the later ones, or `None` outside of transactions.
    #[inline]
    #[must_use]
    pub fn positions(&self) -> Option<Vec<u32>> {
        let part = self.part.as_ref()?;
        Some(std::iter::once(part.position).chain(part.later.iter().map(|later| later.position)).collect())
    }

    /// Returns the parts after this one. The list is empty outside of transactions.
    #[inline]
    #[must_use]
    pub fn later_parts(&self) -> &[PartAddress] {
        self.part.as_ref().map_or(&[], |part| &part.later)
    }
}

impl Failure {
    /// Names the failed part in the metadata, and at the start of the message: `part 1 (Account/bob/withdraw): `.
    #[must_use]
    pub fn in_part(mut self, position: u32, target: impl std::fmt::Display) -> Self {
        self.message = format!("part {position} ({target}): {}", self.message);
        self.at_position(position)
    }

    /// Like [`Failure::in_part`], if `target` is a part.
    #[must_use]
    pub fn in_part_of(self, target: &Target) -> Self {
        match &target.part {
            Some(part) => self.in_part(part.position, target),
            None => self,
        }
    }

    /// Names the failed part only in the metadata, because clients recognize a cancellation by its message.
    #[must_use]
    pub fn at_position(mut self, position: u32) -> Self {
        self.metadata.push(Metadata { key: PART_METADATA.to_owned(), value: position.to_string() });
        self
    }

    /// Returns the position of the failed part.
    #[must_use]
    pub fn part(&self) -> Option<u32> {
        self.fact(PART_METADATA)?.parse().ok()
    }
}

/// Reads the position from the message of [`Failure::in_part`], for errors that carry no metadata.
#[must_use]
pub fn position_in(message: &str) -> Option<u32> {
    message.strip_prefix("part ")?.split_once(" (")?.0.parse().ok()
}
