//! Checks the repository's documents, manifests and sources against each other.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod alerts;
mod documents;
mod driver;
mod erasure;
mod features;
mod handler_options;
mod header_reads;
mod layers;
mod levels;
mod log_targets;
mod manual;
mod messages;
mod packages;
mod previous_release;
mod repository;
mod rule_map;
mod rules;
mod targets;
mod tiers;
