//! Abide's load generator and benchmarks.
//!
//! Several programs share this library, and each can run as any other (see [`role`]). [`node`] serves the handlers in
//! [`app`], and [`load`] calls them. [`suite`] compares a matrix of loads with the budgets. [`cluster`], [`growth`] and
//! [`queues`] measure the cost of replication, large state and long queues. [`cost`] compares two builds.
//! [`collections`] compares maps of several sizes, and [`watch`] measures the delivery of events.
//! [`indexes`] measures indexes and their queries, and [`transactions`] measures transfers.
//! [`orders`] generates the long loads of the scripts.

pub mod app;
pub mod cluster;
pub mod collections;
pub mod cost;
pub mod expiry;
pub mod facts;
pub mod growth;
pub mod indexes;
pub mod load;
pub mod node;
mod nodes;
pub mod orders;
pub mod process;
pub mod queues;
pub mod restore;
pub mod role;
pub mod scrape;
pub mod suite;
pub mod transactions;
pub mod watch;
