//! Shares the HTTP/2 connections to one deployment.
//!
//! There are several, because attempts on one connection share its window and fail with it. A connection enters the
//! pool before its handshake, so a burst of attempts shares the handshakes. Each thread has its own connections,
//! because their tasks run on the thread that opened them.
//!
//! A TCP balancer gives each connection to one replica, so concurrent attempts spread over [`SPREAD_CONNECTIONS`]. At a
//! high rate they fill each connection instead, because they then share its system calls. [`REQUESTS_MAX`] soon moves
//! such traffic to the next replica.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::http2::Http2Link;

/// Maximum attempts on one connection, unless the peer allows fewer streams.
const STREAMS_MAX: usize = 64;
/// Maximum requests over a connection's lifetime. hypercorn 0.18 closes it after 1,000 without answering the open ones.
const REQUESTS_MAX: usize = 900;
/// Connections that a thread opens before its attempts share one.
const SPREAD_CONNECTIONS: usize = 8;
/// Requests to a deployment within one [`RATE_WINDOW`] from which its rate counts as high.
const HIGH_RATE_REQUESTS: usize = 500;
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// An idle connection is dropped after this time, because hypercorn 0.18 silently closes it after 5 s.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(4);

/// The outcome of opening a connection.
pub(crate) enum Negotiated {
    Http2(Http2Link),
    /// The connection serves only the attempt that opened it.
    Http1,
    Failed(String),
}

struct DeploymentConnection {
    thread: ThreadId,
    negotiated: OnceCell<Negotiated>,
    streams: AtomicUsize,
    requests: AtomicUsize,
    idle_since: Mutex<Instant>,
}

impl DeploymentConnection {
    fn streams(&self) -> usize {
        self.streams.load(Ordering::Relaxed)
    }

    fn stream_limit(&self) -> Option<usize> {
        match self.negotiated.get()? {
            Negotiated::Http2(link) => link.stream_limit(),
            Negotiated::Http1 | Negotiated::Failed(_) => None,
        }
    }

    fn is_opening(&self) -> bool {
        !self.negotiated.initialized()
    }

    fn is_usable(&self) -> bool {
        let is_alive = match self.negotiated.get() {
            None => true,
            Some(Negotiated::Http2(link)) => !link.is_closed(),
            Some(Negotiated::Http1 | Negotiated::Failed(_)) => false,
        };
        let idle = || self.idle_since.lock().unwrap_or_else(PoisonError::into_inner).elapsed() > IDLE_TIME;
        is_alive && self.requests.load(Ordering::Relaxed) < REQUESTS_MAX && (self.streams() > 0 || !idle())
    }
}

/// Reserves one stream of a connection until it is dropped.
pub(crate) struct StreamPermit {
    connection: Arc<DeploymentConnection>,
    /// The number of streams that the connection had at the reservation.
    earlier: usize,
}

impl StreamPermit {
    /// The first holder opens the connection, and the others wait. If it is cancelled, the next one takes over.
    pub(crate) fn connection(&self) -> &OnceCell<Negotiated> {
        &self.connection.negotiated
    }

    /// Returns whether the peer allows this stream. Above its limit, a request would wait silently for another one's end.
    pub(crate) async fn is_allowed(&self, link: &Http2Link) -> bool {
        self.earlier == 0 || link.await_stream_limit().await.is_none_or(|limit| self.earlier < limit)
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        *self.connection.idle_since.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        self.connection.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct RequestRate {
    window_end: Option<Instant>,
    requests: usize,
    high_until: Option<Instant>,
}

impl RequestRate {
    /// Counts a request, and returns whether the rate is high. A high rate lasts through the next window.
    fn count(&mut self, now: Instant) -> bool {
        if self.window_end.is_none_or(|end| now >= end) {
            self.window_end = Some(now + RATE_WINDOW);
            self.requests = 0;
        }
        self.requests += 1;
        if self.requests >= HIGH_RATE_REQUESTS {
            self.high_until = self.window_end.map(|end| end + RATE_WINDOW);
        }
        self.high_until.is_some_and(|end| now < end)
    }
}

#[derive(Default)]
pub(crate) struct Pool {
    connections: Arc<Mutex<Vec<Arc<DeploymentConnection>>>>,
    rate: Mutex<RequestRate>,
}

impl Pool {
    /// Closes the permit's connection once it is idle, because no further attempt may come to do that.
    pub(crate) fn close_when_idle(&self, permit: &StreamPermit) {
        let pool = Arc::clone(&self.connections);
        let connection = Arc::downgrade(&permit.connection);
        tokio::spawn(async move {
            while connection.upgrade().is_some_and(|it| it.is_usable()) {
                sleep(IDLE_TIME).await;
            }
            pool.lock().unwrap_or_else(PoisonError::into_inner).retain(|it| it.is_usable());
        });
    }

    /// Reserves a stream on the least busy connection, or at a high rate on the oldest open one that has room. `fresh` excludes
    /// open connections.
    pub(crate) fn reserve(&self, fresh: bool) -> StreamPermit {
        let is_rate_high = self.rate.lock().unwrap_or_else(PoisonError::into_inner).count(Instant::now());
        let mut pool = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        pool.retain(|connection| connection.is_usable());
        let thread = thread::current().id();
        let own = pool.iter().filter(|it| it.thread == thread);
        // A new connection probably gets the limit of the previous one.
        let expected = own.clone().rev().find_map(|it| it.stream_limit()).unwrap_or(STREAMS_MAX);
        let capacity = |it: &DeploymentConnection| it.stream_limit().unwrap_or(expected).min(STREAMS_MAX);
        let may_share = is_rate_high || own.clone().count() >= SPREAD_CONNECTIONS;
        let free = own.filter(|it| it.streams() < capacity(it) && (!fresh || it.is_opening()));
        let best =
            if is_rate_high { free.min_by_key(|it| it.is_opening()) } else { free.min_by_key(|it| it.streams()) };
        let found = best.filter(|it| may_share || it.streams() == 0).cloned();
        let connection = found.unwrap_or_else(|| {
            let connection = Arc::new(DeploymentConnection {
                thread,
                negotiated: OnceCell::new(),
                streams: AtomicUsize::new(0),
                requests: AtomicUsize::new(0),
                idle_since: Mutex::new(Instant::now()),
            });
            pool.push(Arc::clone(&connection));
            connection
        });
        let earlier = connection.streams.fetch_add(1, Ordering::Relaxed);
        connection.requests.fetch_add(1, Ordering::Relaxed);
        StreamPermit { connection, earlier }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool_at_high_rate() -> Pool {
        let pool = Pool::default();
        for _ in 0..HIGH_RATE_REQUESTS {
            drop(pool.reserve(false));
        }
        pool
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_share_a_connection_only_while_the_rate_is_high() {
        let pool = pool_at_high_rate();
        let first = pool.reserve(false);
        for is_shared in [true, true, false] {
            assert_eq!(Arc::ptr_eq(&pool.reserve(false).connection, &first.connection), is_shared);
            tokio::time::advance(RATE_WINDOW).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_at_a_high_rate_leave_the_spread_connections_idle() {
        let pool = Pool::default();
        let spread: Vec<_> = (0..SPREAD_CONNECTIONS).map(|_| pool.reserve(false)).collect();
        for _ in 0..HIGH_RATE_REQUESTS {
            drop(pool.reserve(false));
        }
        let burst: Vec<_> = (0..SPREAD_CONNECTIONS).map(|_| pool.reserve(false)).collect();
        assert!(burst.iter().all(|permit| Arc::ptr_eq(&permit.connection, &spread[0].connection)));
    }

    #[test]
    fn connection_of_another_thread_is_not_shared() {
        let pool = Pool::default();
        let elsewhere = thread::scope(|scope| scope.spawn(|| pool.reserve(false)).join().unwrap());
        assert!(!Arc::ptr_eq(&pool.reserve(false).connection, &elsewhere.connection));
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_shared_while_opening_but_not_after_failure_or_http1() {
        for outcome in [Negotiated::Http1, Negotiated::Failed("refused".into())] {
            let pool = pool_at_high_rate();
            let first = pool.reserve(false);
            let resend = pool.reserve(true);
            assert!(first.connection().set(outcome).is_ok());
            assert!(resend.connection().initialized());
            assert!(!pool.reserve(false).connection().initialized());
        }
    }
}
