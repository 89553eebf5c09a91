//! Transport errors. Codes are stable, and the runbooks list each one.

use std::{io, net::SocketAddr, path::PathBuf};

use crate::{identity::NodeId, refusal::Refusal, service::Declined};

/// The transport cannot start, or certificates cannot be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeerError {
    #[error("settings of the peer transport: {reason}")]
    Settings { reason: &'static str },
    /// The address can be reached from other machines, and connections without certificates would be accepted there.
    #[error(
        "refusing to listen for peers on {addr} without TLS: anyone who reaches it could act as a node; require TLS with \
         the cluster's certificates, listen on a loopback address, or allow plain remote peers explicitly"
    )]
    PlainRemote { addr: SocketAddr },
    #[error("cannot listen for peers: {source}; is the listener still open?")]
    Listen { source: io::Error },
    #[error("cannot {action} `{}`: {source}; check the path and the owner of the file", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("`{}` cannot be used: {reason}; write it again", path.display())]
    Material { path: PathBuf, reason: String },
    #[error("the certificate `{}` has expired; issue a new one", path.display())]
    Expired { path: PathBuf },
    #[error("the certificate `{}` is not valid yet; check the clock of this machine, or issue a new one", path.display())]
    NotYetValid { path: PathBuf },
    #[error(
        "the certificate `{}` fails verification against the authority `{}`: {reason}; issue one with the cluster's \
         authority",
        path.display(),
        ca.display()
    )]
    Foreign { path: PathBuf, ca: PathBuf, reason: String },
    #[error(
        "the certificate `{}` does not name node {node}: its names must contain `abide-node` or `abide-node-{node}`",
        path.display()
    )]
    OtherNode { path: PathBuf, node: NodeId },
    #[error("the certificate `{}` names no node: its names must contain `abide-node` or `abide-node-<id>`", path.display())]
    NoNode { path: PathBuf },
    #[error("`{}` exists and is not overwritten; choose another folder, or force it", path.display())]
    Exists { path: PathBuf },
    #[error("cannot generate the certificate: {reason}")]
    Generate { reason: String },
    #[error("the local key `{}` cannot be used: {reason}; delete it, and the nodes create a new one", path.display())]
    LocalKey { path: PathBuf, reason: String },
    #[error(
        "this cluster requires tokens, so its nodes must authenticate each other, and this node has no credential: run \
         `abide cluster certificates --dir DIR`, and give every node `peer.certs = \"DIR/node\"` and \
         `peer.tls = \"allow\"`"
    )]
    NoCredential,
}

impl PeerError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Settings { .. } => "PE001",
            Self::PlainRemote { .. } => "PE002",
            Self::Listen { .. } => "PE003",
            Self::File { .. } => "PE004",
            Self::Material { .. } => "PE005",
            Self::Expired { .. } => "PE006",
            Self::NotYetValid { .. } => "PE007",
            Self::Foreign { .. } => "PE008",
            Self::OtherNode { .. } => "PE009",
            Self::NoNode { .. } => "PE010",
            Self::Exists { .. } => "PE011",
            Self::Generate { .. } => "PE012",
            Self::LocalKey { .. } => "PE013",
            Self::NoCredential => "PE014",
        }
    }

    pub(crate) fn file(action: &'static str, path: &std::path::Path, source: io::Error) -> Self {
        Self::File { action, path: path.to_path_buf(), source }
    }
}

/// A frame was dropped and counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("the queue of frames for the node is full")]
    Full,
    #[error("the node is not connected")]
    NotConnected,
    #[error("the node is not a peer")]
    Unknown,
    #[error("the frame is larger than {limit} bytes")]
    TooLarge { limit: usize },
}

impl SendError {
    /// The stable code of the error.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Full => "PE020",
            Self::NotConnected => "PE021",
            Self::Unknown => "PE022",
            Self::TooLarge { .. } => "PE023",
        }
    }
}

/// Why a request never reached a handler.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotSent {
    #[error("the node is not connected")]
    NotConnected,
    #[error("no connection: {0}")]
    Connect(String),
    #[error("the node is not a peer")]
    NotAPeer,
    #[error("too many requests wait for the node")]
    Full,
    #[error("the request is larger than {0} bytes")]
    TooLarge(usize),
    #[error("{0}")]
    Refused(Refusal),
    #[error("the connection was lost before the request was written")]
    Lost,
}

/// A request or a transfer has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// No handler received the request, so a retry is safe.
    #[error("not sent: {0}")]
    NotSent(NotSent),
    /// It may have been handled, wholly or in part, or may be later.
    #[error("no answer, and it is unknown whether the request was handled: {0}")]
    Unknown(String),
    #[error(transparent)]
    Declined(Declined),
}

impl RequestError {
    /// The stable code of the error.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotSent(_) => "PE030",
            Self::Unknown(_) => "PE031",
            Self::Declined(_) => "PE032",
        }
    }
}
