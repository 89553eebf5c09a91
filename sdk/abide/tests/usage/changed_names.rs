//! Releases that change names, arguments and versions, or that add and remove types.

mod arguments;
mod nodes;
mod renames;
mod versions;
