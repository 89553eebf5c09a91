//! Runs handlers of *deployments*: services in any language that speak the Restate service protocol.
//!
//! A deployment knows nothing about logs or leaders. It receives a journal, replays it and sends back new commands.
//! These take effect like the commands of a native flow.
//!
//! Journal entries are already messages of that protocol. A deployment's service is therefore an ordinary
//! [`Executable`](abide_sdk::host::Executable) whose attempts are HTTP exchanges. Retries, cancellation and all
//! other behaviour are shared with native flows.
//!
//! Requests and their connections run on the runtime of the calling thread, so a message changes no thread between the
//! host and the socket.
//!
//! | file | duty |
//! |---|---|
//! | `manifest` | the validated list of a deployment's services |
//! | [`discovery`] | fetches the manifest |
//! | `service` | its services as executables |
//! | `attempt` | one attempt, as the host polls it |
//! | `gate` | the permits that the rules of its scope require |
//! | `buffered` | messages that wait to share the commit of a later one |
//! | `turn` | the request and the response of a turn |
//! | `exchange` | the request and the response of an attempt |
//! | `outbox`, `inbox` | the request body; received messages that wait for the host |
//! | `endpoint`, `pool`, `http1`, `http2`, `connect` | connections, and their sharing between attempts |
//! | [`function`], `throttle` | requests to AWS Lambda functions, and their concurrency |
//! | `silent` | the requests that operators see as silent |
//! | `identity`, `trace` | request signatures; trace context headers |
//! | [`reach`] | the allowed addresses |
//! | `frame`, `message` | the wire format |

mod attempt;
mod buffered;
mod connect;
pub mod discovery;
mod endpoint;
mod exchange;
mod frame;
pub mod function;
mod gate;
mod http1;
mod http2;
mod identity;
mod inbox;
mod manifest;
mod message;
mod outbox;
mod pin;
mod pool;
mod quick_acks;
pub mod reach;
mod service;
mod silent;
#[cfg(test)]
mod tests;
mod throttle;
mod trace;
mod turn;

pub use endpoint::{CallerSettings, ConnectError, Endpoint, InvalidUri};
pub use gate::KnownRules;
pub use identity::{InvalidKey, SigningIdentity};
pub use manifest::{Defaults, Manifest, ManifestError, PROTOCOL_MAX, PROTOCOL_MIN, ProtocolMode, resembles_require};
pub use service::services;
pub use silent::SilentHandler;

/// The key in the metadata of a handler or service that lets clients watch shared turns. Only `true` does that.
pub const WATCH_METADATA: &str = "abide.watch";
