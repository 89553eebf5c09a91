//! The transport between nodes. It also verifies that both ends belong to the same cluster.
//!
//! Three operations carry opaque payloads over HTTP/2 (gRPC):
//!
//! * [`Peers::send`]: one-way frames, ordered per pair of nodes and direction. It never blocks. Undeliverable frames
//!   are dropped and counted, and raft resends them.
//! * [`Peers::request`]: concurrent requests with responses. An error states whether the peer may have handled the
//!   request. [`Peers::wait`] does the same for slow responses. Small requests are batched on a shared stream.
//! * [`Peers::stream`]: one large transfer with backpressure. It has its own connection, so it delays no other traffic.
//!
//! Each node opens one persistent connection to each peer for its frames and requests. Long-running requests open
//! additional connections as needed. Every connection begins with a handshake, which can end in a [`Refusal`]. A
//! restarted node has a greater boot id. Once a peer has seen that id, it delivers nothing from the earlier process. A
//! connection to an unresponsive peer closes within three seconds.
//!
//! Nodes authenticate with certificates from the cluster's own authority, see [`TlsSettings`]. The feature `certs`
//! generates them. Nodes of one user on one machine can use a local key instead. [`PeerAdmission`] decides whether a
//! peer needs either.

#[cfg(feature = "certs")]
pub mod certs;
mod metrics;

mod admission;
mod error;
mod identity;
mod message;
mod refusal;
mod settings;

mod codec;
mod io;
mod local_key;
mod log_once;
mod subject;
mod tls;

mod multiplex;
mod queue;
mod registry;
mod wire;

mod bound;
mod context;
mod inbound;
mod link;
mod listen;
mod outbound;
mod parts;
mod permits;
mod pool;

mod peers;
mod service;

pub use admission::PeerAdmission;
pub use bound::{Bound, RequestClass};
pub use error::{NotSent, PeerError, RequestError, SendError};
pub use identity::{NodeId, PeerIdentity, ProtocolRange};
pub use io::probe_when_silent;
pub use parts::{PartStream, StreamTruncated};
pub use peers::{PeerStatus, Peers};
pub use refusal::Refusal;
pub use service::{Declined, PeerCaller, PeerHandler};
pub use settings::{FRAME_BYTES_MAX, PeerLimits, PeerSettings, Timing, TlsFiles, TlsMode, TlsSettings};
pub use tls::certificate_end;
