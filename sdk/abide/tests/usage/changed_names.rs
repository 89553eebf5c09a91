//! Releases that change names, arguments and versions, or that add and remove types.

mod arguments;
pub(crate) mod nodes;
mod renames;
mod versions;
