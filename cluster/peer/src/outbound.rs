//! Opens a connection to another node: TCP, TLS, HTTP/2 and the handshake.

use std::{io, sync::Arc};

use abide_model::causes::with_causes;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    context::{
        CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, PeerContext, RESETS_MAX, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES,
        TrackedExecutor,
    },
    error::NotSent,
    identity::NodeId,
    io::{BoxIo, configure},
    message::{HelloRequest, WireIdentity},
    refusal::{Agreement, Refusal, validate},
    settings::TlsMode,
    tls::{Material, server_name},
    wire::Wire,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{0}")]
    Tcp(io::Error),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("{reason}{}", if *.encrypted { "" } else { "; does the other node demand TLS?" })]
    Http {
        reason: String,
        /// Over TLS, missing encryption cannot be the cause.
        encrypted: bool,
    },
    #[error("the connection timed out")]
    Timeout,
    /// The other node refused.
    #[error("the node refused: {0}")]
    Refused(Refusal),
    /// This node refused the peer.
    #[error("the node is refused: {0}")]
    Refusing(Refusal),
}

impl DialError {
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Refused(refusal) | Self::Refusing(refusal) => Some(*refusal),
            _ => None,
        }
    }
}

impl From<DialError> for NotSent {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Refused(refusal) | DialError::Refusing(refusal) => Self::Refused(refusal),
            error => Self::Connect(error.to_string()),
        }
    }
}

/// An open connection after its handshake. Ends when it is dropped.
pub(crate) struct OutboundConnection {
    pub(crate) wire: Wire,
    pub(crate) peer: Agreement,
    pub(crate) encrypted: bool,
    /// Cancelled when the connection is over, or cancelled by others to end it.
    pub(crate) over: CancellationToken,
    _guard: DropGuard,
}

/// Connects to `addr`. If `to` is set, the peer must be that node. `link` numbers the connections that carry frames and
/// is 0 for others.
pub(crate) async fn connect(
    context: &Arc<PeerContext>,
    addr: &str,
    to: Option<NodeId>,
    link: u64,
) -> Result<OutboundConnection, DialError> {
    timeout(context.settings.timing.connect, open(context, addr, to, link)).await.unwrap_or(Err(DialError::Timeout))
}

async fn open(
    context: &Arc<PeerContext>,
    addr: &str,
    to: Option<NodeId>,
    link: u64,
) -> Result<OutboundConnection, DialError> {
    let (io, encrypted) = secure(context, addr, to).await?;
    let http_error = |reason| DialError::Http { reason, encrypted };
    let timing = &context.settings.timing;
    let (sender, connection) = http2::Builder::new(TrackedExecutor(context.tasks.clone()))
        .timer(TokioTimer::new())
        .keep_alive_interval(timing.keepalive)
        .keep_alive_timeout(timing.keepalive_timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP_FRAME_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_concurrent_reset_streams(RESETS_MAX)
        .handshake(TokioIo::new(io))
        .await
        .map_err(|error| http_error(with_causes(&error)))?;
    let over = CancellationToken::new();
    let guard = over.clone().drop_guard();
    let ended = over.clone();
    context.tasks.spawn(async move {
        tokio::select! {
            biased;
            () = ended.cancelled() => {}
            _ = connection => ended.cancel(),
        }
    });

    let wire = Wire::new(sender);
    let own = context.identity();
    let hello = HelloRequest { who: WireIdentity::from(&*own), to, link };
    let reply = wire.hello(hello).await.map_err(|status| http_error(status.message().to_owned()))?;
    if let Some(refusal) = Refusal::from_number(reply.refusal) {
        return Err(DialError::Refused(refusal));
    }
    let who = reply.who.ok_or(DialError::Refusing(Refusal::NoHandshake))?;
    let peer = validate(&own, &who.into()).map_err(DialError::Refusing)?;
    if to.is_some() && peer.node != to {
        return Err(DialError::Refusing(Refusal::WrongNode));
    }
    if let Some(node) = peer.node.filter(|_| peer.members) {
        let member = context.registry.member(node).map_err(DialError::Refusing)?;
        member.admit(peer.boot, &over).map_err(DialError::Refusing)?;
    }
    Ok(OutboundConnection { wire, peer, encrypted, over, _guard: guard })
}

async fn secure(context: &PeerContext, addr: &str, to: Option<NodeId>) -> Result<(BoxIo, bool), DialError> {
    let tcp = dial(addr).await?;
    let mode = context.settings.tls_mode();
    let Some(store) = &context.tls else { return Ok((Box::new(tcp), false)) };
    match (encrypt(tcp, &store.current(), to).await, mode) {
        (Err(error), TlsMode::Allow) => {
            tracing::debug!(addr, %error, "TLS with the peer failed; falling back to a plain connection");
            Ok((Box::new(dial(addr).await?), false))
        }
        (result, _) => Ok((result?, true)),
    }
}

async fn dial(addr: &str) -> Result<TcpStream, DialError> {
    let tcp = TcpStream::connect(addr).await.map_err(DialError::Tcp)?;
    configure(&tcp).map_err(DialError::Tcp)?;
    Ok(tcp)
}

async fn encrypt(tcp: TcpStream, material: &Material, to: Option<NodeId>) -> Result<BoxIo, DialError> {
    let config = material.client(to).map_err(|error| DialError::Tls(error.to_string()))?;
    let tls = TlsConnector::from(config).connect(server_name(), tcp).await;
    Ok(Box::new(tls.map_err(|error| DialError::Tls(error.to_string()))?))
}
