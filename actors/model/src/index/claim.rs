//! Claims keep the values of a unique field distinct. Since level 13.
//!
//! An object claims a value while its state has that value, or while its prepared turn has reserved it. The partition
//! of the value's hash stores the claims. All messages about one claim come from the object's partition, so they
//! arrive in order.

use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::value::FieldValue;
use super::{IndexDefinition, IndexId, key};
use crate::command::Sink;
use crate::error::VALUE_TAKEN;
use crate::id::PartitionKey;
use crate::protocol::scope::Scope;
use crate::protocol::{Failure, Metadata};
use crate::raw::RowKey;
use crate::table::key::{KeyReader, KeyWriter};
use crate::table::{Claims, Table as _};

/// The metadata of a failure that holds the name of the unique field.
pub const FIELD_METADATA: &str = "abide.field";
/// The message of a refusal, before and after the field's name. Clients parse it, so it must not change.
const REFUSAL_START: &str = "the field `";
const REFUSAL_END: &str = "` is unique, and another object has this value";

/// A value of a unique index in one scope, as 128 bits of its SHA-256.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct UniqueValue {
    /// The [`IndexId`].
    #[prost(fixed64, tag = "1")]
    pub index: u64,
    #[prost(fixed64, tag = "2")]
    high: u64,
    #[prost(fixed64, tag = "3")]
    low: u64,
}

impl UniqueValue {
    /// Returns the value that an object claims with the `stored` JSON of its field, or `None` for null.
    #[must_use]
    pub fn of(id: IndexId, definition: &IndexDefinition, object_key: &str, stored: Option<&[u8]>) -> Option<Self> {
        let scope = Scope::split(object_key).map_or("", |(scope, _)| scope.name());
        let identity = FieldValue::parse(stored?).identity(definition.fields.first()?)?;
        let digest = Sha256::digest([key::prefix(id, scope), identity].concat());
        let (words, _) = digest[..].as_chunks();
        Some(Self { index: id.0, high: u64::from_be_bytes(words[0]), low: u64::from_be_bytes(words[1]) })
    }

    #[must_use]
    pub fn partition_key(self) -> PartitionKey {
        PartitionKey(self.high)
    }

    /// Returns the range of this value's rows in [`Claims`].
    #[must_use]
    pub fn bounds(self) -> (RowKey, RowKey) {
        let mut prefix = KeyWriter::new(Claims::TAG);
        self.write_key(&mut prefix);
        prefix.prefix_bounds()
    }

    pub(crate) fn write_key(self, out: &mut KeyWriter) {
        out.u64(self.index);
        out.u64(self.high);
        out.u64(self.low);
    }

    pub(crate) fn read_key(parts: &mut KeyReader<'_>) -> Option<Self> {
        Some(Self { index: parts.u64()?, high: parts.u64()?, low: parts.u64()? })
    }
}

/// A value that a prepared turn needs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Reservation {
    #[prost(message, required, tag = "1")]
    pub value: UniqueValue,
    /// The stored name.
    #[prost(string, tag = "2")]
    pub field: String,
}

impl Reservation {
    /// Returns the failure of the turn. It names neither the value nor its holder, which the caller may not know.
    #[must_use]
    pub fn refusal(&self) -> Failure {
        let text = format!("{REFUSAL_START}{}{REFUSAL_END}", self.field);
        let mut failure = Failure::coded(409, VALUE_TAKEN, text);
        failure.metadata.push(Metadata { key: FIELD_METADATA.to_owned(), value: self.field.clone() });
        failure
    }
}

/// Reads the field from the message of [`Reservation::refusal`], for errors that carry no metadata.
#[must_use]
pub fn taken_field(message: &str) -> Option<&str> {
    Some(message.strip_suffix(REFUSAL_END)?.rsplit_once(REFUSAL_START)?.1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ClaimAction {
    /// Adds the claim unless another object has one, and responds to the sink.
    Reserve = 0,
    /// Adds the claim of a stored value, even beside others.
    Record = 1,
    Release = 2,
    /// Takes a refused reservation to the rival's partition, which returns it as a [`Self::Recheck`]. That message
    /// follows any release that the rival has committed. Since level 14.
    Flush = 3,
    /// Responds to the sink with the refusal, or with an obstacle if the rival's claim is gone.
    Recheck = 4,
    /// Replaces [`Self::Recheck`] while a prepared part releases the value. Responds to the sink with an obstacle.
    Defer = 5,
}

/// A message to the partition of a value. Repeating it changes nothing.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClaimMessage {
    #[prost(enumeration = "ClaimAction", tag = "1")]
    pub action: i32,
    #[prost(message, required, tag = "2")]
    pub value: UniqueValue,
    /// The key of the object.
    #[prost(string, tag = "3")]
    pub holder: String,
    #[prost(message, optional, tag = "4")]
    pub sink: Option<Sink>,
    /// As [`ClaimRow::reserved_by`].
    #[prost(bytes = "bytes", tag = "5")]
    pub reserved_by: Bytes,
    /// The [`PartitionKey`] that receives a [`ClaimAction::Flush`].
    #[prost(fixed64, tag = "6")]
    pub rival_key: u64,
}

impl ClaimMessage {
    pub(crate) fn receiver(&self) -> PartitionKey {
        if self.action() == ClaimAction::Flush { PartitionKey(self.rival_key) } else { self.value.partition_key() }
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClaimRow {
    /// Binary id of the turn or transaction that has reserved the value; empty once the object stores it. Since
    /// level 14.
    #[prost(bytes = "bytes", tag = "1")]
    pub reserved_by: Bytes,
}

/// Returns whether a write of `value` to a unique field needs a reservation, unless the object has that value already.
#[must_use]
pub fn is_value(value: Option<&Bytes>) -> bool {
    value.is_some_and(|json| json.trim_ascii() != b"null")
}
