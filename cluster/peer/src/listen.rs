//! Accepts the connections of other nodes.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use abide_model::causes::with_causes;
use hyper::{server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::server::Acceptor;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::LazyConfigAcceptor;

use crate::{
    admission::PeerAdmission,
    context::{
        CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, PeerContext, RESETS_MAX, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES,
        TrackedExecutor,
    },
    inbound::{InboundConnection, Security},
    io::{BoxIo, configure},
    local_key::{LOCAL_ALPN, LocalKey},
    metrics,
    pool::REQUESTS_MAX,
    service::PeerHandler,
    settings::TlsMode,
    subject::Subject,
};

/// Pause after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// First byte of a TLS connection: a handshake record. HTTP/2 begins with `P`.
const TLS_FIRST_BYTE: u8 = 0x16;
/// Far above the size of the headers that nodes send.
const HEADER_BYTES_MAX: u32 = 8 << 10;
/// Streams per connection for the handshake, frames and transfers.
const EXTRA_STREAMS: usize = 16;

pub(crate) async fn run<S: PeerHandler>(listener: TcpListener, context: Arc<PeerContext>, service: Arc<S>) {
    let permits = Arc::new(Semaphore::new(context.settings.limits.connections));
    loop {
        let accepted = tokio::select! {
            biased;
            () = context.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let (tcp, remote) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of a peer");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            tracing::debug!(%remote, "peer connection closed: connection limit reached");
            continue;
        };
        let context = context.clone();
        let service = service.clone();
        context.tasks.clone().spawn(async move {
            let _permit = permit;
            let open = metrics::inbound();
            open.increment(1);
            serve(tcp, remote, &context, service).await;
            open.decrement(1);
        });
    }
}

async fn serve<S: PeerHandler>(tcp: TcpStream, remote: SocketAddr, context: &Arc<PeerContext>, service: Arc<S>) {
    let timing = context.settings.timing;
    let secured = tokio::select! {
        biased;
        () = context.stop.cancelled() => return,
        secured = timeout(timing.connect, secure(tcp, context)) => secured,
    };
    let (io, security) = match secured {
        Ok(Ok(secured)) => secured,
        Ok(Err(error)) => return tracing::debug!(%remote, error, "peer connection closed"),
        Err(_) => return tracing::debug!(%remote, "peer connection closed: timeout before the handshake"),
    };
    let inbound = Arc::new(InboundConnection::new(context.clone(), service, remote, security));
    let over = inbound.over.clone();
    let _guard = over.clone().drop_guard();
    let handler = inbound.clone();
    let streams = context.settings.limits.asks_in_flight.max(REQUESTS_MAX) + EXTRA_STREAMS;
    let connection = http2::Builder::new(TrackedExecutor(context.tasks.clone()))
        .timer(TokioTimer::new())
        .keep_alive_interval(timing.keepalive)
        .keep_alive_timeout(timing.keepalive_timeout)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP_FRAME_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(u32::try_from(streams).expect("the settings were checked"))
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .serve_connection(TokioIo::new(io), service_fn(move |request| handler.clone().call(request)));
    let unknown = async {
        sleep(timing.connect).await;
        // After the handshake the connection may last.
        if inbound.is_greeted() {
            std::future::pending().await
        }
    };
    tokio::select! {
        biased;
        () = context.stop.cancelled() => {}
        () = over.cancelled() => {}
        end = connection => {
            if let Err(error) = end {
                tracing::debug!(%remote, error = with_causes(&error), "peer connection ended");
            }
        }
        () = unknown => tracing::debug!(%remote, "peer connection closed: handshake timeout"),
    }
}

async fn secure(tcp: TcpStream, context: &PeerContext) -> Result<(BoxIo, Security), String> {
    configure(&tcp).map_err(|error| error.to_string())?;
    let has_credential = context.tls.is_some() || context.settings.local_key.is_some();
    if context.settings.tls_mode() == TlsMode::Require || (has_credential && begins_with_tls(&tcp).await?) {
        return decrypt(tcp, context).await;
    }
    context.until_admission(|admission| admission != PeerAdmission::Undecided).await;
    Ok((Box::new(tcp), Security::Plain))
}

async fn begins_with_tls(tcp: &TcpStream) -> Result<bool, String> {
    let mut first = [0];
    match tcp.peek(&mut first).await {
        Ok(1) => Ok(first[0] == TLS_FIRST_BYTE),
        Ok(_) => Err("closed before the first byte".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

async fn decrypt(tcp: TcpStream, context: &PeerContext) -> Result<(BoxIo, Security), String> {
    let failed = |error: std::io::Error| format!("TLS: {error}");
    let begun = LazyConfigAcceptor::new(Acceptor::default(), tcp).await.map_err(failed)?;

    let offers_local_key = begun.client_hello().alpn().is_some_and(|mut ids| ids.any(|id| id == LOCAL_ALPN));
    if offers_local_key && context.settings.tls_mode() != TlsMode::Require {
        let path = context.settings.local_key.as_ref().ok_or("this node has no local key")?;
        let key = LocalKey::read(path).map_err(|error| error.to_string())?;
        let config = key.server().map_err(|error| error.to_string())?;
        let tls = begun.into_stream(config).await.map_err(failed)?;
        return Ok((Box::new(tls), Security::LocalKey));
    }

    let store = context.tls.as_ref().ok_or("this node has no certificate")?;
    let tls = begun.into_stream(store.current().server()).await.map_err(failed)?;
    let certificate = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let subject = certificate.and_then(Subject::of).ok_or("its certificate names no node")?;
    Ok((Box::new(tls), Security::Tls(subject)))
}
