//! The objects of the pages in `tutorial`. Each module belongs to the page with its name.

pub mod collections;
pub mod limits;
pub mod streams;
pub mod watching;
