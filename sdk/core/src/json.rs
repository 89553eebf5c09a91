//! The differences between Rust values and their JSON: lost values, and order that has no meaning.

mod compare;
mod compared;
mod composition;
mod conversions;
mod difference;
pub(crate) mod dropped;
mod erased;
mod ignored;
pub(crate) mod losses;
pub(crate) mod marked;
pub(crate) mod marks;
mod matcher;
pub(crate) mod members;
mod read_back;
mod scan;
mod structure;

pub(crate) use compare::{Sets, equivalent, is_same};
pub(crate) use compared::ComparedParts;
pub(crate) use composition::{Composition, VariantId};
pub(crate) use difference::{Difference, Recode, ValueType, ValueTypes, is_blank, recode};
pub(crate) use erased::{ErasedValue, Unsized};
pub(crate) use ignored::ignored_members;
pub(crate) use matcher::encodes_as;
pub(crate) use read_back::{Encoding, may_serialize_again, read_back};
pub(crate) use scan::{NonFiniteCounts, Scan};
pub(crate) use structure::Structure;

/// The name by which `RawValue` identifies itself to serde.
const RAW_VALUE: &str = "$serde_json::private::RawValue";
