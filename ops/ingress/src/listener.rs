//! A TCP listener that serves HTTP/1.1 and HTTP/2 on one port, with or without TLS, and limits the resources that a
//! peer can hold.
//!
//! `pool` limits the number of connections, and `connection` their buffers and idle time. `socket` serves a
//! connection after its upgrade to a WebSocket, and `cleanup` waits for its route at a stop.

mod activity;
mod body;
mod cleanup;
mod connection;
mod frames;
mod pool;
mod progress;
mod socket;
mod stream;
mod tls;
mod upgrade;

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_api::ClientAddr;
use abide_engine::metrics::Rejections;
use abide_engine::shutdown::Stop;
use abide_macros::boxed;
use axum::Router;
use futures_util::FutureExt as _;
use http::{Request, Response};
use hyper::body::Body;
use hyper::service::{Service, service_fn};
use hyper_util::service::TowerToHyperService;
use metrics::Gauge;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::sleep;

pub(crate) use self::body::RequestBody;
use self::connection::HttpServer;
pub(crate) use self::connection::{MemberResponse, OpenResponse};
use self::pool::ConnectionPool;
pub(crate) use self::socket::SocketSlots;
pub use self::tls::{ListenerTls, ListenerTlsError, LoadedCertificate, TlsFileFault};

/// The default of [`ListenerSettings::stall_timeout`].
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum connections that wait to be accepted.
const BACKLOG: u32 = 1_024;

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {addr} ({door}): {source}; is another process using the port?")]
pub struct BindError {
    pub addr: SocketAddr,
    /// The listener's name: `ingress` or `admin`.
    pub door: &'static str,
    pub source: io::Error,
}

/// The descriptors that one listener may use.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimit {
    /// Maximum connections that are served.
    pub open: usize,
    /// Maximum excess connections that receive a 429 concurrently. Further ones are closed without a response.
    pub refusals: usize,
}

#[derive(Clone)]
pub struct ListenerSettings {
    pub limit: ConnectionLimit,
    /// Time that a client has to send its first request, or to resume reading a response.
    pub stall_timeout: Duration,
    /// Time that a connection stays open between requests.
    pub idle_timeout: Duration,
    /// The number of open connections.
    pub open: Gauge,
    pub rejections: Arc<Rejections>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    /// Connections that were closed because their requests did not finish in time.
    pub cut: usize,
}

/// A socket that is bound but not yet listening. The operating system refuses connections immediately, so clients can
/// try another node.
#[derive(Debug)]
pub struct ReservedPort {
    socket: TcpSocket,
    addr: SocketAddr,
    name: &'static str,
}

impl ReservedPort {
    /// Binds `addr`; port 0 takes a free one. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// [`BindError`] when the operating system refuses the address.
    pub fn bind(addr: SocketAddr, name: &'static str) -> Result<Self, BindError> {
        let bind = || {
            let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            // A restart can bind while connections of the previous process are in TIME_WAIT.
            socket.set_reuseaddr(true)?;
            socket.bind(addr)?;
            let addr = socket.local_addr()?;
            Ok(Self { socket, addr, name })
        };
        bind().map_err(|source| BindError { addr, door: name, source })
    }

    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Starts queueing connections in the backlog.
    ///
    /// # Errors
    /// [`BindError`] if another process has started listening on the address.
    pub fn listen(self) -> Result<Listener, BindError> {
        let Self { socket, addr, name } = self;
        let socket = socket.listen(BACKLOG).map_err(|source| BindError { addr, door: name, source })?;
        Ok(Listener { socket, addr, tls: None, drain_start: None })
    }
}

#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    addr: SocketAddr,
    tls: Option<Arc<ListenerTls>>,
    drain_start: Option<Stop>,
}

impl Listener {
    /// Listens at `addr`; port 0 takes a free one. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// [`BindError`] when the operating system refuses the address.
    pub fn bind(addr: SocketAddr, name: &'static str) -> Result<Self, BindError> {
        ReservedPort::bind(addr, name)?.listen()
    }

    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn with_tls(self, tls: Option<Arc<ListenerTls>>) -> Self {
        Self { tls, ..self }
    }

    /// Lets requests in flight continue after the port has closed. Their time limit begins only with `start`.
    pub fn with_drain_start(self, start: Stop) -> Self {
        Self { drain_start: Some(start), ..self }
    }

    /// Serves `router` until `stop` is requested. Each request has a [`ClientAddr`].
    #[boxed]
    pub async fn serve_router(
        self,
        router: Router,
        settings: ListenerSettings,
        stop: Stop,
        drain: Duration,
    ) -> Drained {
        let service = move |client| {
            let router = TowerToHyperService::new(router.clone());
            service_fn(move |mut request: Request<RequestBody>| {
                request.extensions_mut().insert(ClientAddr(client));
                router.call(request)
            })
        };
        self.serve(service, settings, stop, drain).await
    }

    /// Serves connections until `stop` is requested, calling `service` once per connection. Requests in flight then get
    /// up to `drain` to finish before their connections are closed.
    pub(crate) async fn serve<S, B>(
        self,
        service: impl Fn(IpAddr) -> S + Send,
        settings: ListenerSettings,
        stop: Stop,
        drain: Duration,
    ) -> Drained
    where
        S: Service<Request<RequestBody>, Response = Response<B>, Error = Infallible> + Send + 'static,
        S::Future: Send + 'static,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let mut pool = ConnectionPool::new(self.addr, settings.limit, Arc::clone(&settings.rejections));
        let server = Arc::new(HttpServer::new(settings, self.tls.clone(), stop.clone()));
        let mut stopped = pin!(stop.requested());
        loop {
            let accepted = tokio::select! {
                () = &mut stopped => break,
                Some(()) = pool.reap() => continue,
                accepted = self.socket.accept() => accepted,
            };
            match accepted {
                Ok((stream, client)) => match pool.reserve_or_evict(client.ip()).await {
                    Some(slot) => {
                        pool.spawn(slot, |activity| Arc::clone(&server).run(stream, service(client.ip()), activity))
                    }
                    None => pool.refuse(stream, self.tls.as_deref()),
                },
                Err(error) => {
                    // The process is out of file descriptors, or the client has disconnected.
                    tracing::debug!(target: "abide_node::listener", %error, "cannot accept a connection");
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
        for (stream, client) in close(self.socket) {
            match pool.reserve(client) {
                Some(slot) => pool.spawn(slot, |activity| Arc::clone(&server).run(stream, service(client), activity)),
                None => pool.refuse(stream, self.tls.as_deref()),
            }
        }
        let expiry = async {
            if let Some(start) = &self.drain_start {
                start.requested().await;
            }
            sleep(drain).await;
        };
        let expiry = expiry.shared();
        let cut = pool.drain(expiry.clone()).await;
        tokio::select! {
            biased;
            () = expiry => {}
            () = server.cleanups.finish() => {}
        }
        Drained { cut }
    }
}

/// Closes the socket and returns the connections in its backlog, whose clients may have sent a request already.
fn close(socket: TcpListener) -> impl Iterator<Item = (TcpStream, IpAddr)> {
    // Tokio accepts only after a readiness event, which may not have arrived yet.
    let socket = socket.into_std().ok();
    let accept = move || {
        let (stream, client) = socket.as_ref()?.accept().ok()?;
        stream.set_nonblocking(true).ok()?;
        Some((TcpStream::from_std(stream).ok()?, client.ip()))
    };
    std::iter::from_fn(accept).take(BACKLOG as usize)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::JoinSet;

    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(900);

    /// Sends one request and returns the head of the response, which has no body.
    async fn exchange(stream: &mut TcpStream) -> io::Result<String> {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await?;
        read_head(stream).await
    }

    async fn read_head(stream: &mut TcpStream) -> io::Result<String> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.into());
        }
        Ok(head)
    }

    fn serve(listener: Listener, stop: &Stop) -> tokio::task::JoinHandle<Drained> {
        let rejections = Arc::new(Rejections::new("ingress"));
        let settings = ListenerSettings {
            limit: ConnectionLimit { open: 100, refusals: 10 },
            stall_timeout: STALL_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            open: Gauge::noop(),
            rejections,
        };
        let service = |_| hyper::service::service_fn(|_| std::future::ready(Ok(Response::new(String::new()))));
        tokio::spawn(listener.serve(service, settings, stop.clone(), STALL_TIMEOUT))
    }

    /// Lets `time` pass on the virtual clock.
    async fn skip(time: Duration) {
        tokio::time::pause();
        sleep(time).await;
        tokio::time::resume();
    }

    #[tokio::test]
    async fn idle_timeout_applies_only_after_the_first_request() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let mut silent = TcpStream::connect(listener.addr()).await.unwrap();
        let mut used = TcpStream::connect(listener.addr()).await.unwrap();
        serve(listener, &Stop::default());
        exchange(&mut used).await.unwrap();
        skip(IDLE_TIMEOUT - STALL_TIMEOUT).await;
        exchange(&mut silent).await.unwrap_err();
        exchange(&mut used).await.unwrap();
        skip(IDLE_TIMEOUT + 2 * STALL_TIMEOUT).await;
        exchange(&mut used).await.unwrap_err();
    }

    #[tokio::test]
    async fn client_at_its_share_evicts_its_own_longest_idle_connection() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let addr = listener.addr();
        serve(listener, &Stop::default());
        let other = TcpSocket::new_v4().unwrap();
        other.bind(([127, 0, 0, 2], 0).into()).unwrap();
        let mut other = other.connect(addr).await.unwrap();
        let mut own = Vec::new();
        for _ in 0..100 {
            let mut stream = TcpStream::connect(addr).await.unwrap();
            assert!(exchange(&mut stream).await.unwrap().starts_with("HTTP/1.1 200"));
            own.push(stream);
        }
        exchange(&mut own[0]).await.unwrap_err();
        exchange(&mut own[50]).await.unwrap();
        exchange(&mut other).await.unwrap();
    }

    #[tokio::test]
    async fn stop_answers_busy_connections_and_announces_the_close() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let addr = listener.addr();
        let stop = Stop::default();
        let server = serve(listener, &stop);
        let mut idle = TcpStream::connect(addr).await.unwrap();
        exchange(&mut idle).await.unwrap();
        let mut clients = JoinSet::new();
        for _ in 0..20 {
            let mut stream = TcpStream::connect(addr).await.unwrap();
            exchange(&mut stream).await.unwrap();
            clients.spawn(async move { while !exchange(&mut stream).await.unwrap().contains("connection: close") {} });
        }
        stop.request();
        clients.join_all().await;
        assert_eq!(server.await.unwrap(), Drained { cut: 0 });
    }

    #[tokio::test]
    async fn stop_answers_connections_in_the_backlog() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let mut clients = JoinSet::new();
        for _ in 0..20 {
            let mut stream = TcpStream::connect(listener.addr()).await.unwrap();
            clients.spawn(async move { exchange(&mut stream).await.unwrap() });
        }
        let stop = Stop::default();
        stop.request();
        serve(listener, &stop).await.unwrap();
        assert!(clients.join_all().await.iter().all(|head| head.contains("connection: close")));
    }

    /// Sends a request that the service answers without reading its body, and returns the head of the response.
    async fn post(stream: &mut TcpStream, headers: &str, body: &[u8]) -> String {
        let head = format!("POST / HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        read_head(stream).await.unwrap()
    }

    #[tokio::test]
    async fn unread_body_keeps_the_connection_usable() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let mut stream = TcpStream::connect(listener.addr()).await.unwrap();
        serve(listener, &Stop::default());
        let data = "x".repeat(1 << 20);
        let chunked = format!("{:x}\r\n{data}\r\n0\r\n\r\n", data.len());
        for (headers, body) in [("content-length: 1048576", &data), ("transfer-encoding: chunked", &chunked)] {
            let head = post(&mut stream, headers, body.as_bytes()).await;
            assert!(head.starts_with("HTTP/1.1 200") && !head.contains("close"), "{head}");
            exchange(&mut stream).await.unwrap();
        }
    }

    #[tokio::test]
    async fn unread_body_that_does_not_arrive_announces_the_close() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let addr = listener.addr();
        serve(listener, &Stop::default());
        for headers in ["content-length: 10", "content-length: 10\r\nexpect: 100-continue"] {
            let head = post(&mut TcpStream::connect(addr).await.unwrap(), headers, b"").await;
            assert!(head.starts_with("HTTP/1.1 200") && head.contains("connection: close"), "{head}");
        }
    }

    #[tokio::test]
    async fn reserved_address_refuses_connections_until_listen() {
        let reserved = ReservedPort::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let addr = reserved.addr();
        let refused = TcpStream::connect(addr).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let listener = reserved.listen().unwrap();
        assert_eq!(listener.addr(), addr);
        TcpStream::connect(addr).await.unwrap();
        let taken = ReservedPort::bind(addr, "admin").unwrap_err();
        assert_eq!(taken.source.kind(), io::ErrorKind::AddrInUse, "{taken}");
    }
}
