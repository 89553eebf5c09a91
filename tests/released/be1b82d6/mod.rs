//! A program on the API that release `be1b82d6` added, built against today's `abide`. See `../README.md`.

mod objects;
mod settings;
mod signatures;
