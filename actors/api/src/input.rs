//! Parsers for text that people type or save. HTTP, settings, filters, the CLI and the UI share them.
//!
//! Each parser accepts the spellings that have one meaning. Its errors name the cause and give an example.

mod encoding;
mod index;
mod parameter;
mod shell;
mod time;

pub use abide_model::text::{EncodingError, decode, unquote, variable, without_comment};
pub use encoding::json_body;
pub use index::{IndexParameterError, index_query, resolve_times};
pub use parameter::is_near_miss;
pub use shell::{environment, quote};
pub use time::{TimeError, duration, time, time_or_utc};
