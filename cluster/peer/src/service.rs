//! The interface through which a node handles incoming traffic.

use std::{future::Future, net::SocketAddr, sync::Arc};

use bytes::Bytes;

use crate::{
    identity::{Identity, NodeId},
    parts::PartStream,
    refusal::Refusal,
};

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Its node number; `None` for a node that joins.
    pub node: Option<NodeId>,
    /// Where its connection comes from.
    pub remote: SocketAddr,
    /// Whether both sides are members of the one cluster. False for a node that joins, whose claims are its own.
    pub member: bool,
    /// The version of the protocol that both speak.
    pub protocol: u32,
    /// Version of its program.
    pub build: Arc<str>,
}

/// A handler's refusal, carried to the caller as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("declined with code {code}: {message}")]
pub struct Declined {
    /// Meaning given by the node, stable.
    pub code: u32,
    /// For people.
    pub message: String,
}

/// Handles incoming frames, requests and transfers. The returned futures run concurrently. Each is dropped at its next
/// await if the caller cancels or the connection breaks.
pub trait Service: Send + Sync + 'static {
    /// Frames of a peer, in the order it sent them. Runs on the transport's thread and must not block.
    ///
    /// A peer's frames are delivered by one call at a time, and none of an older boot or connection after the first one of
    /// a newer. They can come before [`connected`](Self::connected): that one is about the other direction.
    ///
    /// Runs under the lock that keeps older boots out, so it must not call [`Peers::ban`](crate::Peers::ban). Frames that
    /// came together share memory: what is kept for long is better copied.
    fn received(&self, from: NodeId, frames: Vec<Bytes>);

    /// A request.
    fn asked(&self, from: Caller, request: Bytes) -> impl Future<Output = Result<Bytes, Declined>> + Send;

    /// A large transfer. Parts not taken hold the sender back. May answer before the end, which stops the sender.
    fn streamed(
        &self,
        from: Caller,
        header: Bytes,
        parts: PartStream,
    ) -> impl Future<Output = Result<Bytes, Declined>> + Send;

    /// Frames and requests can be sent to the node from now on. Must not block.
    fn connected(&self, node: NodeId);

    /// The connection that `connected` told of is gone, with all frames that were queued. Told once for each `connected`.
    /// Must not block.
    fn disconnected(&self, node: NodeId);

    /// No connection to the node could be made; told for each attempt. `refusal` is why one of the two nodes refused the
    /// other, if it did. Must not block.
    fn unreached(&self, node: NodeId, refusal: Option<Refusal>, reason: &str) {
        let _ = (node, refusal, reason);
    }

    /// A node says that this one was removed from the cluster; told for each attempt to connect to it. Must not block.
    fn banned(&self, by: NodeId) {
        let _ = by;
    }

    /// The handshake of another node was refused. `from` is what it says of itself, `remote` where its connection comes from,
    /// `meant` the node that it means to reach, if it knows one. Must not block.
    fn refused(&self, from: &Identity, remote: SocketAddr, meant: Option<NodeId>, refusal: Refusal) {
        let _ = (from, remote, meant, refusal);
    }
}

/// The part of a [`Service`] that the outgoing connections need.
pub(crate) trait Events: Send + Sync + 'static {
    fn connected(&self, node: NodeId);
    fn disconnected(&self, node: NodeId);
    fn unreached(&self, node: NodeId, refusal: Option<Refusal>, reason: &str);
    fn banned(&self, by: NodeId);
}

impl<S: Service> Events for S {
    fn connected(&self, node: NodeId) {
        Service::connected(self, node);
    }

    fn disconnected(&self, node: NodeId) {
        Service::disconnected(self, node);
    }

    fn unreached(&self, node: NodeId, refusal: Option<Refusal>, reason: &str) {
        Service::unreached(self, node, refusal, reason);
    }

    fn banned(&self, by: NodeId) {
        Service::banned(self, by);
    }
}
