//! The code of the manual's concepts and guides. Each page includes the lines between the anchors of its module.

mod batches;
mod calls;
mod cancellation;
mod concepts;
mod debounce;
mod eager;
mod embedding;
mod erasure;
mod errors;
mod indexes;
mod limits;
mod options;
mod ownership;
#[cfg(feature = "postgres")]
mod postgres;
mod presence;
mod schedules;
mod state;
mod subscribers;
mod tags;
mod teams;
mod testing;
mod transactions;
mod webhook;
