//! The data types that all other crates share.
//!
//! - [`id`]: identifiers and their printed forms
//! - [`idempotency`]: the digest that distinguishes a retry from a reused key
//! - [`protocol`]: messages of the service protocol
//! - [`command`], [`effect`]: commands of a partition's log and the effects of applying them
//! - [`table`], [`view`]: persistent tables and read access to them
//! - [`collection`], [`permit`]: durable maps and logs; limits for the whole cluster
//! - [`index`]: definitions, rows and queries of indexes
//! - [`batch`]: the JSON of the batch route
//! - [`feed`]: the changes of a service, in order
//! - [`import`], [`scope_rule`]: the data of an import from Restate; the concurrency rules of scopes
//! - [`subscription`]: Kafka subscriptions and their offsets
//! - [`erasure`]: the deletion of objects and the erasure of keys
//! - [`journal`]: the two stored forms of a journal
//! - [`key_wait`]: flows that have freed their key until a condition holds
//! - [`presence`], [`occupancy`]: the limits of connected members; the objects that have any
//! - [`restart`]: the origin of a restarted or redriven flow
//! - [`handover`], [`active_build`]: planned moves of a leader; the build that runs a partition
//! - [`codec`], [`level`]: the envelope of stored values; the gates of this release's new rules
//! - [`limits`], [`setting`]: limits and cluster settings
//! - [`error`], [`causes`]: codes of public errors; the text of an error and its causes
//! - [`wording`]: the stored messages that code must recognize
//! - [`backoff`]: pauses between retries
//! - [`trace`]: trace context and spans
//! - [`text`]: decoding of saved files and environment variables
//! - [`testing`]: in-memory tables for tests
//!
//! This crate uses no clock, randomness, threads or `async`.

pub mod access;
pub mod active_build;
pub mod authorization;
pub mod backoff;
pub mod batch;
pub mod causes;
pub mod codec;
pub mod collection;
pub mod command;
pub mod concealment;
pub mod effect;
pub mod erasure;
pub mod error;
pub mod feed;
pub mod handover;
pub mod hold;
pub mod id;
pub mod idempotency;
pub mod image;
pub mod import;
pub mod index;
pub mod journal;
pub mod key_wait;
pub mod level;
pub mod limits;
pub mod occupancy;
pub mod permit;
pub mod presence;
pub mod protocol;
pub mod quota;
pub mod repeat;
pub mod restart;
pub mod retries;
pub mod scope_rule;
pub mod setting;
pub mod subscription;
pub mod table;
pub mod testing;
pub mod text;
pub mod timer;
pub mod trace;
pub mod transaction;
pub mod view;
pub mod wording;

mod base62;
mod cluster;
mod raw;
mod wire;
