//! The differences between Rust values and their JSON: lost values, and order that has no meaning.

mod compare;
mod difference;
mod ignored;
mod scan;

pub(crate) use compare::{Sets, equivalent};
pub(crate) use difference::{Difference, Recode, ValueType, ValueTypes, recode};
pub(crate) use ignored::ignored_members;
pub(crate) use scan::Scan;
