//! How a node comes to belong to a cluster, and what the cluster does with its nodes: where their replicas go, and who answers
//! what they ask each other.

pub mod announce;
pub mod controller;
pub mod fitness;
pub mod join;
mod service;

pub use service::PeerService;
