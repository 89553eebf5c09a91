//! Indexes find objects by the values of their fields. Since level 13.
//!
//! An index's id is the hash of its definition. Changed code therefore builds a new version beside the old one, and
//! each build reads the version that it declares.

pub mod claim;
mod cursor;
pub mod key;
mod query;
mod rename;
mod scan;
mod time;
mod value;

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

pub use self::query::{IndexAnswer, IndexHit, IndexQuery, InvalidQuery};
pub use self::rename::RenamedVariant;
pub use self::scan::{FoundRow, IndexScan, KindFilter, ScanResult, ScanSource};
pub use self::time::{standard_time, unix_millis};
use crate::limits::{INDEX_DEFINITION_BYTES_MAX, INDEX_FIELDS_MAX, NAME_BYTES_MAX};

/// Identifies one version of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexId(pub u64);

/// Everything that determines the rows of an index.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexDefinition {
    /// The stored name.
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(message, repeated, tag = "3")]
    pub fields: Vec<IndexField>,
    /// Whether the rows are counted for each value of the first field.
    #[prost(bool, tag = "4")]
    pub is_counted: bool,
    /// Whether the objects of a scope [`claim`] the values of its only field.
    #[prost(bool, tag = "5")]
    pub is_unique: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexField {
    /// The stored name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The JSON value of objects that do not store the field.
    #[prost(string, tag = "2")]
    pub default: String,
    #[prost(enumeration = "ValueKind", tag = "3")]
    pub kind: i32,
    /// The variants of an enum, in ascending order.
    #[prost(message, repeated, tag = "4")]
    pub variants: Vec<IndexVariant>,
    /// Whether times may have all formats of [`standard_time`]. Since level 14.
    #[prost(bool, tag = "14")]
    pub has_lenient_times: bool,
    /// Whether the field's type lacks null, so that queries refuse it.
    #[prost(bool, tag = "15")]
    pub is_required: bool,
}

/// The values that a field is expected to have, besides null.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ValueKind {
    /// Booleans, numbers and strings, in this order.
    Any = 0,
    Bool = 1,
    Number = 2,
    Text = 3,
    /// Strings with a date, and optionally a time and an offset. They sort by their instant.
    Time = 4,
    Enum = 5,
    /// Numbers that are Unix times in milliseconds.
    Millis = 6,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexVariant {
    /// The variant's JSON, followed by that of its aliases.
    #[prost(string, repeated, tag = "1")]
    pub spellings: Vec<String>,
}

/// The reason why an index cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDefinition {
    #[error("the name of an index has 1 to {NAME_BYTES_MAX} letters, digits, `_` or `-`")]
    Name,
    #[error("an index has 1 to {INDEX_FIELDS_MAX} fields")]
    FieldCount,
    #[error("the name of an indexed service or field has 1 to {NAME_BYTES_MAX} bytes")]
    FieldName,
    #[error("the index lists the field `{0}` twice")]
    RepeatedField(String),
    #[error("a unique index has one field, whose default is `None`")]
    Unique,
    #[error("the defaults and variants of an index exceed the limit of {INDEX_DEFINITION_BYTES_MAX} bytes")]
    TooLarge,
}

impl IndexDefinition {
    #[must_use]
    pub fn id(&self) -> IndexId {
        IndexId(xxh3_64(&self.encode_to_vec()))
    }

    /// Returns the stored name of the field if the index is unique.
    #[must_use]
    pub fn unique_field(&self) -> Option<&str> {
        self.fields.first().filter(|_| self.is_unique).map(|field| field.name.as_str())
    }

    /// Returns whether both definitions have the same service and name.
    #[must_use]
    pub fn is_version_of(&self, other: &Self) -> bool {
        self.service == other.service && self.name == other.name
    }

    /// Returns the version with [`IndexField::has_lenient_times`], if it differs from this one.
    #[must_use]
    pub fn upgraded(&self) -> Option<Self> {
        let mut upgraded = self.clone();
        for field in &mut upgraded.fields {
            field.has_lenient_times = field.kind() == ValueKind::Time;
        }
        (upgraded != *self).then_some(upgraded)
    }

    #[must_use]
    pub fn is_upgrade_of(&self, other: &Self) -> bool {
        other.upgraded().as_ref() == Some(self)
    }

    /// Returns the stored names of the fields, separated by commas.
    #[must_use]
    pub fn field_names(&self) -> String {
        self.fields.iter().map(|field| field.name.as_str()).collect::<Vec<_>>().join(",")
    }

    /// # Errors
    /// [`InvalidDefinition`] names the broken rule.
    pub fn check(&self) -> Result<(), InvalidDefinition> {
        let fits = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len());
        // Unicode's tables change with the compiler, so a replicated rule can classify only ASCII.
        let is_allowed = |byte: u8| !byte.is_ascii() || byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        if !fits(&self.name) || !self.name.bytes().all(is_allowed) {
            return Err(InvalidDefinition::Name);
        }
        if !(1..=INDEX_FIELDS_MAX).contains(&self.fields.len()) {
            return Err(InvalidDefinition::FieldCount);
        }
        for (position, field) in self.fields.iter().enumerate() {
            if !fits(&self.service) || !fits(&field.name) {
                return Err(InvalidDefinition::FieldName);
            }
            if self.fields[..position].iter().any(|earlier| earlier.name == field.name) {
                return Err(InvalidDefinition::RepeatedField(field.name.clone()));
            }
        }
        if self.is_unique && !matches!(&self.fields[..], [field] if field.default == "null") {
            return Err(InvalidDefinition::Unique);
        }
        if self.encoded_len() > INDEX_DEFINITION_BYTES_MAX {
            return Err(InvalidDefinition::TooLarge);
        }
        Ok(())
    }
}

impl IndexField {
    /// Returns a field whose default is null.
    #[must_use]
    pub fn new(name: impl Into<String>, kind: ValueKind) -> Self {
        Self { name: name.into(), default: "null".to_owned(), kind: kind.into(), ..Self::default() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum IndexOrigin {
    /// A program declares the index, and its code decides about access.
    Code = 0,
    Operator = 1,
    /// An operator created the index, and the ingress serves it.
    OperatorPublic = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum IndexPhase {
    /// Only the objects before the cursor have rows.
    Building = 0,
    Ready = 1,
    /// The rows before the cursor are removed.
    Dropping = 2,
}

/// An index in one partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexDefinitionRow {
    #[prost(message, required, tag = "1")]
    pub definition: IndexDefinition,
    #[prost(enumeration = "IndexOrigin", tag = "2")]
    pub origin: i32,
    #[prost(enumeration = "IndexPhase", tag = "3")]
    pub phase: i32,
    /// The row key at which the next chunk starts.
    #[prost(bytes = "bytes", tag = "4")]
    pub cursor: Bytes,
    /// The number of objects that the backfill has visited.
    #[prost(uint64, tag = "5")]
    pub backfilled: u64,
    /// Log time.
    #[prost(uint64, tag = "6")]
    pub created_at: u64,
    /// The row key of the next object whose claim is recorded or released, until that walk ends.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub claim_cursor: Option<Bytes>,
    /// Whether some stored value of any partition may still lack its claim. Since level 14.
    #[prost(bool, tag = "8")]
    pub lacks_claims: bool,
    /// Log time of the latest command to add the index. Each node sends one when it starts.
    #[prost(uint64, tag = "14")]
    pub declared_at: u64,
    /// The names under which other builds store variants of this version.
    #[prost(message, repeated, tag = "15")]
    pub renames: Vec<RenamedVariant>,
}

/// One object in an index.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexRow {
    /// The indexed values, as a JSON array. The row's key cannot restore them, because it ignores their spelling.
    #[prost(string, tag = "1")]
    pub values: String,
    /// Whether a long string was truncated, or null stands for a value that cannot be sorted.
    #[prost(bool, tag = "2")]
    pub is_partial: bool,
}

/// Adds or drops an index in one partition. Repeating it is safe.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexCommand {
    #[prost(message, required, tag = "1")]
    pub definition: IndexDefinition,
    #[prost(enumeration = "IndexOrigin", tag = "2")]
    pub origin: i32,
    #[prost(bool, tag = "3")]
    pub drops: bool,
    /// Whether the command only clears [`IndexDefinitionRow::lacks_claims`].
    #[prost(bool, tag = "4")]
    pub confirms_claims: bool,
    /// Whether this command applies only if the index's previous version exists. It then copies that version's origin,
    /// and cannot undo a concurrent command of an operator.
    #[prost(bool, tag = "15")]
    pub upgrades: bool,
}

impl IndexCommand {
    #[must_use]
    pub fn adding(definition: IndexDefinition, origin: IndexOrigin) -> Self {
        Self { definition, origin: origin.into(), ..Self::default() }
    }

    #[must_use]
    pub fn confirming(definition: IndexDefinition) -> Self {
        Self { definition, confirms_claims: true, ..Self::default() }
    }

    #[must_use]
    pub fn upgrading(definition: IndexDefinition) -> Self {
        Self { definition, upgrades: true, ..Self::default() }
    }

    #[must_use]
    pub fn dropping(definition: IndexDefinition) -> Self {
        Self { definition, drops: true, ..Self::default() }
    }
}

#[cfg(test)]
mod tests;
