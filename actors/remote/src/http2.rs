//! One HTTP/2 connection: its windows, its pings and the peer's limit of streams.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use hyper::client::conn::http2::{Builder, Connection, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::time::sleep;

use crate::endpoint::Io;
use crate::outbox::OutboxStream;

/// Unread bytes that a server may send on one stream.
const STREAM_WINDOW: u32 = 2 << 20;
/// Unread bytes that a server may send on one connection: Node.js refuses new streams while 10 MB are unread.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// Silence after which a connection with open streams gets a ping.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time to wait for the answer. It is long because a handler that blocks its event loop also delays the answer.
pub(crate) const PING_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// The limit of streams until the peer's settings arrive. No peer announces this number.
const LIMIT_UNKNOWN: usize = usize::MAX - 1;
/// Longest pause between two checks for the peer's settings. The pauses double, so the whole wait is twice as long.
const SETTINGS_PAUSE_MAX: Duration = Duration::from_millis(4_096);

type Dispatcher = Connection<TokioIo<Box<dyn Io>>, OutboxStream, TokioExecutor>;

pub(crate) struct Http2Link {
    pub(crate) sender: SendRequest<OutboxStream>,
    /// Owned by the connection's task. hyper reports the peer's settings only here.
    dispatcher: Weak<Mutex<Dispatcher>>,
}

impl Http2Link {
    pub(crate) async fn open(io: Box<dyn Io>, ping_timeout: Duration) -> Result<Self, hyper::Error> {
        let (sender, dispatcher) = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_max_send_streams(LIMIT_UNKNOWN)
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(ping_timeout)
            .handshake(TokioIo::new(io))
            .await?;
        let dispatcher: Arc<Mutex<Dispatcher>> = Arc::new(Mutex::new(dispatcher));
        let link = Self { sender, dispatcher: Arc::downgrade(&dispatcher) };
        tokio::spawn(poll_fn(move |cx| dispatcher.lock().unwrap_or_else(PoisonError::into_inner).poll_unpin(cx)));
        Ok(link)
    }

    /// Returns the peer's current limit of concurrent streams, or `None` before its settings and after the end.
    pub(crate) fn stream_limit(&self) -> Option<usize> {
        let limit =
            self.dispatcher.upgrade()?.lock().unwrap_or_else(PoisonError::into_inner).current_max_send_streams();
        (limit != LIMIT_UNKNOWN).then_some(limit)
    }

    /// Waits for the peer's limit of streams. It polls, because hyper has no event for the settings.
    pub(crate) async fn await_stream_limit(&self) -> Option<usize> {
        let mut pause = Duration::from_millis(1);
        loop {
            let limit = self.stream_limit();
            if limit.is_some() || self.sender.is_closed() || pause > SETTINGS_PAUSE_MAX {
                return limit;
            }
            sleep(pause).await;
            pause *= 2;
        }
    }
}
