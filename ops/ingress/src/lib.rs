//! The routes for clients ([`ingress`]), and the HTTP server that they share with the admin API.
//!
//! Log statements set a target below `abide_node`, because operators' log filters select them by that name.

// The macros generate paths that start with `abide`.
#[cfg(test)]
extern crate abide_sdk as abide;

pub mod ingress;
pub mod listener;
pub mod origin;
pub mod upload;

mod shares;
