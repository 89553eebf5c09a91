//! A program on the API that release `ce7490c0` added, built against today's `abide`. See `../README.md`.

mod objects;
mod settings;
mod signatures;
