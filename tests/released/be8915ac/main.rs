//! A program on the public API of release `be8915ac`, built against today's `abide`. See `../README.md`.
#![allow(unused, clippy::all, clippy::unwrap_used, reason = "released code stays as it was")]

mod cluster;
mod collections;
mod flows;
mod hidden;
mod options;
mod patterns;
mod server;
mod turns;
mod values;
mod world;

const SECOND: std::time::Duration = std::time::Duration::from_secs(1);
