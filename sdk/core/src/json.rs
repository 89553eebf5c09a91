//! The differences between Rust values and their JSON: lost values, and order that has no meaning.

mod compare;
mod scan;

pub(crate) use compare::{Sets, equivalent};
pub(crate) use scan::Scan;
