//! Durable collections, whose entries are stored one by one and read on demand.
//!
//! A read passes three layers: the changes since the last save (`handle`), the saved changes of this activation or attempt (`source`),
//! and the rows as of its load. A flow journals the answers of the last two, so a replay needs neither.

mod cursor;
pub(crate) mod fit;
pub(crate) mod handle;
pub(crate) mod inline;
pub(crate) mod key;
mod log;
mod map;
mod migrate;
pub(crate) mod page;
pub(crate) mod source;

pub use log::Log;
pub use map::Map;
pub use page::LogPage;
