//! Runs native handlers on dedicated threads.
//!
//! The host makes no durable decisions. It runs handlers on speculative state and proposes the results. The partition's
//! machine accepts or rejects them once they are committed.
//!
//! | file | duty |
//! |---|---|
//! | [`port`] | requests to the consensus side |
//! | [`event`] | events from the consensus side |
//! | `host` | [`Host`] and [`HostHandle`]: the threads and their channels |
//! | `shard` | the actor of a thread: routes inputs to objects, flows and services |
//! | `object` | the actor of an activated object, a thin wrapper around `activation` |
//! | `activation` | the state machine of an activated object |
//! | `service` | turns that need no activation: of un-keyed services, and durable shared ones |
//! | `flow` | drives the attempts of flows |
//! | [`conditions`] | the conditions of flows that have freed their keys |
//! | `turn` | runs one turn or read of user code |
//! | `deployed` | runs one turn in a deployment |
//! | [`admission`] | converts requests into invocations |
//! | [`locality`] | keeps invocations without a key near their caller |
//! | `layout` | assigns the threads to drivers |
//! | [`argument`] | messages whose argument no longer decodes |
//! | [`authorize`] | runs `authorize` functions, and marks results with their caller |
//! | [`cluster_rules`] | the quota of state and the access rules that the driver passes on |
//! | [`peer_rules`] | the access rules that only other nodes have during a deploy |
//! | `outgoing` | resolves the sends and calls of handlers |
//! | [`trace`] | sampling, the queue of spans, ids in logs |
//! | [`containment`] | watches user code, and keeps held code from starting |
//! | `parking` | keeps direct calls reachable while their thread may get stuck |
//! | `metrics` | every metric by name |
//!
//! A turn that blocks holds up its shard until that is replaced. Flows run on worker threads (`flow::pool`), and
//! consensus runs elsewhere.

mod activation;
pub mod admission;
pub mod argument;
pub mod authorize;
mod backlog;
mod clock;
pub mod cluster_rules;
pub mod conditions;
pub mod containment;
mod deployed;
mod env;
pub mod event;
mod fault;
mod flow;
mod guard;
mod host;
mod layout;
pub mod locality;
mod metrics;
mod object;
mod outgoing;
mod parking;
pub mod peer_rules;
pub mod port;
mod random;
pub mod replayed_metrics;
pub mod request_log;
mod rotation;
mod service;
mod settings;
mod shard;
mod throttle;
pub mod trace;
pub mod transaction;
mod turn;
pub mod watched;

#[cfg(test)]
mod testing;

pub use admission::Retention;
pub use env::not_registered;
pub use event::{AttemptRef, Fields, HostEvent, Queued, StartAttempt};
pub use guard::{hiding_panics, print_panics_once};
pub use host::{Host, HostHandle, StartError};
pub use parking::CallResponder;
pub use port::{Completion, DirectCall, HostRequest, Job, Port, Refusal, Refused, Responder, Waiter};
pub use settings::HostSettings;
pub use throttle::SendAllowance;
