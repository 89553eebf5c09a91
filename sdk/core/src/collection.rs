//! Durable collections, whose entries are stored one by one and read on demand.
//!
//! A read passes three layers: the changes since the last save (`handle`), the saved changes of this activation or
//! attempt (`source`), and the rows as of its load. A flow journals the answers of the last two, so a replay needs
//! neither.

mod cursor;
mod defaults;
pub(crate) mod fit;
pub(crate) mod handle;
pub(crate) mod inline;
pub(crate) mod key;
mod log;
mod map;
mod migrate;
mod order;
pub(crate) mod page;
mod range;
mod samples;
mod sorted;
pub(crate) mod source;
mod spellings;
mod stored_order;

pub use log::Log;
pub use map::Map;
pub use stored_order::StoredOrder;
