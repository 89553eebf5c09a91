//! Tests of the SDK without an engine.
//!
//! `tests/released/5a508b6` tests basic handlers, flows, versions and the HTTP client.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

extern crate abide_sdk as abide;

mod chaos;
mod conversions;
mod defaults;
mod diagnostics;
mod eager;
mod encodings;
mod foreign;
mod levels;
mod machine;
mod non_finite;
mod random;
mod settled;
mod stored;
