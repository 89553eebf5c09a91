//! The tests of release `3afbe5d` that differ from `5a508b6`, built against today's `abide`. See `../README.md`.

mod patterns;

#[path = "samples/tests/checkout.rs"]
mod sample_checkout;

#[path = "sdk/core/tests/chaos.rs"]
mod core_chaos;
#[path = "sdk/core/tests/handlers.rs"]
mod core_handlers;
#[path = "sdk/core/tests/http.rs"]
mod core_http;
#[path = "sdk/core/tests/versions.rs"]
mod core_versions;
