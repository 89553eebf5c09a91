//! Opens a connection to another node: TCP, TLS, HTTP/2 and the handshake.

use std::{io, path::Path, sync::Arc};

use abide_model::causes::with_causes;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ClientConfig;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    admission::PeerAdmission,
    context::{
        CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, PeerContext, RESETS_MAX, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES,
        TrackedExecutor,
    },
    error::NotSent,
    identity::NodeId,
    io::{BoxIo, configure},
    local_key::LocalKey,
    message::{HelloRequest, WireIdentity},
    refusal::{Agreement, Refusal, validate},
    settings::TlsMode,
    tls::server_name,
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
    let attempts = async {
        let offers_key = context.admission().needs_credential();
        match open(context, addr, to, link, offers_key).await {
            // A member that lags does not know yet that its cluster demands credentials.
            Err(DialError::Refused(Refusal::Unauthenticated)) if !offers_key && context.identity().is_member() => {
                open(context, addr, to, link, true).await
            }
            result => result,
        }
    };
    timeout(context.settings.timing.connect, attempts).await.unwrap_or(Err(DialError::Timeout))
}

async fn open(
    context: &Arc<PeerContext>,
    addr: &str,
    to: Option<NodeId>,
    link: u64,
    offers_key: bool,
) -> Result<OutboundConnection, DialError> {
    let (io, encrypted) = secure(context, addr, to, offers_key).await?;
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
    // Any process may have written this reply, so even its refusal does not count. The handshake was still useful: it
    // shows that the node runs, and it keeps a node that has lost its disk from founding a second cluster.
    if !encrypted && context.admission() == PeerAdmission::Authenticated {
        return Err(DialError::Refusing(Refusal::Unauthenticated));
    }
    if let Some(refusal) = Refusal::from_number(reply.refusal) {
        return Err(DialError::Refused(refusal));
    }
    let who = reply.who.ok_or(DialError::Refusing(Refusal::NoHandshake))?;
    let peer = validate(&own, &who.into()).map_err(DialError::Refusing)?;
    if !encrypted {
        if !context.admission().allows_plain(peer.protocol) {
            return Err(DialError::Refusing(Refusal::Unauthenticated));
        }
        context.watch_plain(peer.protocol, over.clone());
    }
    if to.is_some() && peer.node != to {
        return Err(DialError::Refusing(Refusal::WrongNode));
    }
    if let Some(node) = peer.node.filter(|_| peer.members) {
        let member = context.registry.member(node).map_err(DialError::Refusing)?;
        member.admit(peer.boot, &over).map_err(DialError::Refusing)?;
    }
    Ok(OutboundConnection { wire, peer, encrypted, over, _guard: guard })
}

/// Tries the certificate, then the local key, and then a plain connection. Also returns whether the peer has
/// authenticated.
async fn secure(
    context: &PeerContext,
    addr: &str,
    to: Option<NodeId>,
    offers_key: bool,
) -> Result<(BoxIo, bool), DialError> {
    if let Some(store) = &context.tls {
        match encrypt(dial(addr).await?, store.current().client(to)).await {
            Ok(io) => return Ok((io, true)),
            Err(error) if context.settings.tls_mode() == TlsMode::Require => return Err(error),
            Err(error) => tracing::debug!(addr, %error, "the peer does not authenticate with a certificate"),
        }
    }
    if offers_key
        && let Some(path) = &context.settings.local_key
        && let Some(key) = local_key(context, path)
    {
        match encrypt(dial(addr).await?, key.client()).await {
            Ok(io) => return Ok((io, true)),
            Err(error) => tracing::debug!(addr, %error, "the peer does not authenticate with the local key"),
        }
    }
    Ok((Box::new(dial(addr).await?), false))
}

fn local_key(context: &PeerContext, path: &Path) -> Option<LocalKey> {
    let key = LocalKey::read_or_create(path);
    if let Err(error) = &key
        && context.refusals.first((error.to_string(), Refusal::Unauthenticated))
    {
        tracing::error!(code = error.code(), %error, "cannot authenticate with the local key");
    }
    key.ok()
}

async fn dial(addr: &str) -> Result<TcpStream, DialError> {
    let tcp = TcpStream::connect(addr).await.map_err(DialError::Tcp)?;
    configure(&tcp).map_err(DialError::Tcp)?;
    Ok(tcp)
}

async fn encrypt(tcp: TcpStream, config: Result<Arc<ClientConfig>, rustls::Error>) -> Result<BoxIo, DialError> {
    let config = config.map_err(|error| DialError::Tls(error.to_string()))?;
    let tls = TlsConnector::from(config).connect(server_name(), tcp).await;
    Ok(Box::new(tls.map_err(|error| DialError::Tls(error.to_string()))?))
}
