//! A node: the engine with its listeners.
//!
//! [`Node::start`] opens the data directory, starts the partitions and listens for clients ([`ingress`]), operators and
//! other nodes.

pub mod check;
pub mod node;

mod log_level;
mod open_files;
mod operators;

pub use abide_api::input::environment;
pub use abide_engine::metrics::{RecorderError, count_dropped_log_line, install_with as install_recorder};
pub use abide_engine::shutdown::Stop;
#[cfg(feature = "testing")]
pub use abide_engine::{check::check_registry, testing};
pub use abide_engine::{config, engine, request, schedule, sink};
pub use abide_host::print_panics_once;
pub use abide_host::trace::{LOG_SPAN_TARGET, LogIds};
pub use abide_ingress::{ingress, listener};
pub use node::{Node, StartError};
