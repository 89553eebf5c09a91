//! A connection that counts the bytes written to its peer.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

use super::activity::ConnectionActivity;
use super::stream::ClientStream;

/// Time that a half-closed client may wait for its response. A disconnected client looks the same, and its request
/// would otherwise stay in memory.
const HALF_CLOSE_TIME: Duration = Duration::from_secs(10);

/// A stream whose writes count as activity, because a client may still be reading a response long after the HTTP layer
/// received it. A client that half-closes after its request still gets a response within [`HALF_CLOSE_TIME`].
pub(super) struct TrackedStream {
    stream: ClientStream,
    activity: Arc<ConnectionActivity>,
    /// Limits the half-closed clients of a listener.
    permits: Arc<Semaphore>,
    /// The deadline and permit, once this client has half-closed.
    half_closed: Option<(Pin<Box<Sleep>>, OwnedSemaphorePermit)>,
}

impl TrackedStream {
    pub(super) fn new(stream: ClientStream, activity: Arc<ConnectionActivity>, permits: Arc<Semaphore>) -> Self {
        Self { stream, activity, permits, half_closed: None }
    }

    pub(super) fn into_inner(self) -> ClientStream {
        self.stream
    }

    /// Resolves once no request is in flight or the client counts as disconnected.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.activity.in_flight.load(Ordering::Relaxed) == 0 || self.activity.has_member.load(Ordering::Relaxed) {
            return Poll::Ready(());
        }
        if self.half_closed.is_none() {
            let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
            self.half_closed = permit.map(|permit| (Box::pin(sleep(HALF_CLOSE_TIME)), permit));
        }
        self.half_closed.as_mut().map_or(Poll::Ready(()), |(end, _)| end.as_mut().poll(cx))
    }

    fn record(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.activity.blocked.store(written.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(Ok(bytes)) = &written {
            self.activity.record_write(*bytes);
        }
        written
    }
}

impl AsyncRead for TrackedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.half_closed.is_some() {
            return self.poll_gone(cx).map(Ok);
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        let closed = matches!(read, Poll::Ready(Ok(()))) && buf.filled().len() == before && buf.remaining() > 0;
        if closed { self.poll_gone(cx).map(Ok) } else { read }
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.record(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.record(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        // TLS buffers the end of a response, so only the flush shows that the client is not reading.
        if matches!(self.stream, ClientStream::Tls(_)) {
            self.activity.blocked.store(flushed.is_pending(), Ordering::Relaxed);
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn closed_client_with_a_response_in_flight_is_gone_at_once_only_as_a_member() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for has_member in [false, true] {
            drop(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
            let (accepted, _) = listener.accept().await.unwrap();
            assert_eq!(accepted.peek(&mut [0]).await.unwrap(), 0);

            let activity = Arc::new(ConnectionActivity::new());
            activity.in_flight.store(1, Ordering::Relaxed);
            activity.has_member.store(has_member, Ordering::Relaxed);
            let mut stream = TrackedStream::new(ClientStream::Plain(accepted), activity, Arc::new(Semaphore::new(1)));
            assert_eq!(stream.read(&mut [0]).now_or_never().is_some(), has_member);
        }
    }
}
