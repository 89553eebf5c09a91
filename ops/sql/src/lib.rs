//! Runs read-only SQL with DataFusion, within limits on time, memory, rows and CPU. See
//! `ops/manual/src/reference/sql.md`.
//!
//! The caller supplies [`Table`]s whose functions write rows into a [`Scan`]. Each query and each of its scans runs on
//! a thread of its own, so these functions may block. No type of DataFusion or Arrow is public.

mod batch;
mod budget;
mod domain;
mod error;
mod functions;
mod interval;
mod output;
mod pace;
mod plan;
mod provider;
mod runner;
mod scan;
mod statement;
mod table;

pub use budget::SqlLimits;
pub use domain::Domain;
pub use error::{SqlError, SqlErrorKind};
pub use interval::{FilterValue, ValueInterval};
pub use output::ResultFormat;
pub use runner::{QueryOutput, QueryRunner, SqlQuery};
pub use scan::Scan;
pub use table::{Cell, ColumnType, SqlColumn, Table};

/// Maximum rows per batch. It is low because joins and functions can repeat a large value in every row.
const BATCH_ROWS: usize = 512;

#[cfg(test)]
mod tests;
