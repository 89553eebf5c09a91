//! A TCP listener that serves HTTP/1.1 and h2c on one port and limits the resources that a peer can hold.
//!
//! Open connections are limited in total and per client; excess connections get a short 429. HTTP/2 streams, pending resets and buffer
//! sizes are limited too. A peer that sends no complete request head is disconnected after one to two [`IDLE_TIME`] periods. Each
//! connection has one timer for this. A tick closes the connection unless a request is in flight, a request began since the last tick, or
//! the client is still reading a response.
//!
//! HTTP/1.1 can announce the end of a connection only in a response. After a stop, every response therefore carries
//! `connection: close`, and idle connections stay open for `LINGER_TIME`, because a request may be on its way.

mod progress;

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::{Body, Incoming};
use hyper::service::Service;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use metrics::Gauge;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::progress::Progress;
use crate::shares::Shares;
use abide_engine::metrics::{Rejection, Rejections};
use abide_engine::shutdown::Stop;

/// A connection may be without a request in flight for this long, at most for twice as long.
pub const IDLE_TIME: Duration = Duration::from_secs(30);
/// Most concurrent streams of one HTTP/2 connection.
pub const STREAMS_MAX: u32 = 256;
/// Buffer of one HTTP/1.1 connection: bounds its request head, above the limits that are answered in full.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Bytes of one HTTP/2 request head, above the limits that are answered in full.
const H2_HEADER_BYTES_MAX: u32 = 64 << 10;
/// Minimum bytes of a response that a client must read per [`IDLE_TIME`]. Smaller amounts may be only HTTP/2 control frames.
const PROGRESS_BYTES_MIN: u64 = 4 << 10;
/// How long a peer whose idle connection is being closed may take to agree.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// Time after a stop in which an open connection can still deliver one request.
const LINGER_TIME: Duration = Duration::from_millis(250);
/// Connections that wait to be accepted.
const BACKLOG: u32 = 1_024;
/// Clients that have closed their side and are waited for at the same time; the requests of more end at once.
const HALF_CLOSED_MAX: usize = 256;
/// Maximum excess connections that receive a refusal concurrently. Further ones are closed without a response.
const REFUSALS_MAX: usize = 64;

const _: () = assert!(BUFFER_BYTES_MAX > abide_model::limits::URL_BYTES_MAX + abide_model::limits::HEADER_BYTES_MAX);
const _: () = assert!(H2_HEADER_BYTES_MAX as usize > abide_model::limits::HEADER_BYTES_MAX);

/// An address that cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {addr} ({door}): {source}; is another process using the port?")]
pub struct BindError {
    /// The address.
    pub addr: SocketAddr,
    /// The listener's name: `ingress` or `admin`.
    pub door: &'static str,
    pub source: io::Error,
}

#[derive(Clone)]
pub struct Settings {
    /// Most open connections; one client gets three quarters of them at most.
    pub connections_max: usize,
    /// See [`IDLE_TIME`].
    pub idle_time: Duration,
    /// The number of open connections.
    pub open: Gauge,
    /// Where refusals are counted.
    pub rejections: Arc<Rejections>,
}

/// How a listener ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    /// Connections that were cut because their requests did not finish in time.
    pub cut: usize,
}

/// A socket that is bound but not yet listening. The operating system refuses connections immediately, so clients can try another node.
#[derive(Debug)]
pub struct Reserved {
    socket: TcpSocket,
    addr: SocketAddr,
    door: &'static str,
}

impl Reserved {
    /// Binds `addr`; port 0 takes a free one. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// [`BindError`] when the operating system refuses the address.
    pub fn bind(addr: SocketAddr, door: &'static str) -> Result<Self, BindError> {
        let bind = || {
            let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            // A restart does not wait until the connections of the process before are forgotten.
            socket.set_reuseaddr(true)?;
            socket.bind(addr)?;
            let addr = socket.local_addr()?;
            Ok(Self { socket, addr, door })
        };
        bind().map_err(|source| BindError { addr, door, source })
    }

    /// The address it is bound to, with the real port.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// From now on connections are taken, and wait to be accepted.
    ///
    /// # Errors
    /// [`BindError`] when another process began to listen there meanwhile.
    pub fn listen(self) -> Result<Listener, BindError> {
        let Self { socket, addr, door } = self;
        let socket = socket.listen(BACKLOG).map_err(|source| BindError { addr, door, source })?;
        Ok(Listener { socket, addr })
    }
}

/// A socket at which connections wait to be accepted.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    addr: SocketAddr,
}

impl Listener {
    /// Listens at `addr`; port 0 takes a free one. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// [`BindError`] when the operating system refuses the address.
    pub fn bind(addr: SocketAddr, door: &'static str) -> Result<Self, BindError> {
        Reserved::bind(addr, door)?.listen()
    }

    /// The address it is bound to, with the real port.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Serves connections until `stop` is requested, calling `service` once per connection. Requests in flight then get up to `drain` to
    /// finish before their connections are closed.
    pub async fn serve<S, B>(
        self,
        service: impl Fn(IpAddr) -> S + Send,
        settings: Settings,
        stop: Stop,
        drain: Duration,
    ) -> Drained
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
        S::Future: Send + 'static,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let builder = Arc::new(builder());
        let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
        let half_closed = Arc::new(Semaphore::new(HALF_CLOSED_MAX));
        let places = Shares::new(settings.connections_max);
        let mut connections = JoinSet::new();
        let mut stopped = pin!(stop.requested());
        let open = |connections: &mut JoinSet<()>, stream: TcpStream, client: IpAddr, service: S| {
            let mut place = places.part(client);
            if !place.grow(1) {
                settings.rejections.count(Rejection::Connections);
                if let Ok(permit) = Arc::clone(&refusals).try_acquire_owned() {
                    tokio::spawn(async move {
                        let _ = timeout(CLOSE_TIME, refuse(stream)).await;
                        drop(permit);
                    });
                }
                return;
            }
            // Answers are small and written whole: waiting for more bytes would only delay them.
            let _ = stream.set_nodelay(true);
            let connection = Connection {
                builder: Arc::clone(&builder),
                settings: settings.clone(),
                stop: stop.clone(),
                half_closed: Arc::clone(&half_closed),
            };
            let served = connection.run(stream, service);
            connections.spawn(async move {
                served.await;
                drop(place);
            });
        };
        loop {
            let accepted = tokio::select! {
                () = &mut stopped => break,
                Some(_) = connections.join_next() => continue,
                accepted = self.socket.accept() => accepted,
            };
            match accepted {
                Ok((stream, client)) => open(&mut connections, stream, client.ip(), service(client.ip())),
                Err(error) => {
                    // Out of file descriptors, or the peer is gone already. Connections that end free descriptors.
                    tracing::debug!(%error, "a connection was not accepted");
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
        for (stream, client) in close(self.socket) {
            open(&mut connections, stream, client, service(client));
        }
        let all = async { while connections.join_next().await.is_some() {} };
        if timeout(drain, all).await.is_ok() {
            return Drained::default();
        }
        let cut = connections.len();
        connections.shutdown().await;
        Drained { cut }
    }
}

/// Closes the socket and returns the connections in its backlog, whose clients may have sent a request already.
fn close(socket: TcpListener) -> Vec<(TcpStream, IpAddr)> {
    // Tokio accepts only after a readiness event, which may not have arrived yet.
    let Ok(socket) = socket.into_std() else { return Vec::new() };
    let accept = || {
        let (stream, client) = socket.accept().ok()?;
        stream.set_nonblocking(true).ok()?;
        Some((TcpStream::from_std(stream).ok()?, client.ip()))
    };
    std::iter::from_fn(accept).take(BACKLOG as usize).collect()
}

fn builder() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(BUFFER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(H2_HEADER_BYTES_MAX)
        .initial_stream_window_size(256 << 10)
        .initial_connection_window_size(1 << 20)
        .keep_alive_interval(IDLE_TIME)
        .keep_alive_timeout(IDLE_TIME);
    builder
}

/// Sends a 429 for an excess connection. The request is read too, or the peer might see a reset before the response.
async fn refuse(mut stream: TcpStream) -> io::Result<()> {
    const BODY: &str = "{\"code\":429,\"message\":\"the node has as many connections as it may, or \
                        your address its share of them; try again later\",\
                        \"source\":\"ingress\",\"abide_code\":\"AB0429\"}";
    let answer = format!(
        "HTTP/1.1 429 Too Many Requests\r\ncontent-type: application/json\r\nretry-after: 1\r\n\
         x-restate-error-source: ingress\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{BODY}",
        BODY.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    let mut sink = [0; 1024];
    while stream.read(&mut sink).await? > 0 {}
    Ok(())
}

/// One open connection.
struct Connection {
    builder: Arc<Builder<TokioExecutor>>,
    settings: Settings,
    stop: Stop,
    half_closed: Arc<Semaphore>,
}

impl Connection {
    async fn run<S, B>(self, stream: TcpStream, service: S)
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
        S::Future: Send + 'static,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        self.settings.open.increment(1.0);
        let _open = Decrement(self.settings.open.clone());
        let activity = Arc::new(Activity::default());
        let service = Observed { inner: service, activity: Arc::clone(&activity) };
        let io = TokioIo::new(Progress::new(stream, Arc::clone(&activity), self.half_closed));
        let mut connection = pin!(self.builder.serve_connection(io, service));
        let mut stopped = pin!(self.stop.requested());
        let mut tick = pin!(sleep(self.settings.idle_time));
        let mut begun = activity.begun.load(Ordering::Relaxed);
        let mut closing = Closing::No;
        let ended = loop {
            tokio::select! {
                // The connection reads a waiting request before a timer can close it as idle.
                biased;
                () = &mut stopped, if closing == Closing::No => {
                    closing = Closing::Linger;
                    activity.stopping.store(true, Ordering::Relaxed);
                    tick.as_mut().reset(Instant::now() + LINGER_TIME);
                }
                ended = &mut connection => break ended,
                () = &mut tick => {
                    let now_begun = activity.begun.load(Ordering::Relaxed);
                    let gets_on = activity.written.swap(0, Ordering::Relaxed) >= PROGRESS_BYTES_MIN;
                    let idle = activity.in_flight.load(Ordering::Relaxed) == 0 && now_begun == begun && !gets_on;
                    begun = now_begun;
                    let next = if idle && closing == Closing::Idle {
                        // It did not end by itself although nothing is in flight: a head that does not come to its end.
                        self.settings.rejections.count(Rejection::HeadTime);
                        return;
                    } else if closing == Closing::Linger {
                        closing = Closing::Stop;
                        connection.as_mut().graceful_shutdown();
                        self.settings.idle_time
                    } else if idle && closing == Closing::No {
                        closing = Closing::Idle;
                        connection.as_mut().graceful_shutdown();
                        CLOSE_TIME
                    } else {
                        self.settings.idle_time
                    };
                    tick.as_mut().reset(Instant::now() + next);
                }
            }
        };
        if let Err(error) = ended {
            let malformed = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse);
            if malformed {
                self.settings.rejections.count(Rejection::Malformed);
            }
            tracing::debug!(%error, "a connection ended with an error");
        }
    }
}

/// Why a connection was asked to end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Closing {
    No,
    Idle,
    /// The node stops, and the connection still takes a request.
    Linger,
    Stop,
}

struct Decrement(Gauge);

impl Drop for Decrement {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// The activity of one connection, used to detect idleness.
#[derive(Default)]
struct Activity {
    /// Requests whose head was complete, wrapping.
    begun: AtomicU32,
    /// Requests that are not answered yet.
    in_flight: AtomicU32,
    /// Bytes that the peer has taken since the last tick.
    written: AtomicU64,
    /// The next response is the last one.
    stopping: AtomicBool,
}

/// A service that notes the activity of its connection.
struct Observed<S> {
    inner: S,
    activity: Arc<Activity>,
}

impl<B, S: Service<Request<Incoming>, Response = Response<B>>> Service<Request<Incoming>> for Observed<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = InFlight<S::Future>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        self.activity.begun.fetch_add(1, Ordering::Relaxed);
        self.activity.in_flight.fetch_add(1, Ordering::Relaxed);
        let is_http1 = request.version() < Version::HTTP_2;
        InFlight { inner: self.inner.call(request), is_http1, end: End(Arc::clone(&self.activity)) }
    }
}

pin_project_lite::pin_project! {
    struct InFlight<F> {
        #[pin]
        inner: F,
        is_http1: bool,
        end: End,
    }
}

impl<B, E, F: Future<Output = Result<Response<B>, E>>> Future for InFlight<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        this.inner.poll(cx).map_ok(|mut response| {
            if *this.is_http1 && this.end.0.stopping.load(Ordering::Relaxed) {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response
        })
    }
}

struct End(Arc<Activity>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends one request and returns the head of the response, which has no body.
    async fn exchange(stream: &mut TcpStream) -> io::Result<String> {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.into());
        }
        Ok(head)
    }

    fn serve(listener: Listener, stop: &Stop) -> tokio::task::JoinHandle<Drained> {
        let rejections = Arc::new(Rejections::new("ingress"));
        let settings = Settings { connections_max: 100, idle_time: IDLE_TIME, open: Gauge::noop(), rejections };
        let service = |_| hyper::service::service_fn(|_| std::future::ready(Ok(Response::new(String::new()))));
        tokio::spawn(listener.serve(service, settings, stop.clone(), IDLE_TIME))
    }

    #[tokio::test]
    async fn stop_answers_busy_connections_and_announces_the_close() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let (addr, stop) = (listener.addr(), Stop::default());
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

    #[tokio::test]
    async fn a_reserved_address_refuses_until_it_is_listened_at() {
        let reserved = Reserved::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let addr = reserved.addr();
        let refused = TcpStream::connect(addr).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let listener = reserved.listen().unwrap();
        assert_eq!(listener.addr(), addr);
        TcpStream::connect(addr).await.unwrap();
        let taken = Reserved::bind(addr, "admin").unwrap_err();
        assert_eq!(taken.source.kind(), io::ErrorKind::AddrInUse, "{taken}");
    }
}
