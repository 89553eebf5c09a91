//! The transport over real sockets.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod admission;
mod calls;
mod cost;
mod frames;
mod half_open;
mod handshake;
mod transfers;
mod with_tls;

mod steady_clock;
mod support;
