//! Runs handlers of *deployments*: services in any language that speak the Restate service protocol.
//!
//! A deployment knows nothing about logs or leaders. It receives a journal, replays it and sends back new commands.
//! These take effect like the commands of a native flow.
//!
//! Journal entries are already messages of that protocol. A deployment's service is therefore an ordinary
//! [`Executable`](abide_sdk::host::Executable) whose attempts are HTTP exchanges. Retries, cancellation and all
//! other behaviour are shared with native flows.
//!
//! Connections run on the runtime of the calling thread, and each attempt polls its own request. A message therefore
//! changes no thread between the host and the socket. With HTTP/2 it passes only the connection's task.
//!
//! | file | duty |
//! |---|---|
//! | `manifest` | the validated list of a deployment's services |
//! | [`discovery`] | fetches the manifest |
//! | `service` | its services as executables |
//! | `attempt` | one attempt, as the host polls it |
//! | `completions` | the results that it awaits |
//! | `gate` | the permits that the rules of its scope require |
//! | `buffered` | messages that wait to share the commit of a later one |
//! | `running`, `turn` | the exchange of a flow's attempt; that of a turn |
//! | `exchange` | a request and its response |
//! | `timeouts` | the inactivity and abort timeouts |
//! | `outbox`, `body` | the bodies of the request and of the response |
//! | `endpoint`, `pool`, `http1`, `http2`, `connect` | connections, and their sharing between attempts |
//! | `corked`, `quick_acks` | the writes and the TCP acknowledgements of a connection |
//! | [`function`], `throttle` | requests to AWS Lambda functions, and their concurrency |
//! | `silent` | the requests that operators see as silent |
//! | `identity`, `trace` | request signatures; trace context headers |
//! | [`reach`] | the allowed addresses |
//! | `frame`, `message` | the wire format |

mod attempt;
mod body;
mod buffered;
mod completions;
mod connect;
mod corked;
pub mod discovery;
mod endpoint;
mod exchange;
mod frame;
pub mod function;
mod gate;
mod http1;
mod http2;
mod identity;
mod manifest;
mod message;
mod outbox;
mod pin;
mod pool;
mod quick_acks;
pub mod reach;
mod running;
mod service;
mod silent;
#[cfg(test)]
mod tests;
mod throttle;
mod timeouts;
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
