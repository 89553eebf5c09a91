//! Runs the command as a process against a fake server.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod call;
mod cluster;
mod control;
mod credentials;
mod fake;
mod manage;
mod monitoring;
mod outcome;
mod rollout;
