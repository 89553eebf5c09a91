//! The samples and SDK tests of release `3afbe5d`, built against today's `abide`. See `../README.md`.
#![allow(unused, unreachable_pub, missing_docs, clippy::all, reason = "released code stays as it was")]

extern crate self as samples;

mod patterns;

#[path = "../5a508b6/samples/src"]
mod library {
    pub mod checkout;
}
pub use library::*;

#[path = "samples/tests/checkout.rs"]
mod sample_checkout;
#[path = "samples/tests/tutorial.rs"]
mod sample_tutorial;

#[path = "sdk/abide/tests/world.rs"]
mod abide_world;

#[path = "sdk/core/tests/chaos.rs"]
mod core_chaos;
#[path = "sdk/core/tests/flow.rs"]
mod core_flow;
#[path = "sdk/core/tests/handlers.rs"]
mod core_handlers;
#[path = "sdk/core/tests/http.rs"]
mod core_http;
#[path = "sdk/core/tests/versions.rs"]
mod core_versions;
#[path = "sdk/core/tests/workflow.rs"]
mod core_workflow;
