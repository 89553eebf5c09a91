//! Runs handlers of *deployments*: services in any language that speak the Restate service protocol.
//!
//! *Problem.* A deployment knows nothing of logs and leaders. It is sent a journal, goes on behind it, and says what it did; whatever
//! it says takes effect as if a native flow had done it.
//!
//! *Idea.* The entries of every journal are messages of that protocol already. So a deployment's service is one more
//! [`Executable`](abide_sdk::service::Executable), whose attempts are exchanges over HTTP: everything else, from retries to
//! cancellation, is that of native flows.
//!
//! | file | what it is |
//! |---|---|
//! | `manifest` | what a deployment offers, checked |
//! | [`discovery`] | asks it for that |
//! | `service` | its services as executables |
//! | `attempt` | one attempt, as the host polls it |
//! | `exchange` | the request and the response of an attempt |
//! | `outbox` | what is sent, as the body of the request |
//! | `endpoint` | connections, and how many attempts each carries |
//! | `identity` | how a deployment knows who asks |
//! | [`reach`] | which addresses may be connected to |
//! | `frame`, `message` | the bytes |

mod attempt;
pub mod discovery;
mod endpoint;
mod exchange;
mod frame;
mod identity;
mod manifest;
mod message;
mod outbox;
mod quick_acks;
pub mod reach;
mod service;

pub use endpoint::{Caller, ConnectError, Endpoint, InvalidUri};
pub use identity::{Identity, InvalidKey};
pub use manifest::{Defaults, Manifest, ManifestError, PROTOCOL_MAX, PROTOCOL_MIN, ProtocolMode};
pub use service::services;
