//! One HTTP/2 connection: its windows, its pings, the peer's limit of streams, and the streams themselves.
//!
//! It uses h2 directly. hyper's client would pass each request through three more tasks, and would write the headers
//! and the body separately.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::client::{Builder, Connection, SendRequest};
use h2::{Ping, PingPong, RecvStream, SendStream};
use http::{HeaderMap, HeaderName, Request, Response, header};
use tokio::time::{sleep, sleep_until, timeout};

use crate::body::ExchangeError;
use crate::corked::CorkedSocket;
use crate::endpoint::Io;
use crate::outbox::{RequestChunk, RequestQueue};

/// Unread bytes that a server may send on one stream.
const STREAM_WINDOW: u32 = 2 << 20;
/// Unread bytes that a server may send on one connection: Node.js refuses new streams while 10 MB are unread.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// Maximum size of a response's headers, in bytes.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// A stream takes no further piece of its request while this many bytes wait for the socket.
const UNSENT_BYTES_SOFT_MAX: usize = 1 << 20;
/// Bytes that a stream sends or receives between two calls of flow control, which small messages should not pay for.
const FLOW_CONTROL_BYTES: usize = 32 << 10;
/// Silence after which a connection gets a ping.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time to wait for the answer. It is long because a handler that blocks its event loop also delays the answer.
pub(crate) const PING_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// The limit of streams until the peer's settings arrive. No peer announces this number.
const LIMIT_UNKNOWN: usize = usize::MAX - 1;
/// Longest pause between two checks for the peer's settings. The pauses double, so the whole wait is twice as long.
const SETTINGS_PAUSE_MAX: Duration = Duration::from_millis(4_096);

/// The connection closes once all clones and streams are dropped.
#[derive(Clone)]
pub(crate) struct Http2Link {
    sender: SendRequest<Bytes>,
    status: Arc<Http2Status>,
}

#[derive(Default)]
struct Http2Status {
    /// Whether the connection takes no further request.
    is_closed: AtomicBool,
    /// Whether it ended because a ping got no answer.
    is_frozen: AtomicBool,
}

impl Http2Status {
    fn explain(&self, error: h2::Error) -> ExchangeError {
        if self.is_frozen.load(Ordering::Relaxed) { ExchangeError::Frozen } else { ExchangeError::Http2(error) }
    }
}

impl Http2Link {
    pub(crate) async fn open(io: Box<dyn Io>, ping_timeout: Duration) -> Result<Self, h2::Error> {
        let socket = CorkedSocket::new(io);
        let (sender, connection) = Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_max_send_streams(LIMIT_UNKNOWN)
            .max_header_list_size(HEADER_BYTES_MAX)
            .max_send_buffer_size(UNSENT_BYTES_SOFT_MAX)
            .enable_push(false)
            .handshake(socket.clone())
            .await?;

        let status = Arc::<Http2Status>::default();
        tokio::spawn(run_connection(connection, socket, ping_timeout, Arc::clone(&status)));
        Ok(Self { sender, status })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.status.is_closed.load(Ordering::Relaxed)
    }

    /// Returns the peer's current limit of concurrent streams, or `None` before its settings.
    pub(crate) fn stream_limit(&self) -> Option<usize> {
        let limit = self.sender.current_max_send_streams();
        (limit != LIMIT_UNKNOWN).then_some(limit)
    }

    /// Waits for the peer's limit of streams. It polls, because h2 has no event for the settings.
    pub(crate) async fn await_stream_limit(&self) -> Option<usize> {
        let mut pause = Duration::from_millis(1);
        loop {
            let limit = self.stream_limit();
            if limit.is_some() || self.is_closed() || pause > SETTINGS_PAUSE_MAX {
                return limit;
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    /// Sends a request and waits for the response headers. Each poll also sends the new pieces of `outbox`.
    pub(crate) async fn send(
        self,
        head: Request<()>,
        outbox: &RequestQueue,
    ) -> Result<Response<Http2Stream>, ExchangeError> {
        let Self { mut sender, status } = self;
        let is_empty = outbox.is_fully_sent();
        let (mut response, stream) = sender.send_request(head, is_empty).map_err(|error| {
            // After a GOAWAY, the connection lives on for its open streams.
            status.is_closed.store(true, Ordering::Relaxed);
            status.explain(error)
        })?;

        let mut request = Http2Writer { stream: (!is_empty).then_some(stream), outbox: outbox.clone(), unchecked: 0 };
        let response = poll_fn(|cx| {
            let polled = response.poll_unpin(cx);
            if polled.is_pending() {
                request.flush(cx);
            }
            polled
        });
        let response = response.await.map_err(|error| status.explain(error))?;
        Ok(response.map(|response| Http2Stream { request, response, unreleased: 0, status }))
    }
}

/// Runs a connection to its end. The drop of `connection` then fails the open streams.
async fn run_connection(
    mut connection: Connection<CorkedSocket>,
    socket: CorkedSocket,
    ping_timeout: Duration,
    status: Arc<Http2Status>,
) {
    let pings = connection.ping_pong().expect("only this task takes the pings");
    let ended = poll_fn(|cx| {
        let has_ended = connection.poll_unpin(cx).is_ready() || matches!(socket.poll_uncork(cx), Poll::Ready(Err(_)));
        if has_ended { Poll::Ready(()) } else { Poll::Pending }
    });

    // The order lets an answer count that arrived while this process was paused.
    tokio::select! {
        biased;
        () = ended => {}
        () = await_unanswered_ping(pings, &socket, ping_timeout) => status.is_frozen.store(true, Ordering::Relaxed),
    }
    status.is_closed.store(true, Ordering::Relaxed);
}

async fn await_unanswered_ping(mut pings: PingPong, socket: &CorkedSocket, ping_timeout: Duration) {
    loop {
        sleep_until(socket.read_at() + PING_INTERVAL).await;
        if socket.read_at().elapsed() < PING_INTERVAL {
            continue;
        }
        let Ok(Ok(_)) = timeout(ping_timeout, pings.ping(Ping::opaque())).await else { return };
    }
}

/// Removes the headers that HTTP/2 forbids (RFC 9113, 8.2.2), which a deployment's additional headers may include.
pub(crate) fn remove_connection_headers(headers: &mut HeaderMap) {
    const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
    const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
    if headers.is_empty() {
        return;
    }
    for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::UPGRADE, KEEP_ALIVE, PROXY_CONNECTION] {
        headers.remove(name);
    }
    if headers.get(header::TE).is_some_and(|value| value != "trailers") {
        headers.remove(header::TE);
    }
}

/// A stream whose response has begun. Its drop resets it, unless both bodies have ended.
pub(crate) struct Http2Stream {
    request: Http2Writer,
    response: RecvStream,
    /// Received bytes that still occupy the window. h2 releases them at the drop.
    unreleased: usize,
    status: Arc<Http2Status>,
}

impl Http2Stream {
    /// Sends the new pieces of the outbox. If the peer has no room for them, `cx` wakes when it has.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        self.request.flush(cx);
    }

    pub(crate) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ExchangeError>>> {
        let Some(data) = ready!(self.response.poll_data(cx)) else { return Poll::Ready(None) };
        let data = data.map_err(|error| self.status.explain(error))?;

        self.unreleased += data.len();
        if self.unreleased >= FLOW_CONTROL_BYTES {
            // This fails only for more bytes than were received.
            let _ = self.response.flow_control().release_capacity(std::mem::take(&mut self.unreleased));
        }
        Poll::Ready(Some(Ok(data)))
    }
}

/// Moves the pieces of an outbox to their stream.
struct Http2Writer {
    /// Absent once the request has ended.
    stream: Option<SendStream<Bytes>>,
    outbox: RequestQueue,
    /// Bytes sent since the stream last had room. h2 itself would buffer any amount.
    unchecked: usize,
}

impl Http2Writer {
    /// Ignores a failed stream, because its response reports the same error.
    fn flush(&mut self, cx: &mut Context<'_>) {
        while let Some(stream) = &mut self.stream {
            // A reservation without a piece to send would keep a part of the connection's window from other streams.
            if self.unchecked >= FLOW_CONTROL_BYTES && self.outbox.has_unsent() {
                stream.reserve_capacity(1);
                if stream.capacity() == 0 && !matches!(stream.poll_capacity(cx), Poll::Ready(Some(Ok(_)))) {
                    return;
                }
                self.unchecked = 0;
            }

            let Some(RequestChunk { bytes, is_last }) = self.outbox.take() else { return };
            self.unchecked += bytes.len();
            if stream.send_data(bytes, is_last).is_err() || is_last {
                self.stream = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::pin::Pin;
    use std::sync::atomic::AtomicUsize;

    use futures_util::future::join_all;
    use tokio::io::{AsyncWrite, DuplexStream, duplex, join};
    use tokio::runtime::Handle;

    use super::*;

    struct WriteCounter(Arc<AtomicUsize>);

    impl AsyncWrite for WriteCounter {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Returns a link to a peer that sends nothing, the count of its writes, and the peer.
    async fn unanswered_link() -> (Http2Link, Arc<AtomicUsize>, DuplexStream) {
        let (reader, peer) = duplex(1);
        let writes = Arc::<AtomicUsize>::default();
        let io = join(reader, WriteCounter(Arc::clone(&writes)));
        (Http2Link::open(Box::new(io), PING_TIMEOUT_MIN).await.unwrap(), writes, peer)
    }

    fn head() -> Request<()> {
        Request::post("http://localhost/invoke/Cart/add").body(()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn burst_of_requests_takes_one_write_and_no_task() {
        let (link, writes, _peer) = unanswered_link().await;
        let outboxes: Vec<_> = (0..20).map(|_| RequestQueue::default()).collect();
        for outbox in &outboxes {
            outbox.push(Bytes::from(vec![0; 2_000]), 1);
        }

        let mut responses = join_all(outboxes.iter().map(|outbox| link.clone().send(head(), outbox)));
        assert!(timeout(Duration::from_secs(1), &mut responses).await.is_err());

        assert!(outboxes.iter().all(|outbox| outbox.seen() == 1));
        assert_eq!(writes.load(Ordering::Relaxed), 1);
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn peer_without_room_stops_the_loading_of_stored_pieces() {
        let (link, _, _peer) = unanswered_link().await;
        let outbox = RequestQueue::default();
        for seen in 1..=100 {
            outbox.push_stored(20_000, || Some(Bytes::from(vec![0; 20_000])), seen);
        }

        assert!(timeout(Duration::from_secs(1), link.send(head(), &outbox)).await.is_err());

        // The fourth piece exceeds the initial window of 65,535 bytes.
        assert_eq!(outbox.seen(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_ping_fails_the_request_and_closes_the_link() {
        let (link, _, _peer) = unanswered_link().await;
        let start = tokio::time::Instant::now();

        let sent = link.clone().send(head(), &RequestQueue::default()).await;

        assert!(matches!(sent, Err(ExchangeError::Frozen)) && link.is_closed());
        assert_eq!(start.elapsed(), PING_INTERVAL + PING_TIMEOUT_MIN);
    }
}
