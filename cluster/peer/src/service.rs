//! The interface through which a node handles incoming traffic.

use std::{future::Future, net::SocketAddr, sync::Arc};

use bytes::Bytes;

use crate::{
    identity::{NodeId, PeerIdentity},
    parts::PartStream,
    refusal::Refusal,
};

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCaller {
    /// Its node number; `None` for a node that joins.
    pub node: Option<NodeId>,
    pub remote: SocketAddr,
    /// Whether both nodes belong to the same cluster. A joining node's claims are unverified.
    pub member: bool,
    pub protocol: u32,
    pub build: Arc<str>,
}

/// A handler's refusal, carried to the caller as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("declined with code {code}: {message}")]
pub struct Declined {
    /// A stable code that the service defines.
    pub code: u32,
    pub message: String,
}

/// Handles incoming frames, requests and transfers. The returned futures run concurrently. Each is dropped at its next
/// await if the caller cancels or the connection breaks.
pub trait PeerHandler: Send + Sync + 'static {
    /// Frames of a peer, in the order it sent them. Runs on the transport's thread and must not block.
    ///
    /// Calls for one peer never overlap, and frames of an older connection never follow those of a newer one. Frames
    /// can precede [`connected`](Self::connected), which concerns the outgoing direction.
    ///
    /// Must not call [`Peers::ban`](crate::Peers::ban), which takes the same lock. Frames of a batch share memory, so
    /// copy any that are kept.
    fn received(&self, from: NodeId, frames: Vec<Bytes>);

    fn handle_request(&self, from: PeerCaller, request: Bytes) -> impl Future<Output = Result<Bytes, Declined>> + Send
    where
        Self: Sized;

    /// Handles a large transfer with backpressure. An early response stops the sender.
    fn streamed(
        &self,
        from: PeerCaller,
        header: Bytes,
        parts: PartStream,
    ) -> impl Future<Output = Result<Bytes, Declined>> + Send
    where
        Self: Sized;

    /// Frames and requests can be sent to the node from now on. Must not block.
    fn connected(&self, node: NodeId);

    /// The connection closed and its queued frames were dropped. Called once per `connected`. Must not block.
    fn disconnected(&self, node: NodeId);

    /// A connection attempt failed. `refusal` is set if either node refused the handshake. Must not block.
    fn unreached(&self, node: NodeId, refusal: Option<Refusal>, reason: &str) {
        let _ = (node, refusal, reason);
    }

    /// A peer reports that this node was removed. Called for each connection attempt. Must not block.
    fn banned(&self, by: NodeId) {
        let _ = by;
    }

    /// This node refused a handshake. `from` is the claimed identity, and `meant` the intended receiver. Must not
    /// block.
    fn refused(&self, from: &PeerIdentity, remote: SocketAddr, meant: Option<NodeId>, refusal: Refusal) {
        let _ = (from, remote, meant, refusal);
    }
}
