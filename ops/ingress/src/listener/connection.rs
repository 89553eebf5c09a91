//! Serves one connection until it ends, times out or is evicted.
//!
//! One periodic timer per connection enforces the timeouts, so they can fire late by up to two periods. A period counts
//! as idle unless a request is in flight, a request began in it, or the client is still reading a response.
//!
//! HTTP/1.1 can announce the end of a connection only in a response. After a stop, every response therefore carries
//! `connection: close`, and idle connections stay open for [`LINGER_TIME`], because a request may be on its way.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use abide_engine::metrics::Rejection;
use abide_engine::shutdown::Stop;
use abide_model::limits;
use futures_util::future::Either;
use futures_util::{Stream, stream};
use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::{self, Builder};
use metrics::Gauge;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::activity::{ConnectionActivity, UpgradeParts};
use super::body::{DrainingService, RequestBody};
use super::cleanup::SocketCleanups;
use super::progress::TrackedStream;
use super::socket::SocketSlots;
use super::stream::ClientStream;
use super::upgrade::UpgradableStream;
use super::{ListenerSettings, ListenerTls};

/// Maximum concurrent streams of an HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// Size of an HTTP/1.1 connection's buffer, which bounds the request head.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Time for which a new connection is watched for its first byte. It cannot be evicted meanwhile.
const PEEK_TIME: Duration = Duration::from_millis(5);
const H2_HEADER_BYTES_MAX: u32 = 64 << 10;
/// Interval and timeout of HTTP/2 pings.
const PING_TIME: Duration = Duration::from_secs(30);
/// Minimum bytes of a response that a client must read per period. Smaller amounts may be only HTTP/2 control frames.
const PROGRESS_BYTES_MIN: u64 = 4 << 10;
/// Time that an idle connection has for a graceful close.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// Time after a stop in which an open connection can still deliver one request.
const LINGER_TIME: Duration = Duration::from_millis(250);
/// Maximum half-closed clients that wait for a response. Requests of further ones are dropped.
const HALF_CLOSED_MAX: usize = 256;

// The ingress must reach its own limits first, because hyper's refusals have no explanation.
const _: () = assert!(BUFFER_BYTES_MAX > limits::URL_BYTES_MAX + limits::HEADER_BYTES_MAX);
const _: () = assert!(H2_HEADER_BYTES_MAX as usize > limits::HEADER_BYTES_MAX);

/// The state that a listener's connections share.
pub(super) struct HttpServer {
    builder: Builder<TokioExecutor>,
    /// Skips the detection of HTTP/2, whose short first read makes hyper double the connection's buffer.
    http1_builder: http1::Builder,
    settings: ListenerSettings,
    tls: Option<Arc<ListenerTls>>,
    stop: Stop,
    half_closed: Arc<Semaphore>,
    pub(super) cleanups: SocketCleanups,
}

impl HttpServer {
    pub(super) fn new(settings: ListenerSettings, tls: Option<Arc<ListenerTls>>, stop: Stop) -> Self {
        Self {
            builder: builder(),
            http1_builder: http1_builder(),
            settings,
            tls,
            stop,
            half_closed: Arc::new(Semaphore::new(HALF_CLOSED_MAX)),
            cleanups: SocketCleanups::new(),
        }
    }

    /// Completes the TLS handshake, if the listener has a certificate. Until then, the connection counts as idle.
    async fn establish(&self, stream: TcpStream, activity: &ConnectionActivity) -> Option<ClientStream> {
        let Some(tls) = &self.tls else { return Some(ClientStream::Plain(stream)) };
        let lingered = async {
            self.stop.requested().await;
            sleep(LINGER_TIME).await;
        };
        let rejection = tokio::select! {
            biased;
            result = Box::pin(ClientStream::handshake(stream, tls.acceptor())) => match result {
                Ok(stream) => {
                    activity.touch();
                    return Some(stream);
                }
                Err(error) => {
                    tracing::debug!(target: "abide_node::listener::connection", %error, "a TLS handshake failed");
                    Rejection::Handshake
                }
            },
            () = activity.evicted.notified() => Rejection::Evicted,
            () = lingered => return None,
        };
        self.settings.rejections.count(rejection);
        None
    }

    pub(super) async fn run<S, B>(self: Arc<Self>, stream: TcpStream, service: S, activity: Arc<ConnectionActivity>)
    where
        S: Service<Request<RequestBody>, Response = Response<B>, Error = Infallible> + Send + 'static,
        S::Future: Send + 'static,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let ListenerSettings { stall_timeout, idle_timeout, open, rejections, .. } = &self.settings;
        open.increment(1.0);
        let _open = Decrement(open.clone());
        // Responses are written whole, so Nagle's algorithm would only delay them.
        let _ = stream.set_nodelay(true);
        let is_http1 = self.tls.is_none() && starts_with_get(&stream).await;
        let Some(stream) = self.establish(stream, &activity).await else { return };
        let service = ObservedService { inner: DrainingService(service), activity: Arc::clone(&activity) };
        let stream = TrackedStream::new(stream, Arc::clone(&activity), Arc::clone(&self.half_closed));
        let io = TokioIo::new(UpgradableStream::new(stream, Arc::clone(&activity), self.cleanups.guard()));
        let mut connection = pin!(if is_http1 {
            Either::Left(self.http1_builder.serve_connection(io, service).with_upgrades())
        } else {
            Either::Right(self.builder.serve_connection_with_upgrades(io, service))
        });
        let mut stopped = pin!(self.stop.requested());
        let mut evicted = pin!(activity.evicted.notified());
        let period = *stall_timeout.min(idle_timeout);
        let mut tick = pin!(sleep(period));
        let mut begun = 0;
        let mut idle_for = Duration::ZERO;
        let mut closing = Closing::No;
        let ended = loop {
            tokio::select! {
                // The connection reads a waiting request before it can be closed as idle.
                biased;
                () = &mut stopped, if closing == Closing::No => {
                    closing = Closing::Linger;
                    activity.stopping.store(true, Ordering::Relaxed);
                    tick.as_mut().reset(Instant::now() + LINGER_TIME);
                }
                ended = poll_fn(|cx| match connection.as_mut().as_pin_mut() {
                    Either::Left(http1) => http1.poll(cx).map_err(Into::into),
                    Either::Right(detected) => detected.poll(cx),
                }) => break ended,
                () = &mut evicted => {
                    evicted.set(activity.evicted.notified());
                    if activity.is_evictable() {
                        if closing == Closing::Idle {
                            return;
                        }
                        // One more pass sends HTTP/2's GOAWAY. A new client is waiting, so the reply is not awaited.
                        closing = Closing::Idle;
                        rejections.count(Rejection::Evicted);
                        shut_down(connection.as_mut());
                        activity.evicted.notify_one();
                    }
                }
                () = &mut tick => {
                    let before = std::mem::replace(&mut begun, activity.begun.load(Ordering::Relaxed));
                    let reading = activity.written.swap(0, Ordering::Relaxed) >= PROGRESS_BYTES_MIN;
                    let idle = activity.in_flight.load(Ordering::Relaxed) == 0 && before == begun && !reading;
                    idle_for = if idle { idle_for + period } else { Duration::ZERO };
                    let stalled = begun == 0 || activity.blocked.load(Ordering::Relaxed);
                    let next = match closing {
                        Closing::Idle if idle => {
                            // The graceful close is waiting for the rest of a request head.
                            rejections.count(Rejection::HeadTime);
                            return;
                        }
                        Closing::Linger => {
                            closing = Closing::Stop;
                            shut_down(connection.as_mut());
                            period
                        }
                        Closing::No if idle && (stalled || idle_for >= *idle_timeout) => {
                            closing = Closing::Idle;
                            shut_down(connection.as_mut());
                            CLOSE_TIME
                        }
                        Closing::No | Closing::Idle | Closing::Stop => period,
                    };
                    tick.as_mut().reset(Instant::now() + next);
                }
            }
        };
        if let Err(error) = ended {
            if error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
                rejections.count(Rejection::Malformed);
            }
            tracing::debug!(target: "abide_node::listener::connection", %error, "a connection ended with an error");
            return;
        }
        let UpgradeParts { slots: _slots, relay } = std::mem::take(&mut *activity.upgrade());
        if let Some(relay) = relay {
            // Boxed, so that the tasks of other connections stay small.
            Box::pin(relay.run(&self.stop, *idle_timeout)).await;
            self.cleanups.note_close();
        }
    }
}

/// A connection that is known to use HTTP/1, or one whose version hyper detects.
type HttpConnection<'a, S> = Either<
    http1::UpgradeableConnection<TokioIo<UpgradableStream>, S>,
    auto::UpgradeableConnection<'a, TokioIo<UpgradableStream>, S, TokioExecutor>,
>;

/// Starts a graceful shutdown.
fn shut_down<S, B>(connection: Pin<&mut HttpConnection<'_, S>>)
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
    S::Future: Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    match connection.as_pin_mut() {
        Either::Left(http1) => http1.graceful_shutdown(),
        Either::Right(detected) => detected.graceful_shutdown(),
    }
}

/// Returns whether an HTTP/1 `GET` arrives at once. Such a connection may be one of thousands of watches.
async fn starts_with_get(stream: &TcpStream) -> bool {
    let mut first = [0];
    matches!(timeout(PEEK_TIME, stream.peek(&mut first)).await, Ok(Ok(1))) && first == *b"G"
}

fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.max_buf_size(BUFFER_BYTES_MAX);
    builder
}

/// HTTP/2 does not offer WebSockets (RFC 8441), so browsers open an HTTP/1.1 connection for each of them.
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
        .keep_alive_interval(PING_TIME)
        .keep_alive_timeout(PING_TIME);
    builder
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Closing {
    No,
    Idle,
    /// The node is stopping, and the connection still accepts a request.
    Linger,
    Stop,
}

struct Decrement(Gauge);

impl Drop for Decrement {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// A service that records the activity of its connection.
struct ObservedService<S> {
    inner: S,
    activity: Arc<ConnectionActivity>,
}

impl<B, S: Service<Request<Incoming>, Response = Response<B>>> Service<Request<Incoming>> for ObservedService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = ObservedFuture<S::Future>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        self.activity.begun.fetch_add(1, Ordering::Relaxed);
        self.activity.in_flight.fetch_add(1, Ordering::Relaxed);
        let is_http1 = request.version() < Version::HTTP_2;
        ObservedFuture { inner: self.inner.call(request), is_http1, end: RequestGuard(Arc::clone(&self.activity)) }
    }
}

pin_project_lite::pin_project! {
    struct ObservedFuture<F> {
        #[pin]
        inner: F,
        is_http1: bool,
        end: RequestGuard,
    }
}

impl<B, E, F: Future<Output = Result<Response<B>, E>>> Future for ObservedFuture<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        this.inner.poll(cx).map_ok(|mut response| {
            if let Some(slots) = response.extensions_mut().remove::<SocketSlots>() {
                this.end.0.become_socket(slots);
            } else if *this.is_http1 && this.end.0.stopping.load(Ordering::Relaxed) {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            if response.extensions().get::<MemberResponse>().is_some() {
                this.end.0.has_member.store(true, Ordering::Relaxed);
            }
            if let Some(open) = response.extensions_mut().remove::<OpenResponse>() {
                open.activity.get_or_init(|| Arc::clone(&this.end.0));
            }
            response
        })
    }
}

/// An extension of a response that keeps a member in its room. Its client gets no time after a half-close, because a
/// closed tab looks the same.
#[derive(Clone, Copy)]
pub(crate) struct MemberResponse;

/// An extension of a response whose body may be silent for long.
#[derive(Clone, Default)]
pub(crate) struct OpenResponse {
    activity: Arc<OnceLock<Arc<ConnectionActivity>>>,
}

impl OpenResponse {
    /// Keeps the request in flight while the connection waits for `body`. A client that stops reading therefore counts
    /// as idle.
    pub(crate) fn track<S: Stream>(self, body: S) -> impl Stream<Item = S::Item> {
        let mut body = Box::pin(body);
        let mut waiting = None;
        stream::poll_fn(move |cx| {
            let polled = body.as_mut().poll_next(cx);
            if polled.is_ready() {
                waiting = None;
            } else if let Some(activity) = self.activity.get().filter(|_| waiting.is_none()) {
                activity.in_flight.fetch_add(1, Ordering::Relaxed);
                waiting = Some(RequestGuard(Arc::clone(activity)));
            }
            polled
        })
    }
}

struct RequestGuard(Arc<ConnectionActivity>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.touch();
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}
