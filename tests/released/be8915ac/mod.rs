//! A program on the public API of release `be8915ac`, built against today's `abide`. See `../README.md`.

mod cluster;
mod collections;
pub(crate) mod flows;
mod hidden;
pub(crate) mod options;
mod patterns;
mod server;
pub(crate) mod turns;
mod values;
mod world;
