//! Accepts the connections of other nodes.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use abide_model::causes::with_causes;
use hyper::{server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    context::{
        CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, PeerContext, RESETS_MAX, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES,
        TrackedExecutor,
    },
    inbound::{InboundConnection, Security},
    io::{BoxIo, configure},
    metrics,
    pool::REQUESTS_MAX,
    service::PeerHandler,
    settings::TlsMode,
    subject::Subject,
    tls::TlsStore,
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
        Err(_) => return tracing::debug!(%remote, "peer connection closed: TLS timeout"),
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
    let Some(store) = &context.tls else { return Ok((Box::new(tcp), Security::Plain)) };
    match context.settings.tls_mode() {
        TlsMode::Off => Ok((Box::new(tcp), Security::Plain)),
        TlsMode::Require => decrypt(tcp, store).await,
        TlsMode::Allow => {
            let mut first = [0];
            match tcp.peek(&mut first).await {
                Ok(1) if first[0] == TLS_FIRST_BYTE => decrypt(tcp, store).await,
                Ok(1) => Ok((Box::new(tcp), Security::Plain)),
                Ok(_) => Err("closed before the first byte".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        }
    }
}

async fn decrypt(tcp: TcpStream, store: &TlsStore) -> Result<(BoxIo, Security), String> {
    let tls = TlsAcceptor::from(store.current().server()).accept(tcp).await.map_err(|error| format!("TLS: {error}"))?;
    let certificate = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let subject = certificate.and_then(Subject::of).ok_or("its certificate names no node")?;
    Ok((Box::new(tls), Security::Tls(subject)))
}
