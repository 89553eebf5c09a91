//! Tests of the snapshot format, the repository and the object stores.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod common;
mod crashes;
mod damage;
mod log;
mod parts;
mod repository;
mod retention;
mod sealed;
mod stores;
