//! Copies the objects of a service into Postgres tables.
//!
//! The engine reads the feeds and retries. This crate implements its [`Sink`](abide_engine::sink::Sink).
//!
//! | module | duty |
//! |---|---|
//! | `declaration` | the projections of a node, checked at its start |
//! | `connection` | connection strings, TLS and the pool |
//! | `fields`, `times`, `layout`, `view` | the tables and views that a type needs |
//! | `catalog` | their creation, and the owner of each projection |
//! | `attachments` | the options, rights and comments that users give a view |
//! | `refusals`, `leftovers` | the rows that Postgres refuses, or keeps after their deletion |
//! | `folders` | the data folders that may write |
//! | `sink`, `batch`, `json`, `digest_index` | positions and rows |
//!
//! No statement has a name and no setting outlasts its transaction, so a pooler may change the session between
//! transactions.

mod attachments;
mod batch;
mod catalog;
mod connection;
mod declaration;
mod digest_index;
mod error;
mod fields;
mod folders;
mod json;
mod layout;
mod leftovers;
mod quote;
mod refusals;
mod sink;
mod times;
mod view;

pub use declaration::{Postgres, PostgresProjections};
pub use error::InvalidProjection;
