//! The differences between Rust values and their JSON: lost values, and order that has no meaning.

mod compare;
mod composition;
mod conversions;
mod difference;
pub(crate) mod dropped;
mod ignored;
pub(crate) mod losses;
mod matcher;
pub(crate) mod members;
mod read_back;
mod scan;
mod structure;

pub(crate) use compare::{Sets, equivalent, is_same};
pub(crate) use composition::{Composition, VariantId};
pub(crate) use difference::{Difference, Recode, ValueType, ValueTypes, is_blank, recode};
pub(crate) use ignored::ignored_members;
pub(crate) use matcher::encodes_as;
pub(crate) use read_back::{Encoding, loads_changed, may_serialize_again};
pub(crate) use scan::{NonFiniteCounts, Scan};
pub(crate) use structure::Structure;
